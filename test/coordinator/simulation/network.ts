/**
 * Runs the production leader, worker service and state machine in virtual time, with the default settings and limits.
 * The database, the Raft log, the verifier and the workers are simulated. The leader's own computation takes no time.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sha256Hex, ZkraftError } from '../../../src/common/index.ts';
import { silentLogger as logger } from '../../../src/common/logging/index.ts';
import type { CoordinatorServiceServer } from '../../../src/common/rpc/index.ts';
import { CircuitCatalog } from '../../../src/coordinator/circuits.ts';
import { Leader } from '../../../src/coordinator/leader.ts';
import { createMetrics } from '../../../src/coordinator/metrics.ts';
import { withDefaults } from '../../../src/coordinator/options.ts';
import { Replica } from '../../../src/coordinator/replica.ts';
import {
  CallLimits,
  certificateName,
  createWorkerService,
  type LeaderContext,
  type ProofValidator,
  Reports,
  TaskStreams,
} from '../../../src/coordinator/service/index.ts';
import {
  type CommandBody,
  type CoordinatorState,
  STATE_VERSION,
  type StateEvent,
} from '../../../src/coordinator/state/index.ts';
import type { CircuitCost } from '../../../src/prover/artifacts/types.ts';
import type { StateMachine } from '../../../src/raft/index.ts';
import { DatabaseClock, type PublishedStatus, type ScheduledVersion, type Symptoms } from '../../../src/store/index.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { VirtualClock } from './clock.ts';
import { SimulatedStore, type SimulatedTask } from './store.ts';
import { type Misbehaviour, SimulatedWorker, type WorkerSpec } from './worker.ts';

export const SECOND = 1_000;
export const MINUTE = 60 * SECOND;
/** Memory of every circuit's key, and of each of its running proofs. */
export const KEY_BYTES = 2 ** 28;
export const PROOF_BYTES = 2 ** 28;

/** Declares a test that runs on a new network. */
export const scenario = (title: string, run: (network: Network) => Promise<void>) =>
  test(title, () => Network.run(run));
export const times = (count: number, spec: WorkerSpec = {}): WorkerSpec[] => Array.from({ length: count }, () => spec);
export const always = (fault: Misbehaviour): WorkerSpec => ({ misbehave: () => fault });

const COMMIT_MS = 3;
const VERIFY_MS = 10;
const ELECTION_MS = 1_500;
const LIMITS = withDefaults({} as never);

const notLeader = () => new ZkraftError('not_leader', 'an election is in progress');

/** A Raft log with one copy. An entry that is in flight when an election begins is committed, but not acknowledged. */
class SimulatedLog {
  readonly current = {
    state: 'Follower',
    term: 0,
    commitIndex: 0,
    clusterId: 'simulated',
    nodeId: 'leader',
    hostVersion: STATE_VERSION,
  };
  readonly #clock: VirtualClock;
  #machine: StateMachine<readonly StateEvent[]> | undefined;

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  start(machine: StateMachine<readonly StateEvent[]>): void {
    this.#machine = machine;
  }

  async propose(data: Uint8Array) {
    this.#requireLeader();
    await this.#clock.sleep(COMMIT_MS);
    const index = ++this.current.commitIndex;
    const result = this.#machine?.apply({ index, term: this.current.term, data });
    this.#requireLeader();
    return { index, result };
  }

  #requireLeader(): void {
    if (this.current.state !== 'Leader') throw notLeader();
  }

  readonly readIndex = async () => this.#requireLeader();
  readonly status = () => this.current;
  readonly briefStatus = this.status;
  readonly peers = async () => [];
}

/** Accepts every proof after `VERIFY_MS`, but at most one every `proofMs`. */
class SimulatedValidator {
  proofMs = 0;
  readonly #clock: VirtualClock;
  #freeAtMs = 0;

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  get waiting(): number {
    return Math.max(0, this.#freeAtMs - this.#clock.nowMs) / (this.proofMs || 1);
  }

  readonly waitingOf = () => this.waiting;

  async validate({ proofs, onVerdict }: Parameters<ProofValidator['validate']>[0]): Promise<void> {
    this.#freeAtMs = Math.max(this.#freeAtMs, this.#clock.nowMs) + proofs.length * this.proofMs;
    await this.#clock.sleep(this.#freeAtMs - this.#clock.nowMs + VERIFY_MS);
    for (const proof of proofs) onVerdict(proof, { kind: 'valid', claim: { proof: '', publicSignals: '' } });
  }
}

export class Network {
  readonly clock = new VirtualClock();
  readonly store = new SimulatedStore(this.clock);
  readonly validator = new SimulatedValidator(this.clock);
  readonly workers: SimulatedWorker[] = [];
  /** The slot time that passed while tasks were waiting: `idle`, or by the way in which its attempt ended. */
  readonly slotMs = new Map<string, number>();
  readonly random: SeededRandom;
  #limits = LIMITS;
  readonly service: CoordinatorServiceServer;
  readonly #log = new SimulatedLog(this.clock);
  readonly #shared = {
    replica: new Replica({ log: this.#log as never, now: () => Date.now(), logger }),
    // The simulated verifier needs no verification keys.
    catalog: Object.assign(new CircuitCatalog(this.store, {} as never), { prefetch: async () => {} }),
    streams: new TaskStreams(),
    metrics: createMetrics(),
    logger,
    now: () => this.clock.nowMs,
  };
  #leader: (Leader & LeaderContext) | undefined;

  /** Runs a scenario on a network that has a leader and no workers. The same seed gives the same run. */
  static run<Result>(scenario: (network: Network) => Promise<Result>, seed = 1): Promise<Result> {
    const network = new Network(seed);
    return network.clock.run(async () => {
      await network.#shared.replica.start();
      await network.elect();
      return await scenario(network);
    });
  }

  private constructor(seed: number) {
    const { replica, now } = this.#shared;
    this.random = new SeededRandom(seed);
    this.service = createWorkerService({
      ...LIMITS,
      ...this.#shared,
      replica: () => replica,
      leader: () => this.#leader,
      leaderAfter: async () => {},
      nextLeader: async () => undefined,
      artifacts: {} as never,
      builtInCircuits: { list: async () => [] },
      authenticate: () => {},
      joinedIdOf: certificateName,
      limits: new CallLimits(() => replica.state, now),
      isClosing: () => false,
    });
  }

  /** Deposes the leader, and starts another that knows only the replicated state. */
  async elect(): Promise<void> {
    const { store, clock } = this;
    const shared = this.#shared;
    this.#log.current.state = 'Follower';
    void this.#leader?.depose();
    this.#leader = undefined;
    shared.streams.endAll(notLeader());
    await clock.sleep(ELECTION_MS);
    this.#log.current.state = 'Leader';
    this.#log.current.term += 1;
    const leader = new Leader({
      ...shared,
      store,
      validator: this.validator,
      busyMs: () => 0,
      limits: this.#limits,
      clock: new DatabaseClock(store.time),
      random: () => this.random.below(1_000) / 1_000,
    });
    await leader.start();
    const reports = new Reports({ ...shared, ...leader, validator: this.validator as never });
    this.#leader = Object.assign(leader, { replica: shared.replica, reports });
  }

  /** Elects a leader that does not poll the queue, so that its queries are those that events cause. */
  stopPolling(): Promise<void> {
    this.#limits = { ...LIMITS, 'coordinator.poll_interval': 60 * MINUTE };
    return this.elect();
  }

  /**
   * Adds a circuit whose proof takes `proofMs` on a worker without slowdown, a tenth of that for the witness. Loading
   * the key takes another tenth. A circuit with an owner is a registered one.
   */
  circuit(proofMs: number, owner?: string): ScheduledVersion {
    const circuitId = `circuit-${this.store.versions.size}`;
    const cost: CircuitCost = {
      measured: owner !== undefined,
      witnessMs: proofMs / 10,
      proveMs: proofMs - proofMs / 10,
      loadMs: proofMs / 10,
      keyBytes: KEY_BYTES,
      proofBytes: PROOF_BYTES,
      witnessBytes: 0,
      rewrite: 'applied',
    };
    const files = { zkey: { bytes: 10_000 * proofMs }, wasm: { bytes: 2 ** 20 } };
    const manifest = { circuitType: owner === undefined ? 'merkle' : 'custom', publicSignals: ['out'], files } as never;
    const digest = sha256Hex(circuitId);
    const circuit = { circuitId, digest, cost, manifest, isSuspended: false, ...(owner && { owner }) };
    this.store.versions.set(digest, circuit);
    return circuit;
  }

  /** Lets workers join with an invitation, and starts them. They register shortly afterwards. */
  async join<Specs extends WorkerSpec[]>(...specs: Specs): Promise<{ [I in keyof Specs]: SimulatedWorker }> {
    const workers = await Promise.all(
      specs.map(async (spec) => {
        const workerId = `worker-${this.workers.length}`;
        const worker = new SimulatedWorker(this, workerId, spec);
        this.workers.push(worker);
        await this.admit(workerId, spec);
        worker.start();
        return worker;
      }),
    );
    return workers as never;
  }

  propose(command: CommandBody): Promise<unknown> {
    return this.#shared.replica.propose(command);
  }

  /** Records that a worker has joined, and creates its invitation if necessary. */
  async admit(workerId: string, spec: WorkerSpec): Promise<void> {
    const { replica } = this.#shared;
    const expiresAtMs = Date.now() + 90 * 24 * 60 * MINUTE;
    const invitation = { secretHash: sha256Hex(spec.invitation ?? 'fleet'), expiresAtMs };
    const terms = { uses: 10_000, limits: spec.limits, ...(spec.isEphemeral && { isEphemeral: true }) };
    if (!replica.state.invitations.has(invitation.secretHash))
      await replica.propose({ kind: 'invitation_created', ...terms, ...invitation });
    await replica.propose({ kind: 'worker_joined', workerId, keyFingerprint: workerId, ...invitation });
  }

  /** Submits tasks, each of which has a bad input with a probability of `badPercent`. */
  submit(owner: string, circuit: ScheduledVersion, count: number, badPercent = 0, pool?: string): SimulatedTask[] {
    const areBad = Array.from({ length: count }, () => this.random.below(100) < badPercent);
    return this.store.insert(owner, circuit, areBad, pool);
  }

  /** Waits for a condition, and fails after `limitMs` of virtual time. */
  async until(condition: () => boolean, limitMs: number): Promise<void> {
    const startMs = this.clock.nowMs;
    while (!condition()) {
      const waitedMs = this.clock.nowMs - startMs;
      assert.ok(waitedMs < limitMs, `still false after ${limitMs / SECOND} simulated seconds: ${condition}`);
      await this.clock.sleep(Math.max(100, waitedMs / 100));
    }
  }

  /** Waits for tasks to end, and checks that the valid ones are proved and the others fail because of their input. */
  async finish(tasks: readonly SimulatedTask[], limitMs: number): Promise<void> {
    await this.until(() => !tasks.some((task) => this.store.unfinished.has(task)), limitMs);
    const wrong = tasks.filter(({ isBad, written }) =>
      isBad ? written?.errorCode !== 'unsatisfied_constraint' : written?.status !== 'completed',
    );
    assert.equal(wrong.length, 0, `${wrong.length} tasks ended wrongly, such as ${JSON.stringify(wrong[0]?.written)}`);
  }

  get leader(): Leader {
    return this.#leader ?? assert.fail('there is no leader');
  }

  get state(): CoordinatorState {
    return this.#shared.replica.state;
  }

  /** Has the leader publish its status, which takes up to two virtual minutes, and returns it. */
  async publishedStatus(): Promise<PublishedStatus> {
    await this.leader.status.publish();
    return this.store.status ?? assert.fail('no status was published');
  }

  workersWanted(pool = ''): number | undefined {
    return this.#leader?.gauges.ofQueue()?.coordinator_workers_wanted.find(({ labels }) => labels?.pool === pool)
      ?.value;
  }

  symptoms(): Symptoms {
    return this.#leader?.progress.symptoms() ?? {};
  }

  symptomNames(): string[] {
    return Object.entries(this.symptoms()).flatMap(([name, value]) => ([value ?? []].flat().length > 0 ? name : []));
  }

  /** Returns a set to which the names of the symptoms are added every second, as often as the leader publishes them. */
  watchSymptoms(): Set<string> {
    const seen = new Set<string>();
    this.clock.every(SECOND, () => {
      for (const name of this.symptomNames()) seen.add(name);
    });
    return seen;
  }

  /** Returns a list to which the state machine's events of the given kinds are added. */
  watchEvents(...kinds: StateEvent['kind'][]): StateEvent[] {
    const seen: StateEvent[] = [];
    this.#shared.replica.subscribe((events) => seen.push(...events.filter(({ kind }) => kinds.includes(kind))));
    return seen;
  }

  isEjected({ id }: SimulatedWorker): boolean {
    return this.#leader?.status.conditionOf(id).state === 'ejected';
  }

  /** Returns the number of ejections, preemptions or deaths under all leaders. */
  async count(what: 'ejections' | 'preemptions' | 'worker_deaths'): Promise<number> {
    const metric = this.#shared.metrics.registry.getSingleMetric(`coordinator_${what}_total`);
    assert.ok(metric);
    return (await metric.get()).values.reduce((sum, { value }) => sum + value, 0);
  }

  spend(use: string, ms: number): void {
    if (ms > 0) this.slotMs.set(use, (this.slotMs.get(use) ?? 0) + ms);
  }
}
