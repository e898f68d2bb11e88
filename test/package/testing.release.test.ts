/** Uses `zkraft/testing` and `npx zkraft dev` from the installed tarball, as an ordinary user without PostgreSQL. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { blocksOf } from '../readme/blocks.ts';
import { TestProcess } from '../support/network/process.ts';
import { findProcesses } from '../support/open-ports.ts';
import { until } from '../support/polling.ts';
import { scaled } from '../support/scale.ts';
import { Application, NORMAL_USER } from './application.ts';

const ROUNDS = scaled(2, 10);
const FILES = ['a', 'b', 'c', 'd'].map((name) => `${name}.test.mjs`);

const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/submit.md'), 'utf8');
const section = guide.split(/^## /m).find((text) => text.startsWith('Test an application\n')) ?? '';

const app = new Application();
// The search path has no PostgreSQL programs, and none of this test runner's variables is passed on.
const env = { PATH: app.path('bin'), HOME: app.directory, TMPDIR: app.path('tmp') };

const start = (command: string) =>
  new TestProcess(command, ['-c', `exec ${command}`], { command: '/bin/sh', cwd: app.directory, env, ...NORMAL_USER });

/** Runs a command, and returns its output. Rejects unless it exits with 0. */
async function run(command: string): Promise<string> {
  const child = start(command);
  assert.equal(await child.closed, 0, child.tail());
  return child.stdout + child.stderr;
}

const networks = () => [...findProcesses(env.TMPDIR), ...readdirSync(env.TMPDIR).filter((name) => /zkraft/.test(name))];

before(async () => {
  await app.install(['jest@30', 'vitest@3']);
  for (const directory of [env.PATH, env.TMPDIR]) mkdirSync(directory);
  symlinkSync(process.execPath, join(env.PATH, 'node'));
  for (const name of ['npx', 'sh'])
    symlinkSync(await app.run('sh', ['-c', `command -v ${name}`]), join(env.PATH, name));
  await app.giveToNormalUser();
  await run(blocksOf(section, 'sh').join('').trim());
});
afterEach(() => until(() => networks().length === 0));
after(() => app.remove());

it(`four copies of the guide's test start their networks at once and prove, ${ROUNDS} times in a row`, async () => {
  for (const file of FILES) app.write(file, blocksOf(section, 'js').join(''));
  for (let round = 1; round <= ROUNDS; round++) {
    const output = await run(`node --test --test-reporter=tap --test-concurrency=4 ${FILES.join(' ')}`);
    assert.equal(output.match(/^ *ok \d+ - only an adult/gm)?.length, FILES.length, `round ${round}: ${output}`);
    assert.deepEqual(networks(), []);
  }
});

const PROVE = `test('proves', async () => {
  const network = await startNetwork({ settings: { 'logging.level': 'info' } });
  const task = await network.client.prove({ leaves: [1n, 2n], leaf_index: 1, depth: 1 });
  expect(task.circuit_id).toBe('merkle-1');
  await network[Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]();
}, 600000);`;

it('a CommonJS test under Jest proves with keys that the network generates', async () => {
  app.write('jest.spec.cjs', `const { startNetwork } = require('zkraft/testing');\n${PROVE}`);
  assert.match(await run("npx jest --testMatch '**/jest.spec.cjs'"), /development keys on first use.*1 passed/s);
});

it('a test in a thread of Vitest proves with keys that the network generates', async () => {
  app.write('vitest.spec.ts', `import { startNetwork } from 'zkraft/testing';\n${PROVE}`);
  assert.match(await run('npx vitest run --globals --pool threads vitest.spec.ts'), /1 passed/);
});

for (const [signal, whom] of [
  ['SIGKILL', 'process.pid'],
  ['SIGKILL', '0'],
  ['SIGINT', '0'],
]) {
  it(`nothing remains of a ready network after ${signal} to its caller${whom === '0' ? "'s process group" : ''}`, async () => {
    const caller = `require('zkraft/testing').startNetwork().then(() => {
      console.log(require('node:fs').readdirSync(process.env.TMPDIR).join());
      process.kill(${whom}, '${signal}');
      setInterval(() => {}, 1000);
    });`;
    const leader = `require('node:child_process').spawn('node', ['${app.write('caller.cjs', caller)}'], { detached: true, stdio: 'inherit' });`;
    assert.match(await run(`node ${app.write('leader.cjs', leader)}`), /zkraft-test-/);
  });
}

it('networks with the default internal ports start together, and SIGTERM to npx stops each', async (t) => {
  const command = (name: string) =>
    `npx zkraft dev --json --database embedded --port 0 --threads 1 --data-dir ${env.TMPDIR}/${name}`;
  const started = ['a', 'b'].map((name) => start(command(name)));
  t.after(() => Promise.all(started.map((child) => child.stop())));
  await Promise.all(started.map((child) => child.untilReady()));
  assert.notEqual(started[0]?.ready.coordinator_grpc, started[1]?.ready.coordinator_grpc);
  for (const child of started) child.signal('SIGTERM');
  await until(() => started.every(({ stdout }) => stdout.includes('{"event":"stopped"}')));
});
