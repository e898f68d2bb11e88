/** Follows the signals of real circuits from their calculators and .sym files to the checks at submission. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { DECLARATIONS_MAX, readDeclarations } from '../../src/common/index.ts';
import { PRIVATE_INPUTS_MAX } from '../../src/prover/artifacts/types.ts';
import {
  type CircuitManifest,
  encodeManifest,
  parseManifest,
  parseR1cs,
  signalNameHash,
} from '../../src/prover/internal.ts';
import type { CircuitInput, InputSignal } from '../../src/prover/types.ts';
import { deriveBinding, type SignalNames } from '../../src/prover/validation/binding.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { circuitTask, encodeSignals, inputLength, listInputs } from '../../src/tasks/index.ts';
import { COMPILERS, compile } from '../prover/witness/compilers.ts';
import { PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';

/** The optimizer removes `unused`. */
const ARRAYS = `pragma circom 2.0.0;
template Square() { signal input x; signal output y; y <== x * x; }
template Main() {
  signal input unused[3]; signal input grid[2][2]; signal input salt; signal input siblings[20];
  signal output tag; signal output pair[1][2]; signal inner; component square = Square();
  square.x <== salt; inner <== square.y; tag <== inner * grid[1][1]; pair[0][0] <== siblings[0] * salt; pair[0][1] <== tag * tag;
}
component main {public [grid]} = Main();`;
const ARRAYS_INPUT = {
  unused: [0, 0, 0],
  grid: [
    [1, 2],
    [3, 4],
  ],
  salt: 5,
  siblings: new Array(20).fill(6),
};

const BUSES = `pragma circom 2.2.0;
bus Point() { signal x; signal y[2]; }
template Main() { input Point() line[2]; input Point() origin; signal input none[0]; output Point() copy <== origin;
  line[0].x * line[1].x === origin.x; }
component main {public [origin]} = Main();`;

const fileOf = (bytes: Buffer) => ({
  bytes: bytes.length,
  read: async (start: number, end: number) => bytes.subarray(start, end),
});
const declarationsOf = (text: string) => readDeclarations(fileOf(Buffer.from(text)), () => {});

function manifestOf(calculator: WitnessCalculator, publics: number, names?: SignalNames): CircuitManifest {
  return parseManifest(encodeManifest({ ...PRODUCT_MANIFEST, ...deriveBinding(calculator, publics, names) }));
}

async function open(compiler: string, source: string) {
  // circom 2.0.3 has --O2 as its default.
  const { wasm, r1cs, symbols } = await compile(compiler, source, ...(compiler === 'circom2-v2.0' ? [] : ['--O2']));
  const [calculator, { publics }] = [new WitnessCalculator(wasm), parseR1cs(r1cs)];
  const describeWith = (names?: SignalNames) => manifestOf(calculator, publics, names);
  return { calculator, describeWith, declarations: await declarationsOf(symbols) };
}

const submit = async (manifest: CircuitManifest, input: CircuitInput) =>
  circuitTask(manifest, await encodeSignals(input));
const summary = (manifest: CircuitManifest) =>
  listInputs(manifest)?.map(({ name = '?', dimensions, length }) => `${name} ${dimensions?.join('x') ?? length}`);
const { salt, siblings, ...rest } = ARRAYS_INPUT;

for (const [release, compiler] of Object.entries(COMPILERS)) {
  describe(`the signals of a circom ${release} circuit`, () => {
    it('the calculator alone gives the lengths, and reveals unknown and missing signals', async () => {
      const manifest = (await open(compiler, ARRAYS)).describeWith();
      assert.deepEqual(
        ['siblings', 'unused', 'grid', 'tag', 'inner'].map((name) => inputLength(manifest, name)),
        [20, 3, 4, undefined, undefined],
      );
      await submit(manifest, ARRAYS_INPUT);
      await assert.rejects(submit(manifest, { ...rest, salt, sibling: siblings }), { field: 'input.sibling' });
      await assert.rejects(submit(manifest, { ...rest, salt, siblings: [1] }), {
        message: /siblings has 1 value; .* 20$/,
      });
      await assert.rejects(submit(manifest, { ...rest, salt }), {
        field: 'input',
        message: /with 20 values is missing.*--sym/,
      });
    });

    it('the .sym file names all signals with their dimensions, and a sample names the inputs', async () => {
      const { describeWith, declarations } = await open(compiler, ARRAYS);
      const manifest = describeWith({ declarations });
      assert.deepEqual(summary(manifest), ['grid 2x2', 'unused 3', 'salt 1', 'siblings 20']);
      assert.equal(
        manifest.publicSignals.join(),
        'tag,pair[0][0],pair[0][1],grid[0][0],grid[0][1],grid[1][0],grid[1][1]',
      );
      await assert.rejects(submit(manifest, { ...rest, Sibling: siblings }), { message: /did you mean siblings\?$/ });
      await assert.rejects(submit(manifest, { grid: rest.grid, salt, siblings }), { field: 'input.unused' });
      assert.deepEqual(describeWith({ declarations, sampleInput: ARRAYS_INPUT }), manifest);
      assert.deepEqual(summary(describeWith({ sampleInput: ARRAYS_INPUT })), [
        'grid 4',
        'unused 3',
        'salt 1',
        'siblings 20',
      ]);
    });
  });
}

describe('signal names', () => {
  it('declarations that contradict the calculator are rejected [mutant:declarations-trusted]', async () => {
    const { describeWith } = await open('circom2', ARRAYS);
    for (const declarations of [
      'tag pair[1][2] grid[2][3]',
      'tag pair[1][2] grid[2][2] unused[3] pepper',
      'tag pair[1][2] grid[2][2] salt unused[3]',
      'tag pair[3] grid[2][2]',
      'tag grid[2][2]',
      'salt',
      'tag tag',
      'tag[0]',
    ]) {
      assert.throws(
        () => describeWith({ declarations: declarations.split(' ') }),
        { field: 'signal_declarations' },
        declarations,
      );
    }
  });

  it('if the input table is unreadable, a sample gives the private inputs; without a sample they are not checked', async () => {
    const { calculator, describeWith } = await open('circom2', ARRAYS);
    calculator.inputs = () => undefined;
    const manifest = describeWith({ publicInputNames: ['grid'], sampleInput: ARRAYS_INPUT });
    assert.deepEqual(summary(manifest), ['grid 4', 'salt 1', 'siblings 20', 'unused 3']);
    await assert.rejects(submit(manifest, { ...rest, siblings }), { field: 'input.salt' });
    await submit(describeWith({ publicInputNames: ['grid'] }), { grid: rest.grid, anything: 1 });
  });

  it('a bus can be given whole or by field, but not both ways or in part', async () => {
    const { describeWith, declarations } = await open('circom2', BUSES);
    const manifest = describeWith({ declarations });
    assert.equal(summary(manifest)?.join(), 'origin.x 1,origin.y 2,line[0].x 1,line[0].y 2,line[1].x 1,line[1].y 2');
    assert.equal(manifest.publicSignals.join(), 'copy.x,copy.y[0],copy.y[1],origin.x,origin.y[0],origin.y[1]');
    assert.deepEqual(
      ['line', 'line[1].y'].map((name) => inputLength(manifest, name)),
      [6, 2],
    );
    const point = { x: 1, y: [2, 3] };
    const flat = { origin: [1, 2, 3], line: [1, 2, 3, 1, 2, 3] };
    for (const each of [manifest, describeWith()]) {
      await submit(each, { origin: point, line: [point, point], none: [] });
      await submit(each, flat);
      await assert.rejects(submit(each, { ...flat, 'line[1].y': [2, 3] }), { message: /also given as line;/ });
      await assert.rejects(submit(each, { ...flat, line: [point, { x: 1 }] }), { message: /is missing/ });
    }
    await assert.rejects(submit(manifest, { ...flat, line: [{ y: [2, 3] }, point] }), { field: 'input.line[0].x' });
  });

  it('the largest description fits in a manifest, and a circuit with more inputs is registered without them', () => {
    const name = (i: number) => `s${i}`.padEnd(125, '_');
    const entry = (i: number, position: number) => ({ nameHash: signalNameHash(name(i)), position, length: 1 });
    const describeInputs = (privates: number) => {
      // A bus and its only field have the same position.
      const table: InputSignal[] = Array.from({ length: 2048 + privates }, (_, i) =>
        entry(i, i < 2048 ? i >> 1 : i - 1024),
      );
      const sampleInput = Object.fromEntries(table.map((_, i) => [name(i), 0]));
      return manifestOf({ inputs: () => table } as unknown as WitnessCalculator, 1024, { sampleInput });
    };
    assert.equal(describeInputs(PRIVATE_INPUTS_MAX).privateInputs?.at(-1)?.name?.length, 125);
    assert.equal(describeInputs(PRIVATE_INPUTS_MAX + 1).privateInputs, undefined);
  });
});

describe('readDeclarations', () => {
  const lines = (count: number, nameOf: (i: number) => string) =>
    Array.from({ length: count }, (_, i) => `${i + 1},-1,7,main.${nameOf(i)}\r\n`).join('');

  it('readDeclarations reads only the lines of the main component from a large file', async () => {
    const head = Buffer.from(`${lines(10_000, (i) => `wide[${i}]`)}10001,5,0,main.sub.out\n`);
    let readBytes = 0;
    const read = async (start: number, end: number) => {
      readBytes = end;
      return head.subarray(start, end);
    };
    assert.deepEqual(await readDeclarations({ bytes: 2 ** 30, read }, () => {}), ['wide[10000]']);
    assert.ok(readBytes < head.length + 2 ** 17);
  });

  it('readDeclarations reads UTF-16, any line end and blank lines', async () => {
    const file = fileOf(Buffer.from('\uFEFF1,1,0,main.a\r2,2,0,main.b[0] \r\n\r\n3,3,0,main.b[1]\n\n', 'utf16le'));
    assert.deepEqual(await readDeclarations(file, () => {}), ['a', 'b[2]']);
  });

  it('readDeclarations returns a bounded list, and rejects other files without quoting them', async () => {
    assert.equal((await declarationsOf(lines(9_000, (i) => `s${i}`))).length, DECLARATIONS_MAX);
    for (const text of ['', '{"secret": "987"}', '9'.repeat(200_000), '1,1,0,main.a\n987,2,0,main.b\n']) {
      await assert.rejects(declarationsOf(text), {
        code: 'file_invalid',
        message: /^line [12] of the sym file(?!.*987)/,
      });
    }
  });
});
