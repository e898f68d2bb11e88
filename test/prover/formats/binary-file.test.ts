import assert from 'node:assert/strict';
import {
  appendFileSync,
  closeSync,
  openSync,
  renameSync,
  rmSync,
  truncateSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join, relative } from 'node:path';
import { describe, it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { runInNewContext } from 'node:vm';
import { type FileSource, readChunks, readRange } from '../../../src/prover/formats/index.ts';
import { openFile } from '../../../src/prover/node/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const CONTENTS = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
const dir = temporaryDirectory('binary-file');

/** Writes CONTENTS with an old modification time, so that a later write changes the time even on a coarse clock. */
function createFile(name: string): string {
  const path = join(dir, name);
  writeFileSync(path, CONTENTS);
  utimesSync(path, 1, 1);
  return path;
}

describe('binary files', () => {
  it('readRange and readChunks return the same bytes whether the source is a path, file URL, buffer or view', () => {
    const path = createFile('a key #1%.zkey');
    const { buffer } = Uint8Array.of(9, 9, 9, 9, ...CONTENTS, 9);
    const shared = new SharedArrayBuffer(CONTENTS.length);
    new Uint8Array(shared).set(CONTENTS);
    const foreign = runInNewContext(`Uint8Array.of(${CONTENTS})`) as Uint8Array;
    const locations = [path, relative('.', path), pathToFileURL(path), pathToFileURL(path).href];
    const views = [Buffer.from(buffer, 4, 8), new DataView(buffer, 4, 8), new Uint32Array(buffer, 4, 2), foreign];
    for (const source of [...locations, ...views, CONTENTS.buffer, shared, foreign.buffer]) {
      const file = structuredClone(openFile(source, 'zkey'));
      const chunks = (length: number): number[][] =>
        Array.from(readChunks(file, { offset: 1, length }, 3), (chunk) => [...chunk]);
      assert.deepEqual(readRange(file), CONTENTS);
      assert.deepEqual(readRange(file, { offset: 5, length: 2 }), Uint8Array.of(6, 7));
      assert.deepEqual([0, 3, 4].map(chunks), [[], [[2, 3, 4]], [[2, 3, 4], [5]]]);
    }
  });

  it('openFile rejects missing files, directories, remote URLs and values of unsupported types with an error that names the field', () => {
    assert.throws(() => openFile(join(dir, 'missing'), 'wtns'), { code: 'file_not_found', field: 'wtns' });
    for (const [sources, message] of [
      [[dir], /not a regular file/],
      [['https://example.com/a', new URL('ftp://example.com/a')], /download the file/],
      [[undefined, null, 3, {}, [1]], /must be a path/],
    ] as const) {
      for (const source of sources)
        assert.throws(() => openFile(source as FileSource, 'wtns'), { code: 'file_invalid', field: 'wtns', message });
    }
  });

  for (const [change, code, apply] of [
    ['overwritten', 'file_invalid', (path: string) => writeFileSync(path, CONTENTS.toReversed())],
    ['truncated', 'file_invalid', (path: string) => truncateSync(path, 3)],
    ['extended', 'file_invalid', (path: string) => appendFileSync(path, CONTENTS)],
    ['replaced', 'file_invalid', (path: string) => renameSync(createFile('replacement'), path)],
    ['removed', 'file_not_found', (path: string) => rmSync(path)],
  ] as const) {
    it(`a read fails with ${code} if the file was ${change} after it was opened`, () => {
      const path = createFile(change);
      const file = openFile(path, 'zkey');
      apply(path);
      assert.throws(() => readRange(file), { code, field: 'zkey' });
    });
  }

  it('readRange reads beyond offset 2^32 of a sparse file, but rejects a request for the whole file', () => {
    const [path, offset] = [join(dir, 'sparse'), 2 ** 32 + 5];
    const descriptor = openSync(path, 'w');
    writeSync(descriptor, CONTENTS, 0, CONTENTS.length, offset);
    closeSync(descriptor);
    const file = openFile(path, 'zkey');
    assert.deepEqual(readRange(file, { offset, length: CONTENTS.length }), CONTENTS);
    assert.throws(() => readRange(file), { code: 'file_invalid', message: /too large/ });
  });
});

it('openFile does not quote file contents that were passed in place of a path', () => {
  for (const text of ['["1","secret"]', 'wtns\0secret', 'secret'.repeat(1000)]) {
    assert.throws(() => openFile(text, 'wtns'), { code: 'file_invalid', message: /^(?!.*secret)/s });
  }
});
