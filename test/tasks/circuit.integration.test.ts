import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { parseWtns, witnessValue } from '../../src/prover/formats/index.ts';
import { circuitFromFiles, createProver } from '../../src/prover/index.ts';
import type { CircuitInput } from '../../src/prover/types.ts';
import { deriveBinding } from '../../src/prover/validation/binding.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import {
  circuitTask,
  type ExpectedSignals,
  encodeSignals,
  isTaskPayload,
  kindOf,
  type PreviousSignals,
  witnessTask,
} from '../../src/tasks/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { cachedCompile } from '../support/compiled-circuits.ts';
import {
  BENIGN_INPUT,
  type Behaviour,
  hostileCircuit,
  PRODUCT_MANIFEST,
  TRIGGER_INPUT,
  UNSATISFIABLE_INPUT,
} from '../support/hostile-calculators.ts';
import { snarkjsWtns } from '../support/snarkjs-oracle.ts';
import { writeWtns } from '../support/wtns.ts';

const task = async (input: CircuitInput, expected?: ExpectedSignals, manifest = PRODUCT_MANIFEST) =>
  circuitTask(manifest, await encodeSignals(input), expected);
const [benign, trigger] = [await task(BENIGN_INPUT), await task(TRIGGER_INPUT, [3996n, null])];
const fromWitness = (...wires: bigint[]) => witnessTask(PRODUCT_MANIFEST, parseWtns(writeWtns(wires)));
const kind = kindOf(benign.payload);
const prover = await createProver({ threads: 1, backend: 'wasm' });
after(() => prover.close());

/** Returns one string per task: the public signals on success, or the fault class and error code on failure. */
async function prove(behaviour: Behaviour, tasks: (typeof benign)[], timeoutMs = 600_000): Promise<string[]> {
  const circuit = await circuitFromFiles(await hostileCircuit(behaviour));
  const witnessLimits = { memoryBytes: 2 ** 26, timeoutMs };
  const outcomes: string[] = [];
  for await (const item of kind.prove(tasks, {
    prover,
    circuit,
    signal: new AbortController().signal,
    witnessLimits,
  })) {
    outcomes.push(
      'error' in item ? `${kind.faultOf(item.error.code)} ${item.error.code}` : item.result.publicSignals.join(),
    );
  }
  return outcomes;
}

describe('the payload of a circuit task', () => {
  it('the payload binds public inputs and expected outputs, and does not depend on private inputs', async () => {
    const matches = ({ payload }: typeof benign) =>
      [
        [3996n, 6n],
        [1n, 6n],
        [3996n, 5n],
        [3996n, 6n, 0n],
      ].map((signals) => kind.matchesSignals(payload, signals, ['out', 'a']));
    assert.deepEqual(matches(benign), [true, true, false, false]);
    assert.deepEqual(matches(trigger), [true, false, false, false]);
    assert.deepEqual((await task(TRIGGER_INPUT)).payload, benign.payload);
  });

  it('the payload of a witness binds all public signals, and does not depend on private wires', () => {
    const { payload } = fromWitness(1n, 42n, 6n, 7n);
    const claims = [
      [42n, 6n],
      [48n, 6n],
      [42n, 7n],
    ];
    assert.deepEqual(
      claims.map((signals) => kind.matchesSignals(payload, signals, ['out', 'a'])),
      [true, false, false],
    );
    assert.deepEqual(fromWitness(1n, 42n, 6n, 8n).payload, payload);
  });

  it('isTaskPayload accepts a payload with at most 4,096 bound signals', async () => {
    const manifest = { ...PRODUCT_MANIFEST, publicSignals: new Array(4096).fill('s') };
    const { payload } = await task(BENIGN_INPUT, new Array(4096).fill(6n), manifest);
    const changes = [{}, { bound: `1${payload.bound}` }, { digest: '' }, { extra: 1 }];
    assert.deepEqual(
      changes.map((change) => isTaskPayload({ ...payload, ...change })),
      [true, false, false, false],
    );
  });

  it('the payload binds public arrays and buses at the positions that snarkjs uses, but does not bind an output that equals an input', async () => {
    const { wasm } = await cachedCompile({
      text: `pragma circom 2.2.0; bus Point() { signal x; signal y; }
        template Main() { signal input s; input Point() p; signal input m[2]; signal output copy <== m[0]; s * s === p.x; }
        component main {public [m, p]} = Main();`,
    });
    const manifest = { ...PRODUCT_MANIFEST, ...deriveBinding(new WitnessCalculator(wasm), 5) };
    const input = { s: 3, p: { y: 8, x: 9 }, m: [4, 5] };
    const witness = parseWtns(await snarkjsWtns(wasm, { ...input, p: [9, 8] }));
    const signals = [1, 2, 3, 4, 5].map((wire) => witnessValue(witness, wire));
    const { payload } = await task(input, undefined, manifest);
    assert.deepEqual(
      signals.map((_, i) => kind.matchesSignals(payload, signals.with(i, 0n), manifest.publicSignals)),
      [true, false, false, false, false],
    );
    assert.deepEqual((await task({ ...input, p: [9, 8] }, undefined, manifest)).payload, payload);
    await assert.rejects(task({ ...input, p: [9, 8], 'p.x': 1 }, undefined, manifest), /also given/);
    await assert.rejects(task({ ...input, p: { x: 9 } }, undefined, manifest), /is missing/);
  });
});

describe('the input of a circuit task', () => {
  it('checkInput rejects an input that is truncated or belongs to another payload', () => {
    kind.checkInput(benign, 'product');
    for (const input of [benign.input.subarray(0, -1), benign.input.subarray(0, 9), new Uint8Array(), trigger.input]) {
      assert.throws(() => kind.checkInput({ ...benign, input }, 'product'), isCodedError('invalid_input'));
    }
  });

  it('an input has the same encoding after any previous one, and leaves the earlier encodings unchanged', async () => {
    const inputs: CircuitInput[] = [
      { a: 1, b: [2, 3] },
      { a: 1, b: [2, 4] },
      { a: 5, b: [2, 4, 6] },
      { c: 5, b: [2, 4, 6] },
      { b: new Array(2_000).fill(2), c: 5 },
      { a: 1, b: [2, 3] },
    ];
    const previous: PreviousSignals = [];
    const encoded = [];
    for (const input of inputs) {
      encoded.push(await encodeSignals(input, undefined, previous));
      await assert.rejects(encodeSignals({ a: 1, b: [7, 'x'] }, undefined, [...previous]), { code: 'invalid_input' });
    }
    assert.deepEqual(encoded, await Promise.all(inputs.map((input) => encodeSignals(input))));
    assert.equal(encoded[1]?.[0], encoded[0]?.[0]);
  });

  it('encodeSignals yields to the event loop while encoding a large input', async () => {
    let hasYielded = false;
    setImmediate(() => (hasYielded = true));
    await encodeSignals({ a: new Array(3_000).fill(1) });
    assert.ok(hasYielded);
  });
});

describe('proving circuit tasks', () => {
  it('a false witness gives an input fault and no proof, and the other witnesses and inputs of its chunk are proved', async () => {
    const tasks = [
      fromWitness(1n, 42n, 6n, 8n),
      fromWitness(1n, 48n, 6n, 8n),
      benign,
      await task(BENIGN_INPUT, [43n, null]),
    ];
    assert.deepEqual(await prove('honest', tasks), [
      'input wtns_invalid',
      '48,6',
      '42,6',
      'input public_signals_mismatch',
    ]);
  });

  it('an invalid input or a wrong expected output fails only the affected batch item, with an input fault', async () => {
    const bad = await Promise.all([task(UNSATISFIABLE_INPUT), task({ a: 6 }), task(BENIGN_INPUT, [43n, null])]);
    assert.deepEqual(await prove('honest', [...bad, trigger]), [
      'input unsatisfied_constraint',
      'input invalid_input',
      'input public_signals_mismatch',
      '3996,6',
    ]);
  });

  for (const [behaviour, code] of [
    ['memory', 'witness_memory_exceeded'],
    ['change-public-input', 'public_inputs_changed'],
    ['wrong-witness', 'self_check_failed'],
  ] as const) {
    it(`the "${behaviour}" calculator causes the circuit fault ${code}, alone and in a batch`, async () => {
      const trigger = await task(TRIGGER_INPUT);
      assert.deepEqual(await prove(behaviour, [trigger]), [`circuit ${code}`]);
      assert.deepEqual(await prove(behaviour, [benign, trigger, benign]), ['42,6', `circuit ${code}`, '42,6']);
    });
  }

  it('a wrong expected output is reported before proving, alone and in a batch', async () => {
    // Proving this witness would fail with self_check_failed.
    const mismatch = 'input public_signals_mismatch';
    assert.deepEqual(await prove('wrong-witness', [trigger]), [mismatch]);
    assert.deepEqual(await prove('wrong-witness', [benign, trigger, benign]), ['42,6', mismatch, '42,6']);
  });

  it('a calculator that loops causes the circuit fault witness_timeout, and later tasks succeed', async () => {
    assert.deepEqual(await prove('loop', [trigger, trigger], 100), new Array(2).fill('circuit witness_timeout'));
    assert.deepEqual(await prove('loop', [benign]), ['42,6']);
  });

  it("a calculator cannot use an earlier task's input", async () => {
    assert.deepEqual(await prove('retain', [benign, trigger]), ['42,6', '3996,6']);
  });
});
