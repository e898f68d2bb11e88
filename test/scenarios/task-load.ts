/**
 * Generates task requests and submits them through the SDK, retrying when the gateway fails.
 *
 * The caller uses `releaseUpTo` to control how many requests may be submitted, so that every fault occurs under load.
 * The task ID of every successful response is recorded, so that the scenario can check that retries and deliberate
 * duplicates return the original task.
 */
import { type Client, type ClientOptions, createClient, type MerkleTaskRequest } from '../../src/client/index.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { pick } from './fault-plan.ts';

export interface Request extends Pick<MerkleTaskRequest, 'priority' | 'fresh'> {
  readonly leaf_index: number;
  readonly leaves: readonly bigint[];
  readonly depth: number;
  readonly external_hash: bigint;
  /**
   * Idempotency key, which every `fresh` request has. Those requests bypass deduplication, so without a key, resending
   * such a request would create a second task.
   */
  readonly idempotencyKey?: string;
}

export const submitRequest = (client: Client, { idempotencyKey, ...body }: Request, signal?: AbortSignal) =>
  client.submitMerkleTask(body, { idempotencyKey, signal });

export interface Submission {
  readonly request: Request;
  /** All task IDs that the gateway returned for this request. */
  readonly taskIds: ReadonlySet<string>;
}

export interface LoadCounts {
  /** Number of HTTP submission attempts. */
  readonly tries: number;
  /** Attempts that ended in a connection error or a timeout. */
  readonly noResponse: number;
  /** Attempts that received an error response. */
  readonly rejected: number;
  readonly sentTwice: number;
  /** Number of tasks for which a client long-polled until the task finished. */
  readonly waitedFor: number;
}

const SUBMITTERS = 4;
const TRY_LIMIT_MS = 5_000;
const RETRY = { retriesMax: 1_000, initialMs: 100, capMs: 1_000 };
const TREES = 25;
const LEAVES_MAX = 12;
const LEAF_BELOW = 1n << 250n;
const FRESH_ONE_IN = 10;
const TWICE_ONE_IN = 5;
const WAITED_FOR_ONE_IN = 10;
/** Timeout for a task to finish, including delays caused by faults. */
const WAIT_LIMIT_MS = 20 * 60_000;

/** Generates distinct requests over a small set of trees. `name` is the prefix of the idempotency keys. */
export function makeRequests(
  random: SeededRandom,
  count: number,
  depths: readonly number[],
  name = 'chaos',
): Request[] {
  const trees = Array.from({ length: TREES }, () => {
    const depth = pick(random, depths);
    const leafCount = 1 + random.below(Math.min(LEAVES_MAX, 2 ** depth));
    return { depth, leaves: Array.from({ length: leafCount }, () => 1n + random.bigintBelow(LEAF_BELOW)) };
  });
  return Array.from({ length: count }, (_, i) => {
    const { depth, leaves } = pick(random, trees);
    const fresh = random.below(FRESH_ONE_IN) === 0;
    return {
      depth,
      leaves,
      leaf_index: random.below(leaves.length),
      // A unique external hash prevents deduplication between different requests.
      external_hash: BigInt(i) * 1_000_003n,
      priority: random.below(3),
      ...(fresh ? { fresh, idempotencyKey: `${name}-${i}` } : {}),
    };
  });
}

interface TaskLoadOptions extends Pick<ClientOptions, 'url' | 'apiKey' | 'fetch'> {
  readonly requests: readonly Request[];
  readonly random: SeededRandom;
  readonly signal: AbortSignal;
}

export class TaskLoad {
  readonly #requests: readonly Request[];
  readonly #random: SeededRandom;
  readonly #client: ClientOptions;
  readonly #signal: AbortSignal;
  readonly #taskIds: readonly Set<string>[];
  #released = 0;
  #isStopped = false;
  #next = 0;
  #wake: (() => void)[] = [];
  readonly #waits: Promise<void>[] = [];
  readonly #counts = { tries: 0, noResponse: 0, rejected: 0, sentTwice: 0, waitedFor: 0 };

  constructor({ requests, random, signal, ...client }: TaskLoadOptions) {
    this.#requests = requests;
    this.#random = random;
    this.#client = { ...client, timeoutMs: TRY_LIMIT_MS, retry: RETRY };
    this.#signal = signal;
    this.#taskIds = this.#requests.map(() => new Set<string>());
    this.#signal.addEventListener('abort', () => this.#wakeAll(), { once: true });
  }

  get counts(): LoadCounts {
    return this.#counts;
  }

  get submissions(): readonly Submission[] {
    const released = this.#requests.slice(0, this.#isStopped ? this.#released : this.#requests.length);
    return released.map((request, i) => ({ request, taskIds: this.#taskIds[i] ?? new Set() }));
  }

  /** Allows the first `count` requests to be submitted. */
  releaseUpTo(count: number): void {
    this.#released = Math.max(this.#released, Math.min(count, this.#requests.length));
    this.#wakeAll();
  }

  /** Allows one more request to be submitted. */
  releaseOne(): void {
    if (!this.#isStopped) this.releaseUpTo(this.#released + 1);
  }

  /** Ends the load. Requests already allowed by `releaseUpTo` or `releaseOne` are still submitted. */
  end(): void {
    this.#isStopped = true;
    this.#wakeAll();
  }

  /**
   * Submits requests as `releaseUpTo` and `releaseOne` allow them, and waits for a sample of the tasks to finish.
   * Rejects if a submission fails permanently or a sampled task does not complete.
   */
  async run(): Promise<void> {
    await Promise.all(Array.from({ length: SUBMITTERS }, () => this.#submitter()));
    await Promise.all(this.#waits);
  }

  async #submitter(): Promise<void> {
    while (this.#next < this.#requests.length) {
      this.#signal.throwIfAborted();
      if (this.#next >= this.#released) {
        if (this.#isStopped) return;
        await new Promise<void>((resolve) => this.#wake.push(resolve));
        continue;
      }
      const number = this.#next++;
      const twice = this.#random.below(TWICE_ONE_IN) === 0;
      const taskId = await this.#submit(number);
      if (number % WAITED_FOR_ONE_IN === 0) this.#wait(taskId);
      if (!twice) continue;
      this.#counts.sentTwice += 1;
      await this.#submit(number);
    }
  }

  async #submit(number: number): Promise<string> {
    const request = this.#requests[number];
    const ids = this.#taskIds[number];
    if (request === undefined || ids === undefined) throw new Error(`there is no request ${number}`);
    const send = this.#client.fetch ?? fetch;
    const client = createClient({
      ...this.#client,
      fetch: (input, init) => this.#counted(ids, () => send(input, init)),
    });
    const { task_id: taskId } = await submitRequest(client, request, this.#signal);
    ids.add(taskId);
    return taskId;
  }

  #wait(taskId: string): void {
    const client = createClient(this.#client);
    const wait = client.waitForTask(taskId, { timeoutMs: WAIT_LIMIT_MS, signal: this.#signal }).then((task) => {
      this.#counts.waitedFor += 1;
      if (task.status !== 'completed')
        throw new Error(`task ${taskId} finished with status ${task.status}: ${task.error}`);
    });
    wait.catch(() => {});
    this.#waits.push(wait);
  }

  /** Sends a request and records its outcome, even if the SDK later discards the response. */
  async #counted(ids: Set<string>, send: () => Promise<Response>): Promise<Response> {
    this.#counts.tries += 1;
    try {
      const response = await send();
      const body = await response.text();
      if (response.ok) ids.add((JSON.parse(body) as { task_id: string }).task_id);
      else this.#counts.rejected += 1;
      return new Response(body, { status: response.status, headers: response.headers });
    } catch (error) {
      this.#counts.noResponse += 1;
      throw error;
    }
  }

  #wakeAll(): void {
    for (const wake of this.#wake.splice(0)) wake();
  }
}
