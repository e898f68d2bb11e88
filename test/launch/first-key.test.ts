import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { test } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { FirstKeyInstaller } from '../../src/launch/first-key.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test('the installer repeats a failed attempt, and makes none after it has stored the key', async (t) => {
  const raftDir = temporaryDirectory('raft');
  const createFirst = t.mock.fn(async (_hash: string) => {});
  createFirst.mock.mockImplementationOnce(() => Promise.reject(new Error('the database is unavailable')));
  const installer = new FirstKeyInstaller({ hash: 'ab', raftDir, keys: { createFirst }, logger: silentLogger });
  t.after(() => installer.close());
  await installer.begin();
  await until(() => readdirSync(raftDir).length === 0);
  await installer.resume();
  assert.equal(createFirst.mock.callCount(), 2);
});
