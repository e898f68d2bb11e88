import assert from 'node:assert/strict';
import { mkdir, realpath, writeFile } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import { before, describe, it } from 'node:test';
import { CIRCOM_VERSION } from '../../../src/prover/setup/compile.ts';
import { compileCircuit } from '../../../src/prover/setup/index.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, merkleSource } from '../../support/compiled-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const DEPTH = 2;

describe('compileCircuit', () => {
  let dir: string;
  before(async () => {
    dir = temporaryDirectory('artifacts');
  });

  it('compileCircuit produces deterministic output without blocking the event loop', async () => {
    const real = await cachedCompile(merkleSource(DEPTH));
    let ticks = 0;
    const timer = setInterval(() => ticks++, 10);
    const again = await compileCircuit(merkleSource(DEPTH));
    clearInterval(timer);
    assert.ok(ticks > 10, `the timer fired only ${ticks} times during compilation`);
    assert.deepEqual(Buffer.from(again.r1cs), Buffer.from(real.r1cs));
    assert.deepEqual(Buffer.from(again.wasm), Buffer.from(real.wasm));
    assert.equal(again.symbols, real.symbols);
  });

  it('compileCircuit resolves includes next to the source file, on the include paths and in circomlib', async () => {
    await mkdir(join(dir, 'shared'));
    await writeFile(
      join(dir, 'half.circom'),
      'pragma circom 2.1.6; template Half() { signal input a; signal output b; b <-- a / 2; b + b === a; }',
    );
    await writeFile(
      join(dir, 'shared', 'one.circom'),
      'pragma circom 2.1.6; template One() { signal output o; o <== 1; }',
    );
    const file = join(dir, 'my circuit.circom');
    await writeFile(
      file,
      `pragma circom 2.1.6;
include "half.circom"; include "one.circom"; include "comparators.circom";
template Mine() {
  signal input a; signal output less; signal output half;
  half <== Half()(a); signal one <== One()(); less <== LessThan(8)([one, a]);
}
component main = Mine();`,
    );
    const { wasm, symbols } = await compileCircuit({ file, includePaths: [join(dir, 'shared')] });
    const { values } = new WitnessCalculator(wasm).run({ a: '6' });
    assert.equal(values[32], 1);
    assert.equal(values[64], 3);
    assert.match(symbols, /^1,1,\d+,main\.less$/m);
  });

  it("compileCircuit takes every include from the project's circomlib, however the project refers to it", async () => {
    const modules = join(dir, 'project/node_modules');
    const library = join(modules, 'circomlib/circuits');
    await mkdir(library, { recursive: true });
    await writeFile(join(library, 'bitify.circom'), 'pragma circom 2.0.0; function ours() { return 7; }');
    await writeFile(join(library, 'gates.circom'), 'pragma circom 2.0.0; function theirs() { return 6; }');
    const file = join(dir, 'project/main.circom');
    const compile = async (includePaths: string[], ...includes: string[]) => {
      const main = 'template A() { signal input a; signal output b <== a * ours() * theirs(); } component main = A();';
      await writeFile(
        file,
        `pragma circom 2.1.6; ${includes.map((name) => `include "${name}.circom";`).join('')} ${main}`,
      );
      return new WitnessCalculator((await compileCircuit({ file, includePaths })).wasm).run({ a: 1 }).values[32];
    };
    assert.equal(await compile([modules], 'bitify', 'gates'), 42);
    assert.equal(await compile([], 'node_modules/circomlib/circuits/bitify', 'gates'), 42);
    assert.equal(await compile([library], 'bitify', 'circomlib/circuits/gates'), 42);
    // zkraft's copy has this file.
    await assert.rejects(compile([modules], 'bitify', 'gates', 'mux1'), isCodedError('compile_failed', /mux1/));
  });

  it('compileCircuit names its version and the way through --r1cs if a source needs a newer compiler', async () => {
    const remedy = `circom ${CIRCOM_VERSION}.*--prime bn128.*zkraft setup --r1cs`;
    for (const [pragma, diagnostic] of [
      ['circom 9.0.0', `\\(version ${CIRCOM_VERSION}\\)`],
      ['prime bn128', 'pragma directive'],
    ]) {
      const expected = isCodedError('compile_failed', new RegExp(`${diagnostic}.*${remedy}`, 's'));
      await assert.rejects(compileCircuit({ text: `pragma ${pragma};` }), expected);
    }
  });

  it('compileCircuit reads sources with a byte order mark, in UTF-16, or with Windows-1252 in a comment', async () => {
    const template = (name: string) =>
      `// caf\xe9\r\ntemplate ${name}() { signal input a; signal output b <== a * a; }\r\n`;
    await writeFile(join(dir, 'wide.circom'), `\uFEFF${template('Wide')}`, 'utf16le');
    await writeFile(join(dir, 'ansi.circom'), template('Ansi'), 'latin1');
    const file = join(dir, 'marked.circom');
    await writeFile(
      file,
      '\uFEFFpragma circom 2.1.6; include "wide.circom"; include "ansi.circom"; component main = Wide();',
    );
    const { wasm } = await compileCircuit({ file });
    assert.equal(new WitnessCalculator(wasm).run({ a: '6' }).values[32], 36);
  });

  it("compileCircuit rejects invalid source code with an error that includes the compiler's diagnostics", async () => {
    const main = 'component main = A();';
    const cases: readonly (readonly [string, RegExp])[] = [
      [`pragma circom 2.1.6; template A() { signal input a; a === ; } ${main}`, /illegal expression/],
      [`pragma circom 2.1.6; include "nowhere.circom"; template A() {} ${main}`, /nowhere\.circom/],
      [`pragma circom 2.1.6; template A() { signal input a; signal output b; b <== a * a * a; } ${main}`, /quadratic/i],
      ['pragma circom 2.1.6; template A() {}', /main/],
      ['', /main|pragma/],
    ];
    for (const [text, pattern] of scaled(cases.slice(0, 2), cases))
      await assert.rejects(compileCircuit({ text }), isCodedError('compile_failed', pattern));
    const source = merkleSource(DEPTH);
    const tooDeep = { ...source, text: (source.text ?? '').replace(`(${DEPTH})`, '(33)') };
    await assert.rejects(compileCircuit(tooDeep), isCodedError('compile_failed', /assert/i));
    await assert.rejects(
      compileCircuit({ file: join(dir, 'none.circom') }),
      isCodedError('file_not_found', /none\.circom/),
    );
    await assert.rejects(compileCircuit({}), isCodedError('invalid_request'));
  });

  it("compileCircuit reports unconstrained signals in the author's files, but not in libraries", async () => {
    const loose = (name: string) =>
      `template ${name}(n) { signal input x; signal output y; x * x === n;\n y <-- x * x; }`;
    const sources = {
      'parts/own.circom': `\n${loose('parallel Own')}`,
      'vendor/a.circom': loose('A'),
      'node_modules/b/b.circom': loose('B'),
      'src/top.circom': `include "parts/own.circom"; include "a.circom"; include "../node_modules/b/b.circom";
        include "comparators.circom"; // template A is in a library, /* as is template B */
        template Top() { signal input x, unused;
          signal output y[5] <== [Own(1)(x), Own(2)(x), A(1)(x), B(1)(x), LessThan(8)([x, 1])]; }`,
    };
    const root = join(await realpath(dir), 'project');
    for (const [name, text] of Object.entries(sources)) {
      await mkdir(dirname(join(root, name)), { recursive: true });
      await writeFile(join(root, name), text);
    }
    const { warnings = [] } = await compileCircuit(
      { file: join(root, 'src/top.circom'), main: { template: 'Top()' }, includePaths: [root, join(root, 'vendor')] },
      { inspect: true },
    );
    assert.deepEqual(
      warnings
        .map(({ file, line, message }) => `${relative(root, file)}:${line} ${/signal \w+|<--/.exec(message)}`)
        .sort(),
      ['parts/own.circom:2 signal y', 'parts/own.circom:3 <--', 'src/top.circom:3 signal unused'],
    );
  });

  it('compileCircuit can be cancelled before and during compilation', async () => {
    const stop = new AbortController();
    const compiling = compileCircuit(merkleSource(32), { signal: stop.signal });
    setTimeout(() => stop.abort(), 100);
    await assert.rejects(compiling, isCodedError('cancelled'));
    await assert.rejects(compileCircuit(merkleSource(1), { signal: stop.signal }), isCodedError('cancelled'));
  });
});
