/**
 * Tests docs/guides/storage.md with real processes: missing and wrong keys, rotation, the absence of leaves from all
 * stored data, and restore. The tests run in order on one network.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { chmodSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { listFiles } from '../../src/backup/manifest.ts';
import { findPgTool } from '../../src/backup/pg-tools.ts';
import { type PrivatePostgres, startPrivatePostgres } from '../../src/dev/postgres/index.ts';
import { MerkleTree, pathToJson } from '../../src/prover/index.ts';
import { generateMasterKey, migrate } from '../../src/store/index.ts';
import { startService, zkraft } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import type { TestProcess } from '../support/network/process.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually } from './support.ts';
import { valueScanner } from './value-scanner.ts';

const DEPTH = 4;
const randomValue = (): bigint => BigInt(`0x1${randomBytes(31).toString('hex')}`);
const hexOf = (value: bigint | string): string => BigInt(value).toString(16).padStart(64, '0');

it('the value scanner finds a value in each supported encoding, and does not report an absent value', () => {
  const value = randomValue();
  const scan = valueScanner(new Map(Object.entries({ value, absent: randomValue() })));
  const bytes = Buffer.from(hexOf(value), 'hex');
  for (const form of [
    bytes,
    bytes.toReversed(),
    Buffer.from(`${value}`),
    createHash('sha256').update(bytes).digest(),
  ]) {
    for (const offset of [0, 1, 2]) {
      const data = Buffer.concat([randomBytes(offset), form]);
      const texts = [data.toString('hex'), data.toString('base64'), data.toString('base64url'), JSON.stringify(data)];
      for (const encoded of [data, ...texts.map((text) => Buffer.from(text))])
        assert.deepEqual(scan(encoded), ['value']);
    }
  }
});

describe('a network with encrypted private data', () => {
  const dir = temporaryDirectory('encryption');
  const at = (...names: string[]): string => join(dir, ...names);
  const services = new Map<string, TestProcess>();
  let postgres: PrivatePostgres;
  let grpcPort: number;

  /** Values that must never be stored in plaintext, keyed by a descriptive name. */
  const secrets = new Map<string, bigint>();
  const newLeaves = (name: string, length: number): string[] =>
    Array.from({ length }, (_, i) => {
      const leaf = randomValue();
      secrets.set(`${name} ${i}`, leaf);
      return String(leaf);
    });
  /** Control value that the scanner must find. Used as every task's external hash and every request's ID. */
  const external_hash = String(randomValue());
  let verificationKeyId: string;
  let newKeyId: string;
  const taskIds: string[] = [];
  /** Tree API responses that were recorded before the backup, keyed by route. */
  const treeResponses = new Map<string, unknown>();
  let keyPaths: Record<string, unknown>[];

  type Key = 'none' | 'old' | 'new' | 'both';
  const env = (key: Key) => ({
    DATABASE_URL: postgres.connectionString,
    ZKRAFT_ENCRYPTION_KEY_FILE: key === 'none' ? '' : at(`${key}.key`),
  });
  async function command(key: Key, args: string[], exitCode = 0): Promise<string> {
    const { code, stdout, stderr } = await zkraft([...args, '--json'], env(key));
    assert.equal(code, exitCode, stdout + stderr);
    return stdout;
  }
  /** Starts a service, after stopping any previous process of that service. */
  async function start(name: 'gateway' | 'coordinator' | 'worker', key: Key): Promise<void> {
    await services.get(name)?.stop();
    const service = await startService(name, [], {
      ...env(key),
      SERVER_PORT: '0',
      ZKRAFT_AUTH_MODE: 'local',
      ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: 'true',
      RATE_LIMIT_ENABLED: 'false',
      COORDINATOR_GRPC_PORT: String(grpcPort),
      COORDINATOR_HTTP_PORT: '0',
      COORDINATOR_RAFT_PORT: '0',
      COORDINATOR_RAFT_DIR: at('raft'),
      WORKER_COORDINATOR_ADDRESS: `127.0.0.1:${grpcPort}`,
      WORKER_CONCURRENCY: '1',
      METRICS_PORT: '0',
      ZKRAFT_DATA_DIR: at(name),
      LOGGING_LEVEL: 'trace',
      LOGGING_OUTPUT: at('logs', name),
    });
    services.set(name, service);
  }
  const stopAll = (signal?: NodeJS.Signals) =>
    Promise.all([...services.values()].map((service) => service.stop(signal)));
  const reports = (name: string, code: string) =>
    eventually(async () => {
      const response = await fetch(`${services.get(name)?.ready.http}/ready`);
      assert.match(`${response.status} ${await response.text()}`, new RegExp(`^503 .*${code}`));
    });

  /** Sends a request to `route` (`METHOD /path`) and asserts the response status. A string body is sent unchanged. */
  async function api(status: number, route: string, body?: object | string): Promise<Record<string, unknown>> {
    const [method, path] = route.split(' ') as [string, string];
    const text = typeof body === 'object' ? JSON.stringify(body) : body;
    const type = text?.startsWith('{') ? 'application/json' : 'text/plain';
    const response = await fetch(`${services.get('gateway')?.ready.http}/api/v1${path}`, {
      method,
      headers: {
        'x-request-id': hexOf(external_hash),
        ...(text && { 'content-type': type, 'idempotency-key': randomUUID() }),
      },
      body: text ?? null,
    });
    const result = await response.text();
    assert.equal(response.status, status, `${route}: ${result}`);
    return JSON.parse(result);
  }
  async function submit(body: object): Promise<void> {
    taskIds.push((await api(202, 'POST /tasks/merkle', { ...body, external_hash })).task_id as string);
  }
  /** Returns the paths of a kept, a deleted and an absent key, before and after the deletion. */
  const lookUpKeys = () =>
    Promise.all(
      [1, 2].flatMap((version) =>
        [0, 2, 3].map((i) => api(200, 'POST /trees/sparse/lookup', { key: `${secrets.get(`sparse ${i}`)}`, version })),
      ),
    );
  const inline = (name: string) => ({ leaves: newLeaves(name, 3), leaf_index: 2, depth: DEPTH });
  async function completed(path: string): Promise<void> {
    await eventually(async () => {
      const { status, verification_key_id } = await api(200, `GET ${path}?wait=5s`);
      assert.equal(status, 'completed');
      verificationKeyId = verification_key_id as string;
    });
  }

  before(async () => {
    // PostgreSQL runs as another user when the tests run as root.
    chmodSync(dir, 0o755);
    mkdirSync(at('logs'));
    postgres = await startPrivatePostgres({ dir: at('postgres'), durable: false });
    await migrate(postgres.connectionString, 'up');
    await putMerkleKeys(at('setup', 'artifacts'), [DEPTH]);
    await command('none', ['setup', '--depth', `${DEPTH}`, '--publish', '--data-dir', at('setup')]);
    grpcPort = await freePort();
  });
  after(async () => {
    await stopAll('SIGKILL');
    await postgres?.stop();
    for (const name of ['postgres', 'restored']) await removePrivatePostgres(at(name));
  });

  it('zkraft admin encryption generate writes a private file and does not replace an existing file', async () => {
    const generate = ['admin', 'encryption', 'generate', '--out', at('new.key')];
    newKeyId = JSON.parse(await command('none', generate)).key_id;
    assert.match(await command('none', generate, 2), /file_exists/);
    assert.equal(statSync(at('new.key')).mode & 0o777, 0o600);
    const [newKey, oldKey] = [readFileSync(at('new.key'), 'utf8'), generateMasterKey()];
    writeFileSync(at('old.key'), oldKey);
    writeFileSync(at('both.key'), newKey + oldKey);
    secrets.set('new master key', BigInt(`0x${newKey}`)).set('old master key', BigInt(`0x${oldKey}`));
  });

  it('without a key, a gateway exits, and a coordinator on an empty database warns and leaves tasks pending', async () => {
    await assert.rejects(start('gateway', 'none'), /exit code 4.*zkraft admin encryption generate/s);
    await Promise.all([start('coordinator', 'none'), start('gateway', 'old')]);
    await eventually(() => assert.match(readFileSync(at('logs', 'coordinator'), 'utf8'), /cannot assign tasks/));
    await submit(inline('submitted without a coordinator key'));
    await reports('coordinator', 'encryption_key_missing');
    assert.match(await command('none', ['admin', 'tasks', 'ls', '--status', 'pending']), new RegExp(`${taskIds[0]}`));
  });

  it("a service exits if it lacks the database's master key, and the pending task completes once that key is configured", async () => {
    await assert.rejects(start('coordinator', 'none'), /exit code 4.*encryption_key_missing/s);
    await assert.rejects(start('gateway', 'new'), /exit code 4.*encryption_key_wrong/s);
    await Promise.all([start('coordinator', 'old'), start('gateway', 'old')]);
    await start('worker', 'none');
    await completed(`/tasks/${taskIds[0]}`);
  });

  it('the network stores, updates and proves leaves from every source, and rejects invalid requests', async () => {
    for (const [name, shape, size] of [
      ['fixed', { depth: DEPTH }, 5],
      ['fixed-single', { depth: DEPTH }, 1],
      ['lean-single', { kind: 'lean' }, 1],
      // The 65th leaf has no sibling, so the lean tree copies that leaf into a page of inner nodes.
      ['lean', { kind: 'lean' }, 65],
    ] as const) {
      const tree = `/trees/${name}`;
      const leaves = newLeaves(name, size);
      const [leaf, rejected] = newLeaves(`${name} change`, 2);
      await api(201, 'POST /trees', { name, ...shape });
      await api(200, `POST ${tree}/leaves`, size === 1 ? { leaves } : `${leaves.join('\n')}\n`);
      await api(200, `PATCH ${tree}/leaves`, { updates: [{ leaf_index: size - 1, leaf }] });
      assert.equal((await api(200, `POST ${tree}/lookup`, { leaf })).leaf_index, size - 1);
      await api(404, `POST ${tree}/lookup`, { leaf: rejected });
      await api(409, `POST ${tree}/leaves`, { leaves: [rejected], expected_version: 0 });
      await api(400, `POST ${tree}/leaves`, `${rejected}\n${rejected}x\n`);
      await api(400, `POST ${tree}/leaves`, `{"leaves": ["${rejected}" "${rejected}"]}`);
      await api(400, `PATCH ${tree}/leaves`, { updates: [{ leaf_index: size, leaf: rejected }] });
      const path = `/path?leaf_index=${size - 1}`;
      for (const route of ['', '/versions', '/versions/2', path, `${path}&version=1`].map((end) => `GET ${tree}${end}`))
        treeResponses.set(route, await api(200, route));
    }
    const [key, value, deleted, absent] = newLeaves('sparse', 4);
    const entries = 'PATCH /trees/sparse/entries';
    await api(201, 'POST /trees', { name: 'sparse', kind: 'sparse', depth: 64 });
    await api(200, entries, { set: [key, deleted].map((key) => ({ key, value })) });
    await api(200, entries, { delete: [deleted, absent] });
    await api(400, entries, { delete: [absent, absent] });
    await api(409, entries, { set: [{ key: `${BigInt(`${key}`) ^ (1n << 70n)}`, value }] });
    for (const route of ['', '/versions', '/versions/1', '/versions/2'].map((end) => `GET /trees/sparse${end}`))
      treeResponses.set(route, await api(200, route));
    keyPaths = await lookUpKeys();
    assert.deepEqual(
      keyPaths.map(({ exists }) => exists),
      [true, true, false, true, false, false],
    );
    const local = await MerkleTree.build({ leaves: newLeaves('path', 2).map(BigInt), depth: DEPTH });
    const path = pathToJson(local.path(1));
    await submit({ path });
    await submit({ tree_id: 'fixed-single', leaf_index: 0 });
    const batch = await api(202, 'POST /tasks/merkle', { tree_id: 'fixed', leaf_indices: [4, 1], external_hash });
    await api(400, 'POST /tasks/merkle', { path: { ...path, leaf: newLeaves('wrong path', 1)[0] } });
    await api(400, 'POST /tasks/merkle', { ...inline('wrong index'), leaf_index: 3 });
    await api(400, 'POST /tasks/merkle', { tree_id: 'lean-single', leaf_index: 0 });
    for (const id of taskIds) await completed(`/tasks/${id}`);
    await completed(`/tasks/${batch.task_id}`);
  });

  it('after a rotation, services that have only the old key report 503, and a task waits until the leader has the new key', async () => {
    assert.equal(JSON.parse(await command('both', ['admin', 'encryption', 'rotate'])).rewrapped, 6);
    const { master_keys } = JSON.parse(await command('old', ['admin', 'encryption', 'status'], 1));
    assert.deepEqual(master_keys[1], { key_id: newKeyId, configured: false, active: true, data_keys: 6 });
    await reports('gateway', 'encryption_key_wrong');
    await api(503, 'POST /tasks/merkle', inline('submitted to a gateway with a wrong key'));
    await api(503, 'POST /trees', { depth: DEPTH });
    await api(503, 'GET /trees/fixed/path?leaf_index=0');
    await start('gateway', 'new');
    await reports('coordinator', 'encryption_key_wrong');
    await submit(inline('submitted with a wrong coordinator key'));
    assert.equal((await api(200, `GET /tasks/${taskIds.at(-1)}?wait=500ms`)).status, 'pending');
    await services.get('worker')?.stop();
    await start('coordinator', 'new');
    await start('worker', 'none');
    await completed(`/tasks/${taskIds.at(-1)}`);
  });

  it('no leaf or master key is in the PostgreSQL files, WAL, backup, Raft data, worker data or logs', async () => {
    await services.get('worker')?.stop();
    await stopAll();
    assert.match(
      await command('none', ['admin', 'backup', '--to', at('backup'), '--raft-dir', at('raft')]),
      new RegExp(newKeyId),
    );
    // A clean shutdown writes all table pages to disk.
    await postgres.stop();
    const majorMin = Number.parseInt(postgres.version, 10);
    const pgRestore = await findPgTool('pg_restore', { majorMin, because: 'the test decompresses the dump' });
    execFileSync(pgRestore.path, ['--file', at('dump.sql'), at('backup', 'database.dump')]);

    const controls = { public: BigInt(external_hash), circuit: BigInt(`0x${verificationKeyId}`) };
    const scan = valueScanner(new Map([...secrets, ...Object.entries(controls)]));
    const under = async (path: string) => (await listFiles(path)).map((file) => join(path, file));
    const serverFiles = await under(postgres.serverDir);
    // The scanner must find a control value in each location. Otherwise an empty or compressed location would pass.
    for (const [place, files] of Object.entries({
      'PostgreSQL files': serverFiles.filter((file) => !file.includes('/pg_wal/')),
      WAL: serverFiles.filter((file) => file.includes('/pg_wal/')),
      'decompressed dump': [at('dump.sql')],
      backup: await under(at('backup')),
      'Raft data': await under(at('raft')),
      'worker data': await under(at('worker')),
      ...Object.fromEntries([...services.keys()].map((name) => [`${name} log`, [at('logs', name)]])),
    })) {
      const found = files.flatMap((file) => scan(readFileSync(file)).map((name) => ({ name, file })));
      assert.deepEqual(
        found.filter(({ name }) => secrets.has(name)),
        [],
      );
      // A worker deletes a task's public signals once the result is acknowledged, but keeps the circuit.
      const control = place === 'worker data' ? 'circuit' : 'public';
      assert.ok(
        found.some(({ name }) => name === control),
        `the scanner found no public value in the ${place}`,
      );
    }
  });

  it('restore rejects a missing or wrong key, and preserves the roots, history and paths of all trees', async () => {
    postgres = await startPrivatePostgres({ dir: at('restored'), durable: false });
    const restore = ['admin', 'restore', '--from', at('backup'), '--only', 'database'];
    for (const [key, code] of [
      ['none', 'encryption_key_missing'],
      ['old', 'encryption_key_wrong'],
    ] as const) {
      const output = await command(key, restore, 4);
      assert.ok(output.includes(code) && output.includes(newKeyId), output);
    }
    await command('none', [...restore, '--skip-key-check']);
    await start('gateway', 'new');
    assert.equal(treeResponses.size, 24);
    assert.deepEqual(await lookUpKeys(), keyPaths);
    for (const [route, response] of treeResponses) assert.deepEqual(await api(200, route), response, route);
    assert.equal((await api(200, 'POST /trees/lean/lookup', { leaf: `${secrets.get('lean 7')}` })).leaf_index, 7);
  });
});
