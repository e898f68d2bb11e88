/** Tests workers that are limited to owners or tasks, in the state machine and on the scheduler's virtual clock. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import {
  apply,
  type CommandBody,
  createState,
  liveLease,
  tasksOf,
  type WorkerLimits,
} from '../../src/coordinator/state/index.ts';
import { type SimulatedOwner, Simulation } from './scheduler-simulation.ts';

const ENDLESS = 1e9;

const owner = (name: string, fields: Partial<SimulatedOwner> = {}): SimulatedOwner => ({
  ...{ name, weight: 1, priority: 0, proofMs: 200, claimedMs: 200, proofBytes: 1 },
  ...fields,
});

/** Gives each owner an endless backlog, and finishes a number of chunks. */
async function run(simulation: Simulation, owners: readonly string[], chunks: number): Promise<void> {
  for (const name of owners) simulation.submit(name, ENDLESS);
  for (let chunk = 0; chunk < chunks; chunk++) {
    while ((await simulation.schedule()) > 0);
    simulation.finishNext();
  }
}

test('the few eligible workers are found among hundreds, and no task reaches another worker [mutant:dedicated-task-on-shared-worker]', async () => {
  const owners = [owner('team', { isDedicated: true }), owner('public'), owner('idle')];
  const limits = (i: number) => (i < 200 ? { owners: ['idle'] } : i >= 298 ? { owners: ['team'] } : undefined);
  const simulation = new Simulation(owners, { count: 300, slots: 1, chunkMax: 4, limits });
  await run(simulation, ['team', 'public'], 300);
  const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => `worker-${from + i}`);
  assert.deepEqual(simulation.workersOf('team'), range(298, 300));
  assert.deepEqual(simulation.workersOf('public'), range(200, 298));
});

test('a dedicated owner without a worker and an idle limited worker cost the other owners no slot and almost no query', async () => {
  const measure = async (backlogged: readonly string[], count: number) => {
    const owners = [owner('team', { isDedicated: true }), owner('a'), owner('b')];
    const limits = (i: number) => (i === 2 ? { owners: ['absent'] } : undefined);
    const simulation = new Simulation(owners, { count, slots: 1, chunkMax: 4, limits });
    await run(simulation, backlogged, 100);
    return { leased: owners.map(({ name }) => simulation.progressOf(name).leased), queries: simulation.queries };
  };
  const [alone, beside] = [await measure(['a', 'b'], 2), await measure(['team', 'a', 'b'], 3)];
  assert.deepEqual(beside.leased, alone.leased);
  assert.ok(beside.queries <= alone.queries + 2, `${beside.queries} queries instead of ${alone.queries}`);
});

test('owners take turns on their limited workers, without disturbing the weights on the shared workers', async () => {
  const dedicated = ['x', 'y'].map((name) => owner(name, { isDedicated: true }));
  const owners = [...dedicated, owner('a', { weight: 3 }), owner('b')];
  const limits = (i: number) => (i < 2 ? undefined : { owners: ['x', 'y'] });
  const simulation = new Simulation(owners, { count: 12, slots: 1, chunkMax: 4, limits });
  await run(simulation, ['x', 'y', 'a', 'b'], 1_800);
  const [x = 0, y = 0, a = 0, b = 0] = owners.map(({ name }) => simulation.progressOf(name).provingMs);
  assert.ok(Math.abs(x / y - 1) < 0.1 && Math.abs(a / b / 3 - 1) < 0.1, String([x, y, a, b]));
});

/** Returns a state machine in which the worker `w` has joined with an invitation that has `limits`. */
function joinedWith(limits: WorkerLimits) {
  const state = createState();
  const step = (command: CommandBody) => apply(state, { ...command, nowMs: 1 }, state.index + 1);
  step({ kind: 'invitation_created', secretHash: 's', uses: 1, expiresAtMs: 9, limits });
  step({ kind: 'worker_joined', workerId: 'w', keyFingerprint: 'k', secretHash: 's', expiresAtMs: 9 });
  let tasks = 0;
  return {
    /** Registers the worker, which claims all its leases. */
    register(slots: number): void {
      const offer = {
        slots,
        chunkMax: 128,
        memoryBytes: 1,
        protocol: WORKER_PROTOCOL,
        softwareVersion: '1.0.0',
        host: '',
        keyHash: '',
      };
      const worker = {
        ...offer,
        id: 'w',
        identity: 'w',
        invitation: 's',
        backends: [],
        cachedCircuits: [],
        taskKinds: ['merkle'],
      };
      const held = tasksOf(state, 'w').flatMap((task) => liveLease(task) ?? []);
      step({ kind: 'worker_added', worker, held });
    },
    /** Assigns a chunk, and returns `assigned` or the reason for its rejection. */
    assign(size: number, owner = 'team', isDedicated = false): string | undefined {
      const payload = { kind: 'merkle', root: '0', externalHash: '0' } as const;
      const [event] = step({
        ...{ kind: 'chunk_assigned', owner, isDedicated, circuitId: 'c', circuitDigest: 'd', workerId: 'w' },
        items: Array.from({ length: size }, () => ({
          id: `t${tasks++}`,
          requestId: '',
          payload,
          attempt: 1,
          inputBytes: 1,
        })),
        retry: { attemptsMax: 3, backoffBaseMs: 0, backoffCapMs: 0 },
        sessionId: state.workers.get('w')?.sessionId ?? 0,
      });
      return event?.kind === 'rejected' ? event.reason : event?.kind;
    },
    held: (): number => tasksOf(state, 'w').length,
  };
}

test('the state machine rejects an assignment that the limits on owners forbid [mutant:dedicated-task-on-shared-worker]', () => {
  const [limited, shared] = [joinedWith({ owners: ['team'] }), joinedWith({})];
  for (const worker of [limited, shared]) worker.register(4);
  const outcomes = ({ assign }: typeof shared) => [assign(1, 'team', true), assign(1, 'team'), assign(1, 'other')];
  assert.deepEqual(outcomes(limited), ['assigned', 'assigned', 'owner_not_served']);
  assert.deepEqual(outcomes(shared), ['owner_not_served', 'assigned', 'assigned']);
});

test('a worker never holds more tasks than its invitation allows, however it registers [mutant:invitation-limits-ignored]', () => {
  const worker = joinedWith({ slots: 4 });
  worker.register(1);
  assert.deepEqual(
    [worker.assign(5), worker.assign(4), worker.assign(1)],
    ['chunk_too_large', 'assigned', 'no_free_slot'],
  );
  worker.register(1);
  assert.equal(worker.held(), 4);
  worker.register(256);
  for (let i = 0; i < 10; i++) worker.assign(1 + (i % 2));
  assert.equal(worker.held(), 4);
});
