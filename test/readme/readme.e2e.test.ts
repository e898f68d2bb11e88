/**
 * Runs the shell blocks of the README in an application that has the `npm pack` tarball, on the embedded database.
 * At full size, npm installs the application, and the test also runs the cluster, the benchmark and the drop-in.
 */
import assert from 'node:assert/strict';
import { chmodSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { Application } from '../package/application.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { freePorts } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { putEmbeddedDatabase } from '../support/postgres.ts';
import { FULL_SIZE } from '../support/scale.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { blocksOf } from './blocks.ts';

const readme = readFileSync(join(PACKAGE_ROOT, 'README.md'), 'utf8');
const blocks = blocksOf(readme, 'sh');
const [, installation = '', dev = '', batch = '', http = '', example = '', ...fullSize] = blocks;
const [cluster = '', worker = '', bench = '', dropIn = ''] = fullSize;

describe('the README', () => {
  const app = new Application(FULL_SIZE ? { zkraft: 'zkraft', '@zkraft/snarkjs': '@zkraft/snarkjs' } : undefined);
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

  before(async () => {
    assert.equal(blocks.length, 10, 'every shell block needs a test');
    await (FULL_SIZE ? app.install([]) : app.link([]));
    // The application replaces the commands that pack and install.
    await shell(installation.replace(/^(npm pack.*|mkdir.*)| && npm install \S+\.tgz$/gm, ''));
    // PostgreSQL runs as another user when the tests run as root.
    chmodSync(app.directory, 0o755);
    if (!FULL_SIZE) await putMerkleKeys(app.path('.zkraft/artifacts'), [8]);
    if (!FULL_SIZE) await putEmbeddedDatabase(app.path('.zkraft/postgres'));
    network = await start(dev, `--database embedded ${FREE_PORTS.join(' ')}`);
  });
  after(async () => {
    for (const child of started) await child.stop();
    app.remove();
  });

  it('the allocation example writes calldata for every row, and a verifier', async () => {
    await shell(example);
    const [, ...rows] = text('allocation.csv').trim().split('\n');
    const results = text('claims/results.jsonl').trim().split('\n');
    assert.deepEqual(
      results.map((line) => BigInt(JSON.parse(line).calldata[3][3])).sort(),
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

  if (FULL_SIZE) {
    it('a third worker joins the local cluster', async () => {
      await network.stop();
      await start(cluster, `--first-port ${await freePorts(80)}`);
      const [invite = '', join = ''] = worker.split('\n');
      await shell(invite);
      await start(join);
      assert.equal(JSON.parse(await shell('zkraft admin workers ls --json')).workers.length, 3);
      await shell('zkraft status');
      for (const child of started) await child.stop();
    });

    it('the benchmark writes a page that compares zkraft with snarkjs', async () => {
      await shell(bench);
      assert.match(text('report.html'), /semaphore-20.*snarkjs/s);
    });

    it("the changed import proves the benchmark's circuit on zkraft", async () => {
      await shell(dropIn);
      const [, statement] = /^\+(.*)/m.exec(blocksOf(readme, 'diff').join('')) ?? [];
      app.write(
        'drop-in.mjs',
        `${statement}
        import { readFileSync } from 'node:fs';
        process.chdir('.zkraft/bench/semaphore-20');
        const read = (name) => JSON.parse(readFileSync(name));
        const { proof, publicSignals } = await snarkjs.groth16.fullProve(read('input.json'), 'circuit.wasm', 'circuit.zkey');
        console.log(await snarkjs.groth16.verify(read('verification_key.json'), publicSignals, proof));`,
      );
      // The original's threads would keep the process alive.
      assert.equal(await app.node('drop-in.mjs'), 'true');
    });
  }
});
