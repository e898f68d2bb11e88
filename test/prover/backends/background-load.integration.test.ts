/** Tests that a real key which is loaded in the background gives way to proofs. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { WasmHost } from '../../../src/prover/backends/wasm/index.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { createProver, selectKernels } from '../../../src/prover/internal.ts';
import type { BackgroundLoad, Prover } from '../../../src/prover/types.ts';
import { estimateWitnessBytes } from '../../../src/prover/witness/limits.ts';
import { proverWithFakeGpu } from '../../support/fake-accelerator.ts';
import { type MerkleCircuit, makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { gate } from '../../support/worker-fixtures.ts';

const merkle = (await makeMerkleKeys(4)).circuits.get(4) as MerkleCircuit;
const statement = { leaves: [5n, 6n, 7n], leafIndex: 1, depth: 4, externalHash: 9n };
const planner = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 1 });
const plan = planner.plan(openZkey(merkle.zkey));
/** Room to load one key in the background, which leaves room for a proof and its calculator. */
const ONE_KEY_BYTES =
  plan.keyBytes + plan.loadBytes + plan.proof.bytes + estimateWitnessBytes(plan.wires, merkle.wasm?.length ?? 0);

/** The prover tells keys apart only by their digests. */
const versionOf = (digest: string): MerkleCircuit => ({ ...merkle, digest });
const prove = (prover: Prover, digest: string) => prover.proveMerkle(versionOf(digest), statement);

function preload(prover: Prover, digest: string, kept: string[], hooks: Partial<BackgroundLoad> = {}) {
  const stop = new AbortController();
  const background = { kept: new Set(kept), giveWay: async () => {}, onShortage: () => stop.abort(), ...hooks };
  return prover.warm(versionOf(digest), { precompute: false, background, signal: stop.signal });
}

for (const [limit, settings] of [
  ['number of keys', { circuitsMax: 1 }],
  ['memory', { memoryBytesMax: ONE_KEY_BYTES }],
] as const) {
  it(`at the limit on the ${limit}, a background load fails at once instead of evicting a kept key`, async () => {
    await using prover = await createProver({ threads: 0, ...settings });
    await prover.warm(versionOf('old'), { precompute: false });
    await assert.rejects(preload(prover, 'new', ['old']), { code: 'overloaded' });
    assert.deepEqual(prover.loadedCircuits, ['old']);
  });
}

it('a background load evicts a key that is not kept, and its own key goes first until a proof has used it', async () => {
  await using prover = await createProver({ threads: 0, circuitsMax: 2 });
  for (const digest of ['default', 'stale']) await prove(prover, digest);
  await preload(prover, 'new', ['default']);
  assert.deepEqual(prover.loadedCircuits, ['new', 'default']);
  await prove(prover, 'other');
  assert.deepEqual(prover.loadedCircuits, ['default', 'other']);
});

it('a proof on the only thread runs while a background load pauses', async () => {
  await using prover = await createProver({ threads: 1 });
  const [paused, resumed] = [gate(), gate()];
  const giveWay = (): Promise<void> => {
    paused.open();
    return resumed.wait();
  };
  const loading = preload(prover, 'new', [], { giveWay });
  await paused.wait();
  await prove(prover, 'old');
  assert.deepEqual(prover.loadedCircuits, ['old']);
  resumed.open();
  await loading;
  assert.deepEqual(prover.loadedCircuits, ['new', 'old']);
});

it('a background load is abandoned if a proof needs its memory', async () => {
  await using prover = await createProver({ threads: 0, memoryBytesMax: ONE_KEY_BYTES });
  const [paused, stop] = [gate(), new AbortController()];
  const giveWay = (): Promise<void> => {
    paused.open();
    return gate()
      .wait(stop)
      .catch(() => {});
  };
  const background = { kept: new Set<string>(), giveWay, onShortage: () => stop.abort() };
  const loading = prover.warm(versionOf('new'), { precompute: false, background, signal: stop.signal });
  await paused.wait();
  await Promise.all([prove(prover, 'old'), assert.rejects(loading, { code: 'prover_aborted' })]);
  assert.deepEqual(prover.loadedCircuits, ['old']);
});

it('a background load leaves the GPU alone', async (t) => {
  const { prover, gpu } = await proverWithFakeGpu();
  t.after(() => prover.close());
  await preload(prover, 'new', []);
  await prover.warm(versionOf('old'));
  assert.deepEqual([prover.loadedCircuits, [...gpu.keys.keys()]], [['new', 'old'], ['old']]);
});
