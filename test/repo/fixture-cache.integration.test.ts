import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, cpSync, readdirSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { dependenciesDigest, digestProgram, makeOnce } from '../support/fixture-cache.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { read } from './source-tree.ts';

it('callers wait for the process that makes a fixture, and one of them starts afresh if it is killed', async (t) => {
  const parent = temporaryDirectory('fixture');
  const program = `import { writeFileSync } from 'node:fs';
    import { makeOnce } from '${new URL('../support/fixture-cache.js', import.meta.url)}';
    await makeOnce(process.argv[1], (directory) => new Promise(() => {
      writeFileSync(directory + '/unfinished', '');
      console.log('started');
      process.stdin.resume();
    }));`;
  const maker = spawn(process.execPath, ['--input-type=module', '--eval', program, parent]);
  t.after(() => maker.kill());
  await once(maker.stdout, 'data');
  const fill = t.mock.fn((directory: string) => writeFile(join(directory, 'finished'), ''));
  const waiting = Promise.all([makeOnce(parent, fill), makeOnce(parent, fill)]);
  await sleep(100);
  assert.equal(fill.mock.callCount(), 0);
  maker.kill('SIGKILL');
  for (const directory of await waiting) assert.deepEqual(readdirSync(directory), ['finished']);
  assert.equal(fill.mock.callCount(), 1);
});

it('the digest of key generation covers its imports, threads and kernels, but no comment or other code', async () => {
  const dist = temporaryDirectory('dist');
  for (const path of ['src/common', 'src/prover', 'bundles/setup-thread.cjs']) {
    const filter = (file: string) => !/\.(map|ts)$/.test(file);
    cpSync(join(PACKAGE_ROOT, 'dist', path), join(dist, path), { recursive: true, filter });
  }
  const digest = () => digestProgram(join(dist, 'src/prover/setup/single-party.js'));
  for (const [path, addition, counts] of [
    ['src/prover/setup/qap.js', '/** A comment. */', false],
    ['src/prover/backends/scheduler.js', 'console.log();', false],
    ['src/prover/setup/qap.js', 'export function calledByName() {}', true],
    ['bundles/setup-thread.cjs', 'console.log();', true],
    ['src/prover/kernels/binaries/fma2.wasm', '\0', true],
  ] as const) {
    const before = await digest();
    appendFileSync(join(dist, path), `\n${addition}`);
    assert.equal((await digest()) !== before, counts, `${addition} in ${path}`);
  }
});

it("fixtures survive a change of zkraft's version, but not of the compiler's", () => {
  const lock = JSON.parse(read('package-lock.json'));
  const before = dependenciesDigest(lock);
  lock.version = '99.0.0';
  lock.packages[''].version = '99.0.0';
  assert.equal(dependenciesDigest(lock), before);
  lock.packages['node_modules/circom2'].version = '99.0.0';
  assert.notEqual(dependenciesDigest(lock), before);
});
