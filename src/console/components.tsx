/** The building blocks that the views use to display data. */
import {
  Component,
  type ComponentProps,
  type ReactNode,
  useContext,
  useId,
  useLayoutEffect,
  useRef,
  useState,
} from 'react';
import { Link } from 'wouter';
import type { CallOptions, Client, ZkraftError } from '../client/index.ts';
import { type Reading, StaleContext, useReading } from './api.ts';
import { canRetry, titleOf } from './errors.ts';
import { abbreviate, formatCount, formatTime, labelOf, shortId } from './format.ts';
import { Icon, type IconName } from './icons.tsx';
import { asLastShown, taskPath, useViewQuery } from './location.ts';

export type Tone = 'good' | 'busy' | 'queued' | 'warning' | 'bad' | 'neutral';

export const Brand = () => (
  <div className="brand">
    <img src="assets/icon.svg" alt="" width="26" height="26" />
    zkraft
  </div>
);

export const Button = ({ isPrimary, ...button }: { isPrimary?: boolean | undefined } & ComponentProps<'button'>) => (
  <button type="button" className={isPrimary ? 'button primary' : 'button'} {...button} />
);

interface PageProps {
  title: string;
  parent?: { readonly label: string; readonly path: string };
  badge?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}

export const Page = ({ title, parent, badge, actions, children }: PageProps) => (
  <>
    <title>{`${title} · zkraft`}</title>
    <div className="page-header">
      <div className="page-title">
        {parent && (
          <Link href={asLastShown(parent.path)} className="parent">
            {parent.label}
          </Link>
        )}
        <h1>{title}</h1>
        {badge}
      </div>
      <div className="actions">{actions}</div>
    </div>
    {children}
  </>
);

export function Card(props: { title?: string; note?: ReactNode; actions?: ReactNode; children: ReactNode }) {
  const { title, note, actions, children } = props;
  const id = useId();
  return (
    <section className="card" aria-labelledby={title && id}>
      {title && (
        <div className="card-header">
          <h2 id={id}>{title}</h2>
          {note && <span className="muted">{note}</span>}
          {actions && <div className="actions">{actions}</div>}
        </div>
      )}
      {children}
    </section>
  );
}

/** A list of labelled values, which omits the values that are undefined. */
export const Facts = ({ facts }: { facts: Readonly<Record<string, ReactNode>> }) => (
  <dl className="facts">
    {Object.entries(facts).map(
      ([label, value]) =>
        value !== undefined && (
          <div key={label}>
            <dt>{label}</dt>
            <dd>{value}</dd>
          </div>
        ),
    )}
  </dl>
);

/** A row of prominent figures. */
export const Figures = ({ figures }: { figures: Readonly<Record<string, string>> }) => (
  <dl className="figures">
    {Object.entries(figures).map(([label, value]) => (
      <div key={label} className="card">
        <dt>{label}</dt>
        <dd>{value}</dd>
      </div>
    ))}
  </dl>
);

export interface Column<Row> {
  readonly title: string;
  readonly cell: (row: Row) => ReactNode;
  /**
   * `number` aligns the column to the right, `wide` gives it half of the table, and `name` breaks long words. On a
   * narrow screen, `minor` hides it, and `wide` and `sentence` give it a whole line without a label. With `below`, a
   * `wide` column gets that line on a medium screen too.
   */
  readonly className?: string;
}

interface TableProps<Row> {
  rows: readonly Row[];
  keyOf(row: Row): string | number;
  columns: Column<Row>[];
  /** Displayed instead of a table without rows. */
  empty?: ReactNode;
}

/** A table. On a narrow screen, the style sheet displays each row as a block of labelled values. */
export function Table<Row>({ rows, keyOf, columns, empty }: TableProps<Row>) {
  if (empty && rows.length === 0) return empty;
  return (
    <div className="table">
      {/* The template applies only while the column that is `below` has a line of its own. */}
      <table style={{ gridTemplateColumns: `repeat(${columns.length - 1}, auto)` }}>
        <thead>
          <tr>
            {columns.map(({ title, className }) => (
              <th key={title} scope="col" className={className}>
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf(row)}>
              {columns.map(({ title, className, cell }) => (
                <td key={title} className={className} data-title={title}>
                  {cell(row) ?? <span className="muted absent">–</span>}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

interface PagedProps<T> {
  /** Every value on which `read` depends, as in `useReading`. */
  readKey: readonly unknown[];
  read(client: Client, call: CallOptions & { cursor: string | undefined }): Promise<T>;
  pollMs: number | false;
  children(page: T, isFirst: boolean): ReactNode;
}

/** Reads and renders one page of a list, followed by the buttons that change the page. The URL has the cursors that led to it. */
export function Paged<T extends { next_cursor?: string }>({ readKey, read, pollMs, children }: PagedProps<T>) {
  const [query, change] = useViewQuery();
  const cursors = query.getAll('cursor');
  /** Shows another page from its start. The button may become disabled, so the list's card takes the focus. */
  function turn(button: HTMLElement, cursor: readonly string[]): void {
    change({ cursor });
    const card = button.closest('section') as HTMLElement;
    card.tabIndex = -1;
    card.focus({ preventScroll: true });
    if (card.getBoundingClientRect().top < 0) card.scrollIntoView();
  }
  const cursor = cursors.at(-1);
  const reading = useReading([...readKey, cursor], (client, call) => read(client, { cursor, ...call }), pollMs);
  const pager = (next: string | undefined) =>
    (cursors.length > 0 || next !== undefined) && (
      <div className="pager">
        <span className="muted">Page {cursors.length + 1}</span>
        <Button
          disabled={cursors.length === 0}
          onClick={({ currentTarget }) => turn(currentTarget, cursors.slice(0, -1))}
        >
          Previous
        </Button>
        <Button
          disabled={next === undefined}
          onClick={({ currentTarget }) => next && next !== cursor && turn(currentTarget, [...cursors, next])}
        >
          Next
        </Button>
      </div>
    );
  return (
    <Loaded reading={reading}>
      {(page) => (
        <>
          {children(page, cursor === undefined)}
          {pager(page.next_cursor)}
        </>
      )}
    </Loaded>
  );
}

export const Badge = ({ tone, children }: { tone: Tone; children: ReactNode }) => (
  <span className={`badge ${tone}`}>{children}</span>
);

/** Amber and red are for a status that may need action. A wait, and what a user asked for, have other colours. */
const STATUS_TONES: Readonly<Record<string, Tone>> = {
  pending: 'queued',
  unfinished: 'busy',
  assigned: 'busy',
  in_progress: 'busy',
  completed: 'good',
  ready: 'good',
  active: 'good',
  suspended: 'warning',
  suspect: 'warning',
  paused: 'warning',
  incompatible: 'bad',
  ejected: 'bad',
  quarantined: 'bad',
  failed: 'bad',
  dead: 'bad',
};

/** The status of a task, a circuit or a worker. */
export const Status = ({ status }: { status: string }) => (
  <Badge tone={STATUS_TONES[status] ?? 'neutral'}>{labelOf(status)}</Badge>
);

interface StatusTabsProps<Name extends string> {
  statuses: readonly Name[];
  counts: Readonly<Record<Name, number>> | undefined;
  /** A count that means "at least this many". */
  countMax?: number | undefined;
  /** The selected status, or the empty string for all. */
  value: string;
  onChange(status: string): void;
}

/** The number of tasks in each status, as buttons that filter a list. */
export function StatusTabs<Name extends string>(props: StatusTabsProps<Name>) {
  const { statuses, counts, countMax, value, onChange } = props;
  const tab = (status: string, children: ReactNode) => (
    <button
      key={status}
      type="button"
      className="side-item"
      aria-pressed={status === value}
      onClick={() => onChange(status)}
    >
      {children}
    </button>
  );
  return (
    <div className="tabs">
      {tab('', 'All')}
      {statuses.map((status) =>
        tab(
          status,
          <>
            <span className={`dot ${STATUS_TONES[status] ?? 'neutral'}`} />
            {labelOf(status)}{' '}
            {counts && <b>{formatCount(counts[status]) + (counts[status] === countMax ? '+' : '')}</b>}
          </>,
        ),
      )}
    </div>
  );
}

/** A link to a task. The ID of an item starts like that of its batch, so an item is named by its position. */
export const TaskLink = ({ task_id: taskId, position }: { task_id: string; position?: number | undefined }) => (
  <Link href={taskPath(taskId)} title={taskId}>
    {position === undefined ? <code>{shortId(taskId)}</code> : `Item ${position}`}
  </Link>
);

/** A name that is cut off if its column is too narrow. */
export const Clipped = ({ text }: { text: string }) => (
  <span className="clipped" title={text}>
    {text}
  </span>
);

/** A bar that shows `parts` as shares of `total`. */
export function Bar(props: { label: string; total: number; parts: Partial<Record<Tone, number>> }) {
  const { label, total, parts } = props;
  const value = Object.values(parts).reduce((sum, part) => sum + part, 0);
  return (
    <span className="bar" role="progressbar" aria-label={label} aria-valuemax={total} aria-valuenow={value}>
      {Object.entries(parts).map(([tone, part]) => (
        <span key={tone} className={tone} style={{ width: `${(100 * part) / (total || 1)}%` }} />
      ))}
    </span>
  );
}

/** A long identifier or field element, abbreviated, with a button that copies all of it. */
export const Value = ({ value, label }: { value: string; label: string }) =>
  // Browsers provide the clipboard only to pages from localhost or HTTPS. Elsewhere, show the whole value.
  isSecureContext ? (
    <span className="value">
      <code title={value}>{abbreviate(value)}</code>
      <CopyButton {...{ value, label }} />
    </span>
  ) : (
    <code>{value}</code>
  );

/** Shell commands, one per line. */
export const Commands = ({ lines }: { lines: readonly string[] }) => (
  <div className="commands">
    {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll long lines. */}
    <code tabIndex={0}>{lines.join('\n')}</code>
    {isSecureContext && <CopyButton value={lines.join('\n')} label="the commands" />}
  </div>
);

function CopyButton({ value, label }: { value: string; label: string }) {
  const [copied, setCopied] = useState<string>();
  return (
    <button
      type="button"
      className="icon-button"
      aria-label={`Copy ${label}`}
      onClick={() =>
        navigator.clipboard.writeText(value).then(
          () => setCopied(value),
          () => {},
        )
      }
      onBlur={() => setCopied(undefined)}
    >
      <Icon name={copied === value ? 'check' : 'copy'} />
    </button>
  );
}

export const Time = ({ at }: { at: string }) => (
  <time dateTime={at} title={at}>
    {formatTime(at)}
  </time>
);

export function Notice(props: { tone: Tone; title: string; action?: ReactNode; children?: ReactNode }) {
  const { tone, title, action, children } = props;
  return (
    <div className={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <div>
        <strong>{title}</strong>
        {children && <p>{children}</p>}
      </div>
      {action}
    </div>
  );
}

/** Text in which each line is a paragraph. */
export const Lines = ({ text }: { text: string }) =>
  text.split('\n').map((line, i) => (
    // biome-ignore lint/suspicious/noArrayIndexKey: a line is identified by its position.
    <span key={i} className="line">
      {line}
    </span>
  ));

/** Takes the focus and scrolls into view when it appears. Unlike a button, it does nothing if Enter is pressed again. */
export function Focused({ children }: { children: ReactNode }) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    element.current?.focus({ preventScroll: true });
    element.current?.scrollIntoView();
  }, []);
  return (
    <div ref={element} className="focused stack" tabIndex={-1}>
      {children}
    </div>
  );
}

export const ErrorNotice = ({ error, action }: { error: ZkraftError; action?: ReactNode }) => (
  <Notice tone="bad" title={titleOf(error)} action={action}>
    <Lines text={error.message} />
  </Notice>
);

export function Empty(props: { icon: IconName; title: string; action?: ReactNode; children?: ReactNode }) {
  return (
    <div className="empty">
      <Icon name={props.icon} />
      <strong>{props.title}</strong>
      {props.children && <p className="muted">{props.children}</p>}
      {props.action}
    </div>
  );
}

export const Loading = () => (
  <div className="loading" role="status">
    Loading…
  </div>
);

/** Marks the elements that follow it as out of date. */
export const Stale = ({ since, children }: { since: string; children?: ReactNode }) => (
  <p className="stale">
    <strong>Out of date.</strong> This is the state at <Time at={since} />. {children}
  </p>
);

/** Renders the data of a reading, or its loading or error state. Data that may be out of date is marked with its age. */
export function Loaded<T>({ reading, children }: { reading: Reading<T>; children(data: T): ReactNode }) {
  const { data, error, staleSince, retry } = reading;
  const isInsideStale = useContext(StaleContext);
  if (data !== undefined) {
    return (
      <StaleContext value={isInsideStale || staleSince !== undefined}>
        {staleSince && !isInsideStale && (
          <Stale since={staleSince}>{error?.code === 'rate_limited' && 'The rate limit delays updates.'}</Stale>
        )}
        {children(data)}
      </StaleContext>
    );
  }
  if (error === undefined) return <Loading />;
  const action = canRetry(error) && <Button onClick={retry}>Retry</Button>;
  return <ErrorNotice error={error} action={action} />;
}

/** Reports an exception during the rendering of a view. Without it, React would remove the whole page. */
export class ErrorBoundary extends Component<{ children: ReactNode }, { message?: string }> {
  override state: { message?: string } = {};
  static getDerivedStateFromError = (thrown: unknown) => ({ message: String(thrown) });

  override render() {
    if (this.state.message === undefined) return this.props.children;
    return (
      <Notice tone="bad" title="The console cannot display this page">
        Reload the page, because the gateway may have been upgraded. {this.state.message}
      </Notice>
    );
  }
}
