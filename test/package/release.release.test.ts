/** Checks that the package is ready to publish. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { TestProcess } from '../support/network/process.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { Application, NODES } from './application.ts';

const MAIN = 'node_modules/.bin/zkraft';

const PROGRAM = `
import { createClient } from 'zkraft/client';
import { createVerifier } from 'zkraft/verifier';
const url = process.argv[2];
const client = createClient({ url });
const task = await client.prove({ leaves: ['11', '22', '33'], leaf_index: 1, depth: 4 });
const key = await client.verificationKey(task.circuit_id, task.circuit_version);
const assets = await Promise.all(['console.js', 'swagger-ui-bundle.js'].map((name) => fetch(url + '/assets/' + name, { method: 'HEAD' })));
console.log(await (await createVerifier()).verify(key, task.proof, task.public_signals), assets.every(({ ok }) => ok));`;

const app = new Application();
let installLog: string;

before(async () => {
  installLog = await app.install([]);
});
after(() => app.remove());

test('npm installs the tarball without warnings', () => {
  assert.doesNotMatch(installLog, /\bwarn/i);
});

test('the types of every entry point are right in every module resolution mode', async () => {
  await app.checkTypes('zkraft');
});

for (const [i, node] of NODES.entries()) {
  test(`zkraft dev, zkraft prove and the SDK work with ${node}`, async (t) => {
    t.diagnostic(await app.run(node, ['--version']));
    const data = ['--data-dir', `data-${i}`];
    const ports = ['server', 'coordinator-grpc', 'coordinator-http', 'metrics'].map((name) => `--${name}-port=0`);
    const args = [MAIN, 'dev', '--json', '--depths', '4', ...data, ...ports];
    const dev = new TestProcess('zkraft dev', args, { command: node, cwd: app.directory });
    try {
      const url = (await dev.untilReady()).ready.gateway_url as string;
      assert.equal(await app.run(node, [app.write('program.mjs', PROGRAM), url]), 'true true');
    } finally {
      await dev.stop('SIGINT');
      await removePrivatePostgres(app.path(`data-${i}/postgres`));
    }
    assert.equal(await dev.closed, 0, dev.tail());
    assert.doesNotMatch(dev.stderr, /^\(node:\d+\).*Warning/m);

    const prove = ['prove', '--leaves', 'examples/leaves.json', '--index', '3', '--depth', '4', '--out', `proof-${i}`];
    await app.run(node, [MAIN, ...prove, ...data]);
    const files = { vkey: 'verification_key', proof: 'proof', public: 'public' };
    await app.run(node, [
      MAIN,
      'verify',
      ...Object.entries(files).map(([flag, file]) => `--${flag}=proof-${i}/${file}.json`),
    ]);
  });
}
