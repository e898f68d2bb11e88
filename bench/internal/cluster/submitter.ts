/** Submits tasks over HTTP, either at a fixed rate or as fast as they are proved. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Connection, postRequest } from './connection.ts';
import { DEPTH, LEAVES_PER_TREE } from './tree-shape.ts';

export interface SubmitConfig {
  readonly seconds: number;
  /**
   * Tasks to submit per second. If undefined, the submitter sends tasks as fast as it can, and pauses while at least
   * `PENDING_MAX` accepted tasks are unproved.
   */
  readonly rate?: number | undefined;
  /** Number of tasks after which submission stops early. */
  readonly tasksMax?: number;
}

export interface SubmitFigures {
  readonly submitted: number;
  /** Response counts by HTTP status; `error` counts requests without a response. */
  readonly responses: Readonly<Record<string, number>>;
  /** Time from each request's scheduled start to its response. */
  readonly latenciesMs: readonly number[];
}

/** This many unproved tasks are enough to keep the workers busy. */
const PENDING_MAX = 600;
const CONNECTIONS = 32;
const POLL_MS = 2;
/** Maximum number of latency samples recorded per run. The limit bounds memory use in long runs. */
const LATENCIES_MAX = 200_000;

export class Submitter {
  readonly #connections: readonly Connection[];
  readonly #idle: Connection[];
  /** FIFO queue of requests waiting for an idle connection. */
  readonly #waiting: ((connection: Connection) => void)[] = [];
  readonly #requests: readonly Buffer[];
  /** Number of proofs that the workers have returned so far. The parent process forwards this count. */
  proved = 0;
  #accepted = 0;

  /** `trees` contains the leaves of each tree, as decimal strings. */
  constructor(gatewayUrl: string, trees: readonly (readonly string[])[]) {
    const url = new URL('/api/v1/tasks/merkle', gatewayUrl);
    this.#connections = Array.from({ length: CONNECTIONS }, () => new Connection(url));
    this.#idle = [...this.#connections];
    this.#requests = trees.flatMap((leaves) =>
      Array.from({ length: LEAVES_PER_TREE }, (_, leaf_index) =>
        postRequest(url, JSON.stringify({ leaves, leaf_index, depth: DEPTH, fresh: true })),
      ),
    );
  }

  get pending(): number {
    return this.#accepted - this.proved;
  }

  /** Resets the number of tasks in flight to zero. */
  resetInFlight(proved: number): void {
    this.proved = proved;
    this.#accepted = proved;
  }

  async run(config: SubmitConfig): Promise<SubmitFigures> {
    const responses: Record<string, number> = {};
    const latenciesMs: number[] = [];
    let submitted = 0;
    const endMs = performance.now() + config.seconds * 1_000;
    const isDone = (): boolean => performance.now() >= endMs || submitted >= (config.tasksMax ?? Infinity);
    const submit = async (dueMs: number): Promise<void> => {
      submitted += 1;
      const response = await this.#post(this.#requests[submitted % this.#requests.length] ?? Buffer.alloc(0));
      responses[response] = (responses[response] ?? 0) + 1;
      if (response === '202') this.#accepted += 1;
      if (latenciesMs.length < LATENCIES_MAX) latenciesMs.push(performance.now() - dueMs);
    };
    if (config.rate === undefined) {
      const sender = async (): Promise<void> => {
        while (!isDone()) {
          if (this.pending >= PENDING_MAX) await sleep(POLL_MS);
          else await submit(performance.now());
        }
      };
      await Promise.all(Array.from({ length: CONNECTIONS }, sender));
    } else {
      const startMs = performance.now();
      const running = new Set<Promise<void>>();
      while (!isDone()) {
        for (;;) {
          const dueMs = startMs + (submitted * 1_000) / config.rate;
          if (dueMs > performance.now() || isDone()) break;
          const one = submit(dueMs).finally(() => running.delete(one));
          running.add(one);
        }
        await sleep(POLL_MS);
      }
      await Promise.all(running);
    }
    return { submitted, responses, latenciesMs };
  }

  close(): void {
    for (const connection of this.#connections) connection.close();
  }

  /** Sends a request once a connection is idle. Returns the HTTP status code, or `error` if no response arrives. */
  async #post(request: Buffer): Promise<string> {
    const connection = this.#idle.pop() ?? (await new Promise<Connection>((resolve) => this.#waiting.push(resolve)));
    const response = await connection.post(request);
    const next = this.#waiting.shift();
    if (next === undefined) this.#idle.push(connection);
    else next(connection);
    return response;
  }
}
