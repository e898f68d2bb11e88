/** Tests record encryption, and the creation, caching and rotation of data keys. */
import assert from 'node:assert/strict';
import { randomBytes, randomUUID, webcrypto } from 'node:crypto';
import { after, afterEach, before, beforeEach, describe, it } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Connector } from '../../src/store/connection.ts';
import { Database } from '../../src/store/database.ts';
import { DataKey, Keyring, masterKeyId } from '../../src/store/encryption.ts';
import { sql } from '../../src/store/sql.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { sampleBatch, sampleTask } from '../support/store-samples.ts';
import { eventually, HOUR_MS, openTestStore } from './support.ts';

const BY = { actor: 'operator root', requestId: 'test' };
const [OLD, NEW] = [randomBytes(32), randomBytes(32)];
const PLAINTEXT = Buffer.from('a private leaf');

describe('DataKey', () => {
  const key = new DataKey(OLD);

  it('WebCrypto decrypts a record by following the documented format', async () => {
    const { subtle } = webcrypto;
    const record = new Uint8Array(key.encrypt('row', PLAINTEXT));
    const encryptionKey = await subtle.deriveKey(
      { name: 'HKDF', hash: 'SHA-256', salt: new Uint8Array(), info: Buffer.from('zkraft encryption') },
      await subtle.importKey('raw', OLD, 'HKDF', false, ['deriveKey']),
      { name: 'HMAC', hash: 'SHA-256', length: 256 },
      false,
      ['sign'],
    );
    const recordKey = await subtle.sign('HMAC', encryptionKey, record.slice(0, 21));
    const plaintext = await subtle.decrypt(
      { name: 'AES-GCM', iv: record.slice(21, 33), additionalData: Buffer.from('row') },
      await subtle.importKey('raw', recordKey, 'AES-GCM', false, ['decrypt']),
      record.slice(33),
    );
    assert.deepEqual(Buffer.from(plaintext), PLAINTEXT);
    assert.notDeepEqual(new Uint8Array(key.encrypt('row', PLAINTEXT)), record);
  });

  it('a truncated record does not keep the next one from being decrypted', () => {
    const key = new DataKey(new Uint8Array(32));
    const record = key.encrypt('a', Buffer.from('input'));
    for (const bytes of [0, 9, 20]) {
      assert.throws(() => key.decrypt('a', record.subarray(0, bytes)), { code: 'data_corrupt' });
      assert.equal(key.decrypt('a', record).toString(), 'input');
    }
  });

  it('at most 1,024 records that are written at once share a salt, and none shares a nonce', async () => {
    const writer = new DataKey(OLD);
    const records = Array.from({ length: 1_025 }, (_, i) => writer.encrypt(`row ${i}`, PLAINTEXT));
    await Promise.resolve();
    records.push(writer.encrypt('row 1025', PLAINTEXT));
    const distinct = (some: Buffer[], from: number) =>
      new Set(some.map((record) => record.toString('hex', from, from + 12))).size;
    assert.equal(distinct(records.slice(0, 1_024), 9), 1);
    assert.equal(distinct(records, 9), 3);
    assert.equal(distinct(records, 21), records.length);
    for (const i of [0, 1, 1_024, 1_023, 1_025, 0])
      assert.deepEqual(key.decrypt(`row ${i}`, records[i] as Buffer), PLAINTEXT);
  });

  it('decrypt rejects a modified or truncated record, a wrong record identity and a wrong key', () => {
    const record = key.encrypt('row', PLAINTEXT);
    const corrupt = { code: 'data_corrupt' };
    assert.deepEqual(key.decrypt('row', record), PLAINTEXT);
    for (const [i, byte] of record.entries()) {
      assert.throws(() => key.decrypt('row', record.with(i, byte ^ 1)), corrupt);
      assert.throws(() => key.decrypt('row', record.subarray(0, i)), corrupt);
    }
    assert.throws(() => key.decrypt('row', record.with(0, 2)), /has format 2, .* upgrade zkraft/);
    assert.throws(() => key.decrypt('other row', record), corrupt);
    assert.throws(() => new DataKey(NEW).decrypt('row', record), corrupt);
  });

  it('mac depends on the key, the purpose and the boundaries between parts', () => {
    const mac = key.mac('p', 'ab', 'c');
    assert.deepEqual(new DataKey(OLD).mac('p', Buffer.from('ab'), 'c'), mac);
    for (const other of [new DataKey(NEW).mac('p', 'ab', 'c'), key.mac('q', 'ab', 'c'), key.mac('p', 'a', 'bc')])
      assert.notDeepEqual(other, mac);
  });
});

describe('Keyring', () => {
  let postgres: TestPostgres;
  let connectionString: string;
  let database: Database;
  before(async () => {
    postgres = await startTestPostgres();
  });
  after(() => postgres.stop());
  beforeEach(async () => {
    connectionString = await postgres.createDatabase();
    const timeouts = { connectionLifetimeMs: HOUR_MS, statementTimeoutMs: HOUR_MS };
    const limits = { maxConnections: 4, idleConnections: 0, queueMax: 100, applicationName: 'test', ...timeouts };
    database = new Database(new Connector({ connectionString }), limits, silentLogger);
  });
  afterEach(() => database.close());

  const keyring = (...keys: Buffer[]) => new Keyring(database, keys);
  const create = (ring: Keyring, id: string = randomUUID()) =>
    database.transaction('testing', (run) => ring.create(id, run));
  /** Returns the number of data keys wrapped by each master key, as `[old, new]`. */
  const counts = async () => (await keyring(OLD, NEW).status()).map(({ dataKeys }) => dataKeys);

  it('an empty database accepts exactly one of two different master keys that are first used concurrently', async () => {
    const results = await Promise.allSettled([keyring(OLD).tasks(), create(keyring(NEW))]);
    const outcomes = results.map((result) => (result.status === 'rejected' ? result.reason.code : 'ok'));
    assert.deepEqual(outcomes.toSorted(), ['encryption_key_wrong', 'ok']);
    assert.deepEqual(await counts(), outcomes[0] === 'ok' ? [1, 0] : [0, 2]);
  });

  it('a keyring with a missing or wrong master key names the required key and changes nothing', async () => {
    await keyring().check();
    await assert.rejects(keyring().tasks(), { code: 'encryption_key_missing', message: /encryption generate/ });
    const id = randomUUID();
    await create(keyring(OLD), id);
    for (const [code, ring] of Object.entries({
      encryption_key_missing: keyring(),
      encryption_key_wrong: keyring(NEW),
    })) {
      for (const call of [
        () => ring.check(),
        () => ring.tasks(),
        () => ring.get(id),
        () => create(ring),
        () => ring.rotate(BY),
      ])
        await assert.rejects(call, { code, message: new RegExp(masterKeyId(OLD)) });
    }
    assert.deepEqual(await counts(), [2, 0]);
  });

  it('new data keys use the active master key of the database, regardless of the configured order', async () => {
    await keyring(OLD).tasks();
    await create(keyring(NEW, OLD));
    assert.deepEqual(await counts(), [2, 0]);
    await keyring(NEW, OLD).rotate(BY);
    await create(keyring(OLD, NEW));
    assert.deepEqual(await counts(), [0, 3]);
  });

  it('after an interrupted rotation, both master keys are required until a second run rewraps the remaining data keys', async (t) => {
    const old = keyring(OLD);
    const ids = Array.from({ length: 510 }, () => randomUUID());
    const records = new Map<string, Buffer>();
    await database.transaction('testing', async (run) => {
      for (const id of ids) records.set(id, (await old.create(id, run)).encrypt(id, PLAINTEXT));
    });
    const { signal } = new AbortController();
    t.mock.method(signal, 'throwIfAborted').mock.mockImplementationOnce(() => assert.fail('interrupted'), 1);
    await assert.rejects(keyring(NEW, OLD).rotate(BY, signal), /interrupted/);
    assert.deepEqual(await counts(), [11, 500]);
    for (const key of [OLD, NEW]) await assert.rejects(keyring(key).check(), { code: 'encryption_key_wrong' });
    assert.equal(await keyring(NEW, OLD).rotate(BY), 11);
    const rotated = keyring(NEW);
    assert.equal(await rotated.rotate(BY), 0);
    for (const [id, record] of records) assert.deepEqual((await rotated.get(id)).decrypt(id, record), PLAINTEXT);
  });

  it('a rotation waits for an uncommitted tree key and then rewraps that key', async () => {
    await create(keyring(OLD));
    const { rotation } = await database.transaction('testing', async (run) => {
      // This ID sorts before the ID of the existing tree key, so the rotation's first scan misses the new key.
      await keyring(OLD).create('00000000-0000-0000-0000-000000000001', run);
      const started = { rotation: keyring(NEW, OLD).rotate(BY) };
      const waiting = sql`SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`;
      await eventually(async () => assert.equal((await database.query('testing', waiting)).length, 1));
      return started;
    });
    await rotation;
    assert.deepEqual(await counts(), [0, 3]);
  });

  it('after the database is replaced, a store with a stale task key reports database_unavailable for input reads and writes', async (t) => {
    const open = async () => {
      const store = await openTestStore({ connectionString });
      t.after(() => store.close());
      return store;
    };
    const [writer, reader, fresh] = [await open(), await open(), await open()];
    // Stop the clock, so that the cached keys do not expire.
    const nowMs = performance.now();
    const clock = t.mock.method(performance, 'now', () => nowMs);
    await reader.scheduling.inputs([(await writer.tasks.insert(sampleTask('before'))).task.id]);
    await database.query('testing', sql`TRUNCATE tasks, task_inputs, data_keys CASCADE`);
    const unavailable = { code: 'database_unavailable' };
    await assert.rejects(writer.tasks.insert(sampleTask('no task key')), unavailable);
    const { task } = await fresh.tasks.insert(sampleTask('after'));
    await assert.rejects(writer.tasks.insert(sampleTask('another task key')), unavailable);
    await assert.rejects(reader.scheduling.inputs([task.id]), unavailable);
    clock.mock.restore();
    const ids = [task.id];
    await eventually(async () => ids.push((await writer.tasks.insert(sampleTask('retried'))).task.id));
    assert.equal((await reader.scheduling.inputs(ids)).size, 2);
  });

  it('a stale task key does not turn a repeated request into an idempotency conflict', async (t) => {
    const [stale, fresh] = [await openTestStore({ connectionString }), await openTestStore({ connectionString })];
    t.after(() => Promise.all([stale.close(), fresh.close()]));
    const task = { ...sampleTask('repeated'), idempotencyKey: 'task' };
    const batch = sampleBatch('repeated', [1, 2], { idempotencyKey: 'batch' });
    const nowMs = performance.now();
    t.mock.method(performance, 'now', () => nowMs);
    await stale.tasks.insert(sampleTask('before'));
    await database.query('testing', sql`TRUNCATE tasks, task_inputs, data_keys CASCADE`);
    await fresh.tasks.insert(task);
    await fresh.batches.insertBatch(batch);
    // The requests start together, so that each of them takes the stale key.
    const repeat = () => [
      stale.tasks.insert(task),
      stale.tasks.findByIdempotencyKey(task.owner, 'task', task.contentHash),
      stale.batches.insertBatch(batch),
    ];
    await Promise.all(repeat().map((request) => assert.rejects(request, { code: 'database_unavailable' })));
    await Promise.all(repeat());
  });
});
