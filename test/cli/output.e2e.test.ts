/** Tests the output of commands that fail early or need no network. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { test } from 'node:test';
import { zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('output');

test('a service writes only JSON to a pipe, including its failure, unless the format is console', async (t) => {
  const occupant = createServer().listen(0, '127.0.0.1');
  t.after(() => occupant.close());
  await once(occupant, 'listening');
  const { port } = occupant.address() as AddressInfo;
  const args = ['worker', '--data-dir', dir, '--worker-concurrency', '1', '--metrics-port', String(port)];
  const piped = await zkraft(args);
  const lines = (piped.stdout + piped.stderr).trimEnd().split('\n');
  const fatal = lines.map((line) => JSON.parse(line)).find(({ level }) => level === 'fatal');
  const readable = await zkraft([...args, '--logging-format', 'console']);
  assert.ok(readable.stderr.endsWith(`zkraft: ${fatal.msg} [${fatal.code}]\n`), readable.stderr);
  assert.notEqual(piped.code, 0);
  assert.equal(piped.code, readable.code);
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
