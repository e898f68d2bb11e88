/** Runs PostgreSQL and the services with wrong clocks. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client as PgClient } from 'pg';
import { createClient, type Problem } from '../../src/client/index.ts';
import { createCa, issueCertificate } from '../../src/common/x509/index.ts';
import { merkleCircuitId } from '../../src/prover/index.ts';
import { migrate, openStore } from '../../src/store/index.ts';
import { startService, zkraft } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { startShiftedMachine, WITHOUT_FAKETIME } from '../support/faketime.ts';
import type { TestProcess } from '../support/network/process.ts';
import { putBuiltInKeys } from '../support/shared-keys.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from './probes.ts';

const DAY_MS = 86_400_000;
/** A deletion may be a minute early, and the steps up to the last correction must fit in the remainder. */
const RETENTION_S = 180;
const TIMEOUT_MS = 2_000 * RETENTION_S;

test('a wrong clock deletes nothing early, delays no deletion of a tree, and leaves no task behind', {
  skip: WITHOUT_FAKETIME,
}, async (t) => {
  const { env, shift, url } = await startShiftedMachine(t);
  const dir = temporaryDirectory('clock');
  await migrate({ connectionString: url }, 'up');
  const store = await openStore({ encryptionKeys, connectionString: url });
  await putBuiltInKeys(store.artifacts, merkleCircuitId(4)).finally(() => store.close());
  await closeSnarkjs();
  const services: TestProcess[] = [];
  t.after(() => Promise.all(services.map((service) => service.kill())));
  const start = async (command: string, flags: string) => {
    const args = [...flags.split(' '), '--data-dir', join(dir, command)];
    services.push(await startService(command, args, { ...env, DATABASE_URL: url }));
    return (services.at(-1) as TestProcess).ready;
  };
  const startServices = async () => {
    const { grpc } = await start(
      'coordinator',
      `--coordinator-grpc-port 0 --coordinator-http-port 0 --coordinator-raft-raft-port 0 --coordinator-raft-raft-dir ${dir}/raft`,
    );
    await start('worker', `--worker-coordinator-address ${grpc} --worker-concurrency 1 --metrics-port 0`);
    const { http } = await start('gateway', `--server-port 0 --server-task-retention ${RETENTION_S}s`);
    return createClient({ url: http as string });
  };
  let client = await startServices();
  const query = async (text: string) => {
    const database = new PgClient({ connectionString: url });
    await database.connect();
    return (await database.query(text).finally(() => database.end())).rows;
  };
  const count = async (table: string): Promise<number> => (await query(`SELECT FROM ${table}`)).length;

  const setClock = async (days: number): Promise<void> => {
    shift(days);
    await sleep(2_000);
    const [{ now }] = await query('SELECT now()');
    assert.equal(Math.round((now - Date.now()) / DAY_MS) + 0, days);
  };
  const taskIds: string[] = [];
  const prove = async (days: number): Promise<void> => {
    const { task_id: id } = await client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 1, depth: 4, fresh: true });
    const { status, completed_at: at = '' } = await client.waitForTask(id);
    assert.deepEqual([status, Math.round((Date.parse(at ?? '') - Date.now()) / DAY_MS) + 0], ['completed', days]);
    taskIds.push(id);
  };
  /** A gateway removes deleted trees after its other cleanup, so this also waits for one round of that. */
  const assertNothingLost = async (): Promise<void> => {
    await query(`INSERT INTO trees (id, owner, public_leaves, prove_transitions, storage_bytes, deleted_at)
      VALUES (gen_random_uuid(), 'ann', false, false, 0, now())`);
    await until('the deleted tree is removed', async () => (await count('trees')) === 0, TIMEOUT_MS, 250);
    for (const table of ['tasks', 'task_inputs', 'events', `audit WHERE action = 'task.submit'`])
      assert.equal(await count(table), taskIds.length, table);
  };

  await prove(0);
  await setClock(365);
  await prove(365);
  await assertNothingLost();
  await Promise.all(services.splice(0).map((service) => service.kill()));
  client = await startServices();
  await assertNothingLost();
  await setClock(-365);
  await prove(-365);
  await setClock(0);
  await prove(0);
  await assertNothingLost();
  await until('the tasks of all dates have expired', async () => (await count('tasks')) === 0, TIMEOUT_MS, 1_000);
  assert.equal(await count('events'), taskIds.length, 'events are kept for a day');
});

test('zkraft status names a wrong clock and expiring certificates', { skip: WITHOUT_FAKETIME }, async (t) => {
  const { env: shifted, shift, url } = await startShiftedMachine(t);
  const dir = temporaryDirectory('diagnosis');
  const ca = await createCa('test', { now: new Date(), days: 365 });
  const caFile = join(dir, 'ca.crt');
  writeFileSync(caFile, ca.cert);
  async function start(command: string, flags: string, env: NodeJS.ProcessEnv = {}) {
    const { cert, key } = await issueCertificate(ca, command, ['127.0.0.1'], { now: new Date(), days: 10 });
    const path = join(dir, command);
    writeFileSync(`${path}.crt`, cert);
    writeFileSync(`${path}.key`, key);
    const args = `${flags} --data-dir ${path} --tls-cert-file ${path}.crt --tls-key-file ${path}.key`.split(' ');
    const service = await startService(command, args, { ...env, DATABASE_URL: url });
    t.after(() => service.kill());
    return service.ready;
  }
  const { grpc } = await start(
    'coordinator',
    `--coordinator-id c1 --coordinator-grpc-port 0 --coordinator-http-port 0 --coordinator-raft-raft-port 0 --coordinator-raft-raft-dir ${dir}/raft --tls-ca-file ${caFile}`,
  );
  await start(
    'worker',
    `--worker-id worker-1 --worker-coordinator-address ${grpc} --metrics-port 0 --tls-ca-file ${caFile}`,
  );
  const { http } = await start('gateway', '--server-port 0', shifted);
  /** Waits until the JSON of the problems matches `pattern`. */
  const diagnosed = (pattern: RegExp, env: NodeJS.ProcessEnv = {}) =>
    until(`the diagnosis matches ${pattern}`, async () => {
      const args = ['status', '--json', '--url', http as string];
      const { code, stdout } = await zkraft(args, { ...env, NODE_EXTRA_CA_CERTS: caFile });
      const problems: Problem[] = JSON.parse(stdout).problems ?? [];
      return pattern.test(JSON.stringify(problems)) && [code, ...problems.map((problem) => problem.code)];
    });

  const expiring = ['certificate_expiring', 'certificate_expiring'];
  const allThree = /tls.cert_file of coordinator c1 expires.*tls.cert_file of gateway.*certificate of worker-1 expires/;
  assert.deepEqual(await diagnosed(allThree), [4, 'no_circuit_key', ...expiring]);
  const store = await openStore({ encryptionKeys, connectionString: url });
  await putBuiltInKeys(store.artifacts, merkleCircuitId(4)).finally(() => store.close());
  await closeSnarkjs();
  assert.deepEqual(await diagnosed(allThree), [0, ...expiring]);

  // The database and the gateway share the shifted clock.
  shift(1);
  const skew = /The clock of coordinator c1 is 86\d{3} s behind the database's\./;
  assert.deepEqual(await diagnosed(skew), [0, ...expiring, 'clock_skew']);
  shift(20);
  await diagnosed(/A certificate has expired/);
  assert.deepEqual(await diagnosed(/gateway's certificate has expired.*--renew/, shifted), [4, 'gateway_unavailable']);
});
