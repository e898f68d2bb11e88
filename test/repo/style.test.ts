import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { filesUnder, read, sourceFiles } from './source-tree.ts';

const files = sourceFiles();
const tests = filesUnder('test', '.ts').map((path) => ({ path, text: read(path) }));
const scripts = filesUnder('scripts').map((path) => ({ path, text: read(path) }));

describe('source files', () => {
  it('every source file starts with a module comment', () => {
    const offenders = files.filter((file) => !/^(#!.*\n)?\/\*\*/.test(file.text)).map((file) => file.path);
    assert.deepEqual(offenders, []);
  });

  it('no file contains an absolute path into a home directory', () => {
    const paths = /(["'`\s(])\/(home|root|work|Users)\/[a-z]/;
    const marked = [...files, ...scripts, ...tests.filter((t) => !t.path.startsWith('test/repo/'))].filter((f) =>
      paths.test(f.text),
    );
    assert.deepEqual(
      marked.map((file) => file.path),
      [],
    );
  });
});
