/** Tests the commands' files as editors and PowerShell save them, and wrong files that are too large to read. */
import assert from 'node:assert/strict';
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { callCli } from '../support/cli.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { simulatedKey } from '../support/simulated-proofs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('input-files');

test('verify reads a key, lines of proofs and a bundle in UTF-16, with any line end and with blank lines', async () => {
  const random = new SeededRandom(1);
  const { key, prove } = simulatedKey(random, 0);
  const line = JSON.stringify({ proof: prove(random, []).proof, public_signals: [] });
  const save = (name: string, text: string) => writeFileSync(join(dir, name), `\uFEFF${text}`, 'utf16le');
  save('key.json', JSON.stringify(key));
  save('lines.jsonl', `${line}\r\r\n${line}\r\n\r\n`);
  save('bundle.json', `{"proofs":[\r\n${line},\r\n${line}\r\n]}\r\n\r\n`);
  save('damaged.jsonl', `${line}\r\n\r\n{`);
  const verify = (name: string) => callCli(['verify', name, '--vkey', 'key.json'], {}, dir);
  for (const name of ['lines.jsonl', 'bundle.json']) assert.match((await verify(name)).stdout, /Verified 2 proofs/);
  assert.match((await verify('damaged.jsonl')).stderr, /line 3 of damaged.jsonl is not JSON/);
});

test('a wrong file of 2 GiB is refused for its signature or with the limit', async () => {
  writeFileSync(join(dir, 'large'), 'ptau');
  truncateSync(join(dir, 'large'), 2 ** 31);
  for (const [command, message] of [
    ['setup --r1cs large --out keys', /actually a powers-of-tau file/],
    ['submit --url http://127.0.0.1:1 --circuit c --wtns large', /actually a powers-of-tau file/],
    ['prove --path large --out proof', /limit of 64 MiB/],
    ['trees verify --chain large --depth 4 --data-dir data', /line 1 of --chain large is too long/],
  ] as const) {
    const { code, stderr } = await callCli(command.split(' '), {}, dir);
    assert.match(stderr, message);
    assert.equal(code, 2);
  }
});
