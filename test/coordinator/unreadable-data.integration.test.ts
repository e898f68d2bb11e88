/** Tests how a coordinator handles data that it cannot read: task inputs, and commands in the Raft log. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { describe, test } from 'node:test';
import { pino } from 'pino';
import type { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { CoordinatorOptions } from '../../src/coordinator/index.ts';
import { Replica } from '../../src/coordinator/replica.ts';
import { memoryDirectory } from '../support/memory-directory.ts';
import { diskLog } from '../support/single-node-log.ts';
import { leasesOf } from './fake-worker.ts';
import { CoordinatorFixture } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

describe('unreadable inputs', () => {
  coordinatorTest(
    'a task without its input fails with data_corrupt, and the rest of its chunk completes',
    async (fixture) => {
      const worker = await fixture.provenWorker('w1');
      const rows = [undefined, Uint8Array.of(1), Uint8Array.of(2)].map((input, i) =>
        fixture.submit({ groupKey: 'g', createdAt: new Date(1_000 + i), input }),
      );
      for (const lease of leasesOf(await worker.assignment()))
        await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => fixture.coordinator.status().outbox === 0);
      assert.deepEqual(
        rows.map(({ status, attempt, errorCode }) => `${status} ${attempt} ${errorCode}`),
        ['failed 1 data_corrupt', 'completed 1 null', 'completed 1 null'],
      );
    },
  );

  coordinatorTest('missing inputs do not count against the assigned worker', async (fixture) => {
    await fixture.worker('busy', 1);
    const held = fixture.submit();
    await fixture.until(() => held.status === 'assigned');
    await fixture.worker('w1', 1);
    const lost = [0, 1, 2].map(() => fixture.submit({ input: undefined }));
    await fixture.until(() => lost.every(({ status }) => status === 'failed'));
    assert.equal((await fixture.store.workerRequests.send('show', { workerId: 'w1' })).state, 'active');
  });

  for (const code of ['encryption_key_missing', 'encryption_key_wrong'] as const) {
    const errors: string[] = [];
    coordinatorTest(
      `after ${code}, the leader assigns nothing, logs one error and is not ready`,
      async (fixture) => {
        const { store } = fixture;
        store.keyError = code;
        const worker = await fixture.worker('w1');
        const row = fixture.submit();
        const check = store.checkEncryptionKey.bind(store);
        let checks = 0;
        store.checkEncryptionKey = () => {
          checks += 1;
          return check();
        };
        await fixture.until(() => checks >= 5);
        const { status, text } = await fixture.http('/ready');
        assert.deepEqual([status, text.includes(code)], [503, true]);
        assert.deepEqual([row.history, errors], [[], [code]]);
        store.keyError = undefined;
        assert.equal((await worker.assignment()).lease.attempt, 1);
      },
      { logger: pino({ level: 'error' }, { write: (line) => errors.push(JSON.parse(line).code) }) },
    );
  }

  coordinatorTest(
    'a task that was leased before the encryption key became unusable keeps its attempt',
    async (fixture) => {
      const { store } = fixture;
      const inputs = store.inputs.bind(store);
      store.inputs = (ids) => {
        store.keyError = store.inputReads < 2 ? 'encryption_key_wrong' : undefined;
        return inputs(ids);
      };
      const row = fixture.submit();
      const worker = await fixture.worker('w1');
      await fixture.until(() => worker.assignments.length > 0 || row.errorCode !== null);
      assert.equal(worker.assignments[0]?.lease.attempt, 1);
    },
    { deliveryTimeoutMs: 1_000, 'coordinator.stale_task_timeout': 500 },
  );
});

test('a coordinator does not propose a malformed command, and stops and cannot restart if an unknown command is committed', async (t) => {
  const dir = memoryDirectory('zkraft-unknown-');
  let log: Awaited<ReturnType<CoordinatorOptions['openLog']>> | undefined;
  const failures: ZkraftError[] = [];
  const fixture = await CoordinatorFixture.start(proofs, {
    openLog: async (host) => {
      log = await diskLog(dir)(host);
      return log;
    },
    onFatal: (error) => failures.push(error),
  });
  t.after(async () => {
    await fixture.close();
    rmSync(dir, { recursive: true, force: true });
  });
  assert.ok(log);
  const replica = new Replica({ log, now: Date.now, logger: silentLogger });
  await assert.rejects(replica.propose({ kind: 'projected', upto: -1 }), /did not propose/);
  const { index } = await replica.propose({ kind: 'outbox_refilled' });

  await assert.rejects(log.propose(Buffer.from(JSON.stringify({ v: 1, nowMs: 1, kind: 'future' }))));
  await fixture.until(() => failures.length > 0);
  const expected = { code: 'upgrade_needed', message: new RegExp(`entry ${index + 1} .*Run the release that wrote`) };
  assert.match(failures[0]?.message ?? '', expected.message);
  for (let restarts = 0; restarts < 2; restarts += 1) await assert.rejects(fixture.restart(), expected);
});
