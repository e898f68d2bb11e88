/**
 * Tests the recovery procedures in docs/guides/recover.md with real service processes, pg_dump and pg_restore. The
 * tests run in order and share their backups.
 */

import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type RestoreBackupOptions, type RestoredBackup, restoreBackup } from '../../src/backup/index.ts';
import { createClient, type Task } from '../../src/client/index.ts';
import type { ZkraftError } from '../../src/common/index.ts';
import { describePostgresBinaries } from '../../src/dev/postgres/index.ts';
import { createVerifier, type Groth16Proof, type VerificationKey } from '../../src/prover/verifier/node.ts';
import { inspectDirectory } from '../../src/raft/index.ts';
import { MISCOUNTED_TASKS } from '../store/task-counts.ts';
import { LOCAL_GATEWAY, start as startCli, startService, zkraft } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';

const DEPTH = 4;
const LEAVES = [101n, 102n, 103n, 104n, 105n];
const WAIT_MS = 60_000;

const verifier = await createVerifier();

/** Extracts the database name from a Unix socket connection string. */
const nameOf = (url: string): string => new URL(url.replace('@/', '@host/')).pathname.slice(1);

describe('backup and restore of a network', () => {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-backup-'));
  const raftDir = join(dir, 'raft');
  const at = (name: string): string => join(dir, name);
  let postgres: TestPostgres;
  let databaseUrl: string;
  const services: TestProcess[] = [];
  let gatewayUrl: string;
  let gateway: TestProcess;
  let coordinator: TestProcess;

  const env = (url = databaseUrl) => ({ DATABASE_URL: url });

  async function start(): Promise<void> {
    const ports = ['--coordinator-grpc-port', '0', '--coordinator-http-port', '0', '--coordinator-raft-raft-port', '0'];
    const times = ['--coordinator-heartbeat-timeout', '10s'];
    const quiet = ['--logging-level', 'warn', '--logging-output', at('services.log')];
    const raftFlags = ['--coordinator-raft-raft-dir', raftDir];
    coordinator = await startService('coordinator', [...ports, ...times, ...raftFlags, ...quiet], env());
    services.push(coordinator);
    const where = ['--worker-coordinator-address', coordinator.ready.grpc as string, '--data-dir', at('worker')];
    const worker = ['--worker-id', 'w1', '--worker-concurrency', '1', '--metrics-port', '0', ...where, ...quiet];
    const started = await Promise.all([startGateway(), startService('worker', worker)]);
    services.push(started[1]);
  }
  async function startGateway(): Promise<void> {
    const quiet = ['--logging-level', 'warn', '--logging-output', at('services.log')];
    gateway = await startService('gateway', [...LOCAL_GATEWAY, ...quiet], env());
    gatewayUrl = gateway.ready.http as string;
    services.push(gateway);
  }
  async function stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await Promise.all(services.splice(0).map((service) => service.stop(signal)));
  }

  const submit = async (leafIndex: number): Promise<string> => {
    const client = createClient({ url: gatewayUrl });
    return (await client.submitMerkleTask({ leaves: LEAVES, leaf_index: leafIndex, depth: DEPTH, fresh: true }))
      .task_id;
  };
  const proved = async (taskId: string): Promise<Task> => {
    const task = await createClient({ url: gatewayUrl }).waitForTask(taskId, { timeoutMs: WAIT_MS });
    assert.equal(task.status, 'completed', task.error);
    return task;
  };
  const prove = async (leafIndex: number): Promise<Task> => await proved(await submit(leafIndex));
  /**
   * Fetches a task's proof and verification key from the gateway, and verifies the proof with the client-side verifier.
   */
  const verifies = async (task: Task): Promise<void> => {
    const response = await fetch(`${gatewayUrl}/api/v1/tasks/${task.task_id}`);
    assert.equal(response.status, 200);
    const body = (await response.json()) as {
      status: string;
      circuit_id: string;
      proof: Groth16Proof;
      public_signals: string[];
    };
    assert.equal(body.status, 'completed');
    const vkey = await fetch(`${gatewayUrl}/api/v1/circuits/${body.circuit_id}/verification-key`);
    assert.ok(await verifier.verify((await vkey.json()) as VerificationKey, body.proof, body.public_signals));
  };
  const lastLine = (stdout: string): Record<string, Record<string, unknown> & string> =>
    JSON.parse(stdout.trim().split('\n').at(-1) ?? '{}');
  const tablesOf = async (url: string): Promise<unknown> =>
    (await execute(url, "SELECT count(*)::int AS n FROM pg_class WHERE relnamespace = to_regnamespace('zkraft')"))[0]
      ?.n;

  /** Calls the implementation of `zkraft admin restore` directly, to avoid starting a process. */
  const restore = (overrides: Partial<RestoreBackupOptions>, url = databaseUrl): Promise<RestoredBackup> =>
    restoreBackup({
      ...{ from: at('full'), only: undefined, raftDir, forceNewCluster: false, env: process.env },
      database: { connectionString: url },
      ...overrides,
    });

  let old: Task;
  /** ID of a task that was submitted after the backup. */
  let lost: string;
  /** ID of a task that was still pending when the backup was created. */
  let pending: string;

  before(async () => {
    postgres = await startTestPostgres();
    databaseUrl = await postgres.createDatabase();
    await putMerkleKeys(at('keys/artifacts'), [DEPTH]);
    const created = await zkraft(['setup', '--depth', `${DEPTH}`, '--publish', '--data-dir', at('keys')], env());
    assert.equal(created.code, 0, created.stdout + created.stderr);
    await start();
  });
  after(async () => {
    await stop('SIGKILL');
    await postgres?.stop();
    rmSync(dir, { recursive: true, force: true });
  });

  it('zkraft admin backup copies a live database, but refuses to copy the Raft directory of a running coordinator', async () => {
    old = await prove(1);
    const rejected = await zkraft(['admin', 'backup', '--to', at('refused'), '--raft-dir', raftDir, '--json'], env());
    assert.equal(rejected.code, 4, rejected.stdout);
    assert.match(rejected.stdout, /already_running.*stop the coordinator during the backup/s);
    assert.ok(!existsSync(at('refused')), 'the partial backup must be removed');
    const created = await zkraft(['admin', 'backup', '--to', at('live'), '--json'], env());
    assert.equal(created.code, 0, created.stdout + created.stderr);
    const { database, raft } = lastLine(created.stdout);
    assert.deepEqual(database?.tasks, { completed: 1 });
    assert.equal(raft, null);
  });

  it('zkraft admin backup copies both the database and the Raft directory if the coordinator is stopped', async () => {
    await coordinator.stop();
    pending = await submit(0);
    const created = await zkraft(['admin', 'backup', '--to', at('full'), '--raft-dir', raftDir, '--json'], env());
    assert.equal(created.code, 0, created.stdout + created.stderr);
    lost = await submit(2);
    await stop();
    const manifest = JSON.parse(readFileSync(join(at('full'), 'manifest.json'), 'utf8'));
    assert.deepEqual(manifest.database.tasks, { completed: 1, pending: 1 });
    const { identity, lastIndex } = await inspectDirectory(raftDir);
    assert.equal(manifest.raft.cluster_id, identity.clusterId);
    assert.equal(manifest.database.cluster_id, identity.clusterId);
    assert.equal(manifest.raft.last_index, lastIndex);
    assert.ok(manifest.database.applied_index > 0 && manifest.database.applied_index <= lastIndex);
    assert.ok(manifest.files.some(({ path }: { path: string }) => path === 'database.dump'));
    const again = await zkraft(['admin', 'backup', '--to', at('full'), '--json'], env());
    assert.equal(again.code, 2, again.stdout);
    assert.match(again.stdout, /file_exists/);
  });

  it('after a full restore, the network has only the backed-up tasks and proofs, and can prove new tasks', async () => {
    rmSync(raftDir, { recursive: true });
    databaseUrl = await postgres.createDatabase({ migrated: false });
    const restored = await zkraft(['admin', 'restore', '--from', at('full'), '--raft-dir', raftDir, '--json'], env());
    assert.equal(restored.code, 0, restored.stdout + restored.stderr);
    assert.deepEqual(await execute(databaseUrl, MISCOUNTED_TASKS), []);
    await start();
    await verifies(old);
    assert.equal((await fetch(`${gatewayUrl}/api/v1/tasks/${lost}`)).status, 404);
    await verifies(await proved(pending));
    await verifies(await prove(3));
    await stop();
    assert.deepEqual(await execute(databaseUrl, MISCOUNTED_TASKS), []);
    // The coordinator must have appended to the restored log instead of starting a new cluster.
    const { lastIndex, identity } = await inspectDirectory(raftDir);
    const { raft } = JSON.parse(readFileSync(join(at('full'), 'manifest.json'), 'utf8'));
    assert.ok(lastIndex > raft.last_index);
    assert.equal(identity.clusterId, raft.cluster_id);
  });

  it('restore requires confirmation to replace data, and refuses to replace a database that is in use', async () => {
    const rows = await execute(databaseUrl, 'SELECT id FROM tasks ORDER BY id');
    await assert.rejects(restore({ only: 'database' }), { code: 'target_not_empty', field: 'replace-database' });
    await assert.rejects(restore({ only: 'raft' }), { code: 'target_not_empty', field: 'replace-raft-dir' });
    await assert.rejects(restore({ only: 'database', replaceDatabase: 'other' }), { code: 'usage' });
    await assert.rejects(restore({ only: 'raft', replaceRaftDir: at('other') }), { code: 'usage' });
    const replaceDatabase = nameOf(databaseUrl);
    await startGateway();
    await assert.rejects(restore({ only: 'database', replaceDatabase }), { code: 'already_running' });
    await stop();
    assert.deepEqual(await execute(databaseUrl, 'SELECT id FROM tasks ORDER BY id'), rows);
    assert.ok((await inspectDirectory(raftDir)).lastIndex > 0);
  });
  it('after a database-only restore, a task that was pending in the backup but completed later is proved again', async () => {
    const newer = await execute(databaseUrl, 'SELECT cursor::int AS cursor FROM cluster');
    await restore({ only: 'database', replaceDatabase: nameOf(databaseUrl) });
    const back = await execute(databaseUrl, 'SELECT cursor::int AS cursor FROM cluster');
    assert.ok(Number(back[0]?.cursor) < Number(newer[0]?.cursor));
    const status = `SELECT status FROM tasks WHERE id = '${pending}'`;
    assert.deepEqual(await execute(databaseUrl, status), [{ status: 'pending' }]);
    assert.deepEqual(await execute(databaseUrl, MISCOUNTED_TASKS), []);
    await start();
    await verifies(old);
    // The coordinator discarded this proof after writing it to PostgreSQL, and the restore undid that write, so the
    // task must be proved again.
    await verifies(await proved(pending));
    await prove(4);
    await stop();
    const after = await execute(databaseUrl, 'SELECT cursor::int AS cursor FROM cluster');
    assert.ok(Number(after[0]?.cursor) > Number(newer[0]?.cursor), 'the projection cursor must catch up with the log');
  });

  it('if the Raft backup is older than the database, the coordinator starts only after restore --force-new-cluster', async () => {
    await restore({ only: 'raft', replaceRaftDir: raftDir });
    await assert.rejects(start(), /log_corrupt|older copy/);
    await stop('SIGKILL');
    const args = ['admin', 'restore', '--from', at('full'), '--only', 'raft', '--raft-dir', raftDir, '--json'];
    const recovered = await zkraft([...args, '--replace-raft-dir', raftDir, '--force-new-cluster'], env());
    assert.equal(recovered.code, 0, recovered.stdout);
    assert.equal(lastLine(recovered.stdout).new_cluster, true);
    assert.ok(existsSync(lastLine(recovered.stdout).raft?.kept_in as string), 'the previous contents must be kept');
    await start();
    await verifies(old);
    await verifies(await prove(0));
    await stop();
    const [row] = await execute(databaseUrl, 'SELECT cluster_id, generation::int AS generation FROM cluster');
    assert.equal(row?.cluster_id, (await inspectDirectory(raftDir)).identity.clusterId);
    assert.equal(row?.generation, 2);
  });

  it('a new cluster can use an existing database after release-database', async () => {
    rmSync(raftDir, { recursive: true });
    await assert.rejects(start(), /foreign_cluster/);
    await stop('SIGKILL');
    // The command refuses until the previous leader's status is out of date.
    const release = () => zkraft(['admin', 'raft', 'release-database', '--force-new-cluster'], env());
    await until(async () => (await release()).code === 0);
    await start();
    await verifies(old);
    await verifies(await prove(2));
    await stop();
  });

  it('restore rejects a backup with a corrupt, truncated or missing file, and writes nothing', async () => {
    const empty = await postgres.createDatabase({ migrated: false });
    const target = at('never');
    const flip = (path: string): void => {
      const bytes = readFileSync(path);
      const middle = bytes.length >> 1;
      bytes[middle] = (bytes[middle] ?? 0) ^ 1;
      writeFileSync(path, bytes);
    };
    const ldb = readdirSync(join(at('full'), 'raft', 'log')).find((name) => /\.(ldb|log)$/.test(name)) as string;
    const damages: Record<string, (copy: string) => void> = {
      'bit flip in the dump': (copy) => flip(join(copy, 'database.dump')),
      'bit flip in the Raft data': (copy) => flip(join(copy, 'raft', 'end.mark')),
      'bit flip in the manifest': (copy) => flip(join(copy, 'manifest.json')),
      'truncated dump': (copy) => truncateSync(join(copy, 'database.dump'), 10_000),
      'missing Raft log file': (copy) => rmSync(join(copy, 'raft', 'log', ldb)),
      'missing manifest': (copy) => rmSync(join(copy, 'manifest.json')),
    };
    for (const [description, damage] of Object.entries(damages)) {
      const copy = at('damaged');
      rmSync(copy, { recursive: true, force: true });
      cpSync(at('full'), copy, { recursive: true });
      damage(copy);
      await assert.rejects(restore({ from: copy, raftDir: target }, empty), { code: 'backup_invalid' }, description);
      assert.ok(!existsSync(target), description);
      assert.equal(await tablesOf(empty), 0, description);
    }
  });

  it('if pg_restore fails, restore leaves no tables in the database and no Raft directory', async () => {
    const blocked = await postgres.createDatabase({ migrated: false });
    const target = at('half-way');
    // Create an SQL function that the dump also defines, so that pg_restore fails inside its transaction.
    await execute(
      blocked,
      `CREATE SCHEMA zkraft;
       CREATE FUNCTION zkraft.zkraft_check_task_update() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$`,
    );
    await assert.rejects(restore({ raftDir: target }, blocked), (error: ZkraftError) => {
      assert.equal(error.code, 'restore_failed');
      assert.match(error.message, /zkraft_check_task_update/);
      return true;
    });
    assert.equal(await tablesOf(blocked), 0);
    assert.ok(!existsSync(target));
  });

  describe('interrupted backup', () => {
    /** Directory with a fake pg_dump that writes output until it is killed. */
    const slow = at('slow-bin');
    before(async () => {
      mkdirSync(slow);
      const real = (await describePostgresBinaries())?.source;
      const programs = {
        pg_dump: `[ "$1" = --version ] && exec "${real}/pg_dump" --version\nwhile echo part; do sleep 0.1; done\n`,
        pg_restore: `exec "${real}/pg_restore" "$@"\n`,
      };
      for (const [name, text] of Object.entries(programs))
        writeFileSync(join(slow, name), `#!/bin/sh\n${text}`, { mode: 0o755 });
    });
    async function startBackup(to: string): Promise<TestProcess> {
      const args = ['admin', 'backup', '--to', to, '--raft-dir', raftDir, '--pg-bin', slow, '--json'];
      const backup = startCli(args, env());
      const dump = join(to, 'database.dump');
      for (const endMs = Date.now() + WAIT_MS; !existsSync(dump) || readFileSync(dump).length === 0; await sleep(20)) {
        assert.ok(Date.now() < endMs && !backup.hasExited, 'the backup did not start writing the dump');
      }
      return backup;
    }

    it('both restore and backup reject the partial directory left by a backup that was killed with SIGKILL', async () => {
      const backup = await startBackup(at('killed'));
      await backup.kill();
      assert.deepEqual(readdirSync(at('killed')), ['.gitignore', 'database.dump']);
      const empty = await postgres.createDatabase({ migrated: false });
      const rejected = await zkraft(['admin', 'restore', '--from', at('killed'), '--json'], env(empty));
      assert.equal(rejected.code, 1, rejected.stdout);
      assert.match(rejected.stdout, /backup_invalid.*was interrupted/s);
      assert.equal(await tablesOf(empty), 0);
      const again = await zkraft(['admin', 'backup', '--to', at('killed'), '--json'], env());
      assert.equal(again.code, 2, again.stdout);
      assert.match(again.stdout, /file_exists/);
    });

    it('a backup interrupted by SIGINT removes its partial output and leaves the Raft directory readable', async () => {
      const backup = await startBackup(at('interrupted'));
      assert.equal(await backup.stop('SIGINT'), 130);
      assert.ok(!existsSync(at('interrupted')));
      assert.ok((await inspectDirectory(raftDir)).lastIndex > 0, 'the Raft directory must be readable');
    });
  });
});
