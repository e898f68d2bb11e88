/** Loads the CommonJS bundles as Jest 29 does on Node 20. runtimes.release.test.ts uses the real test runners. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { it } from 'node:test';
import { compileFunction, createContext } from 'node:vm';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { withPtau } from '../support/ceremonies.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

process.env.ZKRAFT_THREADS = '0';

/** Returns the exports of a bundle that runs in another realm, without `import()` and the symbols of `using`. */
function loadInSandbox(name: string) {
  const filename = join(PACKAGE_ROOT, `dist/bundles/${name}.cjs`);
  const globals = { AbortController, atob, Buffer, performance, process };
  const module = { exports: Object() };
  const scope = {
    module,
    require: createRequire(filename),
    __filename: filename,
    __dirname: dirname(filename),
    // From Node 24, every realm has the symbols.
    Symbol: Object.assign((text: string) => Symbol(text), {
      for: Symbol.for,
      iterator: Symbol.iterator,
      asyncIterator: Symbol.asyncIterator,
      toStringTag: Symbol.toStringTag,
    }),
  };
  const options = { filename, parsingContext: createContext(globals) };
  compileFunction(readFileSync(filename, 'utf8'), Object.keys(scope), options)(...Object.values(scope));
  assert.ok(!('dispose' in scope.Symbol || 'asyncDispose' in scope.Symbol), 'the bundle has added a polyfill');
  return module.exports;
}

it('the drop-in runs a ceremony without Symbol.asyncDispose', async () => {
  const { zKey } = loadInSandbox('snarkjs');
  const { r1cs, ptau } = await withPtau(chainCircuit(2).r1cs);
  const [first, second, third] = [{ type: 'mem' }, { type: 'mem' }, { type: 'mem' }];
  await zKey.newZKey(r1cs, ptau, first);
  await zKey.contribute(first, second, 'name', 'entropy');
  await zKey.beacon(second, third, 'name', '01020304', 10);
  assert.equal(await zKey.verifyFromR1cs(r1cs, ptau, third), true);
});

it('the prover reads a CSV file without import()', async () => {
  const { LeafFile, MerkleTree } = loadInSandbox('prover');
  const path = join(temporaryDirectory('sandbox'), 'rows.csv');
  writeFileSync(path, 'name,leaf\nAlice,7\n');
  const tree = await MerkleTree.build({ leaves: new LeafFile(path, { column: 'leaf' }), threads: 0 });
  assert.equal(tree.leaf(0), 7n);
});
