/** Compares whole witnesses and failures with and without the rewrite, for generated and for altered calculators. */
import assert from 'node:assert/strict';
import { Hash } from 'node:crypto';
import { describe, it } from 'node:test';
import type { Terminal } from '../../../src/cli/framework/terminal.ts';
import { proverConfig } from '../../../src/cli/shared/proofs/local-prover.ts';
import { R, sha256Hex, toBytesBE } from '../../../src/common/index.ts';
import { groth16 } from '../../../src/prover/drop-in/index.ts';
import { createProver } from '../../../src/prover/index.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { rewriteCalculator } from '../../../src/prover/witness/rewrite.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { COMPILERS, compile } from './compilers.ts';
import {
  appending,
  dataSegments,
  functionBodies,
  functionIndexes,
  withChangedCode,
  withOverlapTraps,
  withSection,
} from './modules.ts';
import { bothWays, outcomeOf } from './outcomes.ts';
import { randomCircuit, randomInput } from './random-circuits.ts';

const LIMITS = { memoryBytes: 2 ** 23, timeoutMs: 600_000 };

Object.entries(COMPILERS).forEach(([release, compiler], position) => {
  it(`generated circuits compiled by circom ${release} give the same witnesses and failures with the rewrite`, async () => {
    const outcomes = new Set<string>();
    for (let i = 0; i < scaled(1, 12); i++) {
      const seed = SEED - 1 + position + i * Object.keys(COMPILERS).length;
      const random = new SeededRandom(seed);
      const { wasm } = await compile(compiler, randomCircuit(random), '--O0');
      const { isRewritten, outcome } = bothWays(wasm, seed % 2 === 0 ? undefined : LIMITS);
      assert.ok(isRewritten);
      const inputs = Array.from({ length: scaled(60, 150) }, () => randomInput(random));
      for (const input of inputs) outcomes.add(outcome(input));
      // The fuzzer of the routines relies on this: circom's code never lets these results overlap an operand.
      const guarded = new WitnessCalculator(withOverlapTraps(wasm, ['Fr_div', 'Fr_mod', 'Fr_pow', 'Fr_shl', 'Fr_shr']));
      for (const input of inputs.slice(0, 10)) assert.equal(outcomeOf(guarded, input), outcome(input));
    }
    assert.ok([...outcomes].filter((outcome) => outcome.startsWith('witness ')).length >= 20);
    for (const failure of [/template Operators, line \d+/, /divides by zero/, /out of bounds/]) {
      assert.match([...outcomes].join('\n'), failure);
    }
  });
});

describe('a calculator that keeps the names of the routines but changes them', async () => {
  const text = `pragma circom 2.0.0;
template T() { signal input a; signal input b; signal output out[5];
  out[0] <-- a + b; out[1] <-- a & b; out[2] <-- b << b; out[3] <-- a * b; out[4] <-- a < b; }
component main = T();`;
  const { wasm } = await cachedCompile({ text });
  const inputs = [3n, 2n ** 200n, R - 2n ** 100n].map((a) => ({ a, b: 9n }));
  const honest = inputs.map(bothWays(wasm).outcome);
  const indexes = functionIndexes(wasm);
  const callOf = (name: string): string => Buffer.of(0x10, indexes.get(name) ?? 0).toString('hex');
  const withData = (module: Uint8Array, address: number, bytes: Uint8Array): Buffer => {
    const copy = Buffer.from(module);
    dataSegments(copy)
      .find((segment) => segment.address === address)
      ?.bytes.set(bytes);
    return copy;
  };
  const littleEndian = (value: bigint): Uint8Array => toBytesBE(value).reverse();
  // The library keeps the bit length of the prime at 88, the prime at 608 and half the prime at 1920. The calculator
  // reports the copy of the prime at 1952.
  const changes: Record<string, () => Uint8Array | Promise<Uint8Array>> = {
    'an instruction of a routine': () => withChangedCode(wasm, 'Fr_add', '3402007c', '3402007d'),
    'an instruction of a callee': () => withChangedCode(wasm, 'Fr_rawbandl', '8337', '8437'),
    'the target of a call': () => withChangedCode(wasm, 'Fr_band', callOf('Fr_rawbandl'), callOf('Fr_rawborl')),
    'a constant': () => withData(wasm, 1920, littleEndian(R - 1n)),
    'a constant, through a later data segment': () =>
      withSection(wasm, 11, appending([Uint8Array.of(0, 0x41, 128 + 88, 0, 0x0b, 1, 8)])),
    'the prime in its data': () => withData(wasm, 608, littleEndian(R - 2n)),
    'the prime throughout, while it reports that of BN254': async () =>
      withData((await compile('circom2', text, '--prime', 'grumpkin')).wasm, 1952, littleEndian(R)),
  };
  for (const [part, change] of Object.entries(changes)) {
    it(`runs unchanged if it changes ${part}`, async () => {
      const { isRewritten, outcome } = bothWays(await change());
      assert.notDeepEqual(inputs.map(outcome), honest);
      assert.equal(isRewritten, false);
    });
  }

  it('is not recognized if one bit differs in any routine or constant of the library [mutant:rewrite-ignores-digest]', () => {
    const random = new SeededRandom(SEED);
    const copy = Buffer.from(wasm);
    const bodies = functionBodies(copy);
    const routines = [...indexes].flatMap(([name, index]) => (name.startsWith('Fr_') ? [bodies.get(index)] : []));
    const constants = dataSegments(copy).filter(({ address }) => address > 0 && address < 1984);
    assert.ok(routines.length > 80 && constants.length > 15);
    for (const part of [...routines, ...constants.map(({ bytes }) => bytes)] as Buffer[]) {
      for (let flips = scaled(1, 30); flips > 0; flips--) {
        const [at, bit] = [random.below(part.length), 1 << random.below(8)];
        part.writeUInt8(part.readUInt8(at) ^ bit, at);
        assert.ok(
          rewriteCalculator(copy, sha256Hex) === undefined,
          `bit ${bit} of byte ${part.byteOffset - copy.byteOffset + at}`,
        );
        part.writeUInt8(part.readUInt8(at) ^ bit, at);
      }
    }
    assert.ok(rewriteCalculator(copy, sha256Hex));
  });

  it('is not hashed once per routine if the routines share a huge type', (t) => {
    const update = t.mock.method(Hash.prototype, 'update');
    const type = Buffer.concat([Buffer.of(0x60, 0x80, 0x80, 1), Buffer.alloc(2 ** 14, 0x7f), Buffer.of(0)]);
    assert.equal(
      rewriteCalculator(
        withSection(wasm, 1, () => appending([type])(Buffer.of(0))),
        sha256Hex,
      ),
      undefined,
    );
    assert.equal(update.mock.callCount(), 0);
  });
});

it('the limits on time and memory stop a rewritten calculator', async () => {
  const { wasm } = await cachedCompile({
    text: `pragma circom 2.0.0;
function deep(n) { var frame[1000]; if (n == 0) { return 0; } return frame[n % 1000] + deep(n - 1); }
function count(n) { var i = 0; while (i != n) { i++; } return i; }
template T() { signal input depth; signal input steps; signal output out; out <-- deep(depth) + count(steps); }
component main = T();`,
  });
  const { isRewritten, outcome } = bothWays(wasm, LIMITS);
  assert.ok(isRewritten);
  assert.match(outcome({ depth: 500, steps: 0 }), /^witness_memory_exceeded/);
  assert.match(outcome({ depth: 100, steps: 100 }), /^witness /);
  assert.match(bothWays(wasm, { ...LIMITS, timeoutMs: 1_000 }).outcome({ depth: 0, steps: -1 }), /^witness_timeout/);
});

it('ZKRAFT_ZKP_REWRITE_CALCULATORS=false makes the prover of the CLI and the drop-in compile the calculator unchanged', async (t) => {
  const { wasm, r1cs } = await cachedCompile(SQUARE_CIRCUIT);
  const { zkey, verificationKey } = await cachedSetup(r1cs);
  const compiled = t.mock.method(WebAssembly, 'Module');
  const compilesOriginal = async (prove: () => Promise<unknown>): Promise<boolean> => {
    compiled.mock.resetCalls();
    await prove();
    return compiled.mock.calls.some(({ arguments: [bytes] }) => Buffer.from(wasm).equals(bytes as Uint8Array));
  };
  const proveLocally = async () => {
    const { cacheDir: _, ...config } = proverConfig({ threads: 0 }, {} as Terminal);
    await using prover = await createProver(config);
    await prover.prove({ digest: sha256Hex(zkey), circuitId: 'square', zkey, wasm, verificationKey }, { a: 6 });
  };
  assert.equal(await compilesOriginal(proveLocally), false);
  Object.assign(process.env, { ZKRAFT_THREADS: '0', ZKRAFT_ZKP_REWRITE_CALCULATORS: 'false' });
  assert.equal(await compilesOriginal(proveLocally), true);
  assert.equal(await compilesOriginal(() => groth16.fullProve({ a: 6 }, wasm, zkey)), true);
});
