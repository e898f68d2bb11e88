import assert from 'node:assert/strict';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { LevelDisk } from '../../../src/raft/storage/level-disk.ts';
import { createLog, openLog } from '../../../src/raft/storage/open.ts';
import { freshDir, IDENTITY } from './log-fixtures.ts';

test('clearing a range releases its space in the LevelDB files, and keeps the other keys', async (t) => {
  const disk = new LevelDisk(await freshDir());
  await disk.open(true);
  t.after(() => disk.close());
  const value = new Uint8Array(100_000).fill(7);
  await disk.write([...'abcdefgh'].map((key) => ({ key, value })));
  // Reopening moves the values from the write-ahead log to a table file.
  await disk.close();
  await disk.open(false);
  await disk.clear({ gte: 'a', lt: 'h' });
  const files = join(disk.location, 'log');
  const bytes = readdirSync(files).reduce((sum, name) => sum + statSync(join(files, name)).size, 0);
  assert.ok(bytes < 2 * value.length, `${bytes} bytes remain`);
  assert.equal(disk.get('h')?.length, value.length);
});

test('a log on a full disk is neither damaged nor misconfigured, so that a supervisor restarts its node', async (t) => {
  const disk = new LevelDisk(await freshDir());
  await (await createLog(disk, { identity: IDENTITY })).close();
  for (const [reason, code] of [
    ['No space left on device', 'disk_full'],
    ['Permission denied', 'config_invalid'],
  ]) {
    t.mock.method(disk, 'open', () => Promise.reject(new Error(`IO error: log/000013.ldb: ${reason}`)));
    await assert.rejects(openLog(disk), { code });
  }
});
