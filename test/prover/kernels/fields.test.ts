import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { fmaRepresentation } from '../../../kernels/fma-arithmetic.ts';
import { intRepresentation } from '../../../kernels/int-arithmetic.ts';
import { InexactError, IrBuilder } from '../../../kernels/ir.ts';
import { Q, R, readInteger, writeInteger } from '../../../src/common/index.ts';
import { Fq } from '../../../src/prover/bn254/index.ts';
import { findFailingKernel, type Kernels, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { allKernels, IS_FUSED, KERNEL_NAMES, testKernels } from '../../support/kernels.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { FIELDS } from './field-cases.ts';
import { fuzzKernels, KernelHarness } from './harness.ts';

const ADVERSARIAL_CASES = 400;

let modules: readonly Kernels[] = [];
before(async () => {
  modules = await allKernels();
});

describe('field kernels', () => {
  it('every field kernel matches BigInt arithmetic on operands whose limbs have extreme values', () => {
    for (const kernels of modules) {
      const { failures, checked } = fuzzKernels(kernels, ADVERSARIAL_CASES, 1);
      assert.deepEqual(failures.slice(0, 5), [], kernels.name);
      assert.ok(Object.values(checked).every((count) => count >= ADVERSARIAL_CASES));
    }
  });

  it('every kernel module passes the known-answer tests', () => {
    for (const kernels of modules) assert.equal(findFailingKernel(kernels), undefined, kernels.name);
  });

  it('the kernels read edge-case field elements in canonical or snarkjs Montgomery form, and write them in canonical form', () => {
    for (const kernels of modules) {
      const harness = new KernelHarness(kernels);
      const view = new DataView(kernels.memory.buffer);
      const { lanes, exports } = kernels;
      for (const [field, p] of FIELDS) {
        const snarkjs = (1n << 256n) % p;
        const values = [0n, 1n, p - 1n, p - 2n, p / 2n, p / 2n + 1n, (1n << 51n) - 1n, 1n << 51n, (1n << 253n) - 1n];
        for (const value of values) {
          for (const [factor, plain] of [
            ['plain', value],
            ['snarkjs', (value * snarkjs) % p],
          ] as const) {
            for (let lane = 0; lane < lanes; lane++)
              writeInteger(view, RESERVED_BYTES + 32 * lane, lane === 1 ? 7n : plain);
            exports[`${field}_read`](harness.slot(0), RESERVED_BYTES, 32, kernels.element(`${field}_${factor}`));
            exports[`${field}_write`](RESERVED_BYTES + 1024, 64, harness.slot(0));
            assert.equal(readInteger(view, RESERVED_BYTES + 1024), value, `${kernels.name} ${field} ${factor}`);
          }
        }
      }
    }
  });

  it('the gather kernel reads back the elements that scatter wrote, and gather_signed negates those whose sign bit is set', () => {
    for (const kernels of modules) {
      const harness = new KernelHarness(kernels);
      const view = new DataView(kernels.memory.buffer);
      const { lanes, exports } = kernels;
      const [list, cells] = [RESERVED_BYTES + 512, RESERVED_BYTES + 32_768];
      for (const [field, p] of FIELDS) {
        for (let lane = 0; lane < lanes; lane++) {
          writeInteger(view, RESERVED_BYTES + 32 * lane, p - BigInt(lane) - 3n);
          view.setUint32(list + 4 * lane, (cells + 160 * (lanes - lane)) / 16, true);
        }
        exports[`${field}_read`](harness.slot(0), RESERVED_BYTES, 32, kernels.element(`${field}_plain`));
        exports[`${field}_scatter`](list, 40, harness.slot(0));
        exports[`${field}_gather`](harness.slot(1), list, 40);
        assert.deepEqual(harness.values(harness.slot(1)), harness.values(harness.slot(0)));
        for (let lane = 0; lane < lanes; lane += 2) {
          view.setUint32(list + 4 * lane, (view.getUint32(list + 4 * lane, true) | 0x8000_0000) >>> 0, true);
        }
        exports[`${field}_gather_signed`](harness.slot(1), list, 40);
        exports[`${field}_write`](RESERVED_BYTES, 32, harness.slot(1));
        for (let lane = 0; lane < lanes; lane++) {
          const value = p - BigInt(lane) - 3n;
          assert.equal(readInteger(view, RESERVED_BYTES + 32 * lane), lane % 2 === 0 ? p - value : value, kernels.name);
        }
      }
    }
  });
});

describe('kernel generator', () => {
  const fma = fmaRepresentation();

  it('the kernel generator rejects a product of unreduced sums that could be too large for exact f64 arithmetic', () => {
    const F = fma.arithmetic(new IrBuilder(), Q);
    const sum = F.lazyAdd(F.load('x', 'stored'), F.load('y', 'stored'));
    assert.throws(() => F.mul(sum, F.lazyAdd(sum, sum)), InexactError);
  });

  it('the kernel generator rejects storing an element whose limbs could exceed the declared bounds', () => {
    const F = fma.arithmetic(new IrBuilder(), Q);
    assert.throws(
      () => F.store('z', F.lazyAdd(F.load('x', 'reduced'), F.load('y', 'reduced')), 'stored'),
      InexactError,
    );
    assert.throws(() => F.store('z', F.mul(F.load('x', 'stored'), F.load('y', 'stored')), 'reduced'), InexactError);
    const I = intRepresentation.arithmetic(new IrBuilder(), R);
    assert.throws(() => I.store('z', I.lazyAdd(I.load('x', 'stored'), I.load('y', 'stored')), 'stored'), InexactError);
  });

  it('the kernel generator rejects integer factors wider than 32 bits and sums of products wider than 64 bits', () => {
    const ir = new IrBuilder();
    assert.throws(() => ir.narrow(ir.loadBits('x', 0, 1n << 32n)), InexactError);
    const wide = ir.narrow(ir.loadBits('x', 0, (1n << 32n) - 1n));
    const sum = ir.addBits(ir.multiply(wide, wide), ir.multiply(wide, wide));
    assert.throws(() => ir.shiftRight(sum, 29), InexactError);
  });

  it('the kernel generator rejects sums and constants that an f64 might not represent exactly', () => {
    const ir = new IrBuilder();
    const large = ir.load('x', 0, 1n << 53n);
    assert.throws(() => ir.add(large, ir.constant(1n)), InexactError);
    assert.throws(() => ir.constant((1n << 53n) + 1n), InexactError);
  });
});

describe('selectKernels', () => {
  it('automatic kernel selection picks fma2 if multiply-add is fused and int2 otherwise, and caches its choice', async () => {
    const first = await selectKernels('auto');
    assert.equal(await selectKernels('auto'), first);
    assert.ok(first.reasons.length > 0);
    assert.match(first.reasons.join('\n'), /known-answer tests passed/);
    assert.equal(first.kernel.name, IS_FUSED ? 'fma2' : 'int2', first.reasons.join('; '));
  });

  it('selectKernels rejects an unknown tier instead of selecting another', async () => {
    await assert.rejects(selectKernels('fma8' as 'fma2'), { code: 'config_invalid', field: 'kernel' });
  });

  it('the int2 tier can be selected explicitly', async () => {
    assert.equal((await selectKernels('int2')).kernel.name, 'int2');
  });
});

const EDGES = [
  1n,
  2n,
  3n,
  Q - 1n,
  Q - 2n,
  (Q - 1n) / 2n,
  (Q + 1n) / 2n,
  ...[1, 29, 30, 31, 60, 62, 64, 128, 240, 253].flatMap((bit) => [(1n << BigInt(bit)) - 1n, 1n << BigInt(bit)]),
];
const AT = RESERVED_BYTES;

for (const name of KERNEL_NAMES) {
  describe(`divsteps inversion in ${name}`, () => {
    let kernels: Kernels;
    let view: DataView;
    before(async () => {
      kernels = await testKernels(name, 1 << 20);
      view = new DataView(kernels.memory.buffer);
    });
    const put = (at: number, x: bigint): void => {
      for (let w = 0; w < 4; w++) view.setBigUint64(at + 8 * w, BigInt.asUintN(64, x >> BigInt(64 * w)), true);
    };
    const take = (at: number): bigint =>
      [3, 2, 1, 0].reduce((x, w) => (x << 64n) | view.getBigUint64(at + 8 * w, true), 0n);

    it('fq_invert_words replaces a nonzero value with its modular inverse, which is below twice the modulus', () => {
      const random = new SeededRandom(30);
      for (const x of [...EDGES, ...Array.from({ length: 1000 }, () => 1n + random.bigintBelow(Q - 1n))]) {
        put(AT, x);
        assert.equal(kernels.exports.fq_invert_words(AT), 0);
        const inverse = take(AT);
        assert.ok(inverse < 2n * Q);
        assert.equal(inverse % Q, Fq.inverse(x), `inverse of ${x}`);
      }
    });

    it('fq_invert_words returns the failure status 1 for a zero input and leaves the input unchanged', () => {
      put(AT, 0n);
      assert.equal(kernels.exports.fq_invert_words(AT), 1);
      assert.equal(take(AT), 0n);
    });

    it('fq_inverse_all inverts the field element in every SIMD lane, and fails if any lane holds zero', () => {
      const { exports, lanes } = kernels;
      const [words, x, z, work] = [AT, AT + 4096, AT + 8192, AT + 12_288];
      const inverses = (values: readonly bigint[]): bigint[] | undefined => {
        values.forEach((value, lane) => {
          put(words + 32 * lane, value);
        });
        exports.fq_read(x, words, 32, kernels.element('fq_plain'));
        if (exports.fq_inverse_all(z, x, work) !== 0) return undefined;
        exports.fq_write(words, 32, z);
        return values.map((_, lane) => take(words + 32 * lane));
      };
      for (let i = 0; i + lanes <= EDGES.length; i++) {
        const values = EDGES.slice(i, i + lanes);
        assert.deepEqual(inverses(values), values.map(Fq.inverse));
        assert.equal(inverses(values.map((value, lane) => (lane === i % lanes ? 0n : value))), undefined);
      }
    });
  });
}
