/** Tests key loading through the `Prover` interface: progress, cancellation, streaming, tables and memory limits. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { SharedCircuits } from '../../src/prover/backends/shared-circuits.ts';
import { planKey } from '../../src/prover/backends/wasm/groth16/index.ts';
import { WasmHost } from '../../src/prover/backends/wasm/index.ts';
import { circuitFromFiles, createProver, type ProgressPhase, type ProveResult } from '../../src/prover/internal.ts';
import { selectKernels } from '../../src/prover/node/index.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { cachedSetup } from '../support/compiled-circuits.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type Tiling, writeTiledKey } from '../support/tiled-key.ts';
import { watchedProver } from '../support/watched-prover.ts';
import { writeWtns } from '../support/wtns.ts';

const chain = chainCircuit(60);
const { zkey, verificationKey } = await cachedSetup(chain.r1cs);
const witness = chain.witness(3n, 5n);
const wtns = writeWtns(witness);
const circuit = await circuitFromFiles({ zkey });
const directory = temporaryDirectory('key-loading');
after(closeSnarkjs);

async function assertValid({ proof, publicSignals }: ProveResult): Promise<void> {
  assert.deepEqual(publicSignals, [`${witness[1]}`, '5']);
  assert.ok(await snarkjsVerify(verificationKey, publicSignals, proof));
}

async function tiledFiles(name: string, tiling: Tiling) {
  const paths = { zkey: join(directory, `${name}.zkey`), wtns: join(directory, `${name}.wtns`) };
  await writeTiledKey({ zkey, wtns }, tiling, paths);
  return { ...paths, circuit: await circuitFromFiles({ zkey: paths.zkey }) };
}

/**
 * Records progress reports. `takePhases` asserts that the reported fraction of each phase rose to 1, returns the phases
 * in order and clears the record.
 */
function recordProgress() {
  const phases = new Map<ProgressPhase, number[]>();
  return {
    onProgress: (phase: ProgressPhase, fraction: number) =>
      void phases.set(phase, [...(phases.get(phase) ?? []), fraction]),
    takePhases(): ProgressPhase[] {
      for (const fractions of phases.values()) {
        assert.ok(fractions.length > 1);
        assert.deepEqual(
          fractions,
          [...fractions].sort((a, b) => a - b),
        );
        assert.equal(fractions.at(-1)?.toFixed(6), '1.000000');
      }
      const names = [...phases.keys()];
      phases.clear();
      return names;
    },
  };
}

it('the first proof reports loading progress, and warm() then only precomputes tables', async () => {
  // Only a proof that is large enough to be split reports its own progress.
  const { circuit, wtns } = await tiledFiles('progress', { tiles: 16, wirePairs: 0 });
  await using prover = await createProver({ threads: 2 });
  const { onProgress, takePhases } = recordProgress();
  await assertValid(await prover.proveWitness(circuit, wtns, { onProgress }));
  assert.deepEqual(takePhases(), ['load', 'prove']);
  await prover.warm(circuit, { onProgress });
  assert.deepEqual(takePhases(), ['precompute']);
  await assertValid(await prover.proveWitness(circuit, wtns, { onProgress }));
  assert.deepEqual(takePhases(), ['prove']);
});

for (const [phase, remaining] of [
  ['load', ['load', 'precompute']],
  ['precompute', ['precompute']],
] as const) {
  it(`after an abort in the ${phase} phase, the next call to warm() repeats that phase`, async () => {
    await using prover = await createProver({ threads: 0 });
    const stop = new AbortController();
    await assert.rejects(
      prover.warm(circuit, { signal: stop.signal, onProgress: (current) => current === phase && stop.abort() }),
      isCodedError('prover_aborted'),
    );
    const { onProgress, takePhases } = recordProgress();
    await prover.warm(circuit, { onProgress });
    assert.deepEqual(takePhases(), remaining);
    await assertValid(await prover.proveWitness(circuit, wtns));
  });
}

it('aborting one proof does not cancel key loading for another proof that needs the same key', async () => {
  await using prover = await createProver({ threads: 0 });
  const stop = new AbortController();
  const aborted = prover.proveWitness(circuit, wtns, { signal: stop.signal, onProgress: () => stop.abort() });
  const other = prover.proveWitness(circuit, wtns);
  await assert.rejects(aborted, isCodedError('prover_aborted'));
  await assertValid(await other);
});

it('an exception from onProgress does not fail another proof that waits for the same key', async () => {
  await using prover = await createProver({ threads: 0 });
  const failing = prover.proveWitness(circuit, wtns, { onProgress: () => assert.fail('injected failure') });
  const other = prover.proveWitness(circuit, wtns);
  await assert.rejects(failing, /injected failure/);
  await assertValid(await other);
});

it('a prover with several threads completes a proof at the lowest memory limit that admits the key', async () => {
  const tiled = await tiledFiles('tight', { tiles: 64, wirePairs: 100 });
  const { kernels } = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 1 });
  const { key } = await new SharedCircuits(1).get(tiled.circuit);
  const admits = (memoryBytesMax: number): boolean => {
    try {
      return planKey(kernels, key, { tableBytesMax: 0, memoryBytesMax }).isStreamed;
    } catch {
      return false;
    }
  };
  let memoryBytesMax = 2 ** 30;
  for (let step = 2 ** 29; step >= 1; step /= 2) if (admits(memoryBytesMax - step)) memoryBytesMax -= step;
  await using prover = await createProver({ threads: 3, tableBytesMax: 0, memoryBytesMax });
  await assertValid(await prover.proveWitness(tiled.circuit, tiled.wtns));
});

it('snarkjs accepts a proof that 8 threads compute from a streamed key', async () => {
  const tiled = await tiledFiles('streamed', { tiles: scaled(256, 2048), wirePairs: scaled(501, 35_001) });
  await using prover = await createProver({ threads: 8, tableBytesMax: 0 });
  await assertValid(await prover.proveWitness(tiled.circuit, tiled.wtns));
  // After loading, the prover reads the key file again only if the key is streamed instead of held in memory.
  rmSync(tiled.zkey);
  await assert.rejects(prover.proveWitness(tiled.circuit, tiled.wtns), { code: 'file_not_found', field: 'zkey' });
});

it('the prover rejects a circuit that exceeds memoryBytesMax before starting work, and the error states a sufficient memory limit', async () => {
  const tiled = await tiledFiles('large', { tiles: 64, wirePairs: 100 });
  await using tight = await createProver({ threads: 0, memoryBytesMax: 2 ** 20 });
  const events: string[] = [];
  const record = (event: string): void => void events.push(event);
  const error = await tight
    .proveWitness(tiled.circuit, tiled.wtns, { onProgress: record, onStage: record })
    .catch((thrown) => thrown);
  isCodedError('circuit_too_large', /the limit is 1 MiB/)(error);
  assert.deepEqual(events, []);
  const neededMiB = Number(/needs about (\d+) MiB/.exec(error.message)?.[1]);
  await using sufficient = await createProver({ threads: 0, memoryBytesMax: neededMiB * 2 ** 20 });
  await assertValid(await sufficient.proveWitness(tiled.circuit, tiled.wtns));
});

it('proveBatch keeps proving incrementally after it switches to precomputed tables in the middle of a batch', async () => {
  const area = await areaCircuit();
  const usesPrecomputed: boolean[] = [];
  await using prover = await watchedProver({
    after: ({ circuit: { prepared } }, result) => {
      const { a, h } = prepared.tables;
      usesPrecomputed.push(a.stored > 1 && h.stored > 1);
      return result;
    },
  });
  // Large wire values make the MSMs expensive, so the prover builds its precomputed tables during this short batch.
  const width = (position: number): bigint => 3n ** 150n * BigInt(position + 1);
  const inputs = Array.from({ length: 48 }, (_, position) => ({ w: width(position), h: 7 }));
  for await (const item of prover.proveBatch(await circuitFromFiles(area), inputs)) {
    if ('error' in item) throw item.error;
    const { proof, publicSignals, sharing } = item.result;
    assert.deepEqual(publicSignals, [`${7n * width(item.position)}`]);
    assert.ok(await snarkjsVerify(area.verificationKey, publicSignals, proof));
    // Check that each proof was computed incrementally. If an incremental proof had been invalid, the prover would have
    // recomputed it from scratch and reported that all wires changed.
    if (item.position > 0) assert.equal(sharing?.wiresChanged, 2);
  }
  assert.deepEqual([...new Set(usesPrecomputed)], [false, true]);
});
