/** Tests downloading circuit files from the leader's `ArtifactSender` into a cache, and proving with a key on disk. */
import assert from 'node:assert/strict';
import { existsSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fromHex } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { FetchArtifactResponse } from '../../src/common/rpc/index.ts';
import { type ArtifactCall, ArtifactSender } from '../../src/coordinator/service/artifact-sender.ts';
import { createState, type Task } from '../../src/coordinator/state/index.ts';
import { isOnDisk, openZkey } from '../../src/prover/formats/index.ts';
import {
  createProver,
  encodeManifest,
  loadCircuit,
  openDirectoryArtifacts,
  parseManifest,
} from '../../src/prover/internal.ts';
import { Circuits } from '../../src/worker/circuits/circuits.ts';
import { systemClock } from '../../src/worker/clock.ts';
import { BENIGN_INPUT, hostileCircuit, PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { memoryArtifacts } from '../support/worker-fixtures.ts';

const dir = temporaryDirectory('test-circuits');

const { r1cs, wasm, zkey, verificationKey } = await hostileCircuit('honest');
const source = await openDirectoryArtifacts(join(dir, 'source'));
const store = async (content: Uint8Array) => ({ digest: await source.blobs.put(content), bytes: content.length });
const files = {
  r1cs: await store(r1cs),
  wasm: await store(wasm),
  zkey: await store(zkey),
  vkey: await store(Buffer.from(JSON.stringify(verificationKey))),
};
const version = await source.blobs.put(
  encodeManifest({
    version: 1,
    circuitId: 'product',
    circuitType: 'custom',
    proofSystem: 'groth16',
    curve: 'bn254',
    trustedSetup: 'unknown',
    setupCheck: 'unverified',
    publicSignals: ['out', 'a'],
    constraints: 1,
    wires: openZkey(zkey).header.wires,
    files,
  }),
);

const OPTIONS = {
  cacheBytesMax: 2 ** 20,
  loadedMax: 8,
  backoff: { initialMs: 1, capMs: 1 },
  clock: systemClock,
  random: () => 0,
  logger: silentLogger,
  onFetched: () => {},
};

/** Creates a leader on which worker w1 holds a lease for the circuit. */
function createLeader(circuitDigest = version) {
  const state = createState();
  state.tasks.set('task', { phase: 'assigned', spec: { circuitDigest } } as Task);
  state.leases.set('w1', new Map([[1, new Set(['task'])]]));
  const sender = new ArtifactSender(source);
  async function* fetchArtifact(digest: string, offset = 0, workerId = 'w1'): AsyncGenerator<FetchArtifactResponse> {
    const request = { workerId, digest: fromHex(digest), offset: BigInt(offset) };
    const call = Object.assign(new PassThrough({ objectMode: true }), { request });
    await sender.send(call as unknown as ArtifactCall, state);
    yield* call;
  }
  return { state, fetchArtifact };
}

test('the leader gives the URL of a proving file only to a worker that holds a lease for the circuit', async (t) => {
  source.blobs.downloadUrl = async (digest) => `url of ${digest}`;
  t.after(() => delete source.blobs.downloadUrl);
  const { state, fetchArtifact } = createLeader();
  for (const digest of [version, files.zkey.digest]) {
    const { url, chunk } = (await fetchArtifact(digest).next()).value;
    assert.deepEqual([url, chunk.length], [`url of ${digest}`, 0]);
    await assert.rejects(fetchArtifact(digest, 0, 'w2').next(), { code: 'forbidden' });
  }
  await assert.rejects(fetchArtifact(files.r1cs.digest).next(), { code: 'forbidden' });
  state.leases.clear();
  await assert.rejects(fetchArtifact(files.zkey.digest).next(), { code: 'forbidden' });
});

test('a worker proves with a key on disk, downloads a removed or corrupt key again, and finds the cached key after a restart', async (t) => {
  const artifacts = await openDirectoryArtifacts(join(dir, 'cache'));
  const start = () => new Circuits({ ...OPTIONS, artifacts, loadCircuit, connected: async () => createLeader() });
  const leftover = await artifacts.blobs.put(new Uint8Array(2 ** 20));
  const circuits = start();
  await circuits.scanCache();
  // With no memory for precomputed tables, the prover reads the key file for every proof.
  await using prover = await createProver({ threads: 0, tableBytesMax: 0 });
  const path = artifacts.blobs.pathOf?.(files.zkey.digest) as string;
  const read = t.mock.method(artifacts.blobs, 'read');
  for (const damage of [() => {}, () => rmSync(path), () => writeFileSync(path, 'corrupt')]) {
    damage();
    const circuit = await circuits.get({ circuitId: 'product', manifestDigest: version }, t.signal);
    assert.ok(isOnDisk(circuit.zkey));
    assert.deepEqual((await prover.prove(circuit, BENIGN_INPUT)).publicSignals, ['42', '6']);
  }
  // Only the corrupt key was hashed from disk: by the load, and to find the damaged file.
  assert.equal(read.mock.calls.filter((call) => call.arguments[0] === files.zkey.digest).length, 2);
  assert.equal(await artifacts.blobs.has(leftover), false);
  const restarted = start();
  await restarted.scanCache();
  assert.deepEqual(restarted.cachedCircuits(), [{ circuitId: 'product', manifestDigest: fromHex(version) }]);
});

/** Returns a cache that holds `content` as the partial download of the key. */
async function withPartialKey(name: string, content: Uint8Array) {
  const artifacts = await openDirectoryArtifacts(join(dir, name));
  const interrupted = async function* () {
    yield content;
    throw new Error('interrupted');
  };
  await assert.rejects(artifacts.blobs.resume(files.zkey, interrupted), /interrupted/);
  return artifacts;
}

test('a restarted worker resumes a partial download, and starts again if the result is corrupt', async (t) => {
  for (const [name, partial, expected] of [
    ['intact', zkey.subarray(0, 100), [100]],
    ['damaged', new Uint8Array(100), [100, 0]],
  ] as const) {
    const artifacts = await withPartialKey(name, partial);
    for (const { digest } of [files.wasm, files.vkey, { digest: version }])
      await artifacts.blobs.put(await source.blobs.get(digest));
    const fetchArtifact = t.mock.fn(createLeader().fetchArtifact);
    const circuits = new Circuits({ ...OPTIONS, artifacts, loadCircuit, connected: async () => ({ fetchArtifact }) });
    await circuits.scanCache();
    assert.deepEqual(circuits.cachedCircuits(), []);
    await circuits.get({ circuitId: 'product', manifestDigest: version }, t.signal);
    assert.deepEqual(
      fetchArtifact.mock.calls.map((call) => call.arguments[1]),
      expected,
    );
  }
});

test('a partial download counts towards the limit of the cache, and is evicted', async (t) => {
  const artifacts = await withPartialKey('evicted', zkey.subarray(0, 100));
  const other = { ...files, zkey: await store(Buffer.from('another key')) };
  const manifest = encodeManifest({ ...PRODUCT_MANIFEST, files: other });
  const circuits = new Circuits({
    ...OPTIONS,
    artifacts,
    cacheBytesMax: manifest.length + other.zkey.bytes + other.wasm.bytes + other.vkey.bytes + 99,
    loadCircuit: async () => ({ zkey }) as never,
    connected: async () => leader,
  });
  const manifestDigest = await source.blobs.put(manifest);
  const leader = createLeader(manifestDigest);
  await circuits.scanCache();
  assert.equal((await artifacts.blobs.list()).length, 1);
  await circuits.get({ circuitId: 'product', manifestDigest }, t.signal);
  assert.ok((await artifacts.blobs.list()).every(({ digest }) => digest !== files.zkey.digest));
});

test('two workers with one directory do not write the same partial download', async () => {
  const { blobs } = await withPartialKey('shared', zkey.subarray(0, 100));
  const offsets: number[] = [];
  const from = (offset: number) => source.blobs.read(files.zkey.digest, offsets[offsets.push(offset) - 1]);
  await blobs.resume(files.zkey, async function* (offset) {
    await blobs.resume(files.zkey, from);
    yield* from(offset);
  });
  assert.deepEqual([offsets, (await blobs.list()).map(({ bytes }) => bytes)], [[0, 100], [zkey.length]]);
});

test('a download that fills the disk is removed, and its error gives the sizes', {
  skip: !existsSync('/dev/full'),
}, async () => {
  const { blobs } = await withPartialKey('full', new Uint8Array());
  const path = `${blobs.pathOf?.(files.zkey.digest)}.partial`;
  rmSync(path);
  symlinkSync('/dev/full', path);
  const expected = { code: 'disk_full', neededBytes: zkey.length, availableBytes: 0 };
  await assert.rejects(
    blobs.resume(files.zkey, () => [zkey]),
    expected,
  );
  assert.deepEqual(await blobs.list(), []);
});

test("an owner's many circuits do not evict another owner's loaded key [mutant:loaded-keys-unshared]", async () => {
  await using prover = await createProver({ threads: 0, circuitsMax: 2 });
  const manifest = parseManifest(await source.blobs.get(version));
  const digests: string[] = [];
  for (const [i, owner] of ['bob', 'eve', 'eve', 'eve'].entries()) {
    const digest = await source.blobs.put(encodeManifest({ ...manifest, owner, circuitId: `product-${i}` }));
    await prover.warm(await loadCircuit(source, digest), { precompute: false });
    digests.push(digest);
  }
  assert.deepEqual(prover.loadedCircuits, [digests[0], digests[3]]);
});

/** Starts a cache whose leader never finishes sending a key with a name that starts with "huge". */
function withSlowLeader(t: TestContext) {
  const downloading = new Set<string>();
  async function* fetchArtifact(digest: string): AsyncGenerator<FetchArtifactResponse> {
    const chunk = await source.blobs.get(digest);
    const [name, message] = [`${Buffer.from(chunk)}`, { totalBytes: BigInt(chunk.length), url: '' }];
    downloading.add(name);
    try {
      while (name.startsWith('huge')) yield await sleep(5, { ...message, chunk: new Uint8Array() });
      yield { ...message, chunk };
    } finally {
      downloading.delete(name);
    }
  }
  const load = t.mock.fn(async () => ({ zkey }) as never);
  const circuits = new Circuits({
    ...OPTIONS,
    artifacts: memoryArtifacts(),
    loadCircuit: load,
    connected: async () => ({ fetchArtifact }),
  });
  t.after(() => circuits.close());
  const get = async (owner: string, key: string, signal = t.signal) => {
    const manifest = { ...PRODUCT_MANIFEST, owner, files: { ...files, zkey: await store(Buffer.from(key)) } };
    const manifestDigest = await source.blobs.put(encodeManifest(manifest));
    return {
      loaded: circuits.get({ circuitId: 'product', manifestDigest }, signal).then(
        () => true,
        () => false,
      ),
    };
  };
  return { downloading, get, load };
}

test("an owner downloads one circuit at a time, beside other owners' circuits [mutant:owner-downloads-unbounded]", async (t) => {
  const { downloading, get } = withSlowLeader(t);
  await get('eve', 'huge 1');
  await until(() => downloading.has('huge 1'));
  await get('eve', 'huge 2');
  assert.ok(await (await get('bob', 'small')).loaded);
  assert.deepEqual([...downloading], ['huge 1']);
});

test('the download of a cancelled task stops when a task needs another circuit [mutant:cancelled-download-continues]', async (t) => {
  const { downloading, get } = withSlowLeader(t);
  const task = new AbortController();
  const { loaded } = await get('eve', 'huge', task.signal);
  await until(() => downloading.has('huge'));
  task.abort();
  await loaded;
  await sleep(20);
  assert.ok(downloading.has('huge'), 'the download should continue for later tasks');
  assert.ok(await (await get('bob', 'small')).loaded);
  await until(() => downloading.size === 0);
});

test("an owner's many circuits do not make the worker open another owner's again [mutant:worker-circuits-unshared]", async (t) => {
  const { get, load } = withSlowLeader(t);
  assert.ok(await (await get('bob', 'small')).loaded);
  for (let i = 0; i < 2 * OPTIONS.loadedMax; i++) assert.ok(await (await get('eve', `key ${i}`)).loaded);
  load.mock.resetCalls();
  assert.ok(await (await get('bob', 'small')).loaded);
  assert.equal(load.mock.callCount(), 0);
});
