/**
 * Tests the Poseidon kernels against circomlibjs and the BigInt reference. The bulk kernel returns only hashes. The
 * tracing kernel also records a trace of intermediate values.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import * as lite from 'poseidon-lite';
import { R } from '../../../src/common/index.ts';
import { applyMatrix, Fr, poseidon2Reference, poseidonParameters } from '../../../src/prover/bn254/index.ts';
import {
  createKernelMemory,
  fullSboxPack,
  instantiateKernels,
  type Kernels,
  LaneHasher,
  POSEIDON_TRACE_PACKS,
  partialSboxPack,
  poseidonParameterBytes,
  sboxOutputPack,
  writePoseidonParameters,
} from '../../../src/prover/kernels/index.ts';
import { loadKernelModule } from '../../../src/prover/node/index.ts';
import { allKernels, KERNEL_NAMES, TestMemory } from '../../support/kernels.ts';
import { oraclePoseidon } from '../../support/merkle-circuits.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const EDGES = [0n, 1n, 2n, R - 1n, R - 2n, (R - 1n) / 2n, 1n << 253n, (1n << 51n) - 1n, (1n << 50n) + 1n];

const hashers = (): Promise<readonly (readonly [name: string, LaneHasher])[]> =>
  Promise.all(KERNEL_NAMES.map(async (name) => [name, await LaneHasher.create(await loadKernelModule(name))] as const));

const words = (values: readonly bigint[]): Uint8Array =>
  new Uint8Array(
    BigUint64Array.from(values.flatMap((value) => [0n, 1n, 2n, 3n].map((i) => BigInt.asUintN(64, value >> (64n * i)))))
      .buffer,
  );

const liteHash = (group: bigint[]): bigint => Reflect.get(lite, `poseidon${group.length}`)(group);

describe('LaneHasher', () => {
  for (const arity of [2, 3]) {
    it(`LaneHasher matches circomlibjs for ${arity} inputs on all combinations of edge cases in every lane, and on random inputs`, async () => {
      const circomlib = await oraclePoseidon();
      const random = new SeededRandom(SEED);
      let groups: bigint[][] = [[]];
      for (let i = 0; i < arity; i++) groups = groups.flatMap((group) => EDGES.map((edge) => [...group, edge]));
      const edges = groups.length;
      for (let i = 0; i < scaled(500, 100_000); i++)
        groups.push(Array.from({ length: arity }, () => random.bigintBelow(R)));
      const expected = groups.map((group) => circomlib(...group));
      for (const [name, hasher] of await hashers()) {
        assert.deepEqual(hasher.hashElements(groups.flat(), arity), expected, name);
        for (const skipped of [1, 2, 3]) {
          const shifted = hasher.hashElements(groups.slice(skipped, edges).flat(), arity);
          assert.deepEqual(shifted, expected.slice(skipped, edges), `${name}, shifted by ${skipped}`);
        }
      }
    });

    it(`LaneHasher hashes 0 to 300 groups of ${arity}, also in place, and does not write past the end of the output buffer`, async () => {
      const groups = Array.from({ length: 300 }, (_, i) =>
        Array.from({ length: arity }, (_input, j) => BigInt(arity * i + j)),
      );
      const expected = groups.map(liteHash);
      for (const [name, hasher] of await hashers()) {
        for (const count of [0, 1, 2, 3, 5, 127, 128, 129, 300]) {
          const [source, hashes] = [words(groups.slice(0, count).flat()), words(expected.slice(0, count))];
          const target = new Uint8Array(32 * count + 8).fill(0xa5);
          hasher.hashWords(target.subarray(0, 32 * count), source, arity);
          assert.deepEqual([...target], [...hashes, ...new Array(8).fill(0xa5)], `${name}, ${count}`);
          hasher.hashWords(source.subarray(0, 32 * count), source, arity);
          assert.deepEqual(source.subarray(0, 32 * count), hashes, `${name}, ${count} in place`);
        }
      }
    });

    it(`LaneHasher never uses a kernel that returns a wrong hash of ${arity} inputs in any SIMD lane [mutant:failed-hash-kernel-reused]`, async () => {
      for (const name of KERNEL_NAMES) {
        const kernels = await instantiateKernels(await loadKernelModule(name), createKernelMemory(4));
        for (let lane = 0; lane < kernels.lanes; lane++) {
          const broken: typeof kernels.exports.poseidon_words = (target, source, n, inputs, ...rest) => {
            kernels.exports.poseidon_words(target, source, n, inputs, ...rest);
            const view = new DataView(kernels.memory.buffer);
            if (inputs === arity) view.setUint8(target + 32 * lane + 7, view.getUint8(target + 32 * lane + 7) ^ 1);
          };
          const create = () => new LaneHasher({ ...kernels, exports: { ...kernels.exports, poseidon_words: broken } });
          // The constructor tests two inputs, and each other arity is tested when it is needed.
          const hasher = arity === 2 ? undefined : create();
          const use = () => (hasher === undefined ? create() : hasher.hashElements([1n, 2n, 3n], 3));
          assert.throws(use, { code: 'backend_unavailable' });
          assert.throws(use, { code: 'backend_unavailable' });
        }
      }
    });
  }

  it('one LaneHasher matches poseidon-lite for 1 to 16 inputs in turn', async () => {
    const random = new SeededRandom(SEED);
    const makers = [() => 0n, () => R - 1n, () => (R - 1n) / 2n, ...new Array(4).fill(() => random.bigintBelow(R))];
    const cases = Array.from({ length: 16 }, (_, i) =>
      makers.map((make) => Array.from<0, bigint>({ length: i + 1 }, make)),
    );
    const expected = cases.map((groups) => groups.map(liteHash));
    for (const [name, hasher] of await hashers()) {
      // The second pass shows that no arity has overwritten the parameters of another.
      for (const pass of [1, 2]) {
        const hashes = cases.map((groups, i) => hasher.hashElements(groups.flat(), i + 1));
        assert.deepEqual(hashes, expected, `${name}, pass ${pass}`);
      }
      const many = hasher.hashElements(new Array(16 * 129).fill(R - 1n), 16);
      assert.deepEqual(many, new Array(129).fill(expected[15]?.[1]), name);
    }
  });

  it('LaneHasher rejects an incomplete tuple and an arity outside 1 to 16', async () => {
    const hasher = await LaneHasher.create(await loadKernelModule('int2'));
    assert.throws(() => hasher.hashElements([1n, 2n, 3n]), /multiple of the arity/);
    assert.throws(() => hasher.hashWords(new Uint8Array(32), new Uint8Array(64), 3), /one tuple/);
    assert.throws(() => hasher.hashElements(new Array(17).fill(0n), 17), /1 to 16 inputs/);
  });

  it('LaneHasher still returns correct hashes after it receives non-canonical 256-bit input', async () => {
    // Callers must pass canonical elements, but the kernel must not overwrite the hash parameters for any input.
    for (const name of KERNEL_NAMES) {
      const kernels = await instantiateKernels(await loadKernelModule(name), createKernelMemory(4));
      const hasher = new LaneHasher(kernels);
      hasher.hashWords(new Uint8Array(64), new Uint8Array(128).fill(0xff));
      assert.deepEqual(hasher.hashElements([1n, 2n]), [poseidon2Reference(1n, 2n)], name);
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
    const random = new SeededRandom(SEED);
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
    const random = new SeededRandom(SEED);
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
