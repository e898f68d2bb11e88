/** Simulated operators that add, promote and remove members and transfer leadership at random times. */
import type { RaftNode } from '../../../src/raft/node/index.ts';
import type { Host } from './host.ts';
import type { World } from './world.ts';

const CHANGE_LIMIT_MS = 10_000;
const VOTERS_MIN = 2;

export class Operator {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  async run(everyMs: number): Promise<void> {
    const { random } = this.#world;
    while (this.#world.isRunning) {
      await this.#world.pause(random.exponential(everyMs));
      const leader = this.#leader();
      if (leader?.node !== undefined && !this.#world.areOperatorsPaused) await this.#operate(leader, leader.node);
    }
  }

  #leader(): Host | undefined {
    const leaders = this.#world.hosts.filter(({ node }) => node?.briefStatus().state === 'Leader');
    return this.#world.random.pick(leaders);
  }

  async #operate(leader: Host, node: RaftNode<string>): Promise<void> {
    const { random, coverage } = this.#world;
    const peers = await this.#world.within(CHANGE_LIMIT_MS, node.peers()).catch(() => undefined);
    if (peers === undefined) return;
    const voters = peers.filter(({ role }) => role === 'voter');
    const learners = peers.filter(({ role }) => role === 'learner');
    const known = new Map(peers.map(({ name, nodeId }) => [name, nodeId]));
    const outside = this.#world.hosts.filter(({ name, isUp }) => isUp && !known.has(name));
    // Hosts that lost their disk. Each has a new node ID, so the member recorded under the host's name will never
    // return.
    const lost = this.#world.hosts.filter(({ name, nodeId }) => known.has(name) && known.get(name) !== nodeId);

    const [wiped] = lost;
    if (wiped !== undefined) return await this.#change(leader, () => node.removePeer(wiped.name));
    const draw = random.unit();
    if (draw < 0.2 || (draw < 0.5 && learners.length === 0 && voters.length <= VOTERS_MIN)) {
      const spare = random.pick(outside);
      if (spare !== undefined) return await this.#change(leader, async () => void (await node.addPeer(spare.name)));
    }
    if (draw < 0.5) {
      const learner = random.pick(learners);
      if (learner !== undefined) return await this.#change(leader, () => node.promote(learner.name));
    }
    if (draw < 0.7 && voters.length > VOTERS_MIN) {
      const item = random.pick(peers.filter(({ isSelf }) => !isSelf));
      if (item !== undefined) return await this.#change(leader, () => node.removePeer(item.name));
    }
    const moved = random.happens(0.8) ? node.transferLeadership().then(() => true) : node.stepDown().then(() => false);
    this.#world.touched(leader);
    if (await this.#world.within(CHANGE_LIMIT_MS, moved).catch(() => false)) coverage.add('transfers');
  }

  async #change(leader: Host, begin: () => Promise<void>): Promise<void> {
    if (this.#world.areOperatorsPaused) return;
    this.#world.changeRequested();
    const changed = begin().then(() => true);
    this.#world.touched(leader);
    if (await this.#world.within(CHANGE_LIMIT_MS, changed).catch(() => false))
      this.#world.coverage.add('memberChanges');
  }
}
