import assert from 'node:assert/strict';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { pathFromJson, treeShape } from '../../src/prover/internal.ts';
import { callCli } from '../support/cli.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const directory = temporaryDirectory('cli-tree');
const pathOf = (name: string): string => join(directory, name);
const file = (name: string, content: string): string => {
  writeFileSync(pathOf(name), content);
  return pathOf(name);
};
const EXAMPLE = join(PACKAGE_ROOT, 'examples/leaves.json');
const leaves = (JSON.parse(readFileSync(EXAMPLE, 'utf8')) as string[]).map(BigInt);

describe('zkraft trees with a file of leaves', () => {
  it('zkraft trees computes the same root as circomlibjs and writes the result to --out', async () => {
    const expected = await ReferenceTree.create(treeShape({ depth: 20 }), leaves);
    const built = await callCli([
      'trees',
      'root',
      '--leaves',
      EXAMPLE,
      '--depth',
      '20',
      '--out',
      pathOf('t.json'),
      '--json',
    ]);
    assert.equal(built.code, 0, built.stderr);
    assert.equal(built.stderr, '');
    const { seconds, ...rest } = built.json();
    assert.deepEqual(rest, { success: true, kind: 'fixed', depth: 20, leaf_count: 12, root: expected.root.toString() });
    assert.ok((seconds as number) > 0);
    assert.deepEqual(JSON.parse(readFileSync(pathOf('t.json'), 'utf8')), built.json());

    const root = await callCli(['trees', 'root', '--leaves', EXAMPLE, '--depth', '20', '--threads', '0']);
    assert.deepEqual([root.code, root.stdout, root.stderr], [0, `${expected.root}\n`, '']);
  });

  it('zkraft trees path prints JSON that pathFromJson accepts, with and without --json and worker threads', async () => {
    const many = Array.from({ length: 5000 }, (_, i) => BigInt(i + 1));
    const reference = await ReferenceTree.create(treeShape({ depth: 16 }), many);
    const csv = file('many.txt', `name,leaf\n${many.map((leaf) => `member,${leaf}\n`).join('')}`);
    for (const [index, ...flags] of [
      ['4999', '--threads', '2', '--column', 'leaf', '--json'],
      ['4095', '--threads', '0', '--column', '2', '--format', 'csv'],
    ] as const) {
      const run = await callCli(['trees', 'path', '--leaves', csv, '--index', index, ...flags]);
      assert.equal(run.code, 0, run.stderr + run.stdout);
      const json = JSON.parse(run.stdout);
      assert.deepEqual({ ...pathFromJson(json), pathIndices: json.path_indices }, reference.path(Number(index)));
    }
  });

  // The roots in the next two tests come from @zk-kit/imt, fixed-merkle-tree and @zk-kit/lean-imt.
  it('zkraft trees root accepts removed leaves and an empty file', async () => {
    for (const [content, root] of [
      ['11\n0\n33\n', 18709758754360298180998458380912875353122471784259043458330859260811039210388n],
      ['', 21551820661461729022865262380882070649935529853313286572328683688269863701601n],
    ] as const) {
      const run = await callCli(['trees', 'root', '--leaves', file('few.txt', content), '--depth', '8']);
      assert.equal(run.stdout, `${root}\n`, run.stderr);
    }
  });

  it('zkraft trees path prints the path of a lean tree, and includes a custom zero value in the output', async () => {
    const path = ['trees', 'path', '--leaves', file('three.txt', '11\n22\n33\n'), '--index', '2', '--json'];
    const lean = (await callCli([...path, '--kind', 'lean'])).json();
    assert.equal(lean.root, '16127060048284825593061728854900944353039729664315771964025865858524127961853');
    assert.deepEqual([lean.depth, lean.leaf_index, lean.index, lean.path_indices], [2, 2, 1, [1]]);
    const padded = (await callCli([...path, '--depth', '8', '--zero-value', '7'])).json();
    assert.equal(padded.root, '14716334893060652250639885170824253813631408943181676477728260817074945612741');
    assert.equal(padded.zero_value, '7');
  });

  it('zkraft trees exits with code 2 and names the offending field if its input is invalid', async () => {
    const assertRejected = async (
      args: readonly string[],
      code: string,
      field: string,
      text: RegExp,
    ): Promise<void> => {
      const run = await callCli(['trees', ...args, '--json']);
      assert.equal(run.code, 2, run.stdout);
      const { error } = run.json() as { error: { code: string; field?: string; message: string } };
      assert.deepEqual([error.code, error.field], [code, field]);
      assert.match(error.message, text);
    };
    const bad = file('bad.txt', '1\n\nx\n');
    await assertRejected(['root', '--leaves', bad], 'invalid_leaf', 'leaves[1]', /--leaves \S*bad\.txt, line 3/);
    await assertRejected(['root', '--leaves', pathOf('none')], 'file_not_found', 'leaves', /cannot be read/);
    await assertRejected(
      ['root', '--leaves', EXAMPLE, '--depth', '3'],
      'invalid_depth',
      'depth',
      /holds at most 8 leaves/,
    );
    await assertRejected(
      ['root', '--leaves', EXAMPLE, '--depth', 'x'],
      'invalid_depth',
      'depth',
      /--depth must be .* got x/,
    );
    await assertRejected(
      ['root', '--leaves', EXAMPLE, '--threads', '-1'],
      'usage',
      'threads',
      /--threads must be .* got -1/,
    );
    await assertRejected(['path', '--leaves', EXAMPLE, '--index', '12'], 'invalid_leaf_index', 'leaf_index', /0 to 11/);
    await assertRejected(
      ['path', '--leaves', EXAMPLE, '--index', 'x'],
      'invalid_leaf_index',
      'index',
      /--index must be .* digits$/,
    );
    await assertRejected(
      ['root', '--leaves', EXAMPLE, '--out', join(directory, 'no', 'x')],
      'file_invalid',
      'out',
      /--out/,
    );
    assert.equal((await callCli(['trees'])).code, 2);
    assert.equal((await callCli(['trees', 'root'])).code, 2);
  });

  it('zkraft trees path --out creates a file that only its owner can read', async () => {
    await callCli(['trees', 'path', '--leaves', EXAMPLE, '--index', '3', '--out', pathOf('private.json')]);
    assert.equal(statSync(pathOf('private.json')).mode & 0o777, 0o600);
  });
});
