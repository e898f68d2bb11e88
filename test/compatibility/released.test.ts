/** Checks that no migration, and no data set or API baseline of an earlier version, has changed or disappeared. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { PACKAGE_ROOT, sha256Hex, VERSION } from '../../src/common/index.ts';
import { filesUnder, read } from '../repo/source-tree.ts';

/** The output of `sha256sum`. Lines are only ever added. */
const LIST = 'test/compatibility/released.sha256';
const DIRECTORIES = ['src/store/migrations/sql', 'test/compatibility/data', 'test/repo/baseline'];

const lines = read(LIST).trim().split('\n');
const digests = new Map(lines.map((line) => [line.slice(66), line.slice(0, 64)]));

test('every released migration, data set and baseline is unchanged', () => {
  const digestOf = (path: string) => (existsSync(path) ? sha256Hex(readFileSync(path)) : undefined);
  const changed = lines.filter((line) => digestOf(join(PACKAGE_ROOT, line.slice(66))) !== line.slice(0, 64));
  assert.ok(
    changed.length === 0,
    `Users' data depends on these files. Restore them, and add a migration or a version instead:\n${changed.join('\n')}`,
  );
});

test('the list has every migration, and the data sets and baselines of all earlier versions', () => {
  const released = DIRECTORIES.flatMap((path) => filesUnder(path)).filter((path) => !path.includes(`/${VERSION}/`));
  const unlisted = released.filter((path) => !digests.has(path));
  assert.ok(unlisted.length === 0, `Run: sha256sum ${unlisted.join(' ')} >> ${LIST}`);
});
