/** Runs the README's shell blocks up to the allocation example, on the embedded database. */
import assert from 'node:assert/strict';
import { chmodSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import type { Application } from '../package/application.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { TestProcess } from '../support/network/process.ts';
import { blocksOf } from './blocks.ts';

export const readme = readFileSync(join(PACKAGE_ROOT, 'README.md'), 'utf8');
export const blocks = blocksOf(readme, 'sh');
// test/package/install.release.test.ts runs the second block, which installs zkraft.
const [, , dev = '', batch = '', http = '', example = ''] = blocks;

/**
 * Declares the tests, and returns functions with which further tests can continue in the same directory.
 * `install` must put the packages into `app`.
 */
export function testQuickStart(app: Application, install: () => Promise<unknown>) {
  const env = { ...process.env, PATH: `${app.path('node_modules/.bin')}:${process.env.PATH}` };
  const started: TestProcess[] = [];
  let network: TestProcess;

  const localize = (code: string) => code.replaceAll('http://127.0.0.1:8080', network?.ready.gateway_url ?? '');
  const shell = (commands: string) => app.run('sh', ['-ec', `PATH='${env.PATH}'\n${localize(commands)}`]);
  const text = (name: string) => readFileSync(app.path(name), 'utf8');

  /** Runs a command that continues until it is stopped, and waits until it is ready. */
  function start(command: string, flags = ''): Promise<TestProcess> {
    const args = ['-c', `exec ${command.trim()} ${flags} --json`];
    const child = new TestProcess(command, args, { command: 'sh', cwd: app.directory, env });
    started.unshift(child);
    return child.untilReady();
  }

  async function stopAll(): Promise<void> {
    for (const child of started) await child.stop();
  }

  before(async () => {
    assert.equal(blocks.length, 10, 'every shell block needs a test');
    await install();
    // PostgreSQL runs as another user when the tests run as root.
    chmodSync(app.directory, 0o755);
    network = await start(dev, `--database embedded ${FREE_PORTS.join(' ')}`);
  });
  after(async () => {
    await stopAll();
    app.remove();
  });

  it('the allocation example writes calldata for every row, and a verifier', async () => {
    await shell(example);
    const [, ...rows] = text('allocation.csv').trim().split('\n');
    const results = text('claims/results.jsonl').trim().split('\n');
    assert.deepEqual(
      results.map((line) => BigInt(JSON.parse(line).calldata[3][2])).sort(),
      rows.map((row) => BigInt(row.split(',')[1] ?? '')).sort(),
    );
    assert.match(text('Verifier.sol'), /contract Groth16Verifier/);
    // A copied program would lack the tutorials' modules.
    assert.deepEqual(
      readdirSync(app.directory).filter((name) => name.endsWith('.ts')),
      [],
    );
  });

  it('curl, the command line and the program prove members of the stored tree', async () => {
    await shell(batch);
    const { status, public_signals: signals } = JSON.parse(await shell(http));
    assert.equal(status, 'completed');
    assert.equal(await shell(`grep -rl --include public.json ${signals[0]} proofs | wc -l`), '6');
    app.write('prove.mjs', localize(blocksOf(readme, 'js').join('')));
    assert.match(await app.node('prove.mjs'), new RegExp(`^groth16 \\[\\s+'${signals[0]}'`));
  });

  it('a backup of the embedded database fails, and says how to get a server', async () => {
    assert.equal(network.ready.database, 'embedded');
    await assert.rejects(shell('zkraft admin backup --to saved'), /need a PostgreSQL server.*install PostgreSQL 14/);
  });

  return { shell, text, start, stopAll };
}
