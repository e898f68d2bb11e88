/**
 * One real node in a three-voter cluster, with a manual clock, a simulated disk and two scripted peers.
 *
 * `advance` moves the clock, `storage.disk` controls fsync, and `settle` runs the event loop until the node is idle.
 * The peers behave like up-to-date followers for the messages that `shouldRespond` selects.
 */
import type { raftCore } from '../../../src/raft/index.ts';
import type { Member, RaftNode, Runtime } from '../../../src/raft/node/index.ts';
import { DiskStallWatch } from '../../../src/raft/storage/index.ts';
import { confState } from '../core/cluster.ts';
import { ListMachine } from '../list-machine.ts';
import { createTestNode, MemoryNodeStorage } from './memory-node.ts';

type PeerMessage = raftCore.PeerMessage;

const PEERS = [2, 3] as const;
export const TIMEOUT_MS = 1_000;
const TICK_MS = TIMEOUT_MS / 10;
/** Number of event loop iterations that `settle` waits, chosen to be enough for the node to become idle. */
const TURNS = 40;

export class ScriptedPeers {
  readonly storage: MemoryNodeStorage;
  readonly fatal: string[] = [];
  /** All messages that the node has sent, in order. */
  readonly sent: PeerMessage[] = [];
  /** Filter for the messages to which the peers respond. */
  shouldRespond: (message: PeerMessage) => boolean = () => true;
  node: RaftNode<string>;
  #nowMs = 0;
  #timers: { readonly atMs: number; readonly work: () => void }[] = [];
  readonly #stall: DiskStallWatch;

  private constructor() {
    this.#stall = new DiskStallWatch({ electionTimeoutMs: TIMEOUT_MS, now: () => this.#nowMs });
    this.storage = new MemoryNodeStorage('a', this.#stall);
    this.node = this.#make();
  }

  static async start(): Promise<ScriptedPeers> {
    const fixture = new ScriptedPeers();
    const self = await fixture.storage.incarnation();
    const made = await fixture.storage.create('a cluster', self, confState([...PEERS, self.nodeId]));
    await made.log.close();
    await fixture.#run();
    return fixture;
  }

  /** Starts a node that has no log and is waiting to join. */
  static async startWaiting(): Promise<ScriptedPeers> {
    const fixture = new ScriptedPeers();
    await fixture.#run();
    return fixture;
  }

  get id(): number {
    return this.node.transportHost.identity().nodeId;
  }

  /** Discards all unsynced data and restarts the node. */
  async powerCut(): Promise<void> {
    this.#timers = [];
    this.storage.disk.crash();
    this.storage.snapshotDir.crash();
    this.node = this.#make();
    await this.#run();
  }

  async #run(): Promise<void> {
    await this.node.open();
    await this.node.start(new ListMachine());
    await this.settle();
  }

  #make(): RaftNode<string> {
    let isClosed = false;
    const node: RaftNode<string> = createTestNode<string>(
      {
        name: 'a',
        connect: async () => ({
          send: (message) => {
            if (isClosed || node !== this.node) return;
            this.sent.push(message);
            const response = this.shouldRespond(message) ? responseTo(message) : undefined;
            if (response !== undefined) setImmediate(() => node.transportHost.receive(response));
          },
          sendSnapshot: () => {},
          setMembers: () => {},
          identify: async (address) => ({ ...memberAt(address), clusterId: undefined }),
          close: async () => {
            isClosed = true;
          },
        }),
        commitTimeoutMs: 0,
        heartbeatTimeoutMs: TIMEOUT_MS,
        electionTimeoutMs: TIMEOUT_MS,
        runtime: this.#runtime(),
        onFatal: ({ code }) => this.fatal.push(code),
      },
      { storage: this.storage, stall: this.#stall },
    );
    return node;
  }

  #runtime(): Runtime {
    return {
      now: () => this.#nowMs,
      random: () => 0,
      defer: (work) => void setImmediate(work),
      after: (delayMs, work) => {
        const timer = { atMs: this.#nowMs + delayMs, work };
        this.#timers.push(timer);
        return () => {
          this.#timers = this.#timers.filter((item) => item !== timer);
        };
      },
    };
  }

  /** Waits for `TURNS` event loop iterations, so that the node can process its pending events. */
  async settle(): Promise<void> {
    for (let turn = 0; turn < TURNS; turn += 1) await new Promise((resolve) => setImmediate(resolve));
  }

  /**
   * Advances the clock one step at a time, and lets the node process its events after each step. A step longer than a
   * tick simulates a blocked event loop.
   */
  async advance(durationMs: number, stepMs = TICK_MS): Promise<void> {
    const endMs = this.#nowMs + durationMs;
    while (this.#nowMs < endMs) {
      this.#nowMs = Math.min(endMs, this.#nowMs + stepMs);
      const due = this.#timers.filter(({ atMs }) => atMs <= this.#nowMs);
      this.#timers = this.#timers.filter((item) => !due.includes(item));
      for (const { work } of due) work();
      await this.settle();
    }
  }

  /** Delivers a message, waits until the node is idle, and returns the messages that the node sent meanwhile. */
  async deliver(message: PeerMessage): Promise<readonly PeerMessage[]> {
    const before = this.sent.length;
    this.node.transportHost.receive(message);
    await this.settle();
    return this.sent.slice(before);
  }

  /**
   * Advances the clock until the node is leader (at most 100 ticks), then by two more ticks so that the node can commit
   * its first entry and its member record.
   */
  async lead(): Promise<void> {
    for (let ticks = 0; ticks < 100 && this.node.status().state !== 'Leader'; ticks += 1) await this.advance(TICK_MS);
    await this.advance(2 * TICK_MS);
  }
}

const memberAt = (address: string): Member => ({
  nodeId: 100 + address.charCodeAt(0),
  name: address,
  incarnationId: `incarnation of ${address}`,
  raftAddress: address,
  clientAddress: `${address}:clients`,
});

/** Returns the response of an up-to-date follower that grants every vote. */
function responseTo(message: PeerMessage): PeerMessage | undefined {
  const { from: to, to: from, term } = message;
  if (from !== PEERS[0] && from !== PEERS[1]) return undefined;
  switch (message.type) {
    case 'vote':
    case 'pre-vote':
      return { type: `${message.type}-response`, from, to, term, granted: true };
    case 'append':
      return { type: 'append-response', from, to, term, index: message.previous.index + message.entries.length };
    case 'heartbeat':
      return { type: 'heartbeat-response', from, to, term, readRound: message.readRound };
    default:
      return undefined;
  }
}
