/** Runs handwritten WebAssembly modules that imitate a witness calculator and try to exceed the resource limits. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { it } from 'node:test';
import binaryen from 'binaryen';
import { R, toBytesBE, type ZkraftError } from '../../../src/common/index.ts';
import { witnessValue } from '../../../src/prover/formats/index.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { withDeadline } from '../../../src/prover/witness/node-host.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile } from '../../support/compiled-circuits.ts';

const LIMITS = { memoryBytes: 4 * 65_536, timeoutMs: 600_000 };
const PRIME = Buffer.from(toBytesBE(R).reverse()).toString('hex').replace(/../g, '\\$&');
const LOOP = '(loop $forever (br $forever))';

/** Assembles a calculator. Each option is WebAssembly text for the corresponding part of the module. */
function assemble({ declarations = '', memory = '1', getter = '', compute = '', getWitness = '', message = '' }) {
  const module = binaryen.parseText(`(module
    (import "runtime" "exceptionHandler" (func $raise (param i32))) ${declarations}
    (memory (export "memory") ${memory}) (data (i32.const 0) "${PRIME}") (data (i32.const 101) "${message}")
    (global $at (mut i32) (i32.const 100))
    (func (export "getVersion") (result i32) ${getter} (i32.const 2))
    (func (export "getSharedRWMemoryStart") (result i32) (i32.const 0))
    (func (export "getFieldNumLen32") (result i32) (i32.const 8))
    (func (export "getWitnessSize") (export "getInputSize") (result i32) (i32.const 1))
    (func (export "init") (export "getRawPrime"))
    (func (export "setInputSignal") ${compute})
    (func (export "getWitness") ${getWitness})
    (func (export "getMessageChar") (result i32)
      (global.set $at (i32.add (global.get $at) (i32.const 1))) (i32.load8_u (global.get $at))))`);
  module.setFeatures(binaryen.Features.GC | binaryen.Features.ReferenceTypes);
  return module.emitBinary();
}

const run = (parts: Parameters<typeof assemble>[0], limits = LIMITS) =>
  new WitnessCalculator(assemble(parts), limits).run({ a: 1 });

it('the deadline stops a loop in any exported function, even inside an exception handler, and the thread remains usable', () => {
  const caught = `(loop $retry (try (do ${LOOP}) (catch_all)) (br $retry))`;
  for (const parts of [{ getter: LOOP }, { compute: LOOP }, { getWitness: LOOP }, { compute: caught }]) {
    assert.throws(() => run(parts, { ...LIMITS, timeoutMs: 50 }), isCodedError('witness_timeout'));
  }
  assert.equal(run({}).wires, 1);
});

it('a calculator that got almost no CPU time is not blamed for its timeout', {
  skip: process.platform !== 'linux',
}, () => {
  const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  assert.throws(() => withDeadline(2_000, block), isCodedError('prover_timeout', /more CPU time/));
});

it('a calculator is not blamed if the host refuses memory below its limit', {
  skip: process.platform !== 'linux',
}, () => {
  const compute = '(if (i32.eq (memory.grow (i32.const 40000)) (i32.const -1)) (then (call $raise (i32.const 5))))';
  const script = `import('${new URL('../../../src/prover/witness/index.js', import.meta.url)}').then(({ WitnessCalculator }) =>
    new WitnessCalculator(Uint8Array.of(${assemble({ compute })}), { memoryBytes: 3e9, timeoutMs: 1e6 }).run({ a: 1 }))`;
  const { stderr } = spawnSync('sh', ['-c', 'ulimit -d 2000000 && exec "$@"', 'sh', process.execPath, '-e', script]);
  assert.match(String(stderr), /ulimit -d.*code: 'out_of_memory'/s);
});

it('Bun, which cannot enforce a deadline, refuses limits', (t) => {
  process.versions.bun = '1.5.0';
  t.after(() => delete process.versions.bun);
  assert.throws(() => withDeadline(1, () => assert.fail()), isCodedError('backend_unavailable', /Bun/));
});

it('a calculator can grow its memory up to the limit but no further, and cannot grow its WebAssembly table [mutant:calculator-memory-unbounded]', () => {
  const orRaise = (grow: string): string => `(if (i32.eq ${grow} (i32.const -1)) (then (call $raise (i32.const 5))))`;
  assert.equal(run({ compute: orRaise('(memory.grow (i32.const 3))') }).wires, 1);
  for (const parts of [
    { compute: orRaise('(memory.grow (i32.const 4))') },
    { memory: '1 100', compute: orRaise('(memory.grow (i32.const 4))') },
    { memory: '5' },
    {
      declarations: '(table $t 1 funcref)',
      compute: orRaise('(table.grow $t (table.get $t (i32.const 0)) (i32.const 1))'),
    },
  ]) {
    assert.throws(() => run(parts), isCodedError('witness_memory_exceeded'));
  }
});

it('a large instance is freed when its run succeeds, fails or times out [mutant:calculator-instances-kept]', () => {
  const memoryBytes = 2 ** 27;
  const touchPages = `(local $at i32) (loop $next (local.set $at (i32.add (local.get $at) (i32.const 4096)))
    (i32.store (local.get $at) (i32.const 1)) (br_if $next (i32.lt_u (local.get $at) (i32.const ${memoryBytes - 4096}))))`;
  const outcomes: ZkraftError[] = [];
  for (const ending of ['', '(call $raise (i32.const 4))', '(unreachable)', LOOP]) {
    const wasm = assemble({ memory: `${memoryBytes / 65_536}`, compute: `${touchPages} ${ending}` });
    const calculator = new WitnessCalculator(wasm, { memoryBytes, timeoutMs: ending === LOOP ? 1_000 : 600_000 });
    const before = process.memoryUsage.rss();
    try {
      calculator.run({ a: 1 });
    } catch (error) {
      // A batch keeps its errors until the end of a slice.
      outcomes.push(error as ZkraftError);
    }
    assert.ok(process.memoryUsage.rss() - before < memoryBytes / 2, `the instance was kept after "${ending}"`);
  }
  assert.deepEqual(
    outcomes.map(({ code }) => code),
    ['unsatisfied_constraint', 'circuit_wasm_invalid', 'witness_timeout'],
  );
});

it('a calculator module is rejected if it declares a WebAssembly feature that circom never generates', () => {
  for (const [parts, message] of [
    [{ declarations: '(func $start) (start $start)' }, /start function/],
    [{ declarations: '(memory $second 1)' }, /several memories/],
    [{ declarations: '(table 1000000 funcref)' }, /table of more than/],
    [{ declarations: '(tag $exception)' }, /section with ID 13/],
    [{ declarations: '(type $a (array i8))', compute: '(drop (array.new_default $a (i32.const 9)))' }, /a type other/],
    [{ memory: '1 1 shared' }, /shared/],
  ] as const) {
    assert.throws(() => run(parts), isCodedError('circuit_wasm_invalid', message));
  }
});

it('a calculator whose export `memory` is a function is rejected with circuit_wasm_invalid', () => {
  const wasm = Buffer.from(assemble({}));
  wasm.set([0, 1], wasm.indexOf('memory') + 'memory'.length);
  assert.throws(() => new WitnessCalculator(wasm, LIMITS), isCodedError('circuit_wasm_invalid', /not export memory/));
});

it('a calculator fails with circuit_wasm_invalid if it returns a witness value outside the field', () => {
  const getWitness = '(i32.store (i32.const 28) (i32.const -1))';
  assert.throws(() => run({ getWitness }), isCodedError('circuit_wasm_invalid', /not a field element/));
});

it('a calculator error quotes only short, printable text from the WebAssembly module', () => {
  const fail = (message: string) => () => run({ message, compute: '(call $raise (i32.const 4))' });
  assert.throws(fail(`template ${'T'.repeat(900)} line: 5`), /template T{64}, line 5, fails$/);
  assert.throws(fail('template \\1b[31m line: 5'), /satisfy the circuit$/);
  assert.throws(fail(`template T line: ${'9'.repeat(77)}`), /satisfy the circuit$/);
  assert.throws(
    () => run({ declarations: `(import "\\1b" "${'x'.repeat(900)}" (func))` }),
    /imports \?\.x{1,300}; use /,
  );
});

it('a run that reuses a memory sees neither the values nor the growth of an earlier run [mutant:calculator-memory-not-wiped]', async () => {
  const { wasm } = await cachedCompile({
    text: `pragma circom 2.0.0;
function deep(n) { var frame[1000]; if (n == 0) { return 0; } return frame[0] + deep(n - 1); }
template T() { signal input secret; signal input depth; signal output out;
  if (secret != 0) { out <-- secret + deep(depth); }
  assert(secret != 13); }
component main = T();`,
  });
  const calculator = new WitnessCalculator(wasm, { ...LIMITS, memoryBytes: 2 ** 24 });
  assert.ok(calculator.isRewritten);
  const output = (secret: bigint, depth = 0): bigint => witnessValue(calculator.run({ secret, depth }), 1);
  assert.deepEqual([output(R - 1n), output(0n)], [R - 1n, 0n]);
  assert.throws(() => output(13n), isCodedError('unsatisfied_constraint'));
  assert.equal(output(0n), 0n);
  const initialBytes = calculator.memoryBytes;
  output(1n, 100);
  assert.ok(calculator.memoryBytes > initialBytes);
  assert.equal(new WitnessCalculator(wasm, { ...LIMITS, memoryBytes: 2 ** 24 }).memoryBytes, initialBytes);
});
