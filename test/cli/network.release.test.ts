/** Tests the administration of a local cluster, and the slow operations on a dev network. The tests run in order. */
import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { startDev } from '../support/cli.ts';
import { describeLocalNetwork, networkDirs, root, workingDirectory } from './local-networks.ts';

for (const kind of ['dev', 'cluster'] as const) {
  describeLocalNetwork(kind, ({ run, json }) => {
    it('a key is created and a depth is published', async () => {
      assert.match((await run('admin keys create --name acme')).stdout, /^zkr_/);
      await json('setup --depth 2 --publish');
      await json('submit --leaves leaves.json --index 2 --depth 2');
    });
  });
}

it('the backup of a dev network is restored on a new machine, which then proves with API keys', async (t) => {
  const operator = workingDirectory('operator');
  const dir = join(operator.cwd, '.zkraft');
  networkDirs.push(dir);
  await (await startDev(dir, [], [4])).stop();
  copyFileSync(join(root, 'dev/.zkraft/encryption.key'), join(dir, 'encryption.key'));
  const restored = await operator.run(`admin restore --from ${root}/dev/saved --replace-database zkraft`);
  assert.equal(restored.code, 0, restored.stderr);
  const network = await startDev(dir, ['--auth-mode', 'keys'], [4]);
  t.after(() => network.stop());
  assert.notDeepEqual(await operator.taskIds('admin tasks'), []);
  const { key } = await operator.json<{ key: string }>('admin keys create --name team');
  await operator.json('submit --leaves leaves.json --index 1 --depth 4', { ZKRAFT_API_KEY: key });
});
