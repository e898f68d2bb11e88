/** Compares WitnessCalculator with snarkjs and with the witness_calculator.js of several circom releases. */
import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { inspect } from 'node:util';
import binaryen from 'binaryen';
import { R } from '../../../src/common/index.ts';
import { encodeWtns, witnessValue } from '../../../src/prover/formats/index.ts';
import type { CircuitInput } from '../../../src/prover/types.ts';
import { deriveBinding } from '../../../src/prover/validation/binding.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { cloneableInput } from '../../../src/prover/witness/input.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { fc } from '../../support/fast-check.ts';
import { scaled } from '../../support/scale.ts';
import { snarkjsWtns } from '../../support/snarkjs-oracle.ts';
import { assertPublicInputs, COMPILERS, type Compiled, compile } from './compilers.ts';

/** A circuit that fails an assertion for a = 987654321, a nested one for 987654323, and divides by zero for a = 987654322. */
const ARRAYS = `pragma circom 2.0.0;
template Main() { signal input a; signal input m[2][2]; signal output out; signal output quotient; log(a);
  assert(a != 987654321);
  out <== a * m[0][1]; quotient <-- 1 \\ (a - 987654322);
  component outer = Outer(); outer.x <== a; }
template Outer() { signal input x; component inner = Inner_2(); inner.x <== x; }
template Inner_2() { signal input x; log(-x); assert(x != 987654323); }
component main {public [a, m]} = Main();`;

const BUSES = `pragma circom 2.2.0;
bus Point() { signal x; signal y[2]; }
bus Shape() { Point() corners[2]; signal id; }
template Main() { input Shape() shape; input Point() grid[2][1]; signal input none[0];
  signal output out <== shape.id * grid[1][0].x; }
component main {public [shape, grid]} = Main();`;

/** A number object like those of bn.js. It has own properties and a `toString` method that returns decimal digits. */
class BigNumber {
  readonly hex: string;
  constructor(value: bigint) {
    this.hex = `0x${value.toString(16)}`;
  }
  toString(): string {
    return BigInt(this.hex).toString();
  }
}

const natural = fc.oneof(fc.bigInt(0n, 9n), fc.bigInt(0n, R - 1n), fc.constantFrom(2n ** 31n, 2n ** 32n, R - 1n));
const text = fc.oneof(
  natural.chain((n) =>
    fc.constantFrom(
      `${n}`,
      `-${n}`,
      `+${n}`,
      `00${n}`,
      ` \t${n}\n`,
      `0x${n.toString(16)}`,
      `0X0${n.toString(16).toUpperCase()}`,
      `0b${n.toString(2)}`,
      `0o${n.toString(8)}`,
    ),
  ),
  fc.constantFrom('', ' ', '-0'),
);
const numberObject = natural.chain((n) =>
  fc.constantFrom<unknown>(
    new BigNumber(n),
    Object(n),
    Object(`${n}`),
    { valueOf: () => n },
    { [Symbol.toPrimitive]: () => `${n}` },
    Buffer.from(`${n}`),
    Uint8Array.of(Number(n % 256n)),
  ),
);
const malformed = fc.constantFrom(null, undefined, 1.5, Number.NaN, '1e3', '1.0', '-0x1', '1n', '1_0', 'true', [], {});
const primitives = [text, fc.bigInt(1n - R, R - 1n), fc.maxSafeInteger(), fc.boolean()];
const mixed = fc.oneof(...primitives, numberObject);
/** Chooses the kind of the values in one input. circom 2.2 accepts only arrays whose elements have the same type. */
const valueKind = fc.constantFrom<fc.Arbitrary<unknown>>(
  ...primitives,
  numberObject,
  mixed,
  fc.oneof({ arbitrary: mixed, weight: 5 }, malformed),
);

const arrayInputs = valueKind.chain((value) =>
  fc.tuple(value, value, value, value, value).chain(([a, b, c, d, e]) =>
    fc.constantFrom<unknown>(
      {
        a,
        m: [
          [b, c],
          [d, e],
        ],
      },
      { m: [b, c, d, e], a: [[a]] },
      { a, m: [[], [b, [c, d]], e], unknown: [] },
      { a, m: [b, c, d] },
    ),
  ),
);

const busInputs = valueKind.chain((value) =>
  fc.array(value, { minLength: 13, maxLength: 13 }).chain((values) => {
    const [p, q, s, t] = [0, 3, 7, 10].map((i) => ({ y: values.slice(i + 1, i + 3), x: values[i] }));
    const [id, grid] = [values[6], values.slice(7)];
    return fc.constantFrom<unknown>(
      { shape: { id, corners: [p, q] }, grid: [[s], [t]], none: [] },
      { shape: values.slice(0, 7), grid },
      { shape: { corners: [p, q], id }, grid, unknown: {} },
      { 'shape.id': id, 'shape.corners[1]': q, 'shape.corners[0].x': p?.x, 'shape.corners[0].y': p?.y, grid },
      { shape: { corners: [p, q] }, grid },
    );
  }),
);

type Oracle = (input: unknown) => Promise<Uint8Array>;

/** Asserts that zkraft computes the same .wtns file as each oracle, for every input that the oracle accepts. */
async function assertAgreement(wasm: Uint8Array, inputs: fc.Arbitrary<unknown>, generated?: Oracle): Promise<void> {
  const calculator = new WitnessCalculator(wasm);
  const oracles: Oracle[] = [(input) => snarkjsWtns(wasm, input), ...(generated ? [generated] : [])];
  for (const oracle of oracles) {
    const property = fc.asyncProperty(inputs, async (input) => {
      const expected = await oracle(input).catch(() => undefined);
      // fast-check counts only the accepted inputs, and fails if the oracle accepts too few.
      fc.pre(expected !== undefined);
      const sent = structuredClone(cloneableInput(input as CircuitInput));
      assert.deepEqual(Buffer.from(encodeWtns(calculator.run(sent))), Buffer.from(expected));
    });
    await fc.assert(property, { numRuns: scaled(30, 120) });
  }
}

const GOOD = { a: 6, m: [0, 7, 0, 0] };

for (const [release, compiler] of Object.entries(COMPILERS)) {
  describe(`a witness calculator of circom ${release}`, () => {
    let compiled: Compiled;
    before(async () => {
      compiled = await compile(compiler, ARRAYS);
    });

    it('zkraft computes the same witness as the reference calculators for inputs with random number formats and array shapes', async (t) => {
      for (const method of ['log', 'error'] as const) t.mock.method(console, method, () => {});
      // The JavaScript of circom 2.0.3 corrupts negative values, so only snarkjs is a reference for that release.
      await assertAgreement(compiled.wasm, arrayInputs, release === '2.0.3' ? undefined : compiled.generated);
    });

    it("the positions of the public inputs agree with circom's symbol file", () => {
      assertPublicInputs(compiled, ['m', 'a']);
    });

    it('WitnessCalculator reports bad input as invalid_input or unsatisfied_constraint, without quoting input values', () => {
      const calculator = new WitnessCalculator(compiled.wasm);
      for (const [input, code, message] of [
        [{ ...GOOD, a: 987654321 }, 'unsatisfied_constraint', /template Main, line 3/],
        [{ ...GOOD, a: 987654322 }, 'unsatisfied_constraint', /divides by zero/],
        [{ ...GOOD, a: '98765432x' }, 'invalid_input', /^a is not an integer/],
        [{ m: GOOD.m, b: 98765432 }, 'invalid_input', /^b is not an input/],
        [{ a: 98765432 }, 'invalid_input', /missing/],
        [{ a: [98765432, 0, 7, 0, 0] }, 'invalid_input', /^a has 5 values; the circuit expects 1/],
      ] as const) {
        assert.throws(
          () => calculator.run(input),
          (error) => isCodedError(code, message)(error) && !inspect(error).includes('98765432'),
        );
      }
    });

    it('a failed constraint has the chain of templates and the log() output that snarkjs reports', async (t) => {
      t.mock.method(console, 'error', () => {});
      const printed = t.mock.method(console, 'log', () => {});
      const input = { ...GOOD, a: 987654323 };
      const reference = await snarkjsWtns(compiled.wasm, input).then(() => assert.fail(), String);
      const chain = Array.from(reference.matchAll(/template (\w+)_\d+ line: (\d+)/g), (m) => `${m[1]}, line ${m[2]}`);
      // A calculator of circom 2.0.3 stops in the innermost template, and snarkjs reports no location for it.
      const hasCallers = release !== '2.0.3';
      assert.deepEqual(chain, hasCallers ? ['Inner_2, line 7', 'Outer, line 6', 'Main, line 5'] : []);
      const callers = hasCallers ? ` (called from ${chain[1]}; ${chain[2]})` : '';
      let log = '';
      const onLog = (text: string): void => {
        log += text;
      };
      assert.throws(() => new WitnessCalculator(compiled.wasm).run(input, { onLog }), {
        message: `the inputs do not satisfy the circuit: the constraint in template Inner_2, line 7, fails${callers}`,
      });
      assert.equal(log, `987654323\n${R - 987654323n}\n`);
      assert.equal(log, printed.mock.calls.map((call) => `${call.arguments[0]}\n`).join(''));
    });

    it('WitnessCalculator detects a missing or extra input value without getInputSize, which circom 2.0.1 does not export', () => {
      const wasm = Buffer.from(compiled.wasm);
      wasm.write('x', wasm.indexOf('getInputSize'));
      const calculator = new WitnessCalculator(wasm);
      assert.equal(witnessValue(calculator.run(GOOD), 1), 42n);
      assert.throws(() => calculator.run({ a: 6 }), isCodedError('invalid_input', /missing/));
      assert.throws(() => calculator.run({ a: 6, m: [1, 2, 3, 4, 5] }), isCodedError('invalid_input'));
    });
  });
}

describe('a witness calculator with buses', () => {
  const flat = { shape: [0, 0, 0, 0, 0, 0, 6], grid: [0, 0, 0, 7, 0, 0] };
  let compiled: Compiled;
  before(async () => {
    compiled = await compile('circom2', BUSES);
  });

  it('zkraft computes the same witness as snarkjs and circom for bus inputs in randomly chosen formats', async () => {
    await assertAgreement(compiled.wasm, busInputs, compiled.generated);
  });

  it('if two input names refer to the same signal and another signal is omitted, WitnessCalculator does not reuse the previous value of the omitted signal', () => {
    const calculator = new WitnessCalculator(compiled.wasm);
    assert.equal(witnessValue(calculator.run(flat), 1), 42n);
    const point = { x: 0, y: [0, 0] };
    const withoutId = { shape: { corners: [point, point] }, 'grid[0][0].x': 0, grid: flat.grid };
    assert.equal(witnessValue(calculator.run(withoutId), 1), 0n);
  });

  it("the positions of public buses and their fields agree with circom's symbol file", () => {
    assertPublicInputs(compiled, ['grid', 'shape'], ['shape.id', 'shape.corners[1].y', 'grid[1][0].x']);
  });

  it('deriveBinding rejects a wrong list of public inputs, and requires a list if the input table is unreadable', () => {
    const calculator = new WitnessCalculator(compiled.wasm);
    const rejects = (names: string[] | undefined, message: RegExp): void =>
      assert.throws(
        () => deriveBinding(calculator, 14, { publicInputNames: names }),
        isCodedError('invalid_request', message),
      );
    rejects(['grid'], /omits the input at public signal 1;/);
    for (const isReadable of [true, false]) {
      if (!isReadable) calculator.inputs = () => undefined;
      rejects(['shape'], /omits the input at public signal 8;/);
      rejects(['shape', 'grid', 'out'], /"out", which is not a public input/);
      rejects(['shape', 'grid', 'shape.id'], /signal 7 twice/);
    }
    rejects(undefined, /is required/);
  });

  it('WitnessCalculator provides the import printDebug, which circom 2.2.0 requires', () => {
    const module = binaryen.readBinary(compiled.wasm);
    module.addFunctionImport('printDebug', 'runtime', 'printDebug', binaryen.i32, binaryen.none);
    assert.equal(witnessValue(new WitnessCalculator(module.emitBinary()).run(flat), 1), 42n);
  });
});

describe('unsupported witness calculators', () => {
  for (const prime of scaled(['bls12381'], ['bls12381', 'goldilocks'])) {
    it(`the error for a calculator compiled with --prime ${prime} names that field`, async () => {
      const { wasm } = await compile('circom2-v2.1', ARRAYS, '--prime', prime);
      assert.throws(
        () => new WitnessCalculator(wasm),
        isCodedError('circuit_wasm_invalid', new RegExp(`${prime}.*--prime bn128`)),
      );
    });
  }

  it('the error for a module with the interface of circom 1 recommends --wtns', () => {
    const module = binaryen.parseText('(module (import "env" "memory" (memory 1)) (func (export "getPWitness")))');
    assert.throws(
      () => new WitnessCalculator(module.emitBinary()),
      isCodedError('circuit_wasm_outdated', /circom 1.*--wtns/),
    );
  });
});
