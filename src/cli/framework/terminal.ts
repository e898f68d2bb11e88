/**
 * Command output: results, events, progress bars and tables.
 *
 * Results go to standard output, which contains only JSON under `--json`. Notes and progress go to standard error.
 * Progress bars appear only on a terminal. Elsewhere, a count is printed as an occasional line.
 * A new secret is the whole result, so that a script can capture it.
 *
 * All text passes through `printable` here, so callers put names and responses into it as they are. Each string is one
 * line, and a line break inside it is shown as `\n`.
 */
import { fstatSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fill, printable, printableLines, SOCKET_STAT, shellFlag, wrapText } from '../../common/index.ts';

export interface Progress {
  /** Sets the completed `fraction` (0 to 1) and a short `stage` label. The bar adds the time remaining. */
  update(fraction: number, stage: string): void;
  /**
   * Sets the progress as a count of `unit`, such as `proofs`. The bar adds the rate and the time remaining. It measures
   * the rate itself, unless the caller gives `perSecond`, which is 0 if the work is not advancing.
   */
  count(done: number, total: number, unit: string, perSecond?: number): void;
  /** Erases the bar. Idempotent. */
  stop(): void;
}

/** One line, or several. */
type Lines = string | readonly string[];

type Streams = Pick<NodeJS.Process, 'stdout' | 'stderr'>;

/** Moves the cursor to the start of the line and erases the line. */
const ERASE_LINE = '\r\u001b[K';
const BAR_COLUMNS = 16;
/** A speed that was measured over a shorter time is too erratic to show. */
const MEASURE_MS_MIN = 1_000;
/** Without a terminal, the interval between lines of progress doubles from the first value to the second. */
const LINE_INTERVAL_MS_MIN = 5_000;
const LINE_INTERVAL_MS_MAX = 30_000;

type Bars = Set<Pick<Progress, 'stop'>>;

/** The progress bars and status lines on each screen, which all instances of `Terminal` that write to it share. */
const barsByStream = new WeakMap<object, Bars>();

export class Terminal {
  readonly json: boolean;
  readonly #streams: Streams;
  #resultStream: keyof Streams = 'stdout';
  #hasPipedEvents = false;
  readonly #bars: Bars;
  #isDelivered = Promise.resolve(true);

  constructor(json: boolean, streams: Streams = process) {
    this.json = json;
    this.#streams = streams;
    this.#bars = barsByStream.get(streams.stderr) ?? new Set();
    barsByStream.set(streams.stderr, this.#bars);
  }

  /** Prints the command's result: `value` as JSON if `--json` is set, and `lines` otherwise. */
  result(value: unknown, lines: readonly string[]): void {
    this.stopProgress();
    this.#write(this.#resultStream, this.json ? JSON.stringify(value, null, 2).split('\n') : lines);
  }

  /** Prints a result that users save as a file, such as a contract: `value` if `--json` is set, and `text` otherwise. */
  document(value: unknown, text: string): void {
    if (this.json) this.result(value, []);
    else this.data(`${text.trimEnd()}\n`);
  }

  /** Writes a part of a file to standard output. The bytes are unchanged, unless they go to a terminal. */
  data(content: string | Uint8Array): void {
    this.#send('stdout', this.#streams.stdout.isTTY ? printableLines(Buffer.from(content).toString()) : content);
  }

  /**
   * Waits until the reader has taken all standard output. A command that prints in a loop calls this in each turn, so
   * that its memory does not grow behind a slow reader. It stops if the result is false: the reader has closed the pipe,
   * or the write has failed, which `runAsProcess` reports.
   */
  delivered(): Promise<boolean> {
    return this.#isDelivered;
  }

  /** Sends the result to standard error, because standard output carries an output file. */
  reserveStdout(): void {
    this.#resultStream = 'stderr';
  }

  /** Prints one page of a list as the result, and says how to get the next page. */
  page<Page extends { readonly next_cursor?: string | undefined }>(page: Page, lines: readonly string[]): void {
    this.result(page, lines);
    if (page.next_cursor !== undefined) this.note(`Next page: ${shellFlag('cursor', page.next_cursor)}`);
  }

  /** Prints an event of a long-running command: `value` as a JSON line if `--json` is set, and `lines` otherwise. */
  event(value: object, lines: readonly string[]): void {
    // The reader of a pipe, such as `tee`, can print the event at any later time, and does not erase a bar first.
    this.#hasPipedEvents ||= this.hasBars && isPipe(this.#streams.stdout);
    if (this.#hasPipedEvents) this.stopProgress();
    this.#write('stdout', this.json ? JSON.stringify(value) : lines);
  }

  /** Prints a message to standard error, unless `--json` is set. */
  note(lines: Lines): void {
    if (!this.json) this.tell(lines);
  }

  /** Prints a message to standard error, even if `--json` is set. */
  tell(lines: Lines): void {
    this.#write('stderr', lines);
  }

  /** Prints a warning to standard error, even if `--json` is set. */
  warn(lines: Lines): void {
    this.tell([lines].flat().map((line, i) => (i === 0 ? `Warning: ${line}` : line)));
  }

  /** Whether progress is drawn as a bar, and not printed as lines. */
  get hasBars(): boolean {
    return !this.json && !this.#hasPipedEvents && this.#streams.stderr.isTTY === true;
  }

  /**
   * Shows a progress bar until it is stopped, or until the command prints its result or ends. Where no bar can be drawn,
   * counts become occasional lines. With `logsStages`, so do the stages.
   */
  progress(title: string, { logsStages = false } = {}): Progress {
    const stream = this.#streams.stderr;
    if (!this.hasBars) return this.#progressLines(title, logsStages);
    const { MultiBar, Presets } = createRequire(import.meta.url)('cli-progress') as typeof import('cli-progress');
    // Unlike a SingleBar, a MultiBar draws on the cursor's current line, so it continues below other output.
    const bars = new MultiBar(
      {
        format: `${title && '{title} '}[{bar}] {percentage}% {text}`,
        barsize: BAR_COLUMNS,
        stream,
        clearOnComplete: true,
        forceRedraw: true,
        // This option makes the library truncate the bar, instead of turning off the terminal's line wrapping.
        linewrap: true,
      },
      Presets.rect,
    );
    const bar = bars.create(100, 0, { title: printable(title), text: '' });
    const meter = new ProgressMeter();
    const show = (fraction: number, text: string): void =>
      bar.update(Math.min(100, Math.floor(fraction * 100) || 0), { text: printable(text) });
    const progress: Progress = {
      update: (fraction, stage) => show(fraction, meter.describeStage(fraction, stage, performance.now())),
      count: (done, total, unit, perSecond) =>
        show(done / total, meter.describeCount(done, total, unit, performance.now(), perSecond)),
      stop: () => {
        if (!this.#bars.has(progress)) return;
        this.#bars.delete(progress);
        bars.stop();
      },
    };
    this.#bars.add(progress);
    return progress;
  }

  /** Reports progress as notes, for a log. A short command prints none. */
  #progressLines(title: string, logsStages: boolean): Progress {
    const meter = new ProgressMeter();
    let intervalMs = LINE_INTERVAL_MS_MIN;
    let printedMs = performance.now();
    const isDue = (): boolean => performance.now() - printedMs >= intervalMs;
    const log = (text: string): void => {
      if (!isDue()) return;
      printedMs = performance.now();
      intervalMs = Math.min(2 * intervalMs, LINE_INTERVAL_MS_MAX);
      this.note(`${title}: ${text}`);
    };
    return {
      update: (fraction, stage) => {
        if (logsStages) log(meter.describeStage(fraction, stage, performance.now()));
      },
      count: (done, total, unit, perSecond) => {
        // The meter needs every report only if it measures the rate.
        if (perSecond === undefined || isDue())
          log(meter.describeCount(done, total, unit, performance.now(), perSecond));
      },
      stop: () => {},
    };
  }

  /**
   * Shows a progress bar that also reports each new stage where no bar can be drawn: as a JSON event under `--json`, and
   * otherwise as a note. Text after a colon in a stage's label is detail for the bar only.
   */
  stages(title: string): Omit<Progress, 'count'> {
    const progress = this.progress(title);
    let last = '';
    const update = (fraction: number, label: string): void => {
      progress.update(fraction, label);
      const [stage = label] = label.split(':');
      if (stage === last) return;
      last = stage;
      if (this.json) this.event({ event: 'progress', fraction: Number(fraction.toFixed(3)), stage }, []);
      else if (!this.hasBars) this.note(stage);
    };
    return { update, stop: progress.stop };
  }

  /**
   * Returns a line that stays below the other output, or undefined without a terminal. `show` replaces it with as many of
   * the leading `parts` as fit, because a line that wraps could not be erased.
   */
  statusLine(): { show(parts: readonly string[]): void; stop(): void } | undefined {
    const stream = this.#streams.stderr;
    if (this.json || stream.isTTY !== true) return undefined;
    const line = {
      show: (parts: readonly string[]): void => {
        const columns = (stream.columns || 80) - 1;
        const [text = ''] = fill(
          parts.map((part, i) => printable(i === 0 ? part : `| ${part}`)),
          columns,
        );
        if (this.#bars.has(line)) stream.write(ERASE_LINE + text.slice(0, columns));
      },
      stop: (): void => {
        if (!this.#bars.has(line)) return;
        this.#bars.delete(line);
        stream.write(ERASE_LINE);
      },
    };
    this.#bars.add(line);
    return line;
  }

  /** Erases all progress bars and status lines. */
  stopProgress(): void {
    for (const bar of this.#bars) bar.stop();
  }

  #write(stream: keyof Streams, lines: Lines): void {
    this.#send(stream, `${[lines].flat().map(printable).join('\n')}\n`);
  }

  #send(stream: keyof Streams, content: string | Uint8Array): void {
    if (this.#bars.size > 0) this.#streams.stderr.write(ERASE_LINE);
    const { stdout, stderr } = this.#streams;
    if (stream === 'stderr') stderr.write(content);
    else this.#isDelivered = new Promise((resolve) => stdout.write(content, (error) => resolve(!error)));
  }
}

function isPipe({ fd }: { readonly fd?: number }): boolean {
  const file = fd === undefined ? undefined : fstatSync(fd, SOCKET_STAT);
  // Some shells, and Node.js, connect processes with sockets.
  return file !== undefined && (file.isFIFO() || file.isSocket());
}

/**
 * Computes the text beside a progress bar from the mean speed since the first report. Work that was already done at
 * that time, as in a resumed job, does not count. A report that is lower than the previous one starts a new measurement.
 */
export class ProgressMeter {
  #first: { readonly done: number; readonly atMs: number } | undefined;
  #done = 0;

  describeStage(fraction: number, stage: string, nowMs: number): string {
    // The stages that precede the work, such as a download, say nothing about its speed.
    if (fraction === 0) this.#first = undefined;
    const speed = this.#speed(fraction, nowMs);
    return speed === undefined ? stage : `${stage}, ${timeLeft((1 - fraction) / speed)}`;
  }

  describeCount(done: number, total: number, unit: string, nowMs: number, perSecond?: number): string {
    const speed = perSecond ?? this.#speed(done, nowMs);
    const count = `${done}/${total} ${unit}`;
    if (!speed) return count;
    return `${count}, ${Number(speed.toPrecision(3))}/s, ${timeLeft((total - done) / speed)}`;
  }

  /** Records a report, and returns the work per second if it is known. */
  #speed(done: number, nowMs: number): number | undefined {
    if (this.#first === undefined || done < this.#done) this.#first = { done, atMs: nowMs };
    this.#done = done;
    const elapsedMs = nowMs - this.#first.atMs;
    if (elapsedMs < MEASURE_MS_MIN || done === this.#first.done) return undefined;
    return ((done - this.#first.done) * 1_000) / elapsedMs;
  }
}

function timeLeft(seconds: number): string {
  if (seconds < 120) return `${Math.max(0, Math.ceil(seconds))} s left`;
  return seconds < 7_200 ? `${Math.round(seconds / 60)} min left` : `${(seconds / 3_600).toFixed(1)} h left`;
}

export { fill, wrapText };

/** A table cell. Null and undefined leave it empty. */
type Cell = string | number | null | undefined;

/** Formats names and values as two columns, without the names whose value is absent or empty. */
export function facts(values: Readonly<Record<string, Cell>>): string[] {
  return table(
    undefined,
    Object.entries(values).filter(([, value]) => (value ?? '') !== ''),
  );
}

/** Formats rows as left-aligned columns, each as wide as its widest cell. */
export function table(head: readonly string[] | undefined, rows: readonly (readonly Cell[])[]): string[] {
  const all = (head === undefined ? rows : [head, ...rows]).map((row) =>
    row.map((cell) => printable(String(cell ?? ''))),
  );
  const widths: number[] = [];
  for (const row of all) {
    for (const [i, cell] of row.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  }
  return all.map((row) =>
    row
      .map((cell, i) => cell.padEnd(widths[i] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
