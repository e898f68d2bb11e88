/** Tests the output of commands that fail early or need no network. */
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { zkraft } from '../support/cli.ts';

const dir = mkdtempSync(join(tmpdir(), 'zkraft-output-'));
after(() => rmSync(dir, { recursive: true, force: true }));

test('a service that writes to a pipe reports its failure as a JSON log line, unless the format is console', async () => {
  const args = ['worker', '--data-dir', dir, '--join', 'not-a-token'];
  const piped = await zkraft(args);
  const last = JSON.parse((piped.stdout + piped.stderr).trimEnd().split('\n').at(-1) ?? '');
  assert.deepEqual([piped.code, last.level], [2, 'fatal']);
  const readable = await zkraft([...args, '--logging-format', 'console']);
  assert.equal(readable.stderr, `zkraft: ${last.msg} [${last.code}]\n`);
});

test('setup --circom finds included files in each directory of -l', async () => {
  const sources = {
    'a/square.circom': 'template Square() { signal input x; signal output y <== x * x; }',
    'b/empty.circom': '',
    'main.circom': 'include "square.circom"; include "empty.circom"; component main = Square();',
  };
  for (const library of ['a', 'b']) mkdirSync(join(dir, library));
  for (const [name, text] of Object.entries(sources)) writeFileSync(join(dir, name), `pragma circom 2.1.0;\n${text}\n`);
  const libraries = ['-l', join(dir, 'a'), '-l', join(dir, 'b')];
  const { code, stderr } = await zkraft(['setup', '--circom', join(dir, 'main.circom'), ...libraries, '--out', dir]);
  assert.equal(code, 0, stderr);
});
