/**
 * Clients that continuously read and write, and record a history for the linearizability checker.
 *
 * Half of the clients retry a write for up to a minute. The others time out quickly, which produces writes with an
 * unknown outcome. All clients switch to new keys periodically, to keep each key's history short.
 */

import { KvClient } from '../kv/index.ts';
import { type KvInput, type KvOperation, kvModel } from '../simulator/kv-model.ts';
import { checkHistory, type HistoryVerdict } from '../simulator/linearizability.ts';
import { type ProcessCluster, pause } from './cluster.ts';

const KEYS = 8;
const OPERATIONS_PER_KEY_SET = 2_000;
const LONG_TIMEOUT_MS = 60_000;
const SHORT_TIMEOUT_MS = 150;
/** Exclusive upper bound on the random delay between a client's operations. */
const THINK_MS_MAX = 4;

export interface Tally {
  readonly operations: number;
  readonly acknowledgedWrites: number;
  readonly reads: number;
  readonly unknown: number;
}

export class Clients {
  readonly history: KvOperation[] = [];
  readonly #fixture: ProcessCluster;
  readonly #done: Promise<void>[];
  #isStopped = false;
  #acknowledged = 0;

  constructor(fixture: ProcessCluster, count: number) {
    this.#fixture = fixture;
    this.#done = Array.from({ length: count }, (_, client) => this.#run(client));
  }

  /** Waits until `count` further writes have been acknowledged. */
  async waitForWrites(count: number): Promise<void> {
    const target = this.#acknowledged + count;
    const endMs = performance.now() + 60_000;
    while (this.#acknowledged < target) {
      if (performance.now() > endMs) throw new Error(`only ${this.#acknowledged} of ${target} writes in 60 s`);
      await pause(2);
    }
  }

  /**
   * Stops the clients, then performs a final read of each key that was still in use, so that the history exposes lost
   * writes.
   */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#done);
    const last = this.#client(LONG_TIMEOUT_MS);
    for (let key = 0; key < KEYS; key += 1)
      await this.#record(this.#done.length, last, { kind: 'get', key: this.#key(key) });
  }

  check(): HistoryVerdict<KvInput, string> {
    return checkHistory(kvModel, this.history);
  }

  get tally(): Tally {
    const reads = this.history.filter(({ input }) => input.kind === 'get').length;
    const unknown = this.history.filter((operation) => operation.return === Number.POSITIVE_INFINITY).length;
    return { operations: this.history.length, acknowledgedWrites: this.#acknowledged, reads, unknown };
  }

  async #run(number: number): Promise<void> {
    const client = this.#client(number % 2 === 0 ? LONG_TIMEOUT_MS : SHORT_TIMEOUT_MS);
    for (let i = 0; !this.#isStopped; i += 1) {
      await this.#record(number, client, randomInput(this.#key(below(KEYS)), `${number}.${i} `));
      await pause(below(THINK_MS_MAX));
    }
  }

  #client(timeoutMs: number): KvClient {
    return new KvClient({ timeoutMs, retryMs: 2, replicas: () => this.#fixture.replicas() });
  }

  async #record(number: number, client: KvClient, input: KvInput): Promise<void> {
    const operation = { client: number, input, call: performance.now() };
    try {
      const output = await (input.kind === 'get' ? client.get(input.key) : client.write(input));
      this.history.push({ ...operation, output, return: performance.now() });
      if (input.kind !== 'get') this.#acknowledged += 1;
    } catch (error) {
      // Record a failed operation only if it is a write that failed with `outcome_unknown`. Any other failed write will
      // never be applied, and a failed read does not constrain the history.
      if (input.kind === 'get' || (error as { code?: string }).code !== 'outcome_unknown') return;
      this.history.push({ ...operation, output: undefined, return: Number.POSITIVE_INFINITY });
    }
  }

  #key(number: number): string {
    return `${Math.floor(this.history.length / OPERATIONS_PER_KEY_SET)}/${number}`;
  }
}

const below = (bound: number): number => Math.floor(Math.random() * bound);

/**
 * Returns a random operation, which is a read 40% of the time. Callers pass unique values, so the result of a read
 * shows which writes the read observed.
 */
function randomInput(key: string, value: string): KvInput {
  const roll = below(10);
  if (roll < 4) return { kind: 'get', key };
  if (roll < 8) return { kind: 'append', key, value };
  return roll === 8 ? { kind: 'put', key, value } : { kind: 'delete', key };
}

/** Formats the linearizability checker's result for an assertion. Returns '' for a linearizable history. */
export function describeViolation(found: HistoryVerdict<KvInput, string>): string {
  if (found.verdict === 'linearizable') return '';
  const line = ({ client, input, output, call, ...operation }: KvOperation): string =>
    `  client ${client}, ${call.toFixed(1)} to ${operation.return.toFixed(1)} ms: ${JSON.stringify(input)} gave ${JSON.stringify(output)}`;
  return [
    `${found.verdict} after ${found.steps} steps; last linearized operations:`,
    ...found.linearized.slice(-8).map(line),
    'operations that could not be placed:',
    ...found.unplaced.map(line),
  ].join('\n');
}
