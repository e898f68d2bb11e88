/** Caching of circuit lookups in the gateway. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Circuits, untilCachesExpire } from '../../src/gateway/circuits/cache.ts';
import type { CircuitStore, CircuitVersion, NetworkArtifacts } from '../../src/store/index.ts';

const ready = {
  circuitId: 'merkle-20',
  digest: 'ab'.repeat(32),
  status: 'ready',
  manifest: { publicSignals: ['root'] },
} as unknown as CircuitVersion;

/** Returns a circuit cache whose store handles each read by calling the next function in `results`. */
function cacheOver(...results: CircuitStore['findVersion'][]): Circuits {
  const findVersion: CircuitStore['findVersion'] = (...args) =>
    results.shift()?.(...args) ?? assert.fail('unexpected extra read');
  return new Circuits({ circuits: { findVersion } } as NetworkArtifacts, { allowsSingleParty: true });
}

test('concurrent lookups of a circuit share one database read', async (t) => {
  t.mock.method(performance, 'now', () => 1);
  const circuits = cacheOver(async () => ready);
  const found = await Promise.all(Array.from({ length: 100 }, () => circuits.merkle(20)));
  assert.ok(found.every((circuit) => circuit === ready));
});

test('the gateway caches a ready circuit version, but not a missing version, a suspended version or a failed read', async (t) => {
  t.mock.method(performance, 'now', () => 1);
  const circuits = cacheOver(
    async () => undefined,
    async () => ({ ...ready, status: 'suspended' }),
    () => Promise.reject(new Error('the database is unavailable')),
    async () => ready,
  );
  await assert.rejects(circuits.merkle(20), { code: 'circuit_unavailable' });
  await assert.rejects(circuits.merkle(20), { code: 'circuit_suspended' });
  await assert.rejects(circuits.merkle(20), /the database is unavailable/);
  assert.equal(await circuits.merkle(20), ready);
  assert.equal(await circuits.merkle(20), ready);
});

for (const end of ['before the change', 'just before the submission', 'after the submission']) {
  test(`a submission that follows a change does not use an earlier lookup that ends ${end}`, async () => {
    const rotated = { ...ready, digest: 'cd'.repeat(32) };
    let finish = (): void => {};
    const slow = new Promise<CircuitVersion>((resolve) => {
      finish = () => resolve(ready);
    });
    const circuits = cacheOver(
      () => slow,
      async () => rotated,
    );
    const earlier = circuits.merkle(20);
    const finishIf = async (moment: string): Promise<void> => {
      if (moment !== end) return;
      finish();
      assert.equal(await earlier, ready);
    };
    await finishIf('before the change');
    await untilCachesExpire();
    await finishIf('just before the submission');
    const later = circuits.merkle(20);
    await finishIf('after the submission');
    assert.equal(await later, rotated);
  });
}

test("an owner's many versions do not evict another owner's version or key [mutant:gateway-circuits-unshared]", async (t) => {
  t.mock.method(performance, 'now', () => 1);
  const findVersion = t.mock.fn(async (owner: string, circuitId: string) => {
    const manifest = { ...ready.manifest, owner, files: { vkey: { digest: circuitId } } };
    return { ...ready, owner, circuitId, digest: circuitId, manifest };
  });
  const get = t.mock.fn(async () => new Uint8Array(1));
  const artifacts = { circuits: { findVersion }, blobs: { get } } as unknown as NetworkArtifacts;
  const circuits = new Circuits(artifacts, { allowsSingleParty: true });
  const use = async (owner: string, circuitId: string): Promise<void> => {
    await circuits.verificationKey(await circuits.forTask(owner, circuitId));
    await circuits.pinnedBy({ owner, circuit_id: circuitId, circuit_digest: circuitId });
  };
  await use('bob', 'b');
  for (let i = 0; i < 600; i++) await use('eve', `e${i}`);
  await use('bob', 'b');
  assert.deepEqual([findVersion.mock.callCount(), get.mock.callCount()], [601, 601]);
});

test('versions with many signals are evicted before the cache has its maximum number of versions', async (t) => {
  t.mock.method(performance, 'now', () => 1);
  const manifest = { publicSignals: Array(4096).fill('signal') };
  const findVersion = t.mock.fn(async (owner: string, circuitId: string) => ({
    ...ready,
    owner,
    circuitId,
    digest: circuitId,
    manifest,
  }));
  const circuits = new Circuits({ circuits: { findVersion } } as unknown as NetworkArtifacts, {
    allowsSingleParty: true,
  });
  for (let i = 0; i < 40; i++) await circuits.forTask('eve', `e${i}`);
  await circuits.forTask('eve', 'e39');
  assert.equal(findVersion.mock.callCount(), 40);
  await circuits.forTask('eve', 'e0');
  assert.equal(findVersion.mock.callCount(), 41);
});
