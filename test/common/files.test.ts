import assert from 'node:assert/strict';
import { readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { makeDirectory, replaceFileSync } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

describe('makeDirectory', () => {
  let dir: string;
  before(async () => {
    dir = temporaryDirectory('files');
  });

  it('makeDirectory creates missing parent directories, even if concurrent calls create the same directories', async () => {
    for (let round = 0; round < 50; round++) {
      const parent = join(dir, `${round}`, 'proofs');
      const paths = Array.from({ length: 8 }, (_, i) => join(parent, `${i}`));
      await makeDirectory(join(dir, `${round}`));
      // This order provokes a race. The calls for the subdirectories get ENOENT because `parent` is missing. The call
      // for `parent` can then create that directory just before the subdirectory calls try to create `parent`
      // themselves.
      await Promise.all([...paths, parent, ...paths].map((path) => makeDirectory(path)));
      for (const path of paths) assert.ok((await stat(path)).isDirectory(), path);
    }
  });

  it('makeDirectory rejects a path that is a file, is under a file or is under /proc', async () => {
    const file = join(dir, 'file');
    await writeFile(file, '');
    await assert.rejects(makeDirectory(file), { code: 'EEXIST' });
    await assert.rejects(makeDirectory(join(file, 'below')), { code: 'ENOTDIR' });
    if (process.platform === 'linux') await assert.rejects(makeDirectory('/proc/zkraft/below'), { code: 'ENOENT' });
  });
});

it('replaceFileSync removes the temporary file of a killed writer, and does not take over its mode', async () => {
  const dir = temporaryDirectory('replace');
  const path = join(dir, 'record.json');
  await writeFile(`${path}.tmp`, 'an old secret', { mode: 0o644 });
  replaceFileSync(path, 'a new secret');
  assert.deepEqual(await readdir(dir), ['record.json']);
  assert.equal(await readFile(path, 'utf8'), 'a new secret');
  assert.equal((await stat(path)).mode & 0o777, 0o600);
});
