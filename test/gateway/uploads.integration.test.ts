/** Tests uploads, cleanup, downloads and backup checks, with files in PostgreSQL and in a real S3 server. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { after, before, describe, type TestContext, test } from 'node:test';
import { Client } from 'pg';
import { type BackupOptions, createBackup, type RestoreBackupOptions, restoreBackup } from '../../src/backup/index.ts';
import { fromHex, sha256Hex, ZkraftError } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { verifyBlob } from '../../src/prover/internal.ts';
import { Objects } from '../../src/store/circuits/blobs/index.ts';
import { type S3Options, UPLOAD_PART_BYTES } from '../../src/store/index.ts';
import { download } from '../../src/worker/circuits/download.ts';
import { systemClock } from '../../src/worker/clock.ts';
import { eventually, openTestStore } from '../store/support.ts';
import { listeningSockets } from '../support/open-ports.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { S3_SKIP, startS3, type TestS3 } from '../support/s3.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { damageBlob, upload } from '../support/uploads.ts';
import { type JsonResponse, testGateway } from './support.ts';

const dir = temporaryDirectory('test-uploads');
const newDirectory = (): string => mkdtempSync(join(dir, 'copy-'));
const content = randomBytes(300_000);
const file = { digest: sha256Hex(content), bytes: content.length };
const { digest } = file;
let postgres: TestPostgres;

before(async () => {
  postgres = await startTestPostgres();
});
after(async () => {
  await postgres?.stop();
});

async function open(t: TestContext, s3?: S3Options, url?: string) {
  const connectionString = url ?? (await postgres.createDatabase());
  const store = await openTestStore({ connectionString, s3, maxConnections: 3 });
  const database = new Client({ connectionString });
  await database.connect();
  t.after(() => Promise.all([store.close(), database.end()]));
  const { uploads } = store;
  const { blobs } = store.artifacts;
  return {
    connectionString,
    database,
    uploads,
    blobs,
    count: async (table: string) => (await database.query(`SELECT FROM ${table}`)).rowCount,
    add: async (owner: string, bytes = content) =>
      uploads.commit(owner, await upload(store, owner, bytes), newDirectory()),
    /** Registers a circuit for the owner `alice`, with `bytes` as the circuit's only file. */
    async register(bytes = content) {
      const manifest = '{"circuitId":"c","owner":"alice"}';
      const version = fromHex(await blobs.put(Buffer.from(manifest)));
      await database.query(
        `INSERT INTO circuit_versions (digest, owner, circuit_id, manifest) VALUES ($1, 'alice', 'c', $2)`,
        [version, manifest],
      );
      await database.query(`INSERT INTO circuit_files VALUES ($1, $2, 'alice', $3)`, [
        version,
        fromHex(sha256Hex(bytes)),
        bytes.length,
      ]);
    },
    /** Marks the file of alice's circuit as a failed attempt does. */
    report: () => database.query('UPDATE circuit_files SET is_suspect = true'),
    blobObject: async () =>
      (
        await database.query('SELECT o.* FROM blobs JOIN blob_objects o ON id = object_id WHERE digest = $1', [
          fromHex(digest),
        ])
      ).rows[0],
    async cleanUpAfter(hours: number) {
      await database.query(`UPDATE uploads SET used_at = used_at - $1 * interval '1 hour'`, [hours]);
      while (await uploads.removeUnused());
    },
    /** Starts a gateway that accepts each owner's name as that owner's API key. */
    async serve(options: Partial<GatewayOptions> = {}) {
      const keys = ['alice', 'bob'].map((name) => ({ name, sha256: sha256Hex(name) }));
      const { gateway } = await testGateway({ uploads, authentication: { mode: 'keys', keys }, ...options });
      t.after(() => gateway.close());
      const call = async (
        method: string,
        path: string,
        body?: object,
        owner = 'alice',
      ): Promise<JsonResponse['json']> => {
        const isPart = body instanceof Uint8Array;
        const response = await fetch(`${gateway.url}/api/v1/uploads${path}`, {
          method,
          headers: {
            authorization: `Bearer ${owner}`,
            'content-type': `application/${isPart ? 'octet-stream' : 'json'}`,
          },
          body: isPart ? new Uint8Array(body) : JSON.stringify(body),
        });
        return response.json();
      };
      return { port: gateway.port, call };
    },
  };
}

function commonTests(s3: () => S3Options | undefined): void {
  test('an upload accepts parts in any order and through different gateways, and becomes a blob when committed', async (t) => {
    const { uploads, blobs, serve } = await open(t, s3());
    const [first, second] = [await serve(), await serve()];
    const large = randomBytes(UPLOAD_PART_BYTES + 5);
    const body = { digest: sha256Hex(large), bytes: large.length };
    const [started, again] = await Promise.all([first, second].map(({ call }) => call('POST', '', body)));
    assert.deepEqual([started.upload_id, started.missing_parts], [again.upload_id, [0, 1]]);
    const parts = `/${started.upload_id}/parts`;
    await first.call('PUT', `${parts}/1`, large.subarray(started.part_bytes));
    assert.deepEqual((await second.call('POST', '', body)).missing_parts, [0]);
    await assert.rejects(uploads.requireComplete('alice', body.digest), { code: 'upload_incomplete' });
    await second.call('PUT', `${parts}/0`, large.subarray(0, started.part_bytes));
    assert.equal(await blobs.has(body.digest), false);
    const directory = newDirectory();
    const path = join(directory, await uploads.commit('alice', body.digest, directory));
    assert.ok(readFileSync(path).equals(large));
    assert.equal((await first.call('PUT', `${parts}/1`, Buffer.alloc(5))).success, true);
    assert.deepEqual(await buffer(blobs.read(body.digest, large.length - 9)), large.subarray(-9));
  });

  test('a request for smaller parts gets them, even if a simultaneous request for larger ones is first', async (t) => {
    const { uploads } = await open(t, s3());
    const smallBytes = 5 * 2 ** 20;
    for (let round = 0; round < 5; round++) {
      const large = { digest: sha256Hex(String(round)), bytes: UPLOAD_PART_BYTES + 5 };
      const start = (partBytes: number) => uploads.start('alice', large, 2 ** 30, partBytes);
      const [, second] = await Promise.all([start(UPLOAD_PART_BYTES), start(smallBytes)]);
      assert.equal(second.partBytes, smallBytes);
    }
  });

  test('an upload with smaller parts replaces an unfinished one within the quota, and keeps their size', async (t) => {
    const { uploads, blobs, count, serve } = await open(t, s3());
    const large = randomBytes(UPLOAD_PART_BYTES + 5);
    const body = { digest: sha256Hex(large), bytes: large.length };
    const { call } = await serve({ 'server.storage_bytes_max': large.length });
    const first = await call('POST', '', body);
    await call('PUT', `/${first.upload_id}/parts/1`, large.subarray(-5));
    const { upload_id: id, part_bytes: partBytes } = await call('POST', '', { ...body, part_bytes: 2 ** 20 + 1 });
    assert.equal(partBytes, s3() ? 5 * 2 ** 20 : 2 ** 20);
    assert.equal(await count('blob_objects'), 1);
    assert.equal((await call('PUT', `/${first.upload_id}/parts/1`, large.subarray(-5))).code, 'upload_not_found');

    await call('PUT', `/${id}/parts/0`, large.subarray(0, partBytes));
    const resumed = await call('POST', '', body);
    assert.deepEqual([resumed.upload_id, resumed.part_bytes, resumed.missing_parts[0]], [id, partBytes, 1]);
    await upload({ uploads }, 'alice', large);
    assert.equal((await call('POST', '', { ...body, part_bytes: 1 })).upload_id, id, 'a complete upload is kept');
    await uploads.commit('alice', body.digest);
    assert.ok(large.equals(await buffer(blobs.read(body.digest))));
  });

  test("an owner cannot corrupt, obtain or detect another owner's file by supplying the file's digest", async (t) => {
    const { uploads, blobs, add } = await open(t, s3());
    const forge = async (): Promise<void> => {
      assert.deepEqual((await uploads.start('bob', file, Infinity)).missingParts, [0]);
      await upload({ uploads }, 'bob', Buffer.alloc(file.bytes), digest);
      await assert.rejects(uploads.commit('bob', digest, newDirectory()), { code: 'upload_digest_mismatch' });
    };
    await forge();
    assert.equal(await blobs.has(digest), false);
    await add('alice');
    await assert.rejects(uploads.commit('bob', digest, newDirectory()), { code: 'upload_not_found' });
    await forge();
    await add('alice');
    assert.ok(content.equals(await blobs.get(digest)));
  });

  test('a commit completes an unfinished copy, and replaces a damaged one', async (t) => {
    const { uploads } = await open(t, s3());
    const directory = newDirectory();
    const path = join(directory, await uploads.commit('alice', await upload({ uploads }, 'alice', content), directory));
    const read = t.mock.method(Objects.prototype, 'read');
    for (const unfinished of [content.subarray(0, 270_000), Buffer.alloc(5)]) {
      writeFileSync(path, unfinished);
      await uploads.commit('alice', digest, directory);
      assert.ok(readFileSync(path).equals(content));
    }
    assert.deepEqual(
      read.mock.calls.map((call) => call.arguments[1]),
      [270_000, 5, 0],
    );
  });

  test('the copy of an earlier upload does not verify a later one with the same digest', async (t) => {
    const { uploads } = await open(t, s3());
    const directory = newDirectory();
    await uploads.remove('bob', await uploads.commit('bob', await upload({ uploads }, 'bob', content), directory));
    await upload({ uploads }, 'bob', Buffer.alloc(file.bytes), digest);
    await assert.rejects(uploads.commit('bob', digest, directory), { code: 'upload_digest_mismatch' });
  });

  test('the gateway limits concurrent part uploads per owner, and an interrupted part can be sent again [mutant:gateway-upload-parts]', async (t) => {
    const { uploads, serve } = await open(t, s3());
    const { port, call } = await serve();
    const path = `/${(await call('POST', '', file)).upload_id}/parts/0`;
    const { mock } = t.mock.method(uploads, 'writePart');
    const sockets = Array.from({ length: 4 }, () => connect(port, '127.0.0.1').on('error', () => {}));
    for (const socket of sockets) {
      socket.write(`PUT /api/v1/uploads${path} HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer alice\r\n`);
      socket.write(`Content-Type: application/octet-stream\r\nContent-Length: ${file.bytes}\r\n\r\n`);
      socket.write(content.subarray(0, -1_000));
    }
    await eventually(() => assert.equal(mock.callCount(), 4));
    const writes = mock.calls.map(({ result }) => result as Promise<void>);
    assert.equal((await call('PUT', path, content)).code, 'rate_limited');
    assert.equal((await call('PUT', path, content, 'bob')).code, 'upload_not_found');
    for (const socket of sockets) socket.destroy();
    for (const write of writes) await assert.rejects(write, { code: 'invalid_request' });
    assert.deepEqual((await call('POST', '', file)).missing_parts, [0]);
    await call('PUT', path, content);
    await uploads.commit('alice', digest, newDirectory());
  });
}

function repairTests(s3: () => TestS3 | undefined): void {
  /** Opens a store in which alice has uploaded and registered `content`. */
  async function registered(t: TestContext) {
    const opened = await open(t, s3()?.options);
    await opened.add('alice');
    await opened.register();
    const damage = async () => {
      const { s3_key: key } = await opened.blobObject();
      if (key === null) return damageBlob(opened.database, digest);
      await s3()?.client.putObject({ Bucket: s3()?.options.bucket, Key: key, Body: Buffer.alloc(file.bytes) });
    };
    const makeCheckDue = () =>
      opened.database.query(`UPDATE blob_objects SET checked_at = now() - interval '6 minutes'`);
    return { ...opened, damage, makeCheckDue };
  }

  test('after a report, an upload by any owner replaces a damaged file, before or after the check', async (t) => {
    const { add, damage, report, uploads, blobs, makeCheckDue, cleanUpAfter, count } = await registered(t);
    for (const isChecked of [true, false]) {
      for (const owner of ['alice', isChecked ? 'bob' : 'carol']) {
        await damage();
        await report();
        await makeCheckDue();
        if (isChecked) assert.deepEqual(await uploads.checkSuspectBlob(), { digest, isDamaged: true });
        await add(owner);
        await verifyBlob(blobs, file);
        assert.equal(await blobs.needsRepair?.(digest), false);
      }
    }
    await cleanUpAfter(25);
    // The file and the manifest remain.
    assert.equal(await count('blob_objects'), 2);
    await verifyBlob(blobs, file);
  });

  test('false reports cause one check in each interval, and change no object', async (t) => {
    const { add, report, uploads, blobObject, makeCheckDue, connectionString } = await registered(t);
    const second = await open(t, s3()?.options, connectionString);
    const { id } = await blobObject();
    assert.equal(await uploads.checkSuspectBlob(), undefined);
    await report();
    const checks = await Promise.all([uploads.checkSuspectBlob(), second.uploads.checkSuspectBlob()]);
    assert.deepEqual(checks.filter(Boolean), [{ digest, isDamaged: false }]);
    await add('bob');
    assert.equal((await blobObject()).id, id);
    await report();
    assert.equal(await uploads.checkSuspectBlob(), undefined);
    await makeCheckDue();
    assert.deepEqual(await uploads.checkSuspectBlob(), { digest, isDamaged: false });
  });

  test('a check that meets an outage records nothing, and is repeated', async (t) => {
    const { report, uploads, blobObject, makeCheckDue } = await registered(t);
    await report();
    t.mock.method(Objects.prototype, 'read').mock.mockImplementationOnce(async function* () {
      yield content.subarray(0, 9);
      throw new ZkraftError('storage_unavailable', 'the connection was reset');
    });
    await assert.rejects(uploads.checkSuspectBlob(), { code: 'storage_unavailable' });
    assert.equal((await blobObject()).is_damaged, false);
    await makeCheckDue();
    assert.deepEqual(await uploads.checkSuspectBlob(), { digest, isDamaged: false });
  });

  test('a check and a download that began before a repair do not suffer from it or undo it', async (t) => {
    const { add, damage, report, uploads, blobs, cleanUpAfter } = await registered(t);
    const { read } = Objects.prototype;
    const { mock } = t.mock.method(Objects.prototype, 'read');
    const repairDuringNextRead = () =>
      mock.mockImplementationOnce(async function* (this: Objects, object) {
        yield content.subarray(0, 9);
        await add('alice');
        await cleanUpAfter(0);
        yield* read.call(this, object, 9);
      });
    await damage();
    await report();
    repairDuringNextRead();
    await uploads.checkSuspectBlob();
    assert.equal(await blobs.needsRepair?.(digest), false);
    await report();
    repairDuringNextRead();
    await verifyBlob(blobs, file);
    await report();
    repairDuringNextRead();
    await blobs.get(digest);
  });

  test("uploads do not reveal another owner's report, or who had the file first [mutant:report-visible-to-others]", async (t) => {
    const { add, register, report, uploads, blobObject } = await open(t, s3()?.options);
    const first = await add('bob');
    await add('alice');
    await register();
    await report();
    assert.deepEqual((await uploads.start('bob', file, Infinity)).missingParts, []);
    // The quota has room for only one copy.
    assert.deepEqual((await uploads.start('alice', file, 1.5 * file.bytes)).missingParts, [0]);
    const { mock } = t.mock.method(Objects.prototype, 'read');
    assert.equal((await blobObject()).id, first);
    const second = await add('alice');
    assert.deepEqual(
      mock.calls.map((call) => call.arguments[0].id),
      [second],
    );
  });

  test('a commit that finds its earlier upload damaged lets the next upload replace the blob', async (t) => {
    const { add, damage, blobs } = await registered(t);
    await damage();
    await assert.rejects(add('alice'), { code: 'upload_digest_mismatch' });
    await add('alice');
    await verifyBlob(blobs, file);
  });

  test('a permanent blob that a read found damaged is repaired by an upload, and stays in PostgreSQL', async (t) => {
    const { add, blobs, database, blobObject } = await open(t, s3()?.options);
    await blobs.put(content);
    await damageBlob(database, digest);
    await assert.rejects(blobs.get(digest), { code: 'artifact_corrupt' });
    await add('alice');
    await verifyBlob(blobs, file);
    assert.equal((await blobObject()).s3_key, null);
  });

  test('the copies of a permanent blob that false reports have replaced are deleted at once', async (t) => {
    const { add, register, report, blobs, cleanUpAfter, count } = await open(t, s3()?.options);
    await blobs.put(content);
    await register();
    for (let round = 0; round < 3; round++) {
      await report();
      await add('bob');
    }
    await cleanUpAfter(0);
    // The file, the manifest and bob's upload remain.
    assert.equal(await count('blob_objects'), 3);
  });
}

describe('uploads to PostgreSQL', () => {
  commonTests(() => undefined);
  repairTests(() => undefined);

  test('the gateway rejects invalid parts and conflicting file sizes, and lets only the owner delete an upload', async (t) => {
    const { call } = await (await open(t)).serve();
    const path = `/${(await call('POST', '', file)).upload_id}`;
    assert.match((await call('PUT', `${path}/parts/1`, content)).error, /from 0 to 0/);
    assert.match((await call('PUT', `${path}/parts/0`, content.subarray(1))).error, /Content-Length of 300000/);
    assert.equal((await call('PUT', `${path}/parts/0`, {})).code, 'unsupported_media_type');
    assert.match((await call('POST', '', { digest, bytes: 1 })).error, /same digest but 300000 bytes/);
    assert.equal((await call('DELETE', path, undefined, 'bob')).code, 'upload_not_found');
    assert.equal((await call('DELETE', path)).success, true);
    assert.equal((await call('PUT', `${path}/parts/0`, content)).code, 'upload_not_found');
    assert.equal((await call('POST', '', { digest, bytes: 5 * 2 ** 30 })).missing_parts.length, 640);
  });

  test("the quota counts each of an owner's uploads and circuit files once, also for concurrent requests [mutant:file-bytes-unbounded]", async (t) => {
    const { add, register, cleanUpAfter, serve, database } = await open(t);
    await add('alice');
    await register();
    await cleanUpAfter(25);
    const [logs] = (await database.query(`SELECT sum(log_bytes) AS bytes FROM owner_storage WHERE owner = 'alice'`))
      .rows;
    const { call } = await serve({ 'server.storage_bytes_max': Number(logs.bytes) + file.bytes + 10 });
    const small = (name: string, owner?: string) => call('POST', '', { digest: sha256Hex(name), bytes: 10 }, owner);
    const codes = (await Promise.all([small('a'), small('b'), small('c')])).map(({ code }) => code);
    assert.deepEqual(codes.sort(), ['storage_quota_exceeded', 'storage_quota_exceeded', undefined]);
    assert.equal((await call('POST', '', file)).success, true);
    assert.equal((await small('d', 'bob')).success, true);
  });

  test('maintenance keeps a blob only while an upload or a circuit refers to it', async (t) => {
    const { add, register, cleanUpAfter, blobs, database, count, serve } = await open(t);
    await add('bob');
    await add('alice');
    await cleanUpAfter(23);
    await register();
    await cleanUpAfter(2);
    assert.deepEqual([await count('uploads'), await count('blob_objects')], [0, 2]);
    assert.ok(content.equals(await blobs.get(digest)));
    await database.query('DELETE FROM circuit_files');
    await serve({ maintenanceIntervalMs: 20 });
    // Only the manifest remains.
    await eventually(async () => assert.equal(await count('blob_objects'), 1));
    assert.equal(await blobs.has(digest), false);
  });
});

test('an upload has at most 10,000 parts of at most 8 MiB, whichever size the client prefers', async (t) => {
  const { uploads } = await open(t);
  const { missingParts } = await uploads.start('alice', { digest, bytes: 2 ** 36 }, Infinity, 1);
  assert.ok(missingParts.length <= 10_000);
  assert.equal((await uploads.start('bob', file, Infinity, 2 ** 40)).partBytes, UPLOAD_PART_BYTES);
});

test('a full database disk is reported with the space that the upload still needs, and keeps the stored parts', async (t) => {
  const { database, serve } = await open(t);
  const { call } = await serve();
  const body = { digest, bytes: 2 * UPLOAD_PART_BYTES + 2 ** 20 };
  const parts = `/${(await call('POST', '', body)).upload_id}/parts`;
  await call('PUT', `${parts}/0`, Buffer.alloc(UPLOAD_PART_BYTES));
  await database.query(`
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER fail BEFORE INSERT ON blob_chunks EXECUTE FUNCTION fail()`);
  const { code, error, remedy } = await call('PUT', `${parts}/2`, Buffer.alloc(2 ** 20));
  assert.equal(code, 'database_unavailable');
  assert.match(error, /no space left, and this file of 17 MiB needs about 16 MiB more/);
  assert.match(remedy, /enlarge that disk/);
  assert.deepEqual((await call('POST', '', body)).missing_parts, [1, 2]);
});

describe('uploads to S3', { skip: S3_SKIP }, () => {
  let s3: TestS3;
  before(async () => {
    s3 = await startS3();
  });
  after(() => s3?.stop());

  commonTests(() => s3.options);
  repairTests(() => s3);

  test('a check finds that an object has disappeared, and a later check that it has been restored', async (t) => {
    const { add, register, report, uploads, blobs, blobObject, database } = await open(t, s3.options);
    await add('alice');
    await register();
    const object = { Bucket: s3.options.bucket, Key: (await blobObject()).s3_key };
    await s3.client.deleteObject(object);
    await report();
    assert.deepEqual(await uploads.checkSuspectBlob(), { digest, isDamaged: true });
    await s3.client.putObject({ ...object, Body: content });
    await database.query(`UPDATE blob_objects SET checked_at = '-infinity'`);
    await uploads.checkSuspectBlob();
    assert.equal(await blobs.needsRepair?.(digest), false);
  });

  test('the S3 test server listens only on loopback', { skip: process.platform !== 'linux' }, () => {
    const hosts = listeningSockets(s3.pid)?.map((address) => address.split(':')[0]);
    assert.deepEqual(hosts, Array(8).fill('127.0.0.1'));
  });

  test('blobs in PostgreSQL stay readable after S3 is enabled, and a blob stored with put() is readable without S3', async (t) => {
    const without = await open(t);
    const earlier = randomBytes(9);
    await without.add('alice', earlier);
    const { add, blobs } = await open(t, s3.options, without.connectionString);
    assert.equal((await blobs.get(sha256Hex(earlier))).length, 9);
    await add('alice');
    await assert.rejects(without.blobs.get(digest), { code: 'storage_unavailable', field: 's3.bucket' });
    await blobs.put(content);
    await add('bob');
    assert.ok(content.equals(await without.blobs.get(digest)));
  });

  test('maintenance deletes unused objects and aborts stale multipart uploads', async (t) => {
    const { add, uploads, cleanUpAfter, count } = await open(t, { ...s3.options, prefix: 'cleanup/' });
    const query = { Bucket: s3.options.bucket, Prefix: 'cleanup/' };
    const stored = async () => [
      (await s3.client.listObjectsV2(query)).Contents?.length ?? 0,
      (await s3.client.listMultipartUploads(query)).Uploads?.length ?? 0,
      await count('blob_objects'),
    ];
    await add('alice');
    await upload({ uploads }, 'bob', content);
    assert.deepEqual(await stored(), [1, 1, 2]);
    await cleanUpAfter(25);
    assert.deepEqual(await stored(), [0, 0, 0]);
  });

  test('an S3 error names the setting to check, and a client that is sending a part receives storage_unavailable', async (t) => {
    const { connectionString, uploads } = await open(t, s3.options);
    const { id } = await uploads.start('alice', { digest, bytes: UPLOAD_PART_BYTES }, Infinity);
    for (const [field, change] of Object.entries({
      's3.endpoint': { endpoint: 'http://127.0.0.1:1' },
      AWS_ACCESS_KEY_ID: { credentials: { accessKeyId: 'wrong', secretAccessKey: 'wrong' } },
    })) {
      const broken = await open(t, { ...s3.options, ...change }, connectionString);
      await assert.rejects(broken.uploads.start('bob', file, Infinity), { code: 'storage_unavailable', field });
      const { call } = await broken.serve();
      assert.equal((await call('PUT', `/${id}/parts/0`, Buffer.alloc(UPLOAD_PART_BYTES))).code, 'storage_unavailable');
    }
    await uploads.commit('bob', await upload({ uploads }, 'bob', content), newDirectory());
  });

  test('a worker resumes a download with a new URL when the previous URL has expired, and omits URLs from errors', async (t) => {
    const { add, blobs } = await open(t, s3.options);
    await add('alice');
    const anHourAgo = Date.now() - 3_600_000;
    t.mock.timers.enable({ apis: ['Date'], now: anHourAgo });
    const expired = await blobs.downloadUrl?.(digest);
    t.mock.timers.reset();
    const urls = ['', expired, await blobs.downloadUrl?.(digest)];
    const errors: ZkraftError[] = [];
    const received = await download(
      {
        digest,
        bytesMax: file.bytes,
        async *open() {
          yield { totalBytes: BigInt(file.bytes), chunk: content.subarray(0, 1_000), url: urls.shift() as string };
        },
        signal: t.signal,
        backoff: { initialMs: 1, capMs: 1 },
        clock: systemClock,
        random: () => 0,
        onResume: (_, error) => errors.push(error),
      },
      (from) => buffer(from(0)),
    );
    assert.ok(received.equals(content));
    assert.match(errors.join(), /HTTP 403/);
    assert.doesNotMatch(errors.join(), /X-Amz|127\.0/);
  });

  const backUp = (connectionString: string, options: Partial<BackupOptions>) =>
    createBackup({
      to: newDirectory(),
      database: { connectionString },
      raftDir: undefined,
      env: process.env,
      ...options,
    });
  async function restoreTo(from: string, options: Partial<RestoreBackupOptions>) {
    const database = { connectionString: await postgres.createDatabase({ migrated: false }) };
    const parts = { only: undefined, raftDir: undefined, forceNewCluster: false };
    return await restoreBackup({ ...parts, from, database, env: process.env, ...options });
  }
  /** Returns options that cancel a backup or a restore when it first reports a transfer of circuit files. */
  function cancelledTransfer() {
    const cancellation = new AbortController();
    const onProgress = (_: number, stage: string): void => {
      if (stage.includes('circuit files')) cancellation.abort(new ZkraftError('cancelled', 'enough'));
    };
    return { s3: s3.options, signal: cancellation.signal, onProgress };
  }

  test('a backup contains the circuit files in S3, and a restore puts the missing ones back', async (t) => {
    const { add, register, blobs, connectionString } = await open(t, s3.options);
    const large = randomBytes(UPLOAD_PART_BYTES + 1_000);
    await add('alice', large);
    await register(large);
    const { dir: from, manifest } = await backUp(connectionString, { s3: s3.options });
    assert.equal((await restoreTo(from, { s3: s3.options })).uploadedFiles, 0);
    const object = { Bucket: s3.options.bucket, Key: manifest.database?.s3_keys[0] };
    await s3.client.deleteObject(object);
    await assert.rejects(restoreTo(from, cancelledTransfer()), { code: 'cancelled' });
    const { Uploads = [] } = await s3.client.listMultipartUploads({ Bucket: object.Bucket });
    assert.ok(Uploads.every(({ Key }) => Key !== object.Key));
    assert.equal((await restoreTo(from, { s3: s3.options })).uploadedFiles, 1);
    assert.ok(large.equals(await blobs.get(sha256Hex(large))));
  });

  test('a backup that cannot copy a circuit file intact fails, and leaves nothing', async (t) => {
    const { add, register, blobObject, connectionString } = await open(t, s3.options);
    await add('alice');
    await register();
    const to = newDirectory();
    const fails = async (options: Partial<BackupOptions>, expected: object): Promise<void> => {
      await assert.rejects(backUp(connectionString, { to, ...options }), expected);
      assert.deepEqual(readdirSync(to), []);
    };
    await fails({}, { code: 'config_invalid', message: /s3\.bucket.*--without-files/ });
    await fails(cancelledTransfer(), { code: 'cancelled' });
    const object = { Bucket: s3.options.bucket, Key: (await blobObject()).s3_key };
    await s3.client.putObject({ ...object, Body: randomBytes(content.length) });
    await fails({ s3: s3.options }, { code: 'backup_failed', message: /does not match its digest/ });
    await s3.client.deleteObject(object);
    await fails({ s3: s3.options }, { code: 'backup_failed', message: /is missing/ });
  });

  test('a restore of a backup without files checks that its S3 objects exist, and a new upload replaces a lost object', async (t) => {
    const { add, register, blobs, connectionString } = await open(t, s3.options);
    await add('alice');
    await register();
    const { dir: from, manifest } = await backUp(connectionString, { withoutFiles: true });
    const restore = (options: Partial<RestoreBackupOptions>) => restoreTo(from, options);
    await assert.rejects(restore({}), { code: 'config_invalid', message: /circuit files in S3/ });
    await restore({ s3: s3.options });
    await s3.client.deleteObject({ Bucket: s3.options.bucket, Key: manifest.database?.s3_keys[0] });
    await assert.rejects(restore({ s3: s3.options }), { code: 'artifact_not_found', message: /lacks 1 of the 1/ });
    await restore({ skipS3Check: true });
    await assert.rejects(blobs.get(digest), { code: 'artifact_not_found' });
    await add('alice');
    assert.ok(content.equals(await blobs.get(digest)));
  });
});
