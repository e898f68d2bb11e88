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
