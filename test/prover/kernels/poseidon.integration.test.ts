/**
 * Tests the Poseidon kernels against circomlibjs and the BigInt reference. The bulk kernel returns only hashes. The
 * tracing kernel also records a trace of intermediate values.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { createLaneHash, LaneHasher } from '../../../src/prover/backends/wasm/index.ts';
import { applyMatrix, Fr, poseidon2Reference, poseidonParameters } from '../../../src/prover/bn254/index.ts';
import {
  createKernelMemory,
  fullSboxPack,
  instantiateKernels,
  type Kernels,
  loadKernelModule,
  POSEIDON_TRACE_PACKS,
  partialSboxPack,
  poseidonParameterBytes,
  sboxOutputPack,
  writePoseidonParameters,
} from '../../../src/prover/kernels/index.ts';
import { allKernels, KERNEL_NAMES, TestMemory } from '../../support/kernels.ts';
import { oraclePoseidon } from '../../support/merkle-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const EDGES = [0n, 1n, 2n, R - 1n, R - 2n, (R - 1n) / 2n, 1n << 253n, (1n << 51n) - 1n, (1n << 50n) + 1n];

const hashers = (): Promise<readonly (readonly [name: string, LaneHasher])[]> =>
  Promise.all(KERNEL_NAMES.map(async (name) => [name, await LaneHasher.create(await loadKernelModule(name))] as const));

const words = (values: readonly bigint[]): Uint8Array =>
  new Uint8Array(
    BigUint64Array.from(values.flatMap((value) => [0n, 1n, 2n, 3n].map((i) => BigInt.asUintN(64, value >> (64n * i)))))
      .buffer,
  );

describe('LaneHasher', () => {
  it('LaneHasher matches circomlibjs on edge cases and random pairs with every kernel module', async () => {
    const oracle = await oraclePoseidon();
    const random = new SeededRandom(3);
    const nodes = EDGES.flatMap((left) => EDGES.flatMap((right) => [left, right]));
    for (let i = 0; i < scaled(1000, 200_000); i++) nodes.push(random.bigintBelow(R));
    const expected = Array.from({ length: nodes.length / 2 }, (_, i) =>
      oracle(nodes[2 * i] as bigint, nodes[2 * i + 1] as bigint),
    );
    for (const [name, hasher] of await hashers()) assert.deepEqual(hasher.hashPairs(nodes), expected, name);
  });

  it('LaneHasher hashes lists of 1 to 300 pairs correctly and does not write past the end of the output buffer', async () => {
    const expected = Array.from({ length: 300 }, (_, i) => poseidon2Reference(BigInt(2 * i), BigInt(2 * i + 1)));
    for (const [name, hasher] of await hashers()) {
      for (const count of [1, 2, 3, 5, 255, 256, 257, 300]) {
        const nodes = Array.from({ length: 2 * count }, (_, i) => BigInt(i));
        assert.deepEqual(hasher.hashPairs(nodes), expected.slice(0, count), `${name}, ${count}`);
        const target = new Uint8Array(32 * count + 8).fill(0xa5);
        hasher.hashWords(target.subarray(0, 32 * count), words(nodes));
        assert.deepEqual(target.subarray(0, 32 * count), words(expected.slice(0, count)), `${name}, ${count}`);
        assert.deepEqual([...target.subarray(32 * count)], new Array(8).fill(0xa5));
      }
    }
  });

  it('LaneHasher rejects an odd number of input elements', async () => {
    const hasher = await LaneHasher.create(await loadKernelModule('int2'));
    assert.throws(() => hasher.hashPairs([1n, 2n, 3n]));
    assert.throws(() => hasher.hashWords(new Uint8Array(32), new Uint8Array(32)));
  });

  it('the LaneHasher constructor rejects a kernel that returns a wrong hash in any SIMD lane', async () => {
    for (const name of KERNEL_NAMES) {
      const kernels = await instantiateKernels(await loadKernelModule(name), createKernelMemory(4));
      for (let lane = 0; lane < kernels.lanes; lane++) {
        const broken: typeof kernels.exports.poseidon2_words = (target, ...rest) => {
          kernels.exports.poseidon2_words(target, ...rest);
          const view = new DataView(kernels.memory.buffer);
          view.setUint8(target + 32 * lane + 7, view.getUint8(target + 32 * lane + 7) ^ 1);
        };
        const exports = { ...kernels.exports, poseidon2_words: broken };
        assert.throws(() => new LaneHasher({ ...kernels, exports, element: (of) => kernels.element(of) }), {
          code: 'backend_unavailable',
        });
      }
      assert.ok(new LaneHasher(kernels));
    }
  });

  it('the function returned by createLaneHash hashes single pairs and lists of pairs', async () => {
    for (const name of KERNEL_NAMES) {
      const hash = await createLaneHash(await loadKernelModule(name));
      assert.equal(hash(R - 1n, 1n), poseidon2Reference(R - 1n, 1n), name);
      assert.deepEqual(hash.pairs?.([1n, 2n, 3n, 4n]), [poseidon2Reference(1n, 2n), poseidon2Reference(3n, 4n)]);
    }
  });

  it('LaneHasher still returns correct hashes after it receives non-canonical 256-bit input', async () => {
    // Callers must pass canonical elements, but the kernel must not overwrite the hash parameters for any input.
    for (const name of KERNEL_NAMES) {
      const kernels = await instantiateKernels(await loadKernelModule(name), createKernelMemory(4));
      const hasher = new LaneHasher(kernels);
      hasher.hashWords(new Uint8Array(64), new Uint8Array(128).fill(0xff));
      assert.deepEqual(hasher.hashPairs([1n, 2n]), [poseidon2Reference(1n, 2n)], name);
    }
  });
});

/** Returns a function that hashes one pair per lane and returns each lane's hash and trace. */
function createTracer(kernels: Kernels) {
  const { exports, lanes, packBytes } = kernels;
  const memory = new TestMemory(kernels);
  const parameters = memory.allocate(poseidonParameterBytes(kernels));
  writePoseidonParameters(kernels, parameters);
  const packs = (count: number): number => memory.allocate(count * packBytes);
  const [left, right, z, work, trace] = [packs(1), packs(1), packs(1), packs(6), packs(POSEIDON_TRACE_PACKS)];
  const staging = memory.allocate(32 * lanes);
  const byLane = (pack: number): bigint[] => {
    exports.fr_write(staging, 32, pack);
    return memory.words(staging, lanes);
  };
  return (pairs: readonly (readonly [bigint, bigint])[]): { hash: bigint; trace: bigint[] }[] => {
    [left, right].forEach((at, side) => {
      memory.put(
        pairs.map((pair) => pair[side] as bigint),
        staging,
      );
      exports.fr_read(at, staging, 32, kernels.element('fr_plain'));
    });
    exports.poseidon2_trace(z, trace, left, right, parameters, work);
    const hashes = byLane(z).slice(0, pairs.length);
    const values = Array.from({ length: POSEIDON_TRACE_PACKS }, (_, i) => byLane(trace + i * packBytes));
    return hashes.map((hash, lane) => ({ hash, trace: values.map((pack) => pack[lane] as bigint) }));
  };
}

/** Returns the S-box inputs of each round of the unoptimized permutation. */
function sboxInputs(left: bigint, right: bigint): bigint[][] {
  const { roundConstants, matrix } = poseidonParameters();
  let state = [0n, left, right];
  return roundConstants.map((constants, round) => {
    const full = round < 4 || round >= 61;
    const inputs = state.map((x, i) => Fr.add(x, constants[i] as bigint));
    state = applyMatrix(
      matrix,
      inputs.map((x, i) => (full || i === 0 ? Fr.mul(x, Fr.square(Fr.square(x))) : x)),
    );
    return inputs;
  });
}

describe('the tracing Poseidon kernel', () => {
  it('every kernel module records the expected S-box powers and matrix inputs while it computes a Poseidon hash', async () => {
    const random = new SeededRandom(3);
    const randomPairs = Array.from({ length: 12 }, () => [random.bigintBelow(R), random.bigintBelow(R)] as const);
    const pairs = [...EDGES.flatMap((left) => EDGES.map((right) => [left, right] as const)), ...randomPairs];
    const { matrix } = poseidonParameters();
    for (const kernels of await allKernels()) {
      const traced = createTracer(kernels);
      for (let from = 0; from < pairs.length; from += kernels.lanes) {
        const lanes = pairs.slice(from, from + kernels.lanes);
        traced(lanes).forEach(({ hash, trace }, lane) => {
          const [left, right] = lanes[lane] as readonly [bigint, bigint];
          const label = `${kernels.name}: ${left}, ${right}`;
          assert.equal(hash, poseidon2Reference(left, right), label);
          const inputs = sboxInputs(left, right);
          const powers = (x: bigint): bigint[] => [x, Fr.square(x), Fr.square(Fr.square(x))];
          const at = (packOf: (power: 1 | 2 | 4) => number): (bigint | undefined)[] =>
            ([1, 2, 4] as const).map((power) => trace[packOf(power)]);
          inputs.forEach((state, round) => {
            if (round >= 4 && round < 61) {
              const partial = at((power) => partialSboxPack(round - 4, power));
              assert.deepEqual(partial, powers(state[0] as bigint), `${label}, round ${round}`);
              return;
            }
            const full = round < 4 ? round : round - 57;
            state.forEach((x, i) => {
              assert.deepEqual(
                at((power) => fullSboxPack(full, i, power)),
                powers(x),
                `${label}, round ${round}`,
              );
            });
            // The kernel adds the round constants before it applies the matrix, so the matrix output is the next S-box
            // input or the hash.
            const mixed = applyMatrix(
              matrix,
              [0, 1, 2].map((i) => trace[sboxOutputPack(full, i)] as bigint),
            );
            if (round === 64) assert.equal(mixed[0], hash);
            else if (round === 3) assert.equal(mixed[0], inputs[4]?.[0], label);
            else assert.deepEqual(mixed, inputs[round + 1], label);
          });
        });
      }
    }
  });

  it('the tracing Poseidon kernel of every module returns the same hashes as circomlibjs on edge cases and random pairs', async () => {
    const oracle = await oraclePoseidon();
    const random = new SeededRandom(2);
    const pairs = EDGES.flatMap((left) => EDGES.map((right) => [left, right] as const));
    for (let i = 0; i < 500; i++) pairs.push([random.bigintBelow(R), random.bigintBelow(R)]);
    const expected = pairs.map(([left, right]) => oracle(left, right));
    for (const kernels of await allKernels()) {
      const traced = createTracer(kernels);
      const hashes: bigint[] = [];
      for (let from = 0; from < pairs.length; from += kernels.lanes) {
        hashes.push(...traced(pairs.slice(from, from + kernels.lanes)).map(({ hash }) => hash));
      }
      assert.deepEqual(hashes, expected, kernels.name);
    }
  });

  it('the BigInt Poseidon with generated parameters matches circomlibjs', async () => {
    const oracle = await oraclePoseidon();
    for (const left of EDGES) assert.equal(poseidon2Reference(left, 5n), oracle(left, 5n));
  });
});
