/** Runs one seed: forms a cluster, applies the workload and faults, heals everything and checks the result. */

import { Client, StaleReadProbe } from './clients.ts';
import type { Covered } from './coverage.ts';
import { Faults } from './faults.ts';
import { kvModel } from './kv-model.ts';
import { checkHistory } from './linearizability.ts';
import { Operator } from './operators.ts';
import { type ProfileName, TICK_MS } from './profile.ts';
import { eventLoopTurn } from './timeline.ts';
import { type Invariant, Violation } from './violation.ts';
import { World } from './world.ts';

export interface SimulationOptions {
  readonly seed: number;
  /** Length of the run, in tenths of an election timeout. */
  readonly ticks: number;
  readonly profile?: ProfileName;
  readonly keepLines?: number;
}

export interface SimulationResult {
  readonly seed: number;
  readonly ticks: number;
  readonly traceHash: string;
  readonly events: number;
  readonly faults: number;
  readonly operations: number;
  readonly coverage: Readonly<Record<Covered, number>>;
  readonly violation: { readonly invariant: Invariant; readonly message: string } | undefined;
  readonly lines: readonly string[];
}

const OPERATORS = 2;
const ELECTION_TIMEOUTS_TO_RECOVER = 10;
/** Time limit for clients to finish. The limit is longer than any single operation can take. */
const CLIENTS_LIMIT_MS = 60_000;
const UNPLACED_SHOWN = 5;
const HISTORY_STEPS_MAX = 5_000_000;

export async function simulate({ seed, ticks, profile, keepLines }: SimulationOptions): Promise<SimulationResult> {
  const world = new World({ seed, ...(profile && { profile }), ...(keepLines && { keepLines }) });
  if (await world.formCluster()) await world.runWorkload(ticks * TICK_MS, () => startActors(world));
  else world.oracle.violated('recovery', 'the cluster did not form on a fault-free network');
  if (world.violation === undefined) await recover(world);
  const violation = world.violation ?? exactlyOnce(world) ?? linearizable(world);
  const { trace, coverage, history } = world;
  // Let Node.js report unhandled rejections now, so that they are attributed to this seed.
  await eventLoopTurn();
  return {
    seed,
    ticks,
    traceHash: trace.hash(),
    events: trace.events,
    faults: coverage.faults,
    operations: history.length,
    coverage: coverage.toJSON(),
    violation: violation && { invariant: violation.invariant, message: violation.message },
    lines: trace.lines(),
  };
}

function startActors(world: World): void {
  const { clients, operateEveryMs } = world.profile;
  world.trackClient(new StaleReadProbe(0, world).run());
  for (let id = 1; id <= clients; id += 1) world.trackClient(new Client(id, world).run());
  if (operateEveryMs !== undefined) {
    for (let i = 0; i < OPERATORS; i += 1) void new Operator(world).run(operateEveryMs);
  }
  void new Faults(world).run();
}

/**
 * Heals all faults and checks that the cluster elects a leader within ten election timeouts. Then checks that the
 * leader can commit and that all members reach the same state.
 */
async function recover(world: World): Promise<void> {
  world.heal();
  const { electionTimeoutMs } = world.profile;
  const leaders = () => world.hosts.filter(({ node }) => node?.briefStatus().state === 'Leader');
  const hasOneLeader = (): boolean => leaders().length === 1 && leaders()[0]?.node?.status().leaderId !== undefined;
  const limitMs = ELECTION_TIMEOUTS_TO_RECOVER * electionTimeoutMs;
  if (!(await world.runUntil(world.nowMs + limitMs, hasOneLeader))) {
    const states = world.hosts.map(({ name, node }) => `${name} ${node?.briefStatus().state ?? 'down'}`).join(', ');
    return world.oracle.violated('recovery', `no leader within ${ELECTION_TIMEOUTS_TO_RECOVER} timeouts: ${states}`);
  }
  let isCommitted = false;
  void (async () => {
    while (!isCommitted && world.violation === undefined) {
      const [leader] = leaders();
      const pending = leader?.node?.propose(new Uint8Array(0));
      if (leader !== undefined) world.touched(leader);
      isCommitted = (await world.within(5_000, Promise.resolve(pending)).catch(() => undefined)) !== undefined;
      if (!isCommitted) await world.pause(100);
    }
  })();
  if (!(await world.runUntil(world.nowMs + 3 * limitMs, () => isCommitted))) {
    return world.oracle.violated('recovery', 'the healed cluster has a leader but cannot commit');
  }
  if (!(await world.runUntil(world.nowMs + CLIENTS_LIMIT_MS, () => world.activeClients === 0))) {
    return world.oracle.violated('recovery', 'a client did not finish its last operation');
  }
  await world.runUntil(world.nowMs + 6 * limitMs, () => difference(world) === undefined);
  const found = difference(world);
  if (found !== undefined) world.oracle.violated('recovery', found);
}

/**
 * Describes why the cluster has not converged. Returns `undefined` if there is a leader and every member has the same
 * applied entries and state as the leader.
 */
function difference(world: World): string | undefined {
  const leader = world.hosts.find(({ node }) => node?.briefStatus().state === 'Leader');
  const confState = leader?.node?.confState;
  if (leader?.machine === undefined || confState === undefined) return 'there is no leader';
  const index = leader.node?.briefStatus().commitIndex;
  for (const { nodeId, name, node, machine } of world.hosts) {
    if (![...confState.voters, ...confState.learners].includes(nodeId)) continue;
    const applied = node?.briefStatus().appliedIndex;
    if (applied !== index) return `${name} has applied ${applied} of ${index}`;
    if (machine?.chain !== leader.machine.chain) return `${name} applied different entries than ${leader.name}`;
    if (machine.kv.hash() !== leader.machine.kv.hash()) return `${name} has a different state than ${leader.name}`;
  }
  return undefined;
}

function exactlyOnce({ history, hosts }: World): Violation | undefined {
  const kv = hosts.find(({ node }) => node?.briefStatus().state === 'Leader')?.machine?.kv;
  if (kv === undefined) return new Violation('recovery', 'there is no leader');
  // A put erases earlier appends, so for a key that received a put this check detects duplicate appends but not lost
  // ones.
  const overwritten = new Set(history.flatMap(({ input }) => (input.kind === 'put' ? [input.key] : [])));
  for (const { input, output } of history) {
    if (input.kind !== 'append') continue;
    const times = kv
      .get(input.key)
      .split(';')
      .filter((token) => `${token};` === input.value).length;
    const isLost = times === 0 && output !== undefined && !overwritten.has(input.key);
    if (times > 1 || isLost) {
      return new Violation('exactly-once', `${input.value} of key ${input.key} is in the state ${times} times`);
    }
  }
  return undefined;
}

function linearizable({ history }: World): Violation | undefined {
  const checked = checkHistory(kvModel, history, { maxSteps: HISTORY_STEPS_MAX });
  if (checked.verdict === 'linearizable') return undefined;
  if (checked.verdict === 'undecided') {
    return new Violation('linearizability', `the check was undecided after ${checked.steps} steps`);
  }
  const { linearized, unplaced } = checked;
  const [first, ...others] = unplaced.map((item) => JSON.stringify(item));
  const rest = others.slice(0, UNPLACED_SHOWN).join(', ');
  return new Violation(
    'linearizability',
    `cannot linearize ${first} after ${linearized.length} operations; also unplaced: ${rest}`,
  );
}
