/** The building blocks that the views use to take input and run actions. */
import {
  type ComponentProps,
  createContext,
  type FormEvent,
  type ReactNode,
  useContext,
  useEffect,
  useId,
  useLayoutEffect,
  useRef,
  useState,
} from 'react';
import type { ZkraftError } from '../client/index.ts';
import { type Action, type ActionContext, useAccess, useAction, useIsLive } from './api.ts';
import { Bar, Button, ErrorNotice, Focused, Lines, Notice } from './components.tsx';
import { formatBytes } from './format.ts';
import { Icon, type IconName } from './icons.tsx';
import { mayLeave } from './location.ts';

interface LabelProps {
  label: string;
  hint?: ReactNode;
}

interface FormFailure {
  readonly error: ZkraftError;
  /** The name of the control that shows the error. If it is undefined, the form shows the error below its controls. */
  readonly name: string | undefined;
  /** Removes the error from the form. */
  dismiss(): void;
}

/** Tells the controls of a `Form` why its last submission failed. The value is undefined while there is no error. */
export const FormError = createContext<FormFailure | undefined>(undefined);

function Labelled(props: LabelProps & { name?: string | undefined; children(attributes: object): ReactNode }) {
  const { label, hint, name, children } = props;
  const id = useId();
  const invalid = useContext(FormError);
  const error = name !== undefined && invalid?.name === name ? invalid.error : undefined;
  useLayoutEffect(() => {
    const control = error && document.getElementById(id);
    control?.focus({ preventScroll: true });
    control?.parentElement?.scrollIntoView({ block: 'nearest' });
  }, [error, id]);
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      {children({ id, 'aria-describedby': error || hint ? `${id}-hint` : undefined, 'aria-invalid': error && true })}
      {(error || hint) && (
        <small id={`${id}-hint`} {...(error && { className: 'error-text', role: 'alert' })}>
          {error ? <Lines text={error.message} /> : hint}
        </small>
      )}
    </div>
  );
}

/** Attributes that keep private input out of the browser's form history and spell checker. */
const PRIVATE = { autoComplete: 'off', spellCheck: false } as const;

const DraftContext = createContext<Map<string, string> | undefined>(undefined);

/** Keeps the texts of the controls in it by their labels, so that a control which a choice hides returns with its text. */
export function Drafts({ children }: { children: ReactNode }) {
  const [drafts] = useState(() => new Map<string, string>());
  return <DraftContext value={drafts}>{children}</DraftContext>;
}

/** Returns the attributes that save and restore the text of a control, unless its parent holds the `value`. */
function useDraft(label: string, { value, defaultValue }: Pick<ComponentProps<'input'>, 'value' | 'defaultValue'>) {
  const drafts = useContext(DraftContext);
  if (drafts === undefined || value !== undefined) return undefined;
  return {
    defaultValue: drafts.get(label) ?? defaultValue,
    onInput: ({ currentTarget }: { currentTarget: { value: string } }) => void drafts.set(label, currentTarget.value),
  };
}

export function Field({ label, hint, ...input }: LabelProps & ComponentProps<'input'>) {
  const draft = useDraft(label, input);
  return (
    <Labelled {...{ label, hint }} name={input.name}>
      {(attributes) => <input {...PRIVATE} {...attributes} {...input} {...draft} />}
    </Labelled>
  );
}

export function TextArea({ label, hint, ...input }: LabelProps & ComponentProps<'textarea'>) {
  const draft = useDraft(label, input);
  return (
    <Labelled {...{ label, hint }} name={input.name}>
      {(attributes) => <textarea {...PRIVATE} {...attributes} {...input} {...draft} />}
    </Labelled>
  );
}

interface SelectProps extends LabelProps {
  name?: string;
  value: string;
  /** The label of each value. */
  options: Readonly<Record<string, string>>;
  onChange(value: string): void;
}

export const Select = ({ label, hint, name, value, options, onChange }: SelectProps) => (
  <Labelled {...{ label, hint }}>
    {(attributes) => (
      <select {...attributes} name={name} value={value} onChange={(event) => onChange(event.target.value)}>
        {Object.entries(options).map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    )}
  </Labelled>
);

export function Checkbox(props: { label: string; isChecked: boolean; onChange(isChecked: boolean): void }) {
  const { label, isChecked, onChange } = props;
  return (
    <label className="check">
      <input type="checkbox" checked={isChecked} onChange={({ target }) => onChange(target.checked)} />
      {label}
    </label>
  );
}

interface FileDropProps {
  prompt: string;
  hint: string;
  file?: File | undefined;
  /** Gets undefined if the user removes the file. */
  onFile(file: File | undefined): void;
}

/** An area that takes one file, by drag and drop or from the file chooser. */
export function FileDrop(props: FileDropProps) {
  const { prompt, hint, file } = props;
  const [isOver, setOver] = useState(false);
  const invalid = useContext(FormError);
  const input = useRef<HTMLInputElement>(null);
  function onFile(chosen: File | undefined): void {
    invalid?.dismiss();
    props.onFile(chosen);
  }
  function remove(): void {
    onFile(undefined);
    input.current?.focus();
  }
  return (
    <div className="file">
      <label
        className={isOver ? 'drop over' : 'drop'}
        onDragOver={(event) => {
          event.preventDefault();
          setOver(true);
        }}
        onDragLeave={() => setOver(false)}
        onDrop={(event) => {
          event.preventDefault();
          setOver(false);
          const [dropped] = event.dataTransfer.files;
          if (dropped && !event.currentTarget.control?.matches(':disabled')) onFile(dropped);
        }}
      >
        <Icon name="upload" />
        <strong>{file ? `${file.name} (${formatBytes(file.size)})` : prompt}</strong>
        <small>{hint}</small>
        <input
          ref={input}
          type="file"
          className="visually-hidden"
          onChange={({ target }) => {
            if (target.files?.[0]) onFile(target.files[0]);
            // Let the user choose the same file again after correcting it.
            target.value = '';
          }}
        />
      </label>
      {file && <CloseButton label="Remove the file" onClick={remove} />}
    </div>
  );
}

/** Returns the value of a form's named control, which is trimmed unless it `isRaw`, or undefined if it is empty. */
export type FieldValue = (name: string, options?: { isRaw: boolean }) => string | undefined;

/** Keeps the browser from submitting a form, which would put its values into the URL, and returns those values. */
export function takeFields(event: FormEvent<HTMLFormElement>): FieldValue {
  event.preventDefault();
  const values = new FormData(event.currentTarget);
  return (name, options) => {
    const text = values.get(name)?.toString();
    return (options?.isRaw ? text : text?.trim()) || undefined;
  };
}

const Preparing = ({ progress }: { progress: string }) => (
  <Notice tone="busy" title="Generating keys">
    The gateway is {progress}. Only the first proof of a circuit waits for this.
  </Notice>
);

interface FormProps {
  submitLabel: string;
  isDestructive?: boolean;
  /** Whether the form cannot be submitted yet. */
  isWaiting?: boolean | undefined;
  onSubmit(context: ActionContext, field: FieldValue): unknown;
  /** Returns what is displayed below an error. */
  footer?(error: ZkraftError): ReactNode;
  children: ReactNode;
}

/**
 * A form that shows the progress and the error of its action, and keeps its input after an error. An error about the
 * API field `x` or `x[3]` appears at the control with the name `x`. Every error takes the focus.
 */
export function Form({ submitLabel, isDestructive, isWaiting, onSubmit, footer, children }: FormProps) {
  const { run, cancel, dismiss, isRunning, progress, preparing, error } = useAction();
  const [names, setNames] = useState<readonly string[]>([]);
  const name = names.find((name) => name === error?.field || name === error?.field?.replace(/\[\d+\]$/, ''));
  function submit(event: FormEvent<HTMLFormElement>): void {
    const field = takeFields(event);
    if (isWaiting) return;
    setNames([...new FormData(event.currentTarget).keys()]);
    void run((context) => onSubmit(context, field));
  }
  return (
    <form className="form" onSubmit={submit}>
      <fieldset className="form" disabled={progress !== undefined}>
        <FormError value={error && { error, name, dismiss }}>
          <Drafts>{children}</Drafts>
        </FormError>
      </fieldset>
      {progress && (
        <div className="field">
          <span role="status">{progress.text}</span>
          <Bar label={progress.text} total={1} parts={{ busy: progress.fraction ?? 0 }} />
        </div>
      )}
      {preparing && (
        <Focused>
          <Preparing progress={preparing} />
        </Focused>
      )}
      {progress?.failure && (
        <Focused>
          <Notice tone="warning" title="A request failed, and is being repeated">
            {progress.failure.message}
          </Notice>
        </Focused>
      )}
      {error && !name && (
        <Focused>
          <ErrorNotice error={error} />
          {footer?.(error)}
        </Focused>
      )}
      <div className="actions">
        <button
          type="submit"
          className={`button primary${isDestructive ? ' destructive' : ''}`}
          aria-disabled={isRunning || isWaiting}
        >
          {submitLabel}
        </button>
        {progress && <Button onClick={cancel}>Stop</Button>}
      </div>
    </form>
  );
}

/** A button that runs an action. While the action reports progress, the button shows the progress and cancels it. */
export function ActionButton(props: { action: Action; icon?: IconName; isPrimary?: boolean; children: ReactNode }) {
  const { action, icon, isPrimary, children } = props;
  const { run, cancel, dismiss, isRunning, progress, preparing, error } = useAction();
  return (
    <>
      <Button
        isPrimary={isPrimary}
        aria-disabled={isRunning && !progress}
        onClick={() => (progress ? cancel() : run(action))}
      >
        {icon && <Icon name={icon} />}
        {progress ? `Stop (${progress.text})` : children}
      </Button>
      {preparing && (
        <div className="toast">
          <Preparing progress={preparing} />
        </div>
      )}
      {error && <ErrorToast error={error} onClose={dismiss} />}
    </>
  );
}

/** Time for which the error of an outage stays after its end, so that it can be read. */
const TOAST_MS = 5_000;

/** Shows the error of an action that has no form of its own. The error of an outage ends with that outage. */
export function ErrorToast({ error, onClose }: { error: ZkraftError; onClose(): void }) {
  const { health } = useAccess();
  const isOver = useIsLive() && health?.healthy === true && error.retryable && error.row.http !== 429;
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `onClose` must not restart the timer.
  useEffect(() => {
    const timer = isOver ? setTimeout(onClose, TOAST_MS) : undefined;
    return () => clearTimeout(timer);
  }, [isOver, error]);
  return (
    <div className="toast">
      <ErrorNotice error={error} action={<CloseButton onClick={onClose} />} />
    </div>
  );
}

const CloseButton = ({ label = 'Close', onClick }: { label?: string; onClick(): void }) => (
  <button type="button" className="icon-button" aria-label={label} onClick={onClick}>
    <Icon name="close" />
  </button>
);

/**
 * A modal dialog. The browser confines the focus to it, closes it on Escape and then restores the focus. It closes only if
 * `mayLeave` allows that.
 */
export function Dialog({ title, onClose, children }: { title: string; onClose(): void; children: ReactNode }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current as HTMLDialogElement;
    element.showModal();
    element.querySelector<HTMLElement>('input, textarea')?.focus();
    // Chromium ignores a page that prevents two `cancel` events in a row, so the key itself is intercepted too.
    const onKey = (event: KeyboardEvent) => event.key === 'Escape' && (mayLeave() || event.preventDefault());
    addEventListener('keydown', onKey);
    return () => {
      removeEventListener('keydown', onKey);
      // The browser does not restore the focus if React removes a dialog that is still open.
      element.close();
    };
  }, []);
  return (
    <dialog
      ref={dialog}
      aria-label={title}
      onCancel={(event) => mayLeave() || event.preventDefault()}
      onClose={onClose}
    >
      <div className="card-header">
        <h2>{title}</h2>
        <CloseButton onClick={() => mayLeave() && dialog.current?.close()} />
      </div>
      {children}
    </dialog>
  );
}

interface DialogButtonProps {
  title: string;
  /** A shorter text for the button, whose accessible name is still the title. */
  label?: string;
  isPrimary?: boolean;
  children(close: () => void): ReactNode;
}

/** A button that opens a dialog with the same title. An open dialog keeps its title if the button gets another. */
export function DialogButton({ title, label, isPrimary, children }: DialogButtonProps) {
  const [openTitle, setOpenTitle] = useState<string>();
  const close = (): void => setOpenTitle(undefined);
  return (
    <>
      <Button isPrimary={isPrimary} aria-label={label && title} onClick={() => setOpenTitle(title)}>
        {label ?? title}
      </Button>
      {openTitle && (
        <Dialog title={openTitle} onClose={close}>
          {children(close)}
        </Dialog>
      )}
    </>
  );
}
