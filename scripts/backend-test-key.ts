/** Generates the files of a worker's test proof (src/worker/tasks/test-proof.ts). Each run gives another, equally good key. */
import { writeFileSync } from 'node:fs';
import binaryen from 'binaryen';
import { R, toBytesBE } from '../src/common/index.ts';
import { compileCircuit, singlePartySetup } from '../src/prover/internal.ts';
import { WitnessCalculator } from '../src/prover/witness/index.ts';
import { TEST_FILES, TEST_INPUT } from '../src/worker/tasks/test-proof.ts';

const text = `pragma circom 2.1.6;
template Squares(n) {
  signal input x;
  signal s[n - 1];
  for (var i = 0; i < n - 1; i++) s[i] <== (i == 0 ? x : s[i - 1]) ** 2;
  signal output y <== s[n - 2] ** 2;
}
component main = Squares(100);`;

const { r1cs, wasm } = await compileCircuit({ text });
writeFileSync(TEST_FILES.zkey, (await singlePartySetup(r1cs, { threads: 0 })).zkey);

// circom's calculators contain GPL code, so the package has one with the same interface that stores the witness. Its
// memory holds elements of 32 bytes: the one that it shares with the host, the prime, and the wires.
const { wires, values } = new WitnessCalculator(wasm).run(TEST_INPUT);
const data = Buffer.concat([toBytesBE(R).reverse(), values]).toString('hex');
const calculator = binaryen.parseText(`(module
  (memory (export "memory") 1)
  (data (i32.const 32) "${data.replace(/../g, '\\$&')}")
  (func $share (param $element i32)
    (memory.copy (i32.const 0) (i32.mul (local.get $element) (i32.const 32)) (i32.const 32)))
  (func (export "getVersion") (result i32) (i32.const 2))
  (func (export "getSharedRWMemoryStart") (export "getMessageChar") (result i32) (i32.const 0))
  (func (export "getFieldNumLen32") (result i32) (i32.const 8))
  (func (export "getInputSize") (result i32) (i32.const 1))
  (func (export "getWitnessSize") (result i32) (i32.const ${wires}))
  (func (export "init") (export "setInputSignal"))
  (func (export "getRawPrime") (call $share (i32.const 1)))
  (func (export "getWitness") (param $wire i32) (call $share (i32.add (local.get $wire) (i32.const 2)))))`);
writeFileSync(TEST_FILES.wasm, calculator.emitBinary());
