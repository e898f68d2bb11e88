/**
 * Tests the circuit registry with gateways that share a real PostgreSQL database. Most tests replace the validation
 * process with a stub that accepts any files.
 */
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, before, beforeEach, describe, mock, test } from 'node:test';
import { Client } from 'pg';
import { type Scope, sha256Hex, ZkraftError } from '../../src/common/index.ts';
import { publishKeys } from '../../src/dev/data-directory.ts';
import { Validators } from '../../src/gateway/circuits/validators.ts';
import type { Gateway, GatewayOptions } from '../../src/gateway/index.ts';
import {
  type ArtifactStore,
  type CircuitManifest,
  encodeManifest,
  estimateCost,
  openDirectoryArtifacts,
  validateCircuit,
} from '../../src/prover/internal.ts';
import { Objects, type StoredObject } from '../../src/store/circuits/blobs/objects.ts';
import type { Store } from '../../src/store/index.ts';
import { createApiKey, HOUR_MS, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { BENIGN_INPUT, hostileCircuit } from '../support/hostile-calculators.ts';
import { until } from '../support/polling.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { damageBlob, upload } from '../support/uploads.ts';
import { assertError, gatewayOn, type JsonResponse } from './support.ts';

const CLUSTER_ID = randomUUID();
const fileOf = (bytes: Uint8Array) => ({ digest: sha256Hex(bytes), bytes: bytes.length });
const COMMON = { version: 1, proofSystem: 'groth16', curve: 'bn254', constraints: 3, wires: 4 } as const;

/** A stub validator that accepts any files. The verification key is `{"zkey": DIGEST}`, with the zkey file's digest. */
const acceptFiles: typeof validateCircuit = async ({ circuitId, owner, base, paths }) => {
  const read = (path: string) => fileOf(readFileSync(path));
  const zkey = read(paths.zkey);
  const vkey = Buffer.from(JSON.stringify({ zkey: zkey.digest }));
  const manifest: CircuitManifest = {
    ...(base ?? { ...COMMON, circuitId, circuitType: 'custom', publicSignals: ['out'], publicInputs: [] }),
    ...(owner !== undefined && { owner }),
    trustedSetup: paths.ptau ? 'ceremony' : 'unknown',
    setupCheck: paths.ptau ? 'verified' : 'unverified',
    files: {
      zkey,
      vkey: fileOf(vkey),
      ...(paths.wasm && { wasm: read(paths.wasm) }),
      ...(paths.r1cs && { r1cs: read(paths.r1cs) }),
    },
  };
  return { manifest, vkey, cost: estimateCost(manifest) };
};

const waitForAbort: typeof validateCircuit = async ({ signal, onProgress }) => {
  onProgress?.('key', 0.5);
  if (signal?.aborted === false) await once(signal, 'abort');
  throw new ZkraftError('cancelled', 'the validation was cancelled');
};

/** Pins unique placeholder files as the single-party keys of a built-in circuit, and returns the version. */
async function pinMerkle({ blobs, circuits }: ArtifactStore, depth: number): Promise<string> {
  const content = Buffer.from(JSON.stringify({ original: randomUUID() }));
  const file = { digest: await blobs.put(content), bytes: content.length };
  const circuitId = `merkle-${depth}`;
  const manifest = encodeManifest({
    ...COMMON,
    circuitId,
    circuitType: 'merkle',
    depth,
    trustedSetup: 'single-party',
    setupCheck: 'made-here',
    publicSignals: ['root', 'externalHash'],
    files: { r1cs: file, wasm: file, zkey: file, vkey: file },
  });
  return (await circuits.pin(circuitId, await blobs.put(manifest))).digest;
}

let postgres: TestPostgres;
let connectionString: string;
let database: Client;
let store: Store;
let dir: string;
/** A gateway that does not validate registrations. Each test starts its own validating gateways. */
let front: Gateway;
let alice: Caller;
const gateways: Gateway[] = [];

async function start(options: Partial<GatewayOptions> = {}): Promise<Gateway> {
  const gateway = await gatewayOn(store, {
    artifacts: store.artifacts,
    authentication: { mode: 'keys', keys: [], lookup: store.keys },
    validate: acceptFiles,
    ...options,
  });
  gateways.push(gateway);
  return gateway;
}

type Files = Record<string, Uint8Array | string>;

/** An owner's API client for one gateway. */
class Caller {
  readonly owner: string;
  readonly #key: string;
  readonly #gateway: Gateway;

  constructor(owner: string, key: string, gateway: Gateway) {
    this.owner = owner;
    this.#key = key;
    this.#gateway = gateway;
  }

  static async create(scopes: Scope[] = ['read', 'submit', 'circuits'], name: string = randomUUID()): Promise<Caller> {
    const key = await createApiKey(store, name, scopes);
    return new Caller(name, key, front);
  }

  via(gateway: Gateway): Caller {
    return new Caller(this.owner, this.#key, gateway);
  }

  /** Sends a request such as `GET /circuits`. If the response is not JSON, the `json` field holds the raw bytes. */
  async call(route: string, body?: unknown, extraHeaders = {}): Promise<JsonResponse> {
    const [method, path] = route.split(' ') as [string, string];
    const response = await fetch(`${this.#gateway.url}/api/v1${path.replace('/api/v1', '')}`, {
      method,
      headers: {
        authorization: `Bearer ${this.#key}`,
        ...(body !== undefined && { 'content-type': 'application/json' }),
        ...extraHeaders,
      },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    });
    const { status, headers } = response;
    const bytes = Buffer.from(await response.arrayBuffer());
    return { status, headers, json: headers.get('content-type')?.includes('json') ? JSON.parse(`${bytes}`) : bytes };
  }

  async ok(route: string, body?: unknown, headers = {}) {
    const { status, json } = await this.call(route, body, headers);
    assert.ok(status < 300, `${route}: ${json.error}`);
    return json;
  }

  async upload(files: Files): Promise<Record<string, string>> {
    const digests: Record<string, string> = {};
    for (const [name, content] of Object.entries(files))
      digests[name] = await upload(store, this.owner, Buffer.from(content));
    return digests;
  }

  async register(id: string, files: Files = {}, options = {}): Promise<JsonResponse> {
    return this.call('POST /circuits', {
      circuit_id: id,
      files: await this.upload({ zkey: 'zkey', wasm: 'wasm', ...files }),
      ...options,
    });
  }

  async setKey(id: string, zkey: string, options = {}): Promise<JsonResponse> {
    return this.call(`POST /circuits/${id}/keys`, { ...(await this.upload({ zkey, ptau: 'ptau' })), ...options });
  }

  /** Waits for an accepted registration to finish. */
  async outcome({ status, json }: JsonResponse) {
    assert.equal(status, 202, json.error);
    while (['pending', 'validating'].includes(json.status))
      json = await this.ok(`GET /registrations/${json.registration_id}?wait=20s`);
    return json;
  }

  async version(accepted: JsonResponse): Promise<string> {
    const { status, error, circuit_version } = await this.outcome(accepted);
    assert.equal(status, 'ready', error);
    return circuit_version;
  }

  async add(id: string, files: Files = {}, options = {}): Promise<string> {
    return this.version(await this.register(id, files, options));
  }

  prove(circuit_id: string, circuit_version?: string): Promise<JsonResponse> {
    return this.call('POST /tasks/prove', { circuit_id, circuit_version, input: { a: '1' }, fresh: true });
  }

  merkle(depth: number, fields = {}, headers = {}): Promise<JsonResponse> {
    return this.call('POST /tasks/merkle', { leaves: ['1', '2'], leaf_index: 0, depth, ...fields }, headers);
  }

  task({ status, json }: JsonResponse) {
    assert.ok(status < 300, json.error);
    return this.ok(`GET /tasks/${json.task_id}`);
  }
}

const expireLeases = () =>
  database.query('UPDATE circuit_registrations SET lease_expires_at = now() WHERE lease_id IS NOT NULL');
const lease = async () => (await store.artifacts.registrations.lease(HOUR_MS)) ?? assert.fail('nothing to lease');
const failTask = (id: string) =>
  database.query(`UPDATE tasks SET status = 'failed', error_code = 'internal' WHERE id = $1`, [id]);
async function reportFailure(taskId: string, code = 'artifact_corrupt'): Promise<void> {
  const cluster = await store.scheduling.claimCluster(CLUSTER_ID);
  const logIndex = cluster.cursor + 1;
  const event = { taskId, logIndex, kind: 'retry_scheduled', atMs: Date.now(), attempt: 1, requestId: 'r', code };
  await store.scheduling.project(cluster, cluster.cursor, logIndex, [], [{ ...event, workerId: null, message: null }]);
}
const damagedFiles = async () =>
  (await store.monitoring.healthFacts(true, true)).damagedFiles.map(({ id, file }) => `${id} ${file}`);
const auditOf = async (target: string) =>
  (await auditRows(connectionString, { target })).map(({ action }) => action.replace('circuit.', ''));

before(async () => {
  postgres = await startTestPostgres();
  connectionString = await postgres.createDatabase();
  database = new Client({ connectionString });
  await database.connect();
  store = await openTestStore({ connectionString });
  dir = temporaryDirectory('registry-test');
  process.env.TMPDIR = dir;
  front = await start({ circuitLimits: { validators: 0 } });
  gateways.pop();
});
after(async () => {
  for (const resource of [front, store]) await resource?.close();
  await database?.end();
  await postgres?.stop();
});

describe('validation of registrations', () => {
  beforeEach(async () => {
    alice = await Caller.create();
  });
  afterEach(async () => {
    for (const gateway of gateways.splice(0)) await gateway.close();
    await database.query('DELETE FROM circuit_registrations');
  });

  test("the real validator measures a circuit's cost, reports the public input as bound, and rejects a truncated key", async () => {
    const { zkey, wasm, verificationKey } = await hostileCircuit('honest');
    alice = alice.via(await start({ validate: validateCircuit }));
    await alice.add('product', { zkey, wasm }, { sample_input: BENIGN_INPUT });
    const { circuit } = await alice.ok('GET /circuits/product');
    assert.deepEqual(
      [circuit.signals[0].bound, circuit.signals[1], circuit.cost.measured],
      [false, { position: 1, name: 'a', bound: true }, true],
    );
    assert.deepEqual((await alice.ok(`GET ${circuit.verification_key_url}`)).IC, verificationKey.IC);

    const failed = await alice.outcome(await alice.register('product', { zkey: zkey.subarray(0, 900), wasm }));
    assert.deepEqual([failed.status, failed.code], ['failed', 'zkey_invalid']);
    assert.ok(!failed.error.includes(dir), failed.error);
    assert.deepEqual((await alice.ok('GET /circuits/product')).circuit, circuit);
    assert.deepEqual(await auditOf(`${alice.owner}/product`), ['register', 'add', 'register', 'reject']);
  });

  test('identical registrations are validated once, and the sample input is stored encrypted and erased after validation', async () => {
    const options = { sample_input: { secret: '31415926535' } };
    const [first, second] = await Promise.all([alice.register('c', {}, options), alice.register('c', {}, options)]);
    assert.equal(first.json.registration_id, second.json.registration_id);
    const stored = async () =>
      (await database.query('SELECT sample_input, r::text AS text FROM circuit_registrations r')).rows[0];
    assert.doesNotMatch(Object.values(await stored()).join(), /31415926535/);

    const validate = mock.fn(acceptFiles);
    const validator = await start({ validate, circuitLimits: { validators: 3 } });
    const version = await alice.version(first);
    await validator.close();
    assert.deepEqual(
      validate.mock.calls.map((call) => call.arguments[0].sampleInput),
      [options.sample_input],
    );
    assert.equal((await stored()).sample_input, null);

    const { json } = await alice.register('c', {}, { ...options, timeout: '7m' });
    assert.deepEqual([json.status, json.circuit_version], ['ready', version]);
    assert.equal((await store.scheduling.circuitVersions([version])).get(version)?.timeoutMs, 420_000);
    assert.equal((await alice.register('c', {}, { sample_input: { secret: '2' } })).json.status, 'pending');
  });

  test('an identical registration is validated again if its files were uploaded again', async (t) => {
    const validate = t.mock.fn(acceptFiles);
    await start({ validate, circuitLimits: { validators: 1 } });
    const version = await alice.add('c');
    await database.query('DELETE FROM uploads');
    assert.equal(await alice.add('c'), version);
    assert.equal(validate.mock.callCount(), 2);
  });

  test('after a report, an identical registration repairs any file of the version, before or after the check', async () => {
    alice = alice.via(await start());
    const files = { zkey: randomUUID(), wasm: randomUUID() };
    const version = await alice.add('c', files);
    const { manifest } = (await store.artifacts.circuits.findVersion(alice.owner, 'c')) ?? assert.fail();
    const digests = { manifest: { digest: version }, ...manifest.files };
    for (const isChecked of [false, true]) {
      for (const [name, { digest }] of Object.entries(digests)) {
        await damageBlob(database, digest);
        await reportFailure((await alice.prove('c')).json.task_id);
        await database.query(`UPDATE blob_objects SET checked_at = '-infinity'`);
        while (isChecked && (await store.uploads.checkSuspectBlob()));
        assert.deepEqual(await damagedFiles(), isChecked ? [`c ${name}`] : []);
        assert.equal(await alice.add('c', files), version);
        await store.artifacts.blobs.get(digest);
        assert.deepEqual(await damagedFiles(), []);
      }
    }
    assert.equal((await alice.register('c', files)).json.status, 'ready');
  });

  test('a gateway checks the files of a version only after an attempt could not obtain them', async () => {
    const zkey = randomUUID();
    await alice.via(await start({ maintenanceIntervalMs: 10 })).add('c', { zkey });
    await damageBlob(database, sha256Hex(zkey));
    const { task_id: id } = (await alice.prove('c')).json;
    await reportFailure(id, 'prover_crashed');
    assert.equal(await store.artifacts.blobs.needsRepair?.(sha256Hex(zkey)), false);
    await reportFailure(id, 'download_failed');
    await until(async () => (await damagedFiles()).includes('c zkey'));
    await alice.add('c', { zkey });
  });

  test('a key rotation that meets a damaged r1cs file lets the next registration repair it', async () => {
    alice = alice.via(await start());
    const r1cs = randomUUID();
    await alice.add('c', { r1cs });
    await damageBlob(database, sha256Hex(r1cs));
    const { code, error } = await alice.outcome(await alice.setKey('c', 'new'));
    assert.equal(code, 'artifact_corrupt');
    assert.match(error, /r1cs file.*zkraft circuits add/);
    await alice.add('c', { r1cs });
    await alice.version(await alice.setKey('c', 'new'));
  });

  test('a repeated key rotation can download the manifest although its file is damaged, and repairs that file', async () => {
    alice = alice.via(await start());
    await alice.add('c', { r1cs: randomUUID() });
    const zkey = randomUUID();
    const version = await alice.version(await alice.setKey('c', zkey));
    await damageBlob(database, version);
    await reportFailure((await alice.prove('c')).json.task_id);
    assert.equal(sha256Hex(await alice.ok('GET /circuits/c/files/manifest')), version);
    assert.equal(await alice.version(await alice.setKey('c', zkey)), version);
    await store.artifacts.blobs.get(version);
  });

  test("another gateway takes over an expired lease and removes the crashed gateway's files", async () => {
    const accepted = await alice.register('c');
    await lease();
    assert.equal(await store.artifacts.registrations.lease(HOUR_MS), undefined);
    const directoryModifiedAt = (timeMs: number): string => {
      const path = mkdtempSync(join(dir, 'zkraft-registration-'));
      utimesSync(path, new Date(timeMs), new Date(timeMs));
      return path;
    };
    const directories = [0, Date.now() + HOUR_MS].map(directoryModifiedAt);
    await expireLeases();
    await start();
    await alice.version(accepted);
    assert.deepEqual(directories.map(existsSync), [false, true]);
  });

  test('an attempt continues the copy that a crashed gateway left on the host, and outlasts an outage', async (t) => {
    const accepted = await alice.register('c', { zkey: 'a proving key' });
    const { id, request } = await lease();
    const directory = mkdtempSync(join(dir, `zkraft-registration-${id}-`));
    truncateSync(join(directory, await store.uploads.commit(alice.owner, request.files.zkey, directory)), 2);
    utimesSync(directory, 0, 0);
    const { read } = Objects.prototype;
    const offsets: number[] = [];
    t.mock.method(Objects.prototype, 'read', async function* (this: Objects, object: StoredObject, offset = 0) {
      if (object.bytes !== 13) return yield* read.call(this, object, offset);
      offsets.push(offset);
      for await (const chunk of read.call(this, object, offset)) yield chunk.subarray(0, 6);
      if (offset + 6 < object.bytes) throw new ZkraftError('database_unavailable', 'injected');
    });
    await expireLeases();
    await start();
    await alice.version(accepted);
    assert.deepEqual([offsets, readdirSync(directory)], [[2, 8], []]);
  });

  test("an attempt does not take a copy from another user's directory", { skip: !process.getuid }, async (t) => {
    const accepted = await alice.register('c');
    const directory = mkdtempSync(join(dir, `zkraft-registration-${(await lease()).id}-`));
    writeFileSync(join(directory, 'planted'), '');
    t.mock.method(process as { getuid(): number }, 'getuid', () => 54_321);
    await expireLeases();
    await start();
    await alice.version(accepted);
    assert.deepEqual(readdirSync(directory), ['planted']);
  });

  test('a validator that lost its lease changes nothing, and a registration fails after three lost leases', async () => {
    const { registrations } = store.artifacts;
    const accepted = await alice.register('c');
    const stale = await lease();
    for (const attempt of [2, 3]) {
      await expireLeases();
      assert.equal((await lease()).attempt, attempt);
    }
    assert.equal(await registrations.renew(stale, HOUR_MS, 'key', 0), false);
    assert.equal(await registrations.complete(stale, {} as never, {} as never), false);
    await registrations.fail(stale, { code: 'zkey_invalid', message: 'stale' });
    await registrations.release(stale);
    await expireLeases();
    await start();
    assert.equal((await alice.outcome(accepted)).code, 'validation_failed');
  });

  test('a validation that fails with an infrastructure error is attempted three times, and the caller does not see the cause', async () => {
    const accepted = await alice.register('c');
    const validate = mock.fn(() => Promise.reject(new Error('ENOSPC /private/path')));
    const { registrations } = store.artifacts;
    // Leases expire at once, which removes the delay between attempts.
    const renew = registrations.renew.bind(registrations);
    const shortLeases = mock.method(registrations, 'renew', (held: never) => renew(held, 0, 'key', 0));
    await start({ validate });
    const { code, error } = await alice.outcome(accepted).finally(() => shortLeases.mock.restore());
    assert.deepEqual([code, validate.mock.callCount()], ['validation_failed', 3]);
    assert.doesNotMatch(error, /private/);
  });

  test('a disk that is too small, or that becomes full, fails a registration at its first attempt', async (t) => {
    const validate = t.mock.fn(acceptFiles);
    await start({ validate });
    const size = t.mock.method(store.uploads, 'requireComplete', async () => ({ digest: '', bytes: 2 ** 49 }));
    const small = await alice.outcome(await alice.register('c'));
    size.mock.restore();
    t.mock.method(store.uploads, 'commit', () => Promise.reject(new ZkraftError('disk_full', '/private/path')));
    const full = await alice.outcome(await alice.register('c'));
    assert.deepEqual([small.code, full.code, validate.mock.callCount()], ['disk_full', 'disk_full', 0]);
    assert.match(small.error, /needs 1,020 TiB .* has [\d.,]+ .iB free; .*TMPDIR/);
    assert.match(full.error, /needs 8 B .* has [\d.,]+ .iB free; .*TMPDIR/);
  });

  test('the copies of running and abandoned validations count as space for a later one', async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'zkraft-registration-'));
    t.after(() => rmSync(directory, { recursive: true, force: true }));
    writeFileSync(join(directory, 'zkey'), '');
    truncateSync(join(directory, 'zkey'), 2 ** 43);
    assert.ok(Number((await new Validators({} as never).capacity()).diskBytes) > 2 ** 43);
  });

  test('a validator reports the fraction of the files that it has copied', async (t) => {
    const path = `/registrations/${(await alice.register('c')).json.registration_id}`;
    t.mock.method(store.uploads, 'commit', async (_owner: string, _digest: string, to: string, signal: AbortSignal) => {
      writeFileSync(join(to, 'zkey'), 'zk');
      await once(signal, 'abort');
      throw signal.reason;
    });
    await start();
    await until(async () => (await alice.ok(`GET ${path}?wait=200ms`)).progress === 0.25);
  });

  test('a second gateway can report the progress of a validation and cancel the validation, which removes the temporary files', async () => {
    const path = `/registrations/${(await alice.register('c')).json.registration_id}`;
    const validate = mock.fn(waitForAbort);
    await start({ validate });
    await until(async () => (await alice.ok(`GET ${path}?wait=200ms`)).progress === 0.5);
    const zkeyPath = validate.mock.calls[0]?.arguments[0].paths.zkey ?? '';
    assert.equal(readFileSync(zkeyPath, 'utf8'), 'zkey');
    await alice.ok(`DELETE ${path}`);
    await until(() => !existsSync(zkeyPath));
    assert.equal((await alice.ok(`GET ${path}`)).status, 'cancelled');
    assert.deepEqual(await auditOf(`${alice.owner}/c`), ['register', 'cancel_registration']);
  });

  test('a gateway that shuts down releases its registration lease, and the interrupted attempt is not counted', async () => {
    await alice.register('c');
    const validate = mock.fn(waitForAbort);
    const gateway = await start({ validate });
    await until(() => validate.mock.callCount() === 1);
    await gateway.close();
    assert.equal((await lease()).attempt, 1);
  });

  test("an owner's endless validations do not delay another owner's registration [mutant:single-validator]", async () => {
    const validate = mock.fn<typeof validateCircuit>((request) =>
      (request.owner === alice.owner ? waitForAbort : acceptFiles)(request),
    );
    for (const id of ['a1', 'a2', 'a3']) await alice.register(id);
    const bob = (await Caller.create()).via(await start({ validate }));
    await until(() => validate.mock.callCount() > 0);
    const { json } = await bob.register('b1');
    assert.equal((await bob.ok(`GET /registrations/${json.registration_id}?wait=20s`)).status, 'ready');
    assert.deepEqual(
      validate.mock.calls.map((call) => call.arguments[0].circuitId),
      ['a1', 'b1'],
    );
  });

  test("each owner's registrations are leased one at a time, and owners take turns [mutant:validations-per-owner-unbounded] [mutant:validations-in-arrival-order]", async () => {
    for (const id of ['a1', 'a2', 'a3']) await alice.register(id);
    await (await Caller.create()).register('b1');
    const first = await lease();
    await store.artifacts.registrations.fail(first, { code: 'zkey_invalid', message: 'invalid' });
    assert.deepEqual(
      [first, await lease(), await lease()].map(({ request }) => request.circuit.circuitId),
      ['a1', 'b1', 'a2'],
    );
    assert.equal(await store.artifacts.registrations.lease(HOUR_MS), undefined);
  });

  test('pruning marks an expired registration as failed, and the next pruning run deletes the registration', async () => {
    const route = `GET /registrations/${(await alice.register('c', {}, { sample_input: { a: 1 } })).json.registration_id}`;
    for (const [retentionMs, code] of [
      [HOUR_MS, undefined],
      [0, 'validation_failed'],
      [0, 'registration_not_found'],
    ] as const) {
      await store.artifacts.registrations.prune(retentionMs);
      assert.equal((await alice.call(route)).json.code, code);
    }
  });

  test('concurrent requests cannot exceed the limit on unfinished registrations of one owner [mutant:registrations-unbounded]', async () => {
    const gateway = await start({ circuitLimits: { validators: 0, ownerRegistrationsMax: 2 } });
    const responses = await Promise.all([...'abcde'].map((id) => alice.via(gateway).register(id)));
    assert.deepEqual(responses.map(({ status }) => status).sort(), [202, 202, 429, 429, 429]);
    assert.equal((await (await Caller.create()).via(gateway).register('a')).status, 202);
  });

  test('a removed circuit does not count towards the circuit limit, but its versions count towards the version limit [mutant:circuit-versions-unbounded]', async () => {
    alice = alice.via(await start({ circuitLimits: { ownerCircuitsMax: 1, ownerVersionsMax: 3 } }));
    await alice.add('a');
    assertError(await alice.register('b'), 429, 'circuit_limit_exceeded', /1 of 1.*remove a circuit/);
    await alice.add('a', { zkey: 'second' });
    await alice.ok('DELETE /circuits/a');
    await alice.add('b');
    assertError(await alice.register('b', { zkey: 'second' }), 429, 'circuit_limit_exceeded', /retired versions count/);
    await alice.add('b');
    await gateways.pop()?.close();

    alice = alice.via(front);
    const unfinished = await alice.register('b', { zkey: 'second' });
    await alice.ok('DELETE /circuits/b');
    assert.equal((await alice.ok(`GET /registrations/${unfinished.json.registration_id}`)).status, 'cancelled');
  });
});

describe('circuits and versions', () => {
  let main: Gateway;
  let admin: Caller;
  before(async () => {
    main = await start();
    admin = (await Caller.create(['admin'])).via(main);
  });
  beforeEach(async () => {
    alice = (await Caller.create()).via(main);
  });
  after(async () => {
    for (const gateway of gateways.splice(0)) await gateway.close();
  });

  const changesOf = (id: string, version: string): [string, unknown?][] => [
    [`POST /circuits/${id}/suspend`],
    [`POST /circuits/${id}/resume?version=${version}`],
    [`POST /circuits/${id}/versions/${version}/activate`],
    [`POST /circuits/${id}/versions/${version}/preload`],
    [`POST /circuits/${id}/versions/${version}/retire`],
    [`POST /circuits/${id}/keys`, { zkey: version, ptau: version }],
    [`DELETE /circuits/${id}`],
  ];

  test("another owner's circuit is not found by ID or by digest, even by an administrator", async () => {
    const accepted = await alice.register('private', { zkey: 'private key' });
    const version = await alice.version(accepted);
    for (const digest of [undefined, version]) {
      // The owner's requests come first, so that they fill the gateway's caches.
      await alice.task(await alice.prove('private', digest));
      assertError(await admin.prove('private', digest), 404, 'circuit_not_found');
      for (const suffix of ['', '/verification-key', '/files/zkey']) {
        const route = `GET /circuits/private${suffix}${digest ? `?version=${digest}` : ''}`;
        await alice.ok(route);
        assertError(await admin.call(route), 404, 'circuit_not_found');
      }
    }
    for (const change of changesOf('private', version))
      assertError(await admin.call(...change), 404, 'circuit_not_found');
    for (const method of ['GET', 'DELETE']) {
      assertError(
        await admin.call(`${method} /registrations/${accepted.json.registration_id}`),
        404,
        'registration_not_found',
      );
    }
    const files = { zkey: sha256Hex('private key'), wasm: sha256Hex('wasm') };
    assertError(await admin.call('POST /circuits', { circuit_id: 'private', files }), 404, 'upload_not_found');

    assert.notEqual(await admin.add('private', { zkey: 'private key' }), version);
    assert.ok(!JSON.stringify(await admin.ok('GET /circuits')).includes(version));
    assertError(await admin.prove('private', version), 404, 'circuit_not_found');
    await admin.ok('POST /circuits/private/suspend');
    await admin.ok('DELETE /circuits/private');
    await alice.task(await alice.prove('private'));
  });

  test('changing a circuit requires the circuits scope, and changing a built-in circuit requires the admin scope', async () => {
    const reader = await Caller.create(['submit', 'read', 'cancel', 'trees', 'leaves'], alice.owner);
    assertError(await reader.register('c'), 403, 'forbidden');
    for (const change of changesOf('c', await alice.add('c')))
      assertError(await reader.call(...change), 403, 'forbidden', /scope circuits/);
    for (const change of changesOf('merkle-2', await pinMerkle(store.artifacts, 2)))
      assertError(await alice.call(...change), 403, 'forbidden', /scope admin/);
    assertError(await admin.call('DELETE /circuits/merkle-2'), 409, 'circuit_in_use');
  });

  test('without authentication, a loopback client can change a built-in circuit, except from a disallowed origin or via a proxy', async () => {
    await pinMerkle(store.artifacts, 3);
    const open = {
      authentication: { mode: 'none' },
      'cors.enabled': true,
      'cors.allowed_origins': ['https://app.example'],
    } as const;
    const gateway = await start(open);
    const local = new Caller('anonymous', 'none', gateway);
    await local.version(await local.setKey('merkle-3', 'ceremony'));
    const route = 'POST /circuits/merkle-3/suspend';
    assertError(await local.call(route, undefined, { origin: 'https://other.example' }), 403, 'forbidden', /web page/);
    await local.ok(route, undefined, { origin: 'https://app.example' });
    await local.ok(route, undefined, { origin: gateway.url });
    assertError(
      await local.via(await start({ ...open, 'server.trust_proxy': ['127.0.0.1'] })).call(route),
      403,
      'forbidden',
    );
  });

  test('invalid registrations are rejected before validation', async () => {
    assertError(await admin.register('Merkle-append-8'), 400, 'invalid_request', /reserved/);
    assertError(await alice.register('../c'), 400, 'invalid_request', /circuit_id/);
    assertError(await alice.register('c', { '../extra': 'x' }), 400, 'invalid_request');
    assertError(await alice.register('c', { ptau: 'ptau' }), 400, 'invalid_request', /files\.r1cs/);
    assertError(await alice.register('c', {}, { timeout: '11m' }), 400, 'invalid_request', /from 1s to 600s/);
    assertError(await alice.register('c', { r1cs: 'zkey' }), 400, 'invalid_request', /same file/);
    await alice.add('c');
    assertError(await alice.setKey('c', 'new'), 400, 'invalid_request', /without an r1cs/);
  });

  test('circuits are listed in pages, and their files are served byte for byte', async (t) => {
    const zkey = randomBytes(700_000);
    for (const id of ['z3', 'z1', 'z2']) await alice.add(id, { zkey }, { stage: true });
    const page = async (cursor: string) => {
      const { circuits, next_cursor } = await alice.ok(`GET /circuits?limit=2&cursor=${cursor}`);
      return [circuits.map((circuit: { circuit_id: string }) => circuit.circuit_id), next_cursor];
    };
    assert.deepEqual(await page('z'), [['z1', 'z2'], 'z2']);
    assert.deepEqual(await page('z2'), [['z3'], undefined]);
    assert.ok(zkey.equals(await alice.ok('GET /circuits/z1/files/zkey')));
    assert.equal((await alice.call('HEAD /circuits/z1/files/zkey')).headers.get('content-length'), '700000');
    assertError(await alice.call('GET /circuits/z1/files/r1cs'), 404, 'artifact_not_found');
    t.mock.method(store.artifacts.blobs, 'read', async function* () {
      yield await Promise.reject(new ZkraftError('storage_unavailable', 'injected'));
    });
    assertError(await alice.call('GET /circuits/z1/files/zkey'), 503, 'storage_unavailable');
  });

  test('adding, staging, activating and preloading request a version, beside at most one other of its circuit', async () => {
    const versions: string[] = [];
    const requested = async () =>
      (await store.scheduling.preloadRequests())
        .filter(({ digest }) => versions.includes(digest))
        .map(({ digest, defaultDigest }) =>
          [digest, defaultDigest].map((each) => versions.indexOf(each)).join(' for '),
        );
    const change = (verb: string, i: number) => alice.call(`POST /circuits/c/versions/${versions[i]}/${verb}`);
    versions.push(await alice.add('c', { r1cs: 'r1cs' }), await alice.add('c', { zkey: 'second', r1cs: 'r1cs' }));
    assert.deepEqual(await requested(), ['1 for 1']);
    versions.push(await alice.add('c', { zkey: 'third' }, { stage: true }));
    versions.push(await alice.version(await alice.setKey('c', 'fourth', { stage: true })));
    assert.deepEqual(await requested(), ['1 for 1', '3 for 1']);
    await change('preload', 0);
    assert.deepEqual(await requested(), ['1 for 1', '0 for 1']);
    await change('activate', 2);
    assert.deepEqual(await requested(), ['2 for 2']);
    await change('preload', 0);
    await change('retire', 0);
    assert.deepEqual(await requested(), ['2 for 2']);
    assertError(await change('preload', 0), 410, 'circuit_retired', /add its files again/);
    await alice.add('c', { r1cs: 'r1cs' }, { stage: true });
    assert.equal((await change('preload', 0)).status, 200);
    assert.deepEqual(await requested(), ['2 for 2', '0 for 2']);
    await database.query(`UPDATE circuit_versions SET preload_at = preload_at - interval '1 hour' WHERE is_default`);
    assert.deepEqual(await requested(), ['0 for 2']);
    await alice.ok('POST /circuits/c/suspend');
    assertError(await change('preload', 1), 409, 'circuit_suspended');
  });

  test("a version has the leader's counts of workers, but not those for an earlier request", async () => {
    const digest = await alice.add('c');
    const describe = async () => {
      const { workers_loaded: loaded, preload, versions } = (await alice.ok('GET /circuits/c')).circuit;
      assert.deepEqual([versions[0].workers_loaded, versions[0].preload], [loaded, preload]);
      return [loaded, preload];
    };
    assert.deepEqual(await describe(), [null, null]);
    const { id } = (await store.scheduling.preloadRequests()).find((each) => each.digest === digest) ?? assert.fail();
    const versionWorkers = { [digest]: { loaded: 4, preload: { id, pending: 3, failed: 2, withoutRoom: 1 } } };
    await store.monitoring.report({
      role: 'coordinator',
      name: 'c1',
      certificates: [],
      isLeader: true,
      versionWorkers,
    });
    assert.deepEqual(await describe(), [4, { workers_pending: 3, workers_failed: 2, workers_without_room: 1 }]);
    await alice.ok(`POST /circuits/c/versions/${digest}/preload`);
    assert.deepEqual(await describe(), [4, null]);
    await database.query(`DELETE FROM service_reports WHERE name = 'c1'`);
  });

  test("a version's first proof is stored, and does not count for its replacement key", async () => {
    const old = await alice.add('c', { r1cs: 'r1cs' });
    await store.scheduling.markCircuitProved(old);
    const current = await alice.version(await alice.setKey('c', 'new'));
    const versions = await store.scheduling.circuitVersions([old, current]);
    assert.deepEqual([versions.get(old)?.hasProved, versions.get(current)?.hasProved], [true, undefined]);
  });

  test('the gateway rejects new tasks, resubmissions and activation for a suspended version until the circuit is resumed', async () => {
    const old = await alice.add('c', { r1cs: 'r1cs' }, { timeout: '1m' });
    const { task_id: id } = await alice.task(await alice.prove('c'));
    await failTask(id);
    const current = await alice.version(await alice.setKey('c', 'new'));
    await store.scheduling.suspendCircuit(old, 'the calculator loops');
    const versions = await store.scheduling.circuitVersions([old, current]);
    assert.deepEqual(
      [versions.get(old)?.isSuspended, versions.get(current)?.isSuspended, versions.get(current)?.timeoutMs],
      [true, false, 60_000],
    );
    for (const route of [`POST /tasks/${id}/resubmit`, `POST /circuits/c/versions/${old}/activate`]) {
      assertError(await alice.call(route), 409, 'circuit_suspended', /the calculator loops/);
    }
    const outcomes = [];
    for await (const step of store.successors.requeue({ taskId: id }, { by: 'operator', requestId: 'test' }))
      outcomes.push(...step.map(({ outcome }) => (typeof outcome === 'string' ? outcome : outcome.code)));
    assert.deepEqual(outcomes, ['circuit_suspended']);

    await alice.task(await alice.prove('c'));
    await alice.ok('POST /circuits/c/suspend', { reason: 'under review' });
    await alice.ok('POST /circuits/c/suspend');
    assertError(await alice.prove('c'), 409, 'circuit_suspended', /under review/);
    await alice.ok('POST /circuits/c/resume');
    assert.equal((await alice.task(await alice.call(`POST /tasks/${id}/resubmit`))).circuit_version, old);
    assert.deepEqual(await auditOf(`${alice.owner}/c`), [
      'register',
      'add',
      'register',
      'set_key',
      'suspend',
      'suspend',
      'resume',
    ]);
  });

  test('adding the files of a suspended version again does not resume it, and fails if it is the default', async () => {
    const suspended = await alice.add('c');
    await store.scheduling.suspendCircuit(suspended, 'the calculator loops');
    assertError(await alice.register('c', {}, { timeout: '2m' }), 409, 'circuit_suspended', /circuits resume c/);
    // Another sample input makes the gateway validate the files again.
    const validated = await alice.outcome(await alice.register('c', {}, { sample_input: { x: 1 } }));
    assert.deepEqual([validated.status, validated.code], ['failed', 'circuit_suspended']);
    const current = await alice.add('c', { zkey: 'second' });
    assert.equal(await alice.add('c'), suspended);
    assert.deepEqual(await statesOf('c'), { [suspended]: 'suspended', [current]: 'default' });
  });

  /** Returns the status of each of a circuit's versions, or `default`. */
  const statesOf = async (circuitId: string) => {
    const versions = await store.artifacts.circuits.listVersions([{ owner: alice.owner, circuitId }]);
    return Object.fromEntries(versions.map((one) => [one.digest, one.isDefault ? 'default' : one.status]));
  };

  test('adding a replaced key again repairs it, and keeps the default, also if it gives another version', async () => {
    const files = { zkey: randomUUID(), r1cs: 'r1cs' };
    const first = await alice.add('c', files);
    const second = await alice.version(await alice.setKey('c', 'second'));
    const third = await alice.version(await alice.setKey('c', 'third'));
    assert.equal(await alice.add('c', files), first);
    assert.equal(await alice.version(await alice.setKey('c', 'second')), second);
    await damageBlob(database, sha256Hex(files.zkey));
    await reportFailure((await alice.prove('c', first)).json.task_id);
    assert.equal(await alice.add('c', files), first);
    await store.artifacts.blobs.get(sha256Hex(files.zkey));
    const variant = await alice.add('c', { zkey: files.zkey });
    const earlier = { [first]: 'ready', [second]: 'ready', [variant]: 'ready' };
    assert.deepEqual(await statesOf('c'), { ...earlier, [third]: 'default' });

    const sameKey = await alice.add('c', { zkey: 'third', wasm: 'corrected' });
    assert.equal(await alice.version(await alice.register('c', { zkey: 'third', r1cs: 'r1cs', ptau: 'ptau' })), third);
    assert.deepEqual(await statesOf('c'), { ...earlier, [third]: 'ready', [sameKey]: 'default' });
  });

  test('an activation with expected_default does not replace a version that has become the default since', async () => {
    const first = await alice.add('c');
    const staged = await alice.add('c', { zkey: 'second' }, { stage: true });
    const correction = await alice.add('c', { zkey: 'third' });
    const activate = (expected: string) =>
      alice.call(`POST /circuits/c/versions/${staged}/activate`, { expected_default: expected.slice(0, 16) });
    assertError(await activate(first), 409, 'circuit_in_use', new RegExp(correction));
    assert.equal((await statesOf('c'))[correction], 'default');
    // The second request stands for a retry.
    for (const _ of [1, 2]) assert.equal((await activate(correction)).status, 200);
    assert.equal((await statesOf('c'))[staged], 'default');
  });

  test('a retired version that is added again stays retired, and keeps its files until it is activated', async () => {
    const zkey = randomUUID();
    const old = await alice.add('c', { zkey });
    const current = await alice.add('c', { zkey: 'second' });
    const activate = () => alice.call(`POST /circuits/c/versions/${old}/activate`);
    const survivesCleanup = async (): Promise<boolean> => {
      await database.query('DELETE FROM uploads WHERE owner = $1', [alice.owner]);
      while ((await store.artifacts.circuits.releaseFiles(0)) || (await store.uploads.removeUnused()));
      return store.artifacts.blobs.has(sha256Hex(zkey));
    };
    await alice.ok(`POST /circuits/c/versions/${old}/retire`);
    assertError(await activate(), 410, 'circuit_retired', /add its files again/);
    assert.equal(await survivesCleanup(), false);

    assert.equal(await alice.add('c', { zkey }), old);
    assert.deepEqual(await statesOf('c'), { [old]: 'retired', [current]: 'default' });
    assert.equal(await survivesCleanup(), true);
    await store.artifacts.registrations.prune(0);
    assert.equal(await survivesCleanup(), false);

    await alice.add('c', { zkey });
    assert.equal((await activate()).status, 200);
    assert.deepEqual(await statesOf('c'), { [old]: 'default', [current]: 'ready' });
    assert.equal(await survivesCleanup(), true);
  });

  test('removing a circuit does not end the earlier retirement of one of its versions', async () => {
    const old = await alice.add('c');
    const current = await alice.add('c', { zkey: 'second' });
    await alice.ok(`POST /circuits/c/versions/${old}/retire`);
    await alice.ok('DELETE /circuits/c');
    const { status, code } = await alice.outcome(await alice.register('c'));
    assert.deepEqual([status, code], ['failed', 'circuit_retired']);
    await alice.add('c', { zkey: 'second' });
    assert.deepEqual(await statesOf('c'), { [old]: 'retired', [current]: 'default' });
  });

  test('a removed circuit keeps its proving key until its tasks finish, and keeps its verification key afterwards', async () => {
    const zkey = randomUUID();
    const version = await alice.add('c', { zkey });
    const task = await alice.task(await alice.prove('c'));
    await alice.ok('DELETE /circuits/c');
    assertError(await alice.prove('c'), 404, 'circuit_not_found');
    assertError(await alice.prove('c', version), 410, 'circuit_retired');
    const survivesCleanup = async (graceMs: number): Promise<boolean> => {
      await database.query('DELETE FROM uploads WHERE owner = $1', [alice.owner]);
      while ((await store.artifacts.circuits.releaseFiles(graceMs)) || (await store.uploads.removeUnused()));
      return store.artifacts.blobs.has(sha256Hex(zkey));
    };
    assert.equal(await survivesCleanup(0), true);
    await failTask(task.task_id);
    assert.deepEqual([await survivesCleanup(HOUR_MS), await survivesCleanup(0)], [true, false]);
    assert.deepEqual(await alice.via(front).ok(`GET ${task.verification_key_url}`), { zkey: sha256Hex(zkey) });

    assert.equal(await alice.add('c', { zkey }), version);
    assert.equal(await survivesCleanup(0), true);
  });

  test('once a registration is ready, no gateway gives a new task to the replaced version', async () => {
    const client = alice.via(front);
    const versionOf = async () => (await client.task(await client.prove('c'))).circuit_version;
    await alice.add('c');
    const { json } = await alice.register('c', { zkey: 'corrected' });
    const registrationOf = () => alice.ok(`GET /registrations/${json.registration_id}`);
    // The submissions keep the other gateway's cache filled.
    await until(async () => {
      await versionOf();
      return (await registrationOf()).status === 'ready';
    });
    assert.equal(await versionOf(), (await registrationOf()).circuit_version);
  });

  test('a second gateway keeps accepting tasks during a staged key rotation, and each task keeps its circuit version', async () => {
    const old = await pinMerkle(store.artifacts, 4);
    const client = alice.via(front);
    const versionOf = async (fields = {}) => (await client.task(await client.merkle(4, fields))).circuit_version;
    const retry = () => client.merkle(4, { fresh: true }, { 'idempotency-key': 'default' });
    const retryPinned = () => alice.merkle(4, { circuit_version: old }, { 'idempotency-key': 'pinned' });
    const original = await client.task(await retry());
    const pinned = await alice.task(await retryPinned());
    const oldKey = await client.call('GET /circuits/merkle-4/verification-key');
    assert.equal(oldKey.headers.get('cache-control'), 'private, no-cache');

    const staged = await admin.version(await admin.setKey('merkle-4', 'ceremony', { stage: true }));
    assert.deepEqual([await versionOf(), await versionOf({ circuit_version: staged })], [old, staged]);
    assertError(await admin.call(`POST /circuits/merkle-4/versions/${old}/retire`), 409, 'circuit_in_use');
    await admin.ok(`POST /circuits/merkle-4/versions/${staged}/activate`);
    assert.deepEqual([await versionOf(), await versionOf({ circuit_version: old })], [staged, old]);
    const revalidated = await client.ok('GET /circuits/merkle-4/verification-key', undefined, {
      'if-none-match': oldKey.headers.get('etag'),
    });
    assert.deepEqual(revalidated, { zkey: sha256Hex('ceremony') });
    await admin.ok(`POST /circuits/merkle-4/versions/${old}/retire`);
    assertError(await client.merkle(4, { circuit_version: old }), 410, 'circuit_retired');

    assert.equal((await client.task(await client.merkle(4))).trusted_setup, 'ceremony');
    assert.deepEqual({ ...(await client.task(await retry())), request_id: original.request_id }, original);
    assert.equal((await retryPinned()).json.task_id, pinned.task_id);
    assert.deepEqual(await client.ok(`GET ${original.verification_key_url}`), oldKey.json);
    assertError(await alice.merkle(4, { circuit_version: old }), 410, 'circuit_retired');
    await failTask(original.task_id);
    assertError(await client.call(`POST /tasks/${original.task_id}/resubmit`), 410, 'circuit_retired');
    assertError(await admin.call(`POST /circuits/merkle-4/versions/${old}/activate`), 410, 'circuit_retired');
    assert.deepEqual(await auditOf('merkle-4'), ['publish', 'register', 'set_key', 'activate', 'retire']);
    assert.equal((await admin.setKey('merkle-4', 'ceremony')).json.circuit_version, staged);
  });

  test('a gateway requires allow_single_party_keys for tasks that use a single-party key, but not for export or set-key', async () => {
    const old = await pinMerkle(store.artifacts, 5);
    const allowed = admin.via(await start({ 'circuits.allow_single_party_keys': true }));
    const { task_id: id } = await allowed.task(await allowed.merkle(5));
    await failTask(id);
    const exposed = admin.via(await start({ 'circuits.allow_single_party_keys': false }));
    assertError(await exposed.merkle(5), 409, 'single_party_key', /set-key.*circuits\.allow_single_party_keys/);
    assertError(await exposed.call(`POST /tasks/${id}/resubmit`), 409, 'single_party_key');
    await exposed.ok('GET /circuits/merkle-5/files/r1cs');
    await exposed.version(await exposed.setKey('merkle-5', 'ceremony'));
    assert.equal((await exposed.merkle(5)).status, 202);
    assertError(await exposed.merkle(5, { circuit_version: old }), 409, 'single_party_key');
  });

  test('publishing the original keys does not undo a rotation, and setup --publish fails for unrelated keys', async () => {
    const localKeys = async (name: string) => pinMerkle(await openDirectoryArtifacts(join(dir, name, 'artifacts')), 6);
    const publish = () => publishKeys(store, { dir: join(dir, 'original'), depths: [6], onProgress: () => {} });
    const setup = (name: string) =>
      zkraft(['setup', '--depth', '6', '--publish', '--data-dir', join(dir, name)], { DATABASE_URL: connectionString });
    const old = await localKeys('original');
    await publish();
    const rotated = await admin.version(await admin.setKey('merkle-6', 'ceremony'));
    await admin.ok(`POST /circuits/merkle-6/versions/${old}/retire`);
    await publish();
    const again = await setup('original');
    assert.equal(again.code, 0, again.stderr);
    assert.match(again.stdout, new RegExp(`default version is ${rotated.slice(0, 16)}`));
    await localKeys('unrelated');
    const conflict = await setup('unrelated');
    assert.equal(conflict.code, 2);
    assert.match(conflict.stderr, /other keys for merkle-6/);
    assert.equal((await store.artifacts.circuits.find('merkle-6'))?.digest, rotated);
  });
});
