/** Runs a very large job against a fake gateway. */
import assert from 'node:assert/strict';
import { createReadStream, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startFakeGateway } from './fake-gateway.ts';

test('zkraft submit proves a million rows with a heap that is smaller than the rows', async (t) => {
  const out = temporaryDirectory('job');
  const gateway = await startFakeGateway(t);
  const [rows, template] = [join(out, 'rows.csv'), join(out, 'template.json')];
  const hashOf = (row: number) => String(2n ** 250n + BigInt(row));
  writeFileSync(rows, `value\n${Array.from({ length: 1e6 }, (_, row) => hashOf(row)).join('\n')}`);
  writeFileSync(template, JSON.stringify({ input: { external_hash: '$row.value' } }));
  const args = ['--url', gateway.url, '--circuit', 'c', '--template', template, '--rows', rows, '--out', out];
  const { code, stderr } = await zkraft(['submit', ...args], { NODE_OPTIONS: '--max-old-space-size=64' });
  assert.equal(code, 0, stderr);
  assert.ok(gateway.unreadMax <= 64);
  let row = 0;
  for await (const line of createInterface(createReadStream(join(out, 'results.jsonl')))) {
    assert.ok(line.startsWith(`{"row":${row},`) && line.includes(hashOf(row++)), `row ${row}`);
  }
  assert.equal(row, 1e6);
});
