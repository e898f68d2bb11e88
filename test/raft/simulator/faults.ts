/** Injects random faults according to the profile's weights, and repairs the faults after a random delay. */
import { encodeKvCommand } from '../kv/index.ts';
import type { Host } from './host.ts';
import { FAULTS, type Fault } from './profile.ts';
import type { World } from './world.ts';

/** Key for the writes that `#flood` sends to an isolated leader. No client uses this key. */
const FLOOD_KEY = 'flood';
const FLOOD_MAX = 40;
/**
 * How long the simulated operators make no changes once a disk loss is scheduled. The pause lets earlier changes finish
 * before the loss, and lets the leader notice afterwards that the member is inactive.
 */
const OPERATOR_PAUSE_MS = 10_000;
/** Time after which a requested membership change is either in the log or has failed. */
const CHANGE_SETTLE_MS = 5_000;
const STORM = { lossProbability: 0.3, duplicateProbability: 0.2, straggleProbability: 0.1 };

export class Faults {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  async run(): Promise<void> {
    const { random, profile } = this.#world;
    while (this.#world.isRunning) {
      await this.#world.pause(random.exponential(profile.faultEveryMs));
      if (this.#world.isRunning) this.#inject(this.#draw());
    }
  }

  #draw(): Fault {
    const { random, profile } = this.#world;
    const total = FAULTS.reduce((sum, fault) => sum + profile.weights[fault], 0);
    let left = random.unit() * total;
    for (const fault of FAULTS) {
      left -= profile.weights[fault];
      if (left < 0) return fault;
    }
    return 'kill-leader';
  }

  #inject(fault: Fault): void {
    const { random, hosts, profile, trace } = this.#world;
    const host = random.pick(hosts.filter(({ isUp }) => isUp));
    if (host === undefined) return;
    trace.add('fault', fault);
    this.#faults[fault](host, random.exponential(profile.repairAfterMs));
  }

  readonly #faults: Readonly<Record<Fault, (host: Host, durationMs: number) => void>> = {
    kill: (host, durationMs) => this.#crash(host, 'kill', durationMs),
    'power-cut': (host, durationMs) => this.#crash(host, 'power-cut', durationMs),
    'kill-leader': (host, durationMs) => {
      const kind = this.#world.random.happens(0.5) ? 'kill' : 'power-cut';
      this.#crash(this.#leader() ?? host, kind, durationMs);
    },
    pause: (host, durationMs) => this.#leaderOr(host).pause(durationMs),
    split: (_host, durationMs) => {
      const { random, hosts } = this.#world;
      const names = random.shuffled(hosts.map(({ name }) => name));
      const at = 1 + random.below(names.length - 1);
      this.#partition(names.slice(0, at), names.slice(at), durationMs);
    },
    'isolate-leader': (host, durationMs) => {
      const alone = this.#leader() ?? host;
      const others = this.#world.hosts.filter((other) => other !== alone).map(({ name }) => name);
      this.#partition([alone.name], others, durationMs);
      if (this.#world.random.happens(0.5)) this.#flood(alone);
    },
    'one-way': (_host, durationMs) => {
      const [a, b] = this.#world.random.shuffled(this.#world.hosts);
      if (a !== undefined && b !== undefined) this.#world.network.cut(a.name, b.name);
      this.#world.coverage.add('oneWayCuts');
      this.#healAfter(durationMs);
    },
    stall: (host, durationMs) => {
      this.#leaderOr(host).stallDisk(durationMs * (this.#world.random.pick([0.3, 1, 4]) ?? 1));
    },
    'disk-error': (host) => host.failDisk(),
    'lose-disk': (host) => {
      this.#world.pauseOperators(OPERATOR_PAUSE_MS);
      this.#world.after(CHANGE_SETTLE_MS, () => this.#world.isRunning && this.#loseDisk(host));
    },
    storm: (_host, durationMs) => {
      const { network, profile } = this.#world;
      network.setConditions({ ...profile.conditions, ...STORM });
      this.#world.after(durationMs, () => this.#world.isRunning && network.setConditions(profile.conditions));
    },
  };

  #crash(host: Host, kind: 'kill' | 'power-cut', downMs: number): void {
    host.crash(kind, this.#world.random.below(host.pendingWrites + 1));
    this.#world.after(downMs, () => host.start());
  }

  /**
   * Destroys the disk of a host other than the leader, but only if the cluster can tolerate the loss:
   * - Simulated operators exist to replace the member.
   * - No membership change is in progress.
   * - All hosts are running, and there are at least three voters, all up to date.
   *
   * When the invariant checker (`oracle.ts`) verifies that a quorum stored an entry, the checker still counts the copy
   * on the destroyed disk.
   */
  #loseDisk(host: Host): void {
    const { hosts, profile } = this.#world;
    if (!host.isUp || profile.operateEveryMs === undefined || !hosts.every(({ isUp }) => isUp)) return;
    const leader = this.#leader();
    const status = leader?.node?.status();
    const members = leader?.node?.confState;
    if (leader === undefined || status === undefined || members === undefined || leader === host) return;
    const { voters } = members;
    const livingVoters = hosts.filter(({ nodeId }) => voters.includes(nodeId));
    const areAllHealthy = livingVoters.length === voters.length && voters.length >= 3;
    const isBehind = livingVoters.some(({ node }) => (node?.briefStatus().commitIndex ?? 0) < status.commitIndex);
    // Require that no membership change is in progress, because a pending removal of another member may rely on this
    // host for the remaining quorum.
    const isIdle =
      this.#world.changeAgoMs >= CHANGE_SETTLE_MS &&
      !leader.isPaused &&
      this.#world.oracle.lastOf(leader.nodeId) === status.commitIndex;
    if (!areAllHealthy || isBehind || !isIdle) return;
    host.loseDisk();
    this.#world.after(1_000, () => host.start());
  }

  /**
   * Sends a burst of proposals to an isolated leader, so that the leader's log ends in uncommitted entries that a later
   * leader may overwrite.
   */
  #flood({ node }: Host): void {
    const count = this.#world.random.below(FLOOD_MAX);
    const command = encodeKvCommand({ kind: 'put', key: FLOOD_KEY, value: '' });
    for (let i = 0; i < count; i += 1) node?.propose(command).catch(() => {});
  }

  #partition(here: readonly string[], there: readonly string[], durationMs: number): void {
    for (const a of here) {
      for (const b of there) {
        this.#world.network.cut(a, b);
        this.#world.network.cut(b, a);
      }
    }
    this.#world.coverage.add('partitions');
    this.#healAfter(durationMs);
  }

  #healAfter(durationMs: number): void {
    this.#world.after(durationMs, () => this.#world.network.heal());
  }

  /** Chooses between the leader and `host` with equal probability. Returns `host` if there is no leader. */
  #leaderOr(host: Host): Host {
    return this.#world.random.happens(0.5) ? (this.#leader() ?? host) : host;
  }

  #leader(): Host | undefined {
    const leaders = this.#world.hosts.filter(({ node }) => node?.briefStatus().state === 'Leader');
    return leaders.sort((a, b) => (b.node?.briefStatus().term ?? 0) - (a.node?.briefStatus().term ?? 0))[0];
  }
}
