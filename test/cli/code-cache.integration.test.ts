/** The CLI's cache of compiled code, in processes that load one small file through it. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { deserialize, serialize } from 'node:v8';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const BUNDLE = fileURLToPath(new URL('../../bundles/code-cache.cjs', import.meta.url));
const sha256 = (data: string | Uint8Array): Buffer => createHash('sha256').update(data).digest();
/** V8 compares only the length of a source, and all of these have the same. */
const sourceOf = (word: 'old' | 'new'): string => `console.log('${word}');`;

function installation() {
  const home = temporaryDirectory('code-cache');
  fs.mkdirSync(join(home, 'node_modules'));
  const source = join(home, 'node_modules', 'module.cjs');
  const directory = join(home, 'zkraft', 'code');
  const file = (): string => join(directory, fs.readdirSync(directory)[0] as string);
  function run({ env = {}, flags = [] as string[], before = '' } = {}): string {
    const program = `require(${JSON.stringify(BUNDLE)}).enableCodeCache('test'); ${before}; require('module.cjs');`;
    const options = { cwd: home, env: { XDG_CACHE_HOME: home, ...env }, encoding: 'utf8' } as const;
    return execFileSync(process.execPath, [...flags, '-e', program], options).trim();
  }
  /** Caches the old source, and relabels that code as the new source's. A run that uses the cache then prints `old`. */
  function plant(): void {
    run();
    const entries = deserialize(fs.readFileSync(file()).subarray(32));
    entries.get(source).digest = sha256(sourceOf('new')).toString('hex');
    fs.writeFileSync(file(), Buffer.concat([sha256(serialize(entries)), serialize(entries)]));
    fs.writeFileSync(source, sourceOf('new'));
  }
  fs.writeFileSync(source, sourceOf('old'));
  return { home, source, directory, file, run, plant };
}

it('a later process runs the cached code, also after it has set a V8 flag, and does not write the file again', () => {
  const { run, plant, file } = installation();
  plant();
  const { ino } = fs.statSync(file());
  assert.equal(run(), 'old');
  assert.equal(run({ before: "require('node:v8').setFlagsFromString('--expose-gc')" }), 'old');
  assert.equal(fs.statSync(file()).ino, ino);
});

it('the cache is not used for an edited source, under other V8 flags, with source maps, or if it is turned off', () => {
  const edited = installation();
  edited.run();
  fs.writeFileSync(edited.source, sourceOf('new'));
  assert.equal(edited.run(), 'new');

  const { run, plant } = installation();
  plant();
  assert.equal(run({ env: { NODE_DISABLE_COMPILE_CACHE: '1' } }), 'new');
  assert.equal(run({ flags: ['--enable-source-maps'] }), 'new');
  assert.equal(run({ flags: ['--no-lazy'] }), 'new');
});

it('the cache is private, and a file that another user could have written is not used', () => {
  const { run, plant, file, directory } = installation();
  plant();
  assert.deepEqual(
    [directory, file()].map((path) => fs.statSync(path).mode & 0o777),
    [0o700, 0o600],
  );
  assert.equal(run(), 'old');
  fs.chmodSync(file(), 0o620);
  assert.equal(run(), 'new');
});

it('a damaged file is replaced', () => {
  const damages = [
    (bytes: Buffer) => bytes.fill(~(bytes.at(-9) as number), bytes.length - 9, bytes.length - 8),
    (bytes: Buffer) => bytes.subarray(0, 100),
    () => Buffer.alloc(0),
  ];
  for (const damage of damages) {
    const { run, plant, file } = installation();
    plant();
    fs.writeFileSync(file(), damage(fs.readFileSync(file())));
    assert.equal(run(), 'new');
    const bytes = fs.readFileSync(file());
    assert.deepEqual(bytes.subarray(0, 32), sha256(bytes.subarray(32)));
  }
});

it('a process runs without a cache if it cannot create the directory', () => {
  const { run, source } = installation();
  assert.equal(run({ env: { XDG_CACHE_HOME: source } }), 'old');
});

it('nothing is written after a failure, or with an empty or missing home directory', () => {
  const { run, home } = installation();
  assert.throws(() => run({ before: 'process.exitCode = 2' }), { status: 2 });
  for (const HOME of ['', join(home, 'missing')]) assert.equal(run({ env: { XDG_CACHE_HOME: '', HOME } }), 'old');
  assert.deepEqual(fs.readdirSync(home), ['node_modules']);
});

it("the user's own files are not cached, and a package can use import()", () => {
  const { run, home, source, directory } = installation();
  fs.writeFileSync(join(home, 'own.cjs'), '');
  fs.writeFileSync(source, "import ('node:path').then(({ extname }) => console.log(extname('a.b')));");
  assert.equal(run({ before: "require('./own.cjs')" }), '.b');
  assert.equal(fs.existsSync(directory), false);
});

it('writing the cache removes only its own files that are more than 30 days old', () => {
  const { run, directory } = installation();
  fs.mkdirSync(directory, { recursive: true });
  const ages = { '0123456789abcdef-young': 29, '0123456789abcdef-old': 31, 'notes.txt': 31 };
  for (const [name, days] of Object.entries(ages)) {
    const time = new Date(Date.now() - days * 24 * 3_600_000);
    fs.writeFileSync(join(directory, name), '');
    fs.utimesSync(join(directory, name), time, time);
  }
  run();
  assert.deepEqual(
    fs.readdirSync(directory).filter((name) => name in ages),
    ['0123456789abcdef-young', 'notes.txt'],
  );
});
