import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import type { Hash2 } from '../../../src/prover/bn254/index.ts';
import { poseidon2Reference } from '../../../src/prover/bn254/index.ts';
import { merkleInput } from '../../../src/prover/circuits/merkle/index.ts';
import { encodeWtns, parseWtns, witnessValue } from '../../../src/prover/formats/index.ts';
import type { CircuitInput } from '../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, merkleSource } from '../../support/compiled-circuits.ts';
import { SmallMerkleTree } from '../../support/small-tree.ts';
import { closeSnarkjs, snarkjsWtns } from '../../support/snarkjs-oracle.ts';

/** A circuit with two scalar inputs and a matrix input. The circuit logs private values and requires a = 3. */
const LOGGING_CIRCUIT = `pragma circom 2.1.6;
template Grid() { signal input grid[2][3]; signal output sum; var s = 0;
  for (var i = 0; i < 2; i++) { for (var j = 0; j < 3; j++) { s += grid[i][j]; } } sum <== s; }
template Main() { signal input a; signal input b; signal input grid[2][3]; signal output out; signal output total;
  log("secret", a, b); a === 3; out <== a * b; total <== Grid()(grid); }
component main {public [b]} = Main();`;

const GRID = [
  ['1', '2', '3'],
  ['4', '5', '6'],
];
const GOOD: CircuitInput = { a: '3', b: '0x0a', grid: GRID };

let loggingWasm: Uint8Array;
let merkle: Uint8Array;
let hash: Hash2;

before(async () => {
  hash = poseidon2Reference;
  loggingWasm = (await cachedCompile({ text: LOGGING_CIRCUIT })).wasm;
  merkle = (await cachedCompile(merkleSource(4))).wasm;
});
after(closeSnarkjs);

describe('WitnessCalculator', () => {
  it('WitnessCalculator produces the same .wtns bytes as snarkjs', async () => {
    assert.deepEqual(
      Buffer.from(encodeWtns(new WitnessCalculator(loggingWasm).run(GOOD))),
      Buffer.from(await snarkjsWtns(loggingWasm, GOOD)),
    );
    const tree = new SmallMerkleTree(hash, [5n, R - 1n, 7n], 4);
    const calculator = new WitnessCalculator(merkle);
    for (const leafIndex of [0, 1, 2]) {
      const leaf = [5n, R - 1n, 7n][leafIndex] as bigint;
      const input = merkleInput({ leaf, leafIndex, externalHash: 2n ** 200n, path: tree.path(leafIndex) });
      assert.deepEqual(Buffer.from(encodeWtns(calculator.run(input))), Buffer.from(await snarkjsWtns(merkle, input)));
    }
  });

  it('WitnessCalculator produces a witness that parseWtns accepts', () => {
    const witness = new WitnessCalculator(loggingWasm).run(GOOD);
    const parsed = parseWtns(encodeWtns(witness));
    assert.equal(parsed.wires, witness.wires);
    assert.deepEqual(
      [1, 2, 3].map((wire) => witnessValue(parsed, wire)),
      [30n, 21n, 10n],
    );
  });

  it('a reused WitnessCalculator gives the same witness as a new instance, even after successful and failed runs', () => {
    const calculator = new WitnessCalculator(loggingWasm);
    const first = encodeWtns(calculator.run(GOOD));
    assert.throws(() => calculator.run({ ...GOOD, a: '4' }), isCodedError('unsatisfied_constraint'));
    const other = calculator.run({ ...GOOD, b: '11' });
    assert.equal(witnessValue(other, 1), 33n);
    assert.deepEqual(calculator.run(GOOD).values, parseWtns(first).values);
    assert.deepEqual(new WitnessCalculator(loggingWasm).run(GOOD).values, parseWtns(first).values);
  });

  it('ten WitnessCalculator instances together add less than 400 MiB of resident memory', () => {
    const before = process.memoryUsage().rss;
    const programs = Array.from({ length: 10 }, () => new WitnessCalculator(loggingWasm));
    for (const calculator of programs) calculator.run(GOOD);
    const grownMiB = (process.memoryUsage().rss - before) / 2 ** 20;
    assert.ok(grownMiB < 400, `ten calculators used ${grownMiB} MiB`);
  });
});

describe('witness calculator inputs', () => {
  const assertRejected = (input: unknown, message: RegExp): void => {
    assert.throws(
      () => new WitnessCalculator(loggingWasm).run(input as CircuitInput),
      isCodedError('invalid_input', message),
    );
  };

  it('WitnessCalculator does not quote a malformed input value in its error message', () => {
    for (const secret of ['123456789n', '123456789.0', 'x'.repeat(90)]) {
      assert.throws(
        () => new WitnessCalculator(loggingWasm).run({ ...GOOD, a: secret }),
        (error: Error) => /^a is not an integer/.test(error.message) && !/123456789|xx/.test(error.message),
      );
    }
  });

  it('WitnessCalculator rejects input in which a signal is unknown, missing or of the wrong length', () => {
    assertRejected({ ...GOOD, c: '1' }, /^c is not an input/);
    assertRejected({ ...GOOD, 'main.a': '1' }, /^main\.a is not an input/);
    assertRejected({ a: '3', b: '1' }, /a signal is missing \(given: a, b\)/);
    assertRejected({}, /a signal is missing/);
    assertRejected({ ...GOOD, a: ['3', '4'] }, /^a has 2 values/);
    assertRejected({ ...GOOD, a: [] }, /^a has 0 values/);
    assertRejected({ ...GOOD, grid: GRID.slice(1) }, /^grid has 3 values; the circuit expects 6/);
    assertRejected({ ...GOOD, grid: [...GRID, ...GRID] }, /^grid has 12 values/);
    let deep: unknown = '3';
    for (let i = 0; i < 1000; i++) deep = [deep];
    assertRejected({ ...GOOD, a: deep }, /^a\[0\] is not an integer/);
    const cyclic: unknown[] = [];
    cyclic.push(cyclic, cyclic);
    assertRejected({ ...GOOD, a: cyclic }, /^a\[0\] is not an integer/);
    for (const none of [null, [], 'a', 3]) assertRejected(none, /object that maps signal names/);
  });

  it('WitnessCalculator rejects non-integers, unsafe integers and values whose magnitude is at least the field modulus', () => {
    for (const a of [R.toString(), `0x${R.toString(16)}`, -R, '3.0', 'x', 'NaN', '1e3']) {
      assertRejected({ ...GOOD, a }, /^a (is|has a magnitude) /);
    }
    for (const a of [null, undefined, Symbol(), { valueOf: () => 2 ** 53 }, 3.5, 2 ** 53, Number.NaN])
      assertRejected({ ...GOOD, a }, /^a (is|has a magnitude) /);
    assertRejected({ ...GOOD, grid: [GRID[0], ['4', R.toString(), '6']] }, /^grid\[4\] has a magnitude/);
  });

  it('WitnessCalculator accepts decimal strings, hex strings and safe integers, and both flat and nested arrays', () => {
    const calculator = new WitnessCalculator(loggingWasm);
    const same = calculator.run(GOOD).values;
    assert.deepEqual(calculator.run({ ...GOOD, grid: GRID.flat() }).values, same);
    assert.deepEqual(calculator.run({ ...GOOD, a: 3, b: 10 } as unknown as CircuitInput).values, same);
    assert.equal(witnessValue(calculator.run({ ...GOOD, b: (R - 1n).toString() }), 1), R - 3n);
  });
});

describe('a failed constraint', () => {
  it('the error for a failed constraint names the circom template and line, but does not include the input value', () => {
    const message = /in template Main, line 5, fails$/;
    const calculator = new WitnessCalculator(loggingWasm);
    assert.throws(() => calculator.run({ ...GOOD, a: '123456789' }), isCodedError('unsatisfied_constraint', message));
    assert.throws(
      () => calculator.run({ ...GOOD, a: '123456789' }),
      (thrown: Error) => !/123456789/.test(`${thrown.message} ${thrown.stack}`),
    );
  });
});

describe('circuit log output', () => {
  it("the output of a circuit's log() calls is not written to stdout or stderr [mutant:witness-logged]", (test) => {
    const written: string[] = [];
    for (const stream of [process.stdout, process.stderr]) {
      test.mock.method(stream, 'write', (chunk: unknown) => {
        written.push(String(chunk));
        return true;
      });
    }
    new WitnessCalculator(loggingWasm).run(GOOD);
    test.mock.restoreAll();
    assert.ok(!written.join('').includes('secret'), written.join(''));
  });
});

describe('witness calculator validation', () => {
  const assertInvalid = (wasm: Uint8Array, message?: RegExp): void => {
    assert.throws(() => new WitnessCalculator(wasm), isCodedError('circuit_wasm_invalid', message));
  };

  it('WitnessCalculator rejects empty, truncated and non-WebAssembly files', () => {
    assertInvalid(new Uint8Array());
    assertInvalid(new TextEncoder().encode('(module)'));
    for (const part of [0.001, 0.1, 0.5, 0.9, 0.999])
      assertInvalid(loggingWasm.subarray(0, Math.floor(loggingWasm.length * part)));
    assertInvalid(loggingWasm.subarray(0, loggingWasm.length - 1), /; use a complete, unchanged copy of the \.wasm/);
  });

  it('WitnessCalculator rejects modules with missing exports or unexpected imports', () => {
    const empty = Uint8Array.of(0, 0x61, 0x73, 0x6d, 1, 0, 0, 0);
    assertInvalid(empty, /does not export getVersion/);
    // (module (import "env" "system" (func)))
    const importing = [2, 14, 1, 3, 0x65, 0x6e, 0x76, 6, 0x73, 0x79, 0x73, 0x74, 0x65, 0x6d, 0, 0];
    assertInvalid(Uint8Array.from([...empty, 1, 4, 1, 0x60, 0, 0, ...importing]), /imports env\.system/);
  });

  it('WitnessCalculator rejects a module that uses a different field modulus', () => {
    // Change every copy of the field modulus r, which the module stores in little-endian form.
    const bytes = Buffer.from(loggingWasm);
    const r = Buffer.from(R.toString(16).padStart(64, '0'), 'hex').reverse();
    let at = bytes.indexOf(r);
    assert.ok(at > 0);
    for (; at >= 0; at = bytes.indexOf(r, at + 1)) bytes[at] = (bytes[at] as number) ^ 2;
    assertInvalid(bytes, /different prime/);
  });
});
