import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { packageOf, read, sourceFiles } from './source-tree.ts';

const GPL = [
  'snarkjs',
  'circomlibjs',
  'circomlib',
  'circom2',
  'ffjavascript',
  'wasmcurves',
  'wasmbuilder',
  'circom_runtime',
  // It loads its peer @iden3/js-crypto, which is under the AGPL.
  '@iden3/js-merkletree',
];

/** Pairs the path pattern of each adapter module with the GPL packages that the module may import. */
const ADAPTERS: readonly (readonly [RegExp, readonly string[]])[] = [
  [/^src\/prover\/backends\/snarkjs\//, ['snarkjs']],
  [/^src\/prover\/drop-in\/(import-original\.ts|require-original\.cjs)$/, ['snarkjs']],
  [/^src\/prover\/setup\/(compile|circom2\.d)\.ts$/, ['circom2', 'circomlib']],
  // The benchmarks compare zkraft's performance with that of the following packages.
  [/^bench\/prover\/circomlibjs\.ts$/, ['circomlibjs']],
  [/^bench\/trees\/library-process\.ts$/, ['@iden3/js-merkletree']],
];

const gplImports = sourceFiles().flatMap((file) =>
  file.imports.filter((i) => GPL.includes(packageOf(i.specifier))).map((i) => ({ path: file.path, ...i })),
);

describe('GPL packages', () => {
  it('only the adapter modules import GPL packages', () => {
    const offenders = gplImports.filter(
      ({ path, specifier }) =>
        !ADAPTERS.some(([where, names]) => where.test(path) && names.includes(packageOf(specifier))),
    );
    assert.deepEqual(
      offenders.map((i) => `${i.path} imports ${i.specifier}`),
      [],
    );
    assert.ok(
      gplImports.some((i) => packageOf(i.specifier) === 'snarkjs'),
      'the scan must find the import of snarkjs',
    );
  });

  it('shipped code loads GPL packages only on first use', () => {
    const eager = gplImports.filter((i) => !i.dynamic && !i.typeOnly);
    assert.deepEqual(
      eager.map((i) => `${i.path} imports ${i.specifier} at start`),
      [],
    );
  });

  it('NOTICE and the README name each direct GPL dependency', () => {
    for (const name of ['snarkjs', 'circomlibjs', 'circomlib', 'circom2']) {
      assert.match(read('NOTICE'), new RegExp(`\\b${name}\\b`));
      assert.match(read('README.md'), new RegExp(`\\b${name}\\b`));
    }
    assert.match(read('README.md'), /GPL-3\.0/);
  });

  it('every GPL-licensed runtime dependency in package.json is in the GPL list of this test file', () => {
    const manifest = JSON.parse(read('package.json')) as Record<string, Record<string, string>>;
    const direct = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies });
    const gpl = direct.filter((name) => {
      try {
        return /GPL/.test(
          String((JSON.parse(read(`node_modules/${name}/package.json`)) as { license?: string }).license),
        );
      } catch {
        return false;
      }
    });
    assert.deepEqual(
      gpl.filter((name) => !GPL.includes(name)),
      [],
    );
  });
});
