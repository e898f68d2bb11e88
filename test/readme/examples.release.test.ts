/** Runs the programs in examples/ and checks their output. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import type { Hash2 } from '../../src/prover/bn254/index.ts';
import { oraclePoseidon } from '../support/merkle-circuits.ts';
import { SmallMerkleTree } from '../support/small-tree.ts';

const exampleLeaves = (): bigint[] =>
  (JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8')) as string[]).map(BigInt);

/** For each example's file name, a function that returns the expected output. */
const EXPECTED: Readonly<Record<string, (hash: Hash2) => string>> = {
  'batch.ts': (hash) => `12 of 12 leaves proved, for the root ${new SmallMerkleTree(hash, exampleLeaves(), 8).root}\n`,
  'tree.ts': (hash) => {
    const leaves = exampleLeaves();
    const { root, siblings } = new SmallMerkleTree(hash, leaves, 20).path(3);
    return [
      `Leaf 3: ${leaves[3]}`,
      ...siblings.map((sibling, height) => `  ${String(height).padStart(2)}  ${sibling}`),
      `Root: ${root}`,
      `With 13 leaves: ${new SmallMerkleTree(hash, [...leaves, 31n], 20).root}`,
      `Without leaf 3: ${new SmallMerkleTree(hash, [...leaves.with(3, 0n), 31n], 20).root}`,
      '',
    ].join('\n');
  },
};

describe('the examples', () => {
  it('the examples run unmodified and print the roots and paths that circomlibjs computes', async () => {
    const hash = await oraclePoseidon();
    const isProgram = (name: string): boolean => name.endsWith('.ts') && name !== 'chain.ts';
    const programs = readdirSync(join(PACKAGE_ROOT, 'examples')).filter(isProgram);
    assert.deepEqual(programs, Object.keys(EXPECTED));
    for (const name of programs) {
      const { status, stdout, stderr } = spawnSync(process.execPath, ['--import', 'tsx', join('examples', name)], {
        cwd: PACKAGE_ROOT,
        encoding: 'utf8',
      });
      assert.equal(status, 0, stderr);
      assert.equal(stdout, EXPECTED[name]?.(hash));
    }
  });
});
