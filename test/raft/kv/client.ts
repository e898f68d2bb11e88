/**
 * Client of the key-value store, with exactly-once writes (through write IDs) and linearizable reads.
 *
 * The client uses the replica that last succeeded and moves to the next one after an error. The client runs operations
 * one at a time in call order, as write IDs and the linearizability checker require.
 */
import { ZkraftError } from '../../../src/common/index.ts';
import { type RaftNode, type Runtime, systemRuntime } from '../../../src/raft/index.ts';
import { outcomeUnknown } from '../../../src/raft/node/errors.ts';
import { encodeKvCommand, type KvCommand, withWriteId } from './command.ts';

/** A node and its state machine, or proxies for them if they run in another process. */
export interface KvReplica {
  readonly node: Pick<RaftNode<string>, 'propose' | 'readIndex'>;
  readonly machine: { get(key: string): string | Promise<string> };
}

export interface KvClientOptions {
  /** Returns the replicas that are currently available. */
  readonly replicas: () => readonly KvReplica[];
  /** Time for which an operation is retried before its last error is thrown. Default: 10,000 ms. */
  readonly timeoutMs?: number;
  /** Delay between attempts. Default: 10 ms. */
  readonly retryMs?: number;
  readonly runtime?: Pick<Runtime, 'now' | 'after'>;
}

/** Error codes which guarantee that the attempt was not applied and never will be. */
const DROPPED: ReadonlySet<string> = new Set(['not_leader', 'overloaded', 'disk_full', 'invalid_request']);

let clients = 0;

export class KvClient {
  readonly #replicas: () => readonly KvReplica[];
  readonly #timeoutMs: number;
  readonly #retryMs: number;
  readonly #runtime: Pick<Runtime, 'now' | 'after'>;
  readonly #id = ++clients;
  #sequence = 0;
  #replicaIndex = 0;
  /** Promise that resolves when the previous operation has succeeded or failed. */
  #last: Promise<unknown> = Promise.resolve();

  constructor({ replicas, timeoutMs = 10_000, retryMs = 10, runtime = systemRuntime }: KvClientOptions) {
    this.#replicas = replicas;
    this.#timeoutMs = timeoutMs;
    this.#retryMs = retryMs;
    this.#runtime = runtime;
  }

  /**
   * Sets a key. All writes resolve to the previous value, or '' if there was none. A write rejects with
   * `outcome_unknown` if it may have been applied or may be applied later. Any other error means that the write will
   * never be applied.
   */
  put(key: string, value: string): Promise<string> {
    return this.write({ kind: 'put', key, value });
  }

  append(key: string, value: string): Promise<string> {
    return this.write({ kind: 'append', key, value });
  }

  delete(key: string): Promise<string> {
    return this.write({ kind: 'delete', key });
  }

  write(command: KvCommand): Promise<string> {
    return this.#serialize(() => this.#write(encodeKvCommand(command)));
  }

  /** Performs a linearizable read. Returns '' for a missing key. */
  get(key: string): Promise<string> {
    return this.#serialize(() =>
      this.#withRetries(async ({ node, machine }) => {
        await node.readIndex();
        return await machine.get(key);
      }),
    );
  }

  async #write(command: Uint8Array): Promise<string> {
    const data = withWriteId({ client: this.#id, sequence: ++this.#sequence }, command);
    let mayBeApplied = false;
    try {
      return await this.#withRetries(async ({ node }) => {
        try {
          return (await node.propose(data)).result;
        } catch (error) {
          mayBeApplied ||= !DROPPED.has(ZkraftError.from(error).code);
          throw error;
        }
      });
    } catch (error) {
      throw mayBeApplied ? outcomeUnknown('the write was sent but not acknowledged', error) : error;
    }
  }

  async #withRetries<T>(work: (replica: KvReplica) => Promise<T>): Promise<T> {
    const endMs = this.#runtime.now() + this.#timeoutMs;
    for (;;) {
      const replicas = this.#replicas();
      const replica = replicas[this.#replicaIndex % replicas.length];
      try {
        if (replica === undefined) throw new ZkraftError('not_leader', 'no replica is available; try again');
        return await work(replica);
      } catch (error) {
        // A retry of an invalid command would fail in the same way.
        if (ZkraftError.from(error).code === 'invalid_request' || this.#runtime.now() >= endMs) throw error;
        this.#replicaIndex += 1;
        await new Promise<void>((resolve) => this.#runtime.after(this.#retryMs, resolve));
      }
    }
  }

  #serialize<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => {});
    return result;
  }
}
