/**
 * Simulated clients. Each runs one operation at a time and records its results in the history that is checked for
 * linearizability.
 *
 * A client retries a write under the same write ID, so that the state machine applies it at most once. A
 * write whose outcome stays unknown is recorded as an operation that may take effect at any time after its call, or
 * never. Reads go to any node that claims to be the leader, or to a random node if no node claims leadership.
 */

import { ZkraftError } from '../../../src/common/index.ts';
import { encodeKvCommand, type KvCommand, withWriteId } from '../kv/index.ts';
import type { Host } from './host.ts';
import type { KvInput } from './kv-model.ts';
import type { World } from './world.ts';

const THINK_MS_MAX = 30_000;
const PROBE_INTERVAL_MS = 40;
const TRY_LIMIT_MS = 4_000;
const OPERATION_LIMIT_MS = 15_000;
const PAUSE_BETWEEN_TRIES_MS = 120;
/** Number of recorded operations after which clients switch to new keys, which keeps appended values short. */
const OPERATIONS_PER_GENERATION = 60;
const KEYS_PER_GENERATION = 3;

/** The outcome of one attempt. */
type Outcome = { readonly result: string } | 'rejected' | 'unknown';

export class Client {
  readonly #id: number;
  readonly #world: World;
  #sequence = 0;
  #tokens = 0;
  #lastHost: Host | undefined;

  constructor(id: number, world: World) {
    this.#id = id;
    this.#world = world;
  }

  /** Issues random operations until the workload ends. */
  async run(): Promise<void> {
    const { random, profile } = this.#world;
    while (this.#world.isRunning) {
      await this.#world.pause(Math.min(random.exponential(profile.thinkMs), THINK_MS_MAX));
      const key = currentKey(this.#world);
      const draw = random.unit();
      if (draw < 0.4) await this.#read(key);
      else if (draw < 0.9) await this.#write({ kind: 'append', key, value: this.#token() });
      else if (draw < 0.96) await this.#writeOnce({ kind: 'append', key, value: this.#token() });
      else await this.#write({ kind: 'put', key, value: this.#token() });
    }
  }

  #token(): string {
    this.#tokens += 1;
    return `${this.#id}.${this.#tokens};`;
  }

  async #read(key: string): Promise<void> {
    const host = this.#chooseForRead();
    if (host !== undefined) await readFrom(this.#world, this.#id, host, key);
  }

  /** Writes without a write ID, and therefore without retries. */
  async #writeOnce(command: KvCommand): Promise<void> {
    const call = this.#world.nowMs;
    const outcome = await this.#try((host) => host.node?.propose(encodeKvCommand(command)));
    if (typeof outcome === 'object') this.#record(command, outcome.result, call);
    else if (outcome === 'unknown') this.#recordUnknown(command, call);
  }

  async #write(command: KvCommand): Promise<void> {
    const call = this.#world.nowMs;
    const endMs = call + OPERATION_LIMIT_MS;
    const data = withWriteId({ client: this.#id, sequence: ++this.#sequence }, encodeKvCommand(command));
    let isUncertain = false;
    while (this.#world.nowMs < endMs) {
      const outcome = await this.#try((host) => host.node?.propose(data));
      if (typeof outcome === 'object') {
        if (isUncertain) this.#world.coverage.add('commandsRepeated');
        this.#record(command, outcome.result, call);
        return;
      }
      if (outcome === 'unknown') isUncertain = true;
      await this.#world.pause(PAUSE_BETWEEN_TRIES_MS);
    }
    if (isUncertain) this.#recordUnknown(command, call);
  }

  async #try(request: Request): Promise<Outcome> {
    const host = this.#chooseForWrite();
    if (host === undefined) return 'rejected';
    const outcome = await tryAt(this.#world, host, request);
    this.#lastHost = typeof outcome === 'object' ? host : undefined;
    return outcome;
  }

  #chooseForWrite(): Host | undefined {
    if (this.#lastHost?.isUp === true) return this.#lastHost;
    const { random } = this.#world;
    const leaders = leadersOf(this.#world);
    return leaders.length > 0 && random.happens(0.8) ? random.pick(leaders) : random.pick(this.#up());
  }

  #chooseForRead(): Host | undefined {
    const leaders = leadersOf(this.#world);
    return this.#world.random.pick(leaders.length > 0 ? leaders : this.#up());
  }

  #up(): Host[] {
    return this.#world.hosts.filter((host) => host.isUp);
  }

  #record(input: KvInput, output: string, call: number): void {
    this.#world.history.push({ client: this.#id, input, output, call, return: this.#world.nowMs });
  }

  #recordUnknown(input: KvInput, call: number): void {
    this.#world.history.push({
      client: this.#id,
      input,
      output: undefined,
      call,
      return: Number.POSITIVE_INFINITY,
    });
  }
}

/**
 * A client that tries to provoke stale reads. After a leader change, the client reads the last written key from the new
 * leader. When two nodes claim leadership, the client writes to the node with the higher term and then reads from the
 * other node.
 */
export class StaleReadProbe {
  readonly #id: number;
  readonly #world: World;
  #tokens = 0;
  #term = 0;

  constructor(id: number, world: World) {
    this.#id = id;
    this.#world = world;
  }

  async run(): Promise<void> {
    while (this.#world.isRunning) {
      await this.#world.pause(this.#world.random.exponential(PROBE_INTERVAL_MS));
      const leaders = leadersOf(this.#world).sort((a, b) => termOf(a) - termOf(b));
      const [oldest] = leaders;
      const newest = leaders.at(-1);
      if (oldest === undefined || newest === undefined) continue;
      if (termOf(newest) !== this.#term) {
        this.#term = termOf(newest);
        await readFrom(this.#world, this.#id, newest, this.#keyWrittenLast());
      } else if (oldest !== newest) {
        const key = currentKey(this.#world);
        await this.#write(newest, key);
        await readFrom(this.#world, this.#id, oldest, key);
      }
    }
  }

  #keyWrittenLast(): string {
    const last = this.#world.history.findLast(({ input }) => input.kind !== 'get');
    return last?.input.key ?? currentKey(this.#world);
  }

  async #write(host: Host, key: string): Promise<void> {
    this.#tokens += 1;
    const input = { kind: 'append', key, value: `${this.#id}.${this.#tokens};` } as const;
    const call = this.#world.nowMs;
    const outcome = await tryAt(this.#world, host, ({ node }) => node?.propose(encodeKvCommand(input)));
    if (outcome === 'rejected') return;
    const isKnown = outcome !== 'unknown';
    this.#world.history.push({
      client: this.#id,
      input,
      output: isKnown ? outcome.result : undefined,
      call,
      return: isKnown ? this.#world.nowMs : Number.POSITIVE_INFINITY,
    });
  }
}

/** Returns all hosts that consider themselves the leader. */
const leadersOf = ({ hosts }: World): Host[] => hosts.filter(({ node }) => node?.briefStatus().state === 'Leader');
const termOf = ({ node }: Host): number => node?.briefStatus().term ?? 0;

function currentKey({ random, history }: World): string {
  const generation = Math.floor(history.length / OPERATIONS_PER_GENERATION);
  return `k${generation}.${random.below(KEYS_PER_GENERATION)}`;
}

type Request = (host: Host) => Promise<{ readonly result: string } | undefined> | undefined;

async function tryAt(world: World, host: Host, request: Request): Promise<Outcome> {
  const pending = request(host);
  world.touched(host);
  if (pending === undefined) return 'rejected';
  try {
    const response = await world.within(TRY_LIMIT_MS, pending);
    return response === undefined ? 'unknown' : { result: response.result };
  } catch (error) {
    const { code } = ZkraftError.from(error);
    if (code !== 'outcome_unknown' && code !== 'internal') return 'rejected';
    world.coverage.add('proposalsUnknown');
    return 'unknown';
  }
}

async function readFrom(world: World, client: number, host: Host, key: string): Promise<void> {
  const call = world.nowMs;
  const read = host.node?.readIndex().then(() => host.machine?.kv.get(key));
  world.touched(host);
  const value = await world.within(TRY_LIMIT_MS, Promise.resolve(read)).catch(() => undefined);
  if (value === undefined) return;
  world.coverage.add('reads');
  world.history.push({ client, input: { kind: 'get', key }, output: value, call, return: world.nowMs });
}
