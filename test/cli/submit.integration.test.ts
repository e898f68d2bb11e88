/** Argument validation of `zkraft submit`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { callCli } from '../support/cli.ts';

const LEAVES = fileURLToPath(new URL('../../../examples/leaves.json', import.meta.url));

test('zkraft submit rejects a list of depths', async () => {
  const { code, stderr } = await callCli([
    'submit',
    '--url',
    'http://127.0.0.1:1',
    '--leaves',
    LEAVES,
    '--index',
    '0',
    '--depth',
    '8,16',
  ]);
  assert.match(stderr, /--depth must be an integer from 1 to 32, got 8,16/);
  assert.equal(code, 2);
});

test('zkraft submit rejects conflicting or inapplicable flags with exit code 2', async () => {
  for (const [flags, message] of [
    ['--tree t --path p', /exactly one of --circuit, --tree, --leaves and --path/],
    ['--tree t --index 1 --expected-public-signals f', /require --circuit/],
    ['--leaves f --key 1', /--key requires --tree/],
    ['--tree t --leaf 1 --index 1', /exactly one of --leaf, --index/],
    ['--leaves f --leaf 1 --root 1', /--root requires --tree/],
    ['--tree t --leaf 1 --root 1 --tree-version 1', /omit --tree-version/],
    ['--path p --index 1', /--path selects its own leaf/],
    ['--tree t --items i --out o --external-hash 1', /omit --external-hash/],
    ['--circuit c --input i --rows r --out o', /--rows requires --circuit and --template/],
    ['--circuit c --template t --rows r', /require --out/],
    ['--tree t --index 1 --restart', /--restart requires --rows or --items/],
    ['--tree t --items i --out o --fresh', /--restart in place of --fresh/],
    ['--tree t --index 1 --no-wait --out o --url http://127.0.0.1:1', /--no-wait exits before/],
  ] as const) {
    const { code, stderr } = await callCli(['submit', ...flags.split(' ')]);
    assert.match(stderr, message);
    assert.equal(code, 2);
  }
});

test('no error quotes a malformed or misplaced leaf', async () => {
  for (const leaf of ['987654', '987654'.repeat(12), '0x987654ab', 'ab987654']) {
    for (const flags of [
      '--leaf Lz',
      '--leaf -L',
      '--leaf 1 L L',
      '--leaf L --leaf L',
      '--leafL',
      '--index L00000',
      '--leaf L,L',
      '--row L,Lz',
      '--row -L,L',
      '--row L L',
    ]) {
      const args = `submit --url http://127.0.0.1:1 --tree t ${flags.replaceAll('L', leaf)}`;
      const { code, stderr } = await callCli(args.split(' '));
      assert.doesNotMatch(stderr, /\d{4}/);
      assert.equal(code, 2, stderr);
    }
  }
});
