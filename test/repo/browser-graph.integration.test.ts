/** Checks that the browser verifier, the arithmetic and the file formats depend on no Node module and no package. */

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { type Import, importsOf, read, sourceFiles, withoutComments } from './source-tree.ts';

const MANIFEST = JSON.parse(read('package.json')) as {
  exports: Record<string, Record<string, string>>;
};
/** Globals that exist only in Node, or that a browser provides only to cross-origin isolated pages. */
const UNAVAILABLE_GLOBALS =
  /(?<![.\w])(Buffer|process|setImmediate|require|__dirname|__filename|SharedArrayBuffer|Atomics)\s*[.(]/;

interface ImportGraph {
  readonly files: readonly string[];
  /** Imports of packages and Node modules, each as `FILE imports NAME`. */
  readonly outside: readonly string[];
  readonly unavailableGlobals: readonly string[];
}

function walk(entries: string | readonly string[], follows: (dependency: Import) => boolean): ImportGraph {
  const files = new Set<string>();
  const outside: string[] = [];
  const unavailableGlobals: string[] = [];
  const queue = [entries].flat();
  for (let path = queue.pop(); path !== undefined; path = queue.pop()) {
    if (files.has(path) || !/\.(ts|js)$/.test(path)) continue;
    files.add(path);
    const text = read(path);
    const global = UNAVAILABLE_GLOBALS.exec(withoutComments(text))?.[1];
    if (global) unavailableGlobals.push(`${path} uses ${global}`);
    for (const dependency of importsOf(path, text).filter(follows)) {
      if (dependency.target === undefined) outside.push(`${path} imports ${dependency.specifier}`);
      // A declaration file refers to `x.d.ts` as `x.ts` in its imports.
      else queue.push(path.endsWith('.d.ts') ? dependency.target.replace(/\.ts$/, '.d.ts') : dependency.target);
    }
  }
  return { files: [...files], outside, unavailableGlobals };
}

function assertSelfContained({ files, outside, unavailableGlobals }: ImportGraph, contains: RegExp): void {
  assert.deepEqual(outside, []);
  assert.deepEqual(unavailableGlobals, []);
  assert.ok(
    files.some((path) => contains.test(path)),
    'the import graph must include the pairing code',
  );
}

const isNotInlined = ({ specifier }: Import): boolean => !/^(@noble\/hashes|@exodus\/bytes)\//.test(specifier);

describe('browser verifier import graph', () => {
  const all = (): boolean => true;

  it('the sources of the browser verifier import no Node module, and no package except those that the build inlines', () => {
    assertSelfContained(walk('src/prover/verifier/index.ts', isNotInlined), /pairing\/miller-loop\.ts$/);
  });

  it('the compiled modules and type declarations of the browser verifier import no Node module or package', () => {
    const { types, default: script } = MANIFEST.exports['./verifier'] as { types: string; default: string };
    assert.ok(existsSync(join(PACKAGE_ROOT, script)), `${script} is not built; npm run build`);
    assertSelfContained(walk(script.slice(2), all), /pairing\/miller-loop\.js$/);
    const declared = walk(types.slice(2), all);
    assert.deepEqual(declared.outside, []);
    assert.ok(declared.files.length > 3, 'the declaration graph must include the imported declarations');
  });

  it('both WebAssembly files that the browser verifier references exist in the build output', () => {
    const path = 'dist/src/prover/verifier/kernel-files.js';
    const kernels = importsOf(path, read(path)).flatMap(({ target }) => (target?.endsWith('.wasm') ? [target] : []));
    assert.equal(kernels.length, 2);
    for (const kernel of kernels) assert.ok(existsSync(join(PACKAGE_ROOT, kernel)), kernel);
  });

  it('the import check detects that the Node entry point of the verifier depends on node:fs', () => {
    const { outside } = walk('src/prover/verifier/node.ts', ({ typeOnly }) => !typeOnly);
    assert.ok(outside.some((line) => line.includes('node:fs')));
  });
});

it('the files of the browser prover import nothing and use no Node global', () => {
  for (const name of ['prover.js', 'prover-worker.js', 'paths.js']) {
    const text = read(`dist/bundles/browser/${name}`);
    assert.doesNotMatch(
      text,
      /(?<!\w )\bimport ?[({"*]|(?<![.\w])(Buffer\.|process\.\w|setImmediate\(|require\(|new SharedArrayBuffer)/,
      name,
    );
  }
  assert.deepEqual(walk('dist/src/prover/browser/index.d.ts', () => true).outside, []);
});

it('the arithmetic, the file formats and all that they import use no Node API, and no package except the one that the build inlines', () => {
  const portable =
    /^src\/(common\/(core\/|inputs\/core)|prover\/(bn254|kernels|formats|msm|pairing|polynomials|setup\/math|witness\/calculator|backends\/wasm\/groth16\/core)\b)/;
  const entries = sourceFiles()
    .map(({ path }) => path)
    .filter((path) => portable.test(path));
  const { files, outside } = walk(entries, isNotInlined);
  assert.ok(files.includes('src/prover/backends/wasm/quotient.ts'));
  assert.deepEqual(outside, []);
  const nodeGlobals = /(?<![.\w])(Buffer\b|NodeJS\.|process\.\w|setImmediate\b|require\()/;
  assert.deepEqual(
    files.filter((path) => nodeGlobals.test(withoutComments(read(path)))),
    [],
  );
});
