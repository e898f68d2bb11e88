/** Tests the rule for output files with rare kinds of file, failures and concurrent writers. See also cli/outputs. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import fs, {
  chmodSync,
  chownSync,
  linkSync,
  lstatSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { readFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { it } from 'node:test';
import { checkOutput, PACKAGE_ROOT, startsLike, writeOutputs } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { createKeyFile } from '../../src/launch/encryption.ts';
import { openWorkerKey } from '../../src/worker/link/worker-key.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const isEarlier = startsLike(/^output/);
const read = (path: string): string => readFileSync(path, 'utf8');
const modeOf = (path: string): number => statSync(path).mode & 0o777;

/** Returns a new directory, and the path of a file in it that has `text`, if that is given. */
function place(text?: string): { dir: string; path: string } {
  const dir = temporaryDirectory('outputs');
  if (text !== undefined) writeFileSync(join(dir, 'out'), text);
  return { dir, path: join(dir, 'out') };
}

it('an output replaces only an earlier one, even if the other file appears while it is written [mutant:output-unchecked]', async () => {
  const { dir, path } = place();
  function* content() {
    writeFileSync(path, 'mine');
    yield 'output';
  }
  await assert.rejects(writeOutputs({ path, isEarlier, content: content() }), { code: 'file_exists', field: 'out' });
  assert.deepEqual([readdirSync(dir), read(path)], [['out'], 'mine']);
});

it('no file of a set is replaced if one of them fails', async () => {
  const { dir, path } = place('output 1');
  function* failing() {
    yield 'output';
    throw Object.assign(new Error('no space'), { code: 'ENOSPC' });
  }
  const second = { path: join(dir, 'second'), isEarlier, content: failing() };
  await assert.rejects(writeOutputs({ path, isEarlier, content: 'output 2' }, second), { code: 'disk_full' });
  assert.deepEqual([readdirSync(dir), read(path)], [['out'], 'output 1']);
});

it("a replacement keeps the mode unless it is private, and leaves the user's PATH.tmp and other hard links alone", async () => {
  const { dir, path } = place('output 1');
  writeFileSync(`${path}.tmp`, 'mine');
  linkSync(path, join(dir, 'copy'));
  chmodSync(path, 0o664);
  await writeOutputs({ path, isEarlier, content: 'output 2' });
  assert.equal(modeOf(path), 0o664);
  await writeOutputs({ path, isEarlier, isPrivate: true, content: 'output 3' });
  assert.equal(modeOf(path), 0o600);
  assert.deepEqual([path, `${path}.tmp`, join(dir, 'copy')].map(read), ['output 3', 'mine', 'output 1']);
});

it('a link leads to an earlier output, but not to an empty file', async () => {
  const { dir, path } = place('');
  const output = { path: join(dir, 'latest'), isEarlier, content: 'output 2' };
  symlinkSync('out', output.path);
  await assert.rejects(writeOutputs(output), { code: 'file_exists' });
  writeFileSync(path, 'output 1');
  await writeOutputs(output);
  assert.deepEqual([read(path), lstatSync(output.path).isSymbolicLink()], ['output 2', true]);
});

it('the file behind a link is checked again, even if the link has moved to another output', async () => {
  const { dir, path } = place('output 1');
  const link = join(dir, 'latest');
  symlinkSync('out', link);
  function* content() {
    writeFileSync(path, 'mine');
    rmSync(link);
    yield 'output 2';
  }
  await assert.rejects(writeOutputs({ path: link, isEarlier, content: content() }), { code: 'file_exists' });
  assert.equal(read(path), 'mine');
});

it("a link that takes the temporary file's place does not pass on the old file's mode", async () => {
  const { dir, path } = place('output 1');
  const secret = place('secret').path;
  chmodSync(path, 0o666);
  chmodSync(secret, 0o600);
  function* content() {
    const temporary = join(dir, readdirSync(dir).find((name) => name.startsWith('out.')) ?? '');
    rmSync(temporary);
    symlinkSync(secret, temporary);
    yield 'output 2';
  }
  await writeOutputs({ path, isEarlier, content: content() });
  assert.equal(modeOf(secret), 0o600);
});

it("private output does not go to another user's pipe", {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async () => {
  const { path } = place();
  execFileSync('mkfifo', [path]);
  chownSync(path, 1234, 1234);
  await assert.rejects(checkOutput({ path, isPrivate: true }), { code: 'file_invalid' });
  assert.equal((await checkOutput({ path })).method, 'stream');
});

it('a file that takes the place of a device is not written', async () => {
  const { dir, path } = place('mine');
  const link = join(dir, 'link');
  symlinkSync('/dev/null', link);
  function* first() {
    rmSync(link);
    symlinkSync(path, link);
    yield 'output';
  }
  const writing = writeOutputs({ path: '/dev/null', content: first() }, { path: link, content: 'output' });
  await assert.rejects(writing, { code: 'file_invalid' });
  assert.equal(read(path), 'mine');
});

it('a named pipe receives the output and stays a pipe', async () => {
  const { path } = place();
  execFileSync('mkfifo', [path]);
  const [received] = await Promise.all([readFile(path, 'utf8'), writeOutputs({ path, content: ['a', 'b'] })]);
  assert.deepEqual([received, statSync(path).isFIFO()], ['ab', true]);
});

it('of concurrent writers of a file that cannot be made again, only one succeeds', async () => {
  const { dir, path } = place();
  const results = await Promise.allSettled([...'01234567'].map((content) => writeOutputs({ path, content })));
  const codes = results.map((result) => (result.status === 'rejected' ? result.reason.code : 'written'));
  assert.deepEqual(codes.toSorted(), [...Array(7).fill('file_exists'), 'written']);
  assert.deepEqual([readdirSync(dir), read(path)], [['out'], String(codes.indexOf('written'))]);
});

it('concurrent writers of a set leave the files of one writer', async () => {
  const { dir } = place();
  const paths = [...'abcdef'].map((name) => join(dir, name));
  for (let round = 0; round < 5; round++) {
    // The first file names the lock. The others are in opposite orders, so that unlocked writers would cross.
    const writers = [paths, [join(dir, 'a'), ...paths.slice(1).reverse()]];
    await Promise.all(
      writers.map((order, i) => writeOutputs(...order.map((path) => ({ path, isEarlier, content: `output ${i}` })))),
    );
    assert.equal(new Set(paths.map(read)).size, 1);
  }
});

it("an output, a worker's key and a circuit's keys need no hard links", async (t) => {
  const refuse = () => assert.fail('the file system has no hard links');
  t.mock.method(fs, 'linkSync', refuse);
  t.mock.method(fs.promises, 'link', refuse);
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
  const { dir, path } = place();
  await createKeyFile(path, 'key');
  const workerKey = await openWorkerKey(dir, createLogger({ level: 'error', format: 'json', output: 'stderr' }));
  const { circuits } = await putMerkleKeys(join(dir, 'artifacts'), [4]);
  assert.deepEqual([read(path), read(join(dir, 'worker.key'))], ['key\n', workerKey]);
  assert.ok(await circuits.find('merkle-4'));
});

const UNSHARE = ['--map-root-user', '--mount'];
const WITHOUT_MOUNTS = spawnSync('unshare', [...UNSHARE, 'true']).status !== 0 && 'unshare cannot create namespaces';

for (const access of ['rw', 'ro']) {
  it(`a file that is mounted alone in a directory (${access}) is overwritten, unless its disk is full`, {
    skip: WITHOUT_MOUNTS,
  }, () => {
    const program = `
      const { writeOutputs } = await import(${JSON.stringify(join(PACKAGE_ROOT, 'dist/src/common/node/outputs.js'))});
      const content = 'new'.repeat(process.argv[1]);
      await writeOutputs({ path: 'work/out', isEarlier: () => true, isPrivate: true, content }).catch(({ code }) => console.log(code));`;
    const script = `
      mkdir host work; mount -t tmpfs -o size=16k none host; mount -t tmpfs none work
      echo earlier > host/out; touch work/out; mount --bind host/out work/out; mount -o remount,bind,${access} work
      "$@" 100000; cat host/out; "$@" 1; cat host/out; stat -c ' %a' host/out; ls -A work`;
    const node = [process.execPath, '--input-type=module', '-e', program];
    const printed = execFileSync('unshare', [...UNSHARE, 'sh', '-ec', script, 'sh', ...node], { cwd: place().dir });
    assert.equal(String(printed), 'disk_full\nearlier\nnew 600\nout\n');
  });
}
