/** Runs the README's commands in an application that npm installs, including the cluster, the benchmark and the drop-in. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Application } from '../package/application.ts';
import { freePorts } from '../support/free-port.ts';
import { blocksOf } from './blocks.ts';
import { blocks, readme, testQuickStart } from './quick-start.ts';

const [cluster = '', worker = '', bench = '', dropIn = ''] = blocks.slice(-4);

describe('the README', () => {
  const app = new Application({ zkraft: 'zkraft', '@zkraft/snarkjs': '@zkraft/snarkjs' });
  const { shell, text, start, stopAll } = testQuickStart(app, () => app.install([]));

  it('a third worker joins the local cluster', async () => {
    await stopAll();
    await start(cluster, `--first-port ${await freePorts(80)}`);
    const [invite = '', join = ''] = worker.split('\n');
    await shell(invite);
    await start(join);
    assert.equal(JSON.parse(await shell('zkraft admin workers ls --json')).workers.length, 3);
    await shell('zkraft status');
    await stopAll();
  });

  it('the benchmark writes a page that compares zkraft with snarkjs', async () => {
    await shell(bench);
    assert.match(text('report.html'), /semaphore-20.*snarkjs/s);
  });

  it("the changed import proves the benchmark's circuit on zkraft", async () => {
    // The application already has the tarball that the first line writes.
    await shell(dropIn.replace(/^npm run .*\ncd \S+ && /, ''));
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
});
