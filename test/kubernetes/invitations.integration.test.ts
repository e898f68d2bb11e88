import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { pino } from 'pino';
import { invitationId, parseJoinToken, sha256Hex } from '../../src/common/index.ts';
import { type ChartPool, reconcileInvitations } from '../../src/kubernetes/invitations.ts';
import type { WorkerArguments, WorkerRequestStore } from '../../src/store/index.ts';
import { MemorySecrets } from './memory-secrets.ts';

const CPU: ChartPool = {
  name: 'cpu',
  secret: 'worker-cpu',
  key: 'token-a',
  threads: 8,
  memoryMiB: 4_096,
  offerMiB: 0,
  replicasMax: 10,
  owners: [],
};

/** A leader that keeps invitations in a list, and the Secret of the pool `cpu`. */
function setUp() {
  const listed: {
    id: string;
    pool: string | null;
    from_chart: boolean;
    workers: number | null;
    args?: WorkerArguments<'invite'>;
  }[] = [];
  const send = async (action: string, args: WorkerArguments<'invite'> & WorkerArguments<'uninvite'>) => {
    if (action === 'invitations') return structuredClone(listed);
    if (action === 'uninvite') return void listed.splice(listed.map(({ id }) => id).indexOf(args.invitationId), 1);
    listed.push({
      id: invitationId(args.secretHash),
      pool: args.limits?.pool ?? null,
      from_chart: args.pool !== undefined,
      workers: 0,
      args,
    });
    return { invitation: listed.at(-1), caFingerprint: 'a'.repeat(64), addresses: ['c:9090'], serverNames: [] };
  };
  const secrets = new MemorySecrets({ 'worker-cpu': {} });
  const leader = { send } as unknown as WorkerRequestStore;
  const run = (...pools: ChartPool[]) => reconcileInvitations(pools, leader, secrets, pino({ level: 'silent' }));
  const idOfToken = (key = CPU.key): string =>
    invitationId(sha256Hex(parseJoinToken(secrets.stored.get('worker-cpu')?.[key] ?? '').secret));
  return { listed, secrets, run, idOfToken, ids: () => listed.map(({ id }) => id) };
}

describe('reconcileInvitations', () => {
  it('invites a pool once, with what its workers will offer', async () => {
    const { listed, run, idOfToken, ids } = setUp();
    await run(CPU);
    const first = idOfToken();
    await run(CPU);
    assert.deepEqual(ids(), [first]);
    const { pool, uses, isEphemeral, ttlMs } = listed[0]?.args ?? {};
    assert.deepEqual(pool, { name: 'cpu', slots: 8, memoryBytes: 3_200 * 2 ** 20, workersMax: 10 });
    assert.deepEqual([uses, isEphemeral, ttlMs], [20, true, null]);
    assert.deepEqual(
      listed[0]?.args?.addresses,
      [1, 2, 3].map((n) => `coordinator-${n}.coordinators:9090`),
    );
  });

  it('invites a pool again if the leader has lost its invitation', async () => {
    const { listed, run, idOfToken, ids } = setUp();
    await run(CPU);
    listed.length = 0;
    await run(CPU);
    assert.deepEqual(ids(), [idOfToken()]);
  });

  it("replaces a changed pool's token, and cancels the old invitation only after its workers have left", async () => {
    const { listed, secrets, run, idOfToken, ids } = setUp();
    await run(CPU);
    const old = Object.assign(listed[0] ?? {}, { workers: 1 });
    const changed = { ...CPU, key: 'token-b', owners: ['acme'], poolOnly: true as const };
    await run({ ...CPU, replicasMax: 11 });
    assert.equal(listed[1]?.args?.pool?.workersMax, 11);
    await run(changed);
    assert.deepEqual(
      [listed.length, listed[0], listed[1]?.args?.limits],
      [2, old, { pool: 'cpu', owners: ['acme'], isPoolOnly: true }],
    );
    assert.equal(secrets.stored.get('worker-cpu')?.[CPU.key], undefined);
    old.workers = 0;
    await run(changed);
    assert.deepEqual(ids(), [idOfToken('token-b')]);
  });

  it("cancels a removed pool's invitation, but not an operator's for the same pool", async () => {
    const { listed, run, ids } = setUp();
    listed.push({ id: 'operator', pool: 'cpu', from_chart: false, workers: 0 });
    await run(CPU);
    Object.assign(listed[1] ?? {}, { workers: 1 });
    await run();
    assert.deepEqual(ids(), ['operator']);
  });

  it('leaves no invitation behind if it cannot store the token', async () => {
    const { secrets, run, ids } = setUp();
    secrets.writesLeft = 0;
    await assert.rejects(run(CPU), /unavailable/);
    assert.deepEqual(ids(), []);
  });
});
