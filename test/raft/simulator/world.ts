/**
 * The simulated environment: hosts, network, virtual time and a seeded random generator.
 *
 * Hosts run the production Raft node, including its driver, log format and snapshots. After each event, the invariant
 * checker (`oracle.ts`) examines the hosts that the event affected.
 */

import { Coverage } from './coverage.ts';
import type { HostWorld } from './host.ts';
import { Host } from './host.ts';
import type { KvOperation } from './kv-model.ts';
import { Network } from './network.ts';
import { Oracle } from './oracle.ts';
import { PROFILES, type Profile, type ProfileName } from './profile.ts';
import { Random } from './random.ts';
import { Timeline } from './timeline.ts';
import { Trace } from './trace.ts';
import type { Violation } from './violation.ts';

export interface WorldOptions {
  readonly seed: number;
  readonly profile?: ProfileName;
  /** Number of trailing trace lines to retain as text. */
  readonly keepLines?: number;
}

const SETUP_LIMIT_MS = 120_000;

export class World implements HostWorld {
  readonly timeline = new Timeline();
  readonly coverage = new Coverage();
  readonly oracle = new Oracle(this.coverage);
  readonly random: Random;
  readonly trace: Trace;
  readonly profile: Profile;
  readonly network: Network;
  readonly hosts: Host[] = [];
  readonly history: KvOperation[] = [];
  readonly #touched = new Set<Host>();
  #lastNodeId = 0;
  #isRunning = false;
  #activeClients = 0;
  #operatorsPausedUntilMs = 0;
  #changeRequestedMs = 0;

  constructor({ seed, profile = 'swarm', keepLines = 0 }: WorldOptions) {
    this.random = new Random(seed);
    this.trace = new Trace(keepLines);
    this.profile = PROFILES[profile](this.random);
    this.network = new Network(this);
    const { voters, spares } = this.profile;
    for (let i = 1; i <= voters + spares; i += 1) this.hosts.push(new Host(`n${i}`, this, i === 1));
  }

  get nowMs(): number {
    return this.timeline.nowMs;
  }

  get violation(): Violation | undefined {
    return this.oracle.violation;
  }

  /** True while clients, operators and fault injection should continue. */
  get isRunning(): boolean {
    return this.#isRunning && this.oracle.violation === undefined;
  }

  /** Records that an operator has requested a membership change. */
  changeRequested(): void {
    this.#changeRequestedMs = this.nowMs;
  }

  /** Time since the last membership change was requested. */
  get changeAgoMs(): number {
    return this.nowMs - this.#changeRequestedMs;
  }

  get areOperatorsPaused(): boolean {
    return this.nowMs < this.#operatorsPausedUntilMs;
  }

  pauseOperators(durationMs: number): void {
    this.#operatorsPausedUntilMs = this.nowMs + durationMs;
  }

  get activeClients(): number {
    return this.#activeClients;
  }

  allocateNodeId(): number {
    this.#lastNodeId += 1;
    return this.#lastNodeId;
  }

  touched(host: Host): void {
    this.#touched.add(host);
  }

  after(delayMs: number, work: () => void): void {
    this.timeline.after(delayMs, work);
  }

  pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.timeline.after(ms, resolve);
    });
  }

  /** Waits for `work`, or resolves to `undefined` after `limitMs` of virtual time. */
  within<T>(limitMs: number, work: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
      const cancel = this.timeline.after(limitMs, () => resolve(undefined));
      work.then(
        (value) => {
          cancel();
          resolve(value);
        },
        (error: unknown) => {
          cancel();
          reject(error);
        },
      );
    });
  }

  /** Starts all hosts and forms the cluster on a fault-free network. Returns whether the cluster formed. */
  formCluster(): Promise<boolean> {
    this.network.setConditions({ meanDelayMs: 5, lossProbability: 0, duplicateProbability: 0, straggleProbability: 0 });
    let isSetUp = false;
    this.after(0, () => {
      for (const host of this.hosts) host.start();
      void this.#setUp().then(() => {
        isSetUp = true;
      });
    });
    return this.runUntil(SETUP_LIMIT_MS, () => isSetUp);
  }

  /** Switches to the profile's network conditions, calls `start` and runs until `endMs`. */
  async runWorkload(endMs: number, start: () => void): Promise<void> {
    this.network.setConditions(this.profile.conditions);
    this.#isRunning = true;
    start();
    await this.runUntil(endMs, () => false);
    this.#isRunning = false;
  }

  /** Counts a client as active until `finished` resolves. */
  trackClient(finished: Promise<void>): void {
    this.#activeClients += 1;
    void finished.then(() => {
      this.#activeClients -= 1;
    });
  }

  /**
   * Runs events until `condition` holds, `endMs` is reached or an invariant is violated. Returns whether `condition`
   * held.
   */
  async runUntil(endMs: number, condition: () => boolean): Promise<boolean> {
    while (this.oracle.violation === undefined) {
      if (condition()) return true;
      const isStep = await this.timeline.step(endMs);
      if (this.timeline.isSettled) this.#checkTouched();
      if (!isStep) return condition();
    }
    return false;
  }

  /** Repairs all faults and restarts all stopped hosts. */
  heal(): void {
    this.network.heal();
    this.network.setConditions({ meanDelayMs: 5, lossProbability: 0, duplicateProbability: 0, straggleProbability: 0 });
    this.after(0, () => {
      for (const host of this.hosts) {
        host.heal();
        host.start();
      }
    });
  }

  check({ node, nodeId }: Host): void {
    if (node === undefined) return;
    const { state, term, commitIndex, appliedIndex } = node.briefStatus();
    const { confState } = node;
    this.oracle.check({ nodeId, isLeader: state === 'Leader', term, commitIndex, appliedIndex, confState });
  }

  #checkTouched(): void {
    if (this.#touched.size === 0) return;
    const touched = [...this.#touched];
    this.#touched.clear();
    for (const host of touched) {
      host.serveDisk();
      this.check(host);
    }
  }

  async #setUp(): Promise<void> {
    const [first, ...others] = this.hosts.slice(0, this.profile.voters);
    for (const { name } of others) {
      await this.#retried(first, async (host) => void (await host.node?.addPeer(name)));
      await this.#retried(first, async (host) => await host.node?.promote(name));
    }
  }

  async #retried(host: Host | undefined, work: (host: Host) => Promise<void>): Promise<void> {
    if (host === undefined) return;
    for (;;) {
      const isDone = await work(host).then(
        () => host.node !== undefined,
        () => false,
      );
      this.touched(host);
      if (isDone) return;
      await this.pause(50);
    }
  }
}
