import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { openWorkerKey } from '../../src/worker/link/worker-key.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('key');

test('workers that share a directory get the same worker key, whether they start concurrently or later', async () => {
  const keys = await Promise.all(Array.from({ length: 8 }, () => openWorkerKey(dir, silentLogger)));
  assert.equal(new Set([...keys, await openWorkerKey(dir, silentLogger)]).size, 1);
});

test('an empty worker key file is replaced with a new persistent key', async () => {
  await writeFile(join(dir, 'worker.key'), '');
  const key = await openWorkerKey(dir, silentLogger);
  assert.match(key, /^[0-9a-f]{64}$/);
  assert.equal(await readFile(join(dir, 'worker.key'), 'utf8'), key);
  assert.equal(await openWorkerKey(dir, silentLogger), key);
});
