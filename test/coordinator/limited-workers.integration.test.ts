/** Tests workers that are limited to owners or tasks, in the state machine and on the scheduler's virtual clock. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WorkerLimits, WorkerPool } from '../../src/common/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import {
  apply,
  type CommandBody,
  createState,
  liveLease,
  POOLS_VERSION,
  tasksOf,
} from '../../src/coordinator/state/index.ts';
import { Network, SECOND, scenario, times } from './simulation/network.ts';
import { Owner } from './simulation/owner.ts';

/** More tasks than any scenario finishes. */
const BACKLOG = 3_000;
const DEDICATED = { isDedicated: true };

/** Returns the specs of shared workers, or of workers that are limited to `owners`. */
const workersFor = (count: number, ...owners: string[]) =>
  times(count, { chunkMax: 4, invitation: owners.join(), ...(owners.length > 0 && { limits: { owners } }) });

scenario(
  'the few eligible workers are found among hundreds, and no task reaches another worker [mutant:dedicated-task-on-shared-worker]',
  async (network) => {
    await network.join(...workersFor(200, 'idle'), ...workersFor(98), ...workersFor(2, 'team'));
    const [team, others] = [new Owner(network, 'team', DEDICATED), new Owner(network, 'public')];
    for (const owner of [team, others]) owner.submit(BACKLOG);
    await network.clock.sleep(2 * SECOND);
    assert.deepEqual(team.workers, [298, 299]);
    assert.deepEqual(
      others.workers,
      Array.from({ length: 98 }, (_, i) => 200 + i),
    );
  },
);

test('a dedicated owner without a worker and an idle limited worker cost the other owners no slot and almost no query', async () => {
  const measure = (extra: number) =>
    Network.run(async (network) => {
      await network.stopPolling();
      await network.join(...workersFor(2), ...workersFor(extra, 'absent'));
      new Owner(network, 'team', DEDICATED).submit(extra * BACKLOG);
      const owners = ['a', 'b'].map((name) => new Owner(network, name).submit(BACKLOG));
      await network.clock.sleep(40 * SECOND);
      return { completed: owners.map(({ completed }) => completed), queries: network.store.queries };
    });
  const [alone, beside] = [await measure(0), await measure(1)];
  assert.deepEqual(beside.completed, alone.completed);
  assert.ok(beside.queries <= alone.queries + 2, `${beside.queries} queries instead of ${alone.queries}`);
});

scenario(
  'owners take turns on their limited workers, without disturbing the weights on the shared workers',
  async (network) => {
    await network.join(...workersFor(2), ...workersFor(10, 'x', 'y'));
    const specs = Object.entries({ x: DEDICATED, y: DEDICATED, a: { weight: 3 }, b: {} });
    const owners = specs.map(([name, spec]) => new Owner(network, name, spec).submit(BACKLOG));
    await network.clock.sleep(100 * SECOND);
    const [x = 0, y = 0, a = 0, b = 0] = owners.map(({ provingMs }) => provingMs);
    assert.ok(Math.abs(x / y - 1) < 0.1 && Math.abs(a / b / 3 - 1) < 0.1, String([x, y, a, b]));
  },
);

/** Returns a state machine in which the worker `w` has joined with an invitation that has `limits`. */
function joinedWith(limits: WorkerLimits, pool?: WorkerPool) {
  const state = createState();
  const step = (command: CommandBody) => apply(state, { ...command, nowMs: 1 }, state.index + 1);
  step({ kind: 'invitation_created', secretHash: 's', uses: 1, expiresAtMs: 9, limits, pool });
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
    assign(size: number, owner = 'team', isDedicated = false, pool?: string): string | undefined {
      const payload = { kind: 'merkle', root: '0', externalHash: '0' } as const;
      const [event] = step({
        ...{ kind: 'chunk_assigned', owner, isDedicated, pool, circuitId: 'c', circuitDigest: 'd', workerId: 'w' },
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
    step,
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

test("the state machine rejects a task outside a worker's pool, which the worker keeps without its invitation", () => {
  for (const isPoolOnly of [false, true]) {
    const { register, assign, step } = joinedWith({ pool: 'gpu', isPoolOnly });
    step({ kind: 'invitation_cancelled', secretHash: 's' });
    register(4);
    assert.deepEqual(
      ['gpu', 'cpu', undefined].map((pool) => assign(1, 'team', false, pool) === 'assigned'),
      [true, false, !isPoolOnly],
    );
  }
});

test("the Helm chart's earlier workers enter their pool with the state version, and keep their owners", () => {
  const { register, assign, step } = joinedWith(
    { owners: ['team'] },
    { name: 'gpu', slots: 1, memoryBytes: 1, workersMax: 1 },
  );
  const isServed = (owner: string): boolean => assign(1, owner, false, 'gpu') === 'assigned';
  register(4);
  step({ kind: 'version_raised', to: POOLS_VERSION - 1 });
  assert.equal(isServed('team'), false);
  step({ kind: 'version_raised', to: POOLS_VERSION });
  assert.deepEqual(['team', 'other'].map(isServed), [true, false]);
  register(4);
  assert.equal(isServed('team'), true);
});
