/** The building blocks that the views use to take input and run actions. */
import {
  type ComponentProps,
  createContext,
  type FormEvent,
  type ReactNode,
  useContext,
  useId,
  useLayoutEffect,
  useRef,
  useState,
} from 'react';
import type { ZkraftError } from '../client/index.ts';
import { type Action, type ActionContext, useAction } from './api.ts';
import { Bar, Button, ErrorNotice } from './components.tsx';
import { formatBytes } from './format.ts';
import { Icon, type IconName } from './icons.tsx';

interface LabelProps {
  label: string;
  hint?: ReactNode;
}

/** The error of the enclosing form, and the name of the control that it is about. */
const FieldError = createContext<{ name: string; error: ZkraftError } | undefined>(undefined);

function Labelled(props: LabelProps & { name?: string | undefined; children(attributes: object): ReactNode }) {
  const { label, hint, name, children } = props;
  const id = useId();
  const invalid = useContext(FieldError);
  const error = invalid?.name === name ? invalid?.error : undefined;
  useLayoutEffect(() => void (error && document.getElementById(id)?.focus()), [error, id]);
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      {children({ id, 'aria-describedby': error || hint ? `${id}-hint` : undefined, 'aria-invalid': error && true })}
      {(error || hint) && (
        <small id={`${id}-hint`} {...(error && { className: 'error-text', role: 'alert' })}>
          {error?.message ?? hint}
        </small>
      )}
    </div>
  );
}

/** Attributes that keep private input out of the browser's form history and spell checker. */
const PRIVATE = { autoComplete: 'off', spellCheck: false } as const;

export const Field = ({ label, hint, ...input }: LabelProps & ComponentProps<'input'>) => (
  <Labelled {...{ label, hint }} name={input.name}>
    {(attributes) => <input {...PRIVATE} {...attributes} {...input} />}
  </Labelled>
);

export const TextArea = ({ label, hint, ...input }: LabelProps & ComponentProps<'textarea'>) => (
  <Labelled {...{ label, hint }} name={input.name}>
    {(attributes) => <textarea {...PRIVATE} {...attributes} {...input} />}
  </Labelled>
);

interface SelectProps extends LabelProps {
  value: string;
  /** The label of each value. */
  options: Readonly<Record<string, string>>;
  onChange(value: string): void;
}

export const Select = ({ label, hint, value, options, onChange }: SelectProps) => (
  <Labelled {...{ label, hint }}>
    {(attributes) => (
      <select {...attributes} value={value} onChange={(event) => onChange(event.target.value)}>
        {Object.entries(options).map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    )}
  </Labelled>
);

/** An area that takes one file, by drag and drop or from the file chooser. */
export function FileDrop(props: { prompt: string; hint: string; file?: File | undefined; onFile(file: File): void }) {
  const { prompt, hint, file, onFile } = props;
  const [isOver, setOver] = useState(false);
  return (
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
        type="file"
        className="visually-hidden"
        onChange={({ target }) => {
          if (target.files?.[0]) onFile(target.files[0]);
          // Let the user choose the same file again after correcting it.
          target.value = '';
        }}
      />
    </label>
  );
}

/** Returns the trimmed value of a form's named control, or undefined if it is empty. */
export type FieldValue = (name: string) => string | undefined;

/** Keeps the browser from submitting a form, which would put its values into the URL, and returns those values. */
export function takeFields(event: FormEvent<HTMLFormElement>): FieldValue {
  event.preventDefault();
  const values = new FormData(event.currentTarget);
  return (name) => values.get(name)?.toString().trim() || undefined;
}

interface FormProps {
  submitLabel: string;
  isDestructive?: boolean;
  onSubmit(context: ActionContext, field: FieldValue): unknown;
  children: ReactNode;
}

/**
 * A form that shows the progress and the error of its action, and keeps its input after an error. An error about the
 * API field `x` or `x[3]` appears at the control with the name `x`.
 */
export function Form({ submitLabel, isDestructive, onSubmit, children }: FormProps) {
  const { run, cancel, isRunning, progress, error } = useAction();
  const [names, setNames] = useState<readonly string[]>([]);
  const name = names.find((name) => name === error?.field || name === error?.field?.replace(/\[\d+\]$/, ''));
  function submit(event: FormEvent<HTMLFormElement>): void {
    const field = takeFields(event);
    setNames([...new FormData(event.currentTarget).keys()]);
    void run((context) => onSubmit(context, field));
  }
  return (
    <form className="form" onSubmit={submit}>
      <fieldset className="form" disabled={progress !== undefined}>
        <FieldError value={error && name ? { name, error } : undefined}>{children}</FieldError>
      </fieldset>
      {progress && (
        <div className="field">
          <span role="status">{progress.text}</span>
          <Bar label={progress.text} total={1} parts={{ busy: progress.fraction ?? 0 }} />
        </div>
      )}
      {error && !name && <ErrorNotice error={error} />}
      <div className="actions">
        <button
          type="submit"
          className={`button primary${isDestructive ? ' destructive' : ''}`}
          aria-disabled={isRunning}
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
  const { run, cancel, dismiss, isRunning, progress, error } = useAction();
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
      {error && <ErrorToast error={error} onClose={dismiss} />}
    </>
  );
}

/** Shows the error of an action that has no form of its own. */
export const ErrorToast = ({
  error,
  onClose,
}: Pick<ComponentProps<typeof ErrorNotice>, 'error'> & { onClose(): void }) => (
  <div className="toast">
    <ErrorNotice error={error} action={<CloseButton onClick={onClose} />} />
  </div>
);

const CloseButton = ({ onClick }: { onClick(): void }) => (
  <button type="button" className="icon-button" aria-label="Close" onClick={onClick}>
    <Icon name="close" />
  </button>
);

/** A modal dialog. The browser confines the focus to it, closes it on Escape and then restores the focus. */
export function Dialog({ title, onClose, children }: { title: string; onClose(): void; children: ReactNode }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current as HTMLDialogElement;
    element.showModal();
    element.querySelector<HTMLElement>('input, textarea')?.focus();
    // The browser does not restore the focus if React removes a dialog that is still open.
    return () => element.close();
  }, []);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <div className="card-header">
        <h2>{title}</h2>
        <CloseButton onClick={() => dialog.current?.close()} />
      </div>
      {children}
    </dialog>
  );
}

/** A button that opens a dialog with the same title. */
export function DialogButton(props: { title: string; isPrimary?: boolean; children(close: () => void): ReactNode }) {
  const { title, isPrimary, children } = props;
  const [isOpen, setOpen] = useState(false);
  const close = (): void => setOpen(false);
  return (
    <>
      <Button isPrimary={isPrimary} onClick={() => setOpen(true)}>
        {title}
      </Button>
      {isOpen && (
        <Dialog title={title} onClose={close}>
          {children(close)}
        </Dialog>
      )}
    </>
  );
}
