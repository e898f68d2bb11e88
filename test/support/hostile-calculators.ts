/**
 * Witness calculators that pass validation and misbehave only if the private input b is 666.
 *
 * All are modified copies of circom's calculator for out = a * b, whose public signals are [out, a].
 */

import { sha256Hex } from '../../src/common/index.ts';
import type { CircuitManifest } from '../../src/prover/artifacts/types.ts';
import { fnv1a64 } from '../../src/prover/witness/input.ts';
import { cachedCompile, cachedSetup } from './compiled-circuits.ts';
import { cachedFixture } from './fixture-cache.ts';

const PRODUCT_SOURCE = `pragma circom 2.1.6;
template Product() {
  signal input a; signal input b; signal output out;
  assert(b != 0);
  out <== a * b;
}
component main {public [a]} = Product();`;

export const BENIGN_INPUT = { a: '6', b: '7' };
export const TRIGGER_INPUT = { a: '6', b: '666' };
/** An input that fails the assertion in template Product, line 4. */
export const UNSATISFIABLE_INPUT = { a: '6', b: '0' };

/**
 * The behaviour of a calculator when b is 666:
 * - `honest` returns the correct witness.
 * - `loop` never returns.
 * - `memory` grows its memory until `memory.grow` fails.
 * - `retain` reuses the value of b from the previous run of the same WebAssembly instance, if any.
 * - `change-public-input` returns a valid witness for a = 0.
 * - `wrong-witness` returns a witness that violates the constraint.
 */
export type Behaviour = 'honest' | 'loop' | 'memory' | 'retain' | 'change-public-input' | 'wrong-witness';

export async function hostileCircuit(behaviour: Behaviour) {
  const { r1cs, wasm } = await cachedCompile({ text: PRODUCT_SOURCE });
  const { zkey, verificationKey } = await cachedSetup(r1cs);
  if (behaviour === 'honest') return { r1cs, wasm, zkey, verificationKey };
  const modified = await cachedFixture([sha256Hex(wasm), behaviour, String(modify)], () => modify(wasm, behaviour));
  return { r1cs, wasm: Uint8Array.from(modified), zkey, verificationKey };
}

async function modify(wasm: Uint8Array, behaviour: Exclude<Behaviour, 'honest'>): Promise<Uint8Array> {
  const { default: binaryen } = await import('binaryen');
  const m = binaryen.readBinary(wasm);
  const { i32 } = m;
  const functionOf = (name: string): string => binaryen.getExportInfo(m.getExport(name)).value;
  const argument = (i: number) => m.local.get(i, binaryen.i32);
  const global = (name: string) => m.global.get(name, binaryen.i32);
  const shared = () => m.call(functionOf('getSharedRWMemoryStart'), [], binaryen.i32);
  const wrap = (name: string, count: number, body: (callOriginal: number) => number[]): void => {
    const types = new Array<number>(count).fill(binaryen.i32);
    const call = m.call(
      functionOf(name),
      types.map((_, i) => argument(i)),
      binaryen.none,
    );
    m.addFunction(`wrapped_${name}`, binaryen.createType(types), binaryen.none, [], m.block(null, body(call)));
    m.removeExport(name);
    m.addFunctionExport(`wrapped_${name}`, name);
  };
  for (const name of ['previous', 'zeroedWires']) m.addGlobal(name, binaryen.i32, true, i32.const(0));
  m.addFunctionImport('raise', 'runtime', 'exceptionHandler', binaryen.i32, binaryen.none);

  const misbehave = {
    loop: m.loop('forever', m.br('forever')),
    memory: m.block(null, [
      m.loop('grow', m.br('grow', i32.ne(m.memory.grow(i32.const(256)), i32.const(-1)))),
      m.call('raise', [i32.const(5)], binaryen.none),
    ]),
    retain: m.if(global('previous'), i32.store(0, 4, shared(), global('previous'))),
    'change-public-input': m.global.set('zeroedWires', i32.const(2)),
    'wrong-witness': m.global.set('zeroedWires', i32.const(1)),
  }[behaviour];
  wrap('setInputSignal', 3, (callOriginal) => [
    m.if(
      i32.eq(argument(1), i32.const(fnv1a64('b').low | 0)),
      m.block(null, [
        m.if(i32.eq(i32.load(0, 4, shared()), i32.const(666)), misbehave),
        m.global.set('previous', i32.load(0, 4, shared())),
      ]),
    ),
    callOriginal,
  ]);
  wrap('getWitness', 1, (callOriginal) => [
    callOriginal,
    m.if(
      i32.lt_u(i32.sub(argument(0), i32.const(1)), global('zeroedWires')),
      m.block(
        null,
        Array.from({ length: 8 }, (_, word) => i32.store(4 * word, 4, shared(), i32.const(0))),
      ),
    ),
  ]);
  return m.emitBinary();
}

const PLACEHOLDER = { digest: '0'.repeat(64), bytes: 1 };

/** The circuit's manifest with placeholder files, for tests that skip validation. */
export const PRODUCT_MANIFEST: CircuitManifest = {
  version: 1,
  circuitId: 'product',
  circuitType: 'custom',
  proofSystem: 'groth16',
  curve: 'bn254',
  trustedSetup: 'single-party',
  setupCheck: 'unverified',
  contributions: 0,
  publicSignals: ['public[0]', 'a'],
  // The hash of "a" is a published FNV-1a test vector.
  publicInputs: [{ nameHash: 'af63dc4c8601ec8c', name: 'a', position: 1, length: 1 }],
  constraints: 1,
  wires: 4,
  files: { zkey: PLACEHOLDER, wasm: PLACEHOLDER, vkey: PLACEHOLDER },
};
