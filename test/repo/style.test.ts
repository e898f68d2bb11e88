import assert from 'node:assert/strict';
import { existsSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { filesUnder, read, sourceFiles } from './source-tree.ts';

const files = sourceFiles();
const tests = filesUnder('test', '.ts').map((path) => ({ path, text: read(path) }));
const scripts = filesUnder('scripts').map((path) => ({ path, text: read(path) }));

describe('source files', () => {
  it('every source file starts with a module comment', () => {
    const offenders = files.filter((file) => !/^(#!.*\n)?\/\*\*/.test(file.text)).map((file) => file.path);
    assert.deepEqual(offenders, []);
  });

  it('no file has a generic name such as utils or helpers', () => {
    const vague = /^(utils?|helpers?|manager|data|misc|stuff|tools?)\./;
    assert.deepEqual(
      [...files, ...tests].map((file) => file.path).filter((path) => vague.test(basename(path))),
      [],
    );
  });

  it('every source file is reachable from an entry point', () => {
    const entries = [
      'src/cli/main.ts',
      'src/prover/index.ts',
      'src/prover/drop-in/index.ts',
      'src/prover/verifier/index.ts',
      'src/prover/verifier/node.ts',
      'src/prover/verifier/embedded.ts',
      'src/client/node.ts',
      'src/console/main.tsx',
    ];
    const byPath = new Map(files.map((file) => [file.path, file]));
    const reached = new Set<string>();
    const reach = (from: readonly string[]): void => {
      const queue = [...from];
      for (let path = queue.pop(); path !== undefined; path = queue.pop()) {
        if (reached.has(path)) continue;
        reached.add(path);
        for (const { target } of byPath.get(path)?.imports ?? [])
          if (target) queue.push(target.replace(/\.js$/, '.ts'));
      }
    };
    reach(entries);
    // Some thread and process entry points are referenced only by name, in a string. Count such an entry point as
    // reachable if the string is in a reachable file.
    const named = (path: string): boolean =>
      files.some(
        (file) => reached.has(file.path) && new RegExp(`['"\`/]${basename(path, '.ts')}['"\`.]`).test(file.text),
      );
    for (let grew = true; grew; ) {
      grew = false;
      for (const file of files) {
        if (reached.has(file.path) || !/thread|process/.test(basename(file.path)) || !named(file.path)) continue;
        reach([file.path]);
        grew = true;
      }
    }
    assert.deepEqual(
      files.map((file) => file.path).filter((path) => !reached.has(path)),
      [],
    );
  });

  it('no source file or script contains @ts-ignore, @ts-nocheck or biome-ignore', () => {
    const suppression = /@ts-ignore|@ts-nocheck|biome-ignore/;
    const marked = [...files, ...scripts].filter((file) => suppression.test(file.text)).map((file) => file.path);
    assert.deepEqual(marked, []);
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

  it('shipped code does not call console.log, console.info, console.warn or console.error', () => {
    const offenders = files
      .filter((file) => /\bconsole\.(log|error|warn|info)\(/.test(file.text))
      .map((file) => file.path);
    assert.deepEqual(offenders, []);
  });
});

describe('test files', () => {
  it('no test outside test/repo is skipped unconditionally or marked with .only or .todo', () => {
    const marked = tests
      .filter((t) => /\b(it|test|describe)\.(only|todo|skip)\(|skip: true/.test(t.text))
      .map((t) => t.path);
    assert.deepEqual(
      marked.filter((path) => !path.startsWith('test/repo/')),
      [],
    );
  });
});

describe('directories', () => {
  it('every subsystem of src and each main top-level directory has a README', () => {
    const directories = [
      ...readdirSync(join(PACKAGE_ROOT, 'src')).map((name) => `src/${name}`),
      'circuits',
      'proto',
      'bench',
      'docker',
      'test',
      'docs',
      'examples',
    ];
    assert.deepEqual(
      directories.filter((directory) => !existsSync(join(PACKAGE_ROOT, directory, 'README.md'))),
      [],
    );
  });
});

describe('dependencies', () => {
  const manifest = JSON.parse(read('package.json')) as Record<string, Record<string, string>>;
  const runtime = Object.keys(manifest.dependencies ?? {});
  const all = [...runtime, ...Object.keys(manifest.devDependencies ?? {})];

  it('CONTRIBUTING.md lists every dependency', () => {
    const page = read('CONTRIBUTING.md');
    assert.deepEqual(
      all.filter((name) => !page.includes(`\`${name}\``)),
      [],
    );
  });

  it('every runtime dependency is used by shipped code', () => {
    const texts = [
      ...files.map((file) => file.text),
      ...filesUnder('circuits', '.circom').map(read),
      read('src/common/rpc/gen/zkraft/v1/worker.ts'),
    ];
    const used = (name: string): boolean =>
      texts.some((text) => new RegExp(`['"\`/]${name.replaceAll('/', '\\/')}['"\`/]`).test(text));
    assert.deepEqual(
      runtime.filter((name) => !used(name)),
      // Listed only to select the version that Fastify gets.
      ['light-my-request'],
    );
  });
});
