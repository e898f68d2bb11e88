/** Formats and displays the output of `zkraft top`. A frame is the cluster state shown by one refresh. */
import { clearLine, clearScreenDown, cursorTo } from 'node:readline';
import { inspect, stripVTControlCharacters } from 'node:util';
import type { Frame } from '../ops/top/index.ts';
import { table } from './terminal.ts';

const ENTER = '\u001b[?1049h\u001b[?25l';
const LEAVE = '\u001b[?25h\u001b[?1049l';

/**
 * Displays frames. In live mode on a terminal, each frame replaces the previous one; otherwise frames are appended.
 *
 * Live mode switches to the terminal's alternate screen and hides the cursor, and undoes both changes on exit. Colours
 * are used only on a terminal, and not if NO_COLOR is set or TERM is `dumb`.
 */
export class Screen {
  readonly #out: NodeJS.WriteStream;
  #isLive: boolean;
  readonly #leave = (): void => void this.#out.write(LEAVE);
  readonly #redraw = (): void => this.#draw();
  #lines: readonly string[] = [];
  #frames = 0;

  /** Creates a screen. If `live` is true and `out` is a terminal, each frame replaces the previous one. */
  constructor(out: NodeJS.WriteStream, live: boolean) {
    this.#out = out;
    this.#isLive = live && out.isTTY === true;
    if (!this.#isLive) return;
    out.write(ENTER);
    process.once('exit', this.#leave);
    out.on('resize', this.#redraw);
  }

  get paint(): Paint {
    const isPlain = this.#out.isTTY !== true || (process.env.NO_COLOR ?? '') !== '' || process.env.TERM === 'dumb';
    return isPlain ? (_, text) => text : colourize;
  }

  show(lines: readonly string[]): void {
    this.#lines = lines;
    this.#frames += 1;
    if (this.#isLive) this.#draw();
    else this.#out.write(`${this.#frames > 1 ? '\n' : ''}${lines.join('\n')}\n`);
  }

  /** Restores the terminal. Idempotent. */
  close(): void {
    if (!this.#isLive) return;
    this.#isLive = false;
    this.#out.off('resize', this.#redraw);
    process.off('exit', this.#leave);
    this.#leave();
  }

  #draw(): void {
    // Fall back to 80 by 24, because a terminal of unknown size reports 0 columns and 0 rows.
    const columns = this.#out.columns || 80;
    const rows = this.#out.rows || 24;
    cursorTo(this.#out, 0, 0);
    for (const [i, line] of this.#lines.slice(0, rows).entries()) {
      if (i > 0) this.#out.write('\n');
      cursorTo(this.#out, 0);
      clearLine(this.#out, 0);
      // Truncate long lines to prevent wrapping. Strip their colours first, so that no escape sequence is cut.
      const plain = stripVTControlCharacters(line);
      this.#out.write(plain.length > columns ? plain.slice(0, columns) : line);
    }
    clearScreenDown(this.#out);
  }
}

/**
 * Wraps text in ANSI colour codes. `util.styleText` is unsuitable because it checks whether standard output supports
 * colour, and a `Screen` can write to another stream.
 */
function colourize(colour: Colour, text: string): string {
  const [begin, end] = inspect.colors[colour] ?? [0, 0];
  return `\u001b[${begin}m${text}\u001b[${end}m`;
}

export type Colour = 'bold' | 'dim' | 'green' | 'yellow' | 'red';
export type Paint = (colour: Colour, text: string) => string;

const WORKERS_SHOWN = 40;

/** Formats a frame as lines of text, using `paint` for colours. */
export function topLines(frame: Frame, paint: Paint): string[] {
  const { queue, throughput, capacity, workers } = frame;
  const problems = [...frame.coordinators, ...frame.gateways].flatMap(({ url, health, problems: reported }) =>
    health === 'unavailable' ? [`${url} is not responding`] : reported.map((problem) => `${url}: ${problem}`),
  );
  const head = (text: string): string => paint('bold', text);
  return [
    `${head('zkraft')}  ${frame.at}  leader ${frame.leader ?? paint('red', 'none')}  database ${databaseStatus(frame.database, paint)}`,
    '',
    `${head('queue')}       ${formatNumber(queue.pending)} pending (as last counted), ${formatNumber(queue.leased)} leased, ${formatNumber(queue.verifying)} awaiting verification, ${formatNumber(queue.outbox)} changes not yet in the database; mean wait ${seconds(queue.wait_s)}; workers wanted ${formatNumber(queue.workers_wanted)}`,
    `${head('throughput')}  ${formatNumber(throughput.completed_per_s)} completed/s, ${formatNumber(throughput.submitted_per_s)} submitted/s, ${formatNumber(throughput.leased_per_s)} leased/s, ${formatNumber(throughput.failed_per_s)} failed/s, ${formatNumber(throughput.retried_per_s)} retried/s; mean task time ${seconds(throughput.task_s)}`,
    `${head('capacity')}    ${formatNumber(capacity.used)} of ${formatNumber(capacity.total)} slots in use; workers: ${formatNumber(workers.active)} active, ${formatNumber(workers.suspect)} suspect, ${formatNumber(workers.dead)} dead`,
    '',
    ...colouredTable(
      ['COORDINATOR', 'STATE', 'TERM', 'APPLIED', 'LAG', 'WORKERS', 'SLOTS', 'HEALTH', 'ADDRESS'],
      frame.coordinators.map((row) => [
        row.id ?? '-',
        row.state ?? '-',
        formatNumber(row.term),
        formatNumber(row.applied_index),
        formatNumber(row.lag_entries),
        formatNumber(row.workers),
        `${formatNumber(row.capacity_used)}/${formatNumber(row.capacity_total)}`,
        row.health,
        row.url,
      ]),
      paint,
    ),
    ...(frame.peers.length === 0
      ? []
      : [`peer lag    ${frame.peers.map(({ node, lag_entries }) => `${node} ${lag_entries}`).join(', ')} entries`]),
    '',
    ...(frame.gateways.length === 0
      ? []
      : [
          ...colouredTable(
            ['GATEWAY', 'HEALTH', 'REQUESTS/S'],
            frame.gateways.map((row) => [row.url, row.health, formatNumber(row.requests_per_s)]),
            paint,
          ),
          '',
        ]),
    ...(workers.list.length === 0
      ? []
      : colouredTable(
          ['WORKER', 'STATE', 'LOAD', 'TASKS/S', 'HEALTH', 'VERSION', 'HOST', 'UNSCHEDULABLE REASON'],
          workers.list
            .slice(0, WORKERS_SHOWN)
            .map((row) => [
              row.id,
              row.state ?? '-',
              `${formatNumber(row.used)}/${formatNumber(row.slots)}`,
              formatNumber(row.tasks_per_s),
              row.health ?? '-',
              row.version ?? '-',
              row.host ?? '-',
              row.refused_because,
            ]),
          paint,
        )),
    ...(workers.list.length > WORKERS_SHOWN ? [`and ${workers.list.length - WORKERS_SHOWN} more workers`] : []),
    ...(workers.problem === null
      ? []
      : [paint('yellow', `cannot get the worker list from the leader: ${workers.problem}`)]),
    ...problems.map((problem) => paint('red', problem)),
  ];
}

/** Colour of each status value in a table cell. */
const COLOURS: Readonly<Record<string, Colour>> = {
  ok: 'green',
  active: 'green',
  Leader: 'green',
  unhealthy: 'yellow',
  suspect: 'yellow',
  Candidate: 'yellow',
  unavailable: 'red',
  dead: 'red',
};

/** Formats a table and then colours it, so that escape sequences do not affect column widths. */
function colouredTable(head: readonly string[], rows: readonly (readonly string[])[], paint: Paint): string[] {
  const [first = '', ...lines] = table(head, rows);
  return [
    paint('dim', first),
    ...lines.map((line) =>
      line.replaceAll(/(?<=^|\s)(ok|active|Leader|unhealthy|suspect|Candidate|unavailable|dead)(?=\s|$)/g, (word) =>
        paint(COLOURS[word] ?? 'dim', word),
      ),
    ),
  ];
}

const databaseStatus = (database: Frame['database'], paint: Paint): string =>
  paint(database === 'ok' ? 'green' : database === 'unavailable' ? 'red' : 'yellow', database);
const formatNumber = (value: number | null): string => (value === null ? '-' : String(value));
const seconds = (value: number | null): string => (value === null ? '-' : `${value} s`);
