/** Runs the commands in the READMEs of examples/range and examples/transitions on one network. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { chmodSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { createClient } from '../../src/client/index.ts';
import { PACKAGE_ROOT, R } from '../../src/common/index.ts';
import { openDirectoryArtifacts } from '../../src/prover/index.ts';
import { Application } from '../package/application.ts';
import { Anvil } from '../support/anvil.ts';
import { type DevProcess, startDev } from '../support/cli.ts';
import { putBuiltInKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** Returns the first code block in the given language from an example's README. */
function codeBlock(example: string, language: string): string {
  const readme = readFileSync(join(PACKAGE_ROOT, 'examples', example, 'README.md'), 'utf8');
  return readme.split(`\`\`\`${language}\n`)[1]?.split('```')[0] ?? assert.fail(`no ${language} block`);
}

describe('the examples that need a network', () => {
  let dir: string;
  let network: DevProcess;

  before(async () => {
    dir = temporaryDirectory('examples');
    // PostgreSQL runs as another user when the tests run as root.
    chmodSync(dir, 0o755);
    symlinkSync(join(PACKAGE_ROOT, 'examples'), join(dir, 'examples'));
    network = await startDev(join(dir, '.zkraft'), [], [4]);
  });
  after(async () => {
    await network?.stop();
  });

  async function shell(commands: string, cwd = dir): Promise<string> {
    const script = `zkraft() { "${process.execPath}" "${PACKAGE_ROOT}/dist/src/cli/main.js" "$@"; }\n${commands}`;
    const env = { ...process.env, ZKRAFT_URL: network.gatewayUrl };
    return (await promisify(execFile)('sh', ['-ec', script], { cwd, env })).stdout;
  }

  it('the commands of the range example compile the circom source and produce a valid proof', async (t) => {
    const commands = codeBlock('range', 'sh');
    assert.match(
      await shell(commands),
      /\n {2}min = 18\n {2}max = 120\n[\s\S]*The proof verifies\.\n {2}commitment = \d+\n {2}min = 18\n {2}max = 120\n$/,
    );
    const { commitment } = JSON.parse(readFileSync(join(dir, 'examples/range/input.json'), 'utf8'));
    assert.deepEqual(JSON.parse(await shell('cat proofs/range/*/public.json')), [commitment, '18', '120']);

    await t.test('the range circuit includes its bounds and rejects other values and wrapped numbers', async () => {
      const inputOf = (min: bigint, value: bigint, max: bigint, committed = value) => ({
        min,
        value,
        max,
        salt: 7n,
        commitment: poseidon2([committed, 7n]),
      });
      const valid = [inputOf(18n, 18n, 18n), inputOf(0n, 2n ** 32n - 1n, 2n ** 32n - 1n)];
      const invalid = [
        inputOf(18n, 17n, 120n),
        inputOf(18n, 121n, 120n),
        inputOf(18n, 42n, 120n, 17n),
        inputOf(R - 1n, 42n, 120n),
        inputOf(18n, 42n, 2n ** 32n),
      ];
      const client = createClient({ url: network.gatewayUrl });
      const { task_id: taskId } = await client.submitProof({ circuit_id: 'range', inputs: [...valid, ...invalid] });
      const statuses: string[] = [];
      for await (const { status, error = '' } of client.batchResults(taskId)) {
        statuses.push(status);
        if (status === 'failed') assert.match(error, /(Range|Num2Bits).*line:? \d+/);
      }
      assert.deepEqual(statuses, [...valid.map(() => 'completed'), ...invalid.map(() => 'failed')]);
    });
  });

  it('the transitions example runs from the tarball and keeps a contract in step, with keys that zkraft dev publishes on first use', async (t) => {
    // Put cached keys in the data directory, so that `zkraft dev` only has to publish them.
    const circuitIds = ['merkle-append-4-4', 'merkle-update-4-2'];
    const artifacts = await openDirectoryArtifacts(join(dir, '.zkraft/artifacts'));
    for (const circuitId of circuitIds) await putBuiltInKeys(artifacts, circuitId);
    const client = createClient({ url: network.gatewayUrl });
    const published = async () =>
      (await client.circuits()).map((c) => c.circuit_id).filter((id) => circuitIds.includes(id));
    assert.deepEqual(await published(), []);
    const [app, chain] = [new Application(), await Anvil.start()];
    t.after(() => chain.stop().finally(() => app.remove()));
    await app.link(['solc']);
    app.write('package.json', '{"type": "module"}');
    const preparation = `cp -r node_modules/zkraft/examples .
      export ETH_RPC_URL=${chain.url} PATH="${PACKAGE_ROOT}/node_modules/.bin:$PATH"; npx() { "$@"; }\n`;
    const output = await shell(preparation + codeBlock('transitions', 'sh'), app.directory);
    assert.equal(output, codeBlock('transitions', 'text'));
    assert.deepEqual(await published(), circuitIds);

    await t.test('trees prove writes one chain for several versions', async () => {
      const { tree_id: treeId } = await client.createTree({ depth: 4, public_leaves: true });
      await client.appendLeaves(treeId, [1n]);
      await client.appendLeaves(treeId, [2n]);
      const { root } = await client.removeLeaves(treeId, [0]);
      assert.match(
        await shell(`zkraft trees prove ${treeId} --from 0 --out chain.jsonl`),
        /^2 of 2 links from version 0 to 3/,
      );
      const [append, update] = readFileSync(join(dir, 'chain.jsonl'), 'utf8')
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line));
      assert.deepEqual([append.link.leaves, update.link.new_root], [['1', '2'], root]);
    });
  });
});
