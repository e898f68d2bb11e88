/**
 * Runs the commands of both tutorials in an application that has the `npm pack` tarball. At full size, npm installs the
 * application, and the tutorial downloads Semaphore's key itself.
 */
import assert from 'node:assert/strict';
import { chmodSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { poseidon3 } from 'poseidon-lite/poseidon3';
import { downloadSemaphore } from '../../bench/circuits/semaphore.ts';
import { compile } from '../../examples/chain.ts';
import { createClient, toCalldata } from '../../src/client/index.ts';
import { PACKAGE_ROOT, R } from '../../src/common/index.ts';
import { Application } from '../package/application.ts';
import { Anvil } from '../support/anvil.ts';
import { isRegistryUnavailable } from '../support/foreign-packages.ts';
import { TestProcess } from '../support/network/process.ts';
import { FULL_SIZE } from '../support/scale.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';

/** Returns the code blocks in one language from a README under examples/. */
function codeBlocks(example: string, language: string): string[] {
  const readme = readFileSync(join(PACKAGE_ROOT, 'examples', example, 'README.md'), 'utf8');
  return Array.from(readme.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'gms')), ([, code = '']) => code);
}

describe('the tutorials', () => {
  const app = new Application();
  const [preparation = ''] = codeBlocks('.', 'sh');
  let network: TestProcess;
  let chain: Anvil;

  const shell = (commands: string): Promise<string> =>
    app.run('sh', ['-ec', `export PATH="$PWD/node_modules/.bin:$PATH" RPC_URL=${chain.url}\n${commands}`]);

  before(async () => {
    chain = await Anvil.start();
    const installs = preparation.matchAll(/^npm install (?:\S+\.tgz )?(.*)$/gm);
    const packages = [...installs].flatMap(([, names = '']) => names.split(' '));
    if (FULL_SIZE) await app.install(packages);
    else await app.link([...packages, '@zk-kit/lean-imt.sol'], ['tsx']);
    await shell(preparation.replaceAll(/^npm install .*$/gm, ''));
    // PostgreSQL runs as another user when the tests run as root.
    chmodSync(app.directory, 0o755);
    await putMerkleKeys(app.path('.zkraft/artifacts'), [4]);
    const ports = ['server', 'coordinator-grpc', 'coordinator-http', 'metrics'].flatMap((name) => [
      `--${name}-port`,
      '0',
    ]);
    const dev = [app.path('node_modules/.bin/zkraft'), 'dev', '--depths', '4', '--json', ...ports];
    network = await new TestProcess('zkraft dev', dev, { cwd: app.directory }).untilReady();
  });
  after(async () => {
    await Promise.all([network?.stop(), chain?.stop()]);
    app.remove();
  });

  it('four commands lead from a CSV file to calldata, and the contract pays each row once', async (t) => {
    const blocks = codeBlocks('allocation', 'sh');
    const toCalldataCommands = blocks.slice(0, -1).join('');
    assert.match(toCalldataCommands, /^(zkraft .*\n){4}$/);
    await shell(toCalldataCommands);
    assert.equal(`${await shell(blocks.at(-1) ?? '')}\n`, codeBlocks('allocation', 'text')[0]);
    const text = (name: string) => readFileSync(app.path(name), 'utf8');
    const [, ...rows] = text('examples/allocation/allocation.csv')
      .trim()
      .split('\n')
      .map((line) => line.split(','));
    for (const [address, amount = ''] of rows)
      assert.equal(BigInt(await chain.rpc('eth_getBalance', address, 'latest')), BigInt(amount));

    await t.test('someone who knows the list can neither inflate a claim nor change its nullifier', async () => {
      const client = createClient({ url: network.ready.gateway_url ?? '' });
      const [recipient = '', amount = '', salt = ''] = rows[0] ?? [];
      const { root, leaf, siblings } = await client.treePath('allocation', 0);
      assert.equal(leaf, String(poseidon3([recipient, amount, salt])));
      const prove = (changes: object) =>
        client.prove({ circuit_id: 'claim', input: { recipient, amount, salt, index: 0, siblings, ...changes } });
      const verifier = await chain.deploy(compile(text('Verifier.sol'), 'Groth16Verifier'));
      const contract = compile(text('examples/allocation/Allocation.sol'), 'Allocation');
      const allocation = await chain.deploy(contract, verifier.address, root);
      await chain.transact({ to: allocation.address, value: 10n * BigInt(amount) });
      const calldataOf = async (changes: object) => {
        const { proof, public_signals: signals } = await prove(changes);
        return toCalldata(proof, signals);
      };

      for (const changes of [{ amount: 2n * BigInt(amount) }, { recipient: verifier.address }, { index: 1 }]) {
        await assert.rejects(allocation.send('claim', ...(await calldataOf(changes))), /unknown root/);
      }
      await assert.rejects(prove({ index: 2 ** 16 }), /Num2Bits/);
      const [a, b, c, signals] = await calldataOf({});
      await allocation.send('claim', a, b, c, signals);
      const aliased = signals.map((signal, i) => BigInt(signal) + (i === 1 ? R : 0n));
      await assert.rejects(allocation.send('claim', a, b, c, aliased), /invalid proof/);
    });
  });

  it("Semaphore's contract accepts the votes of a followed group, once each", async (t) => {
    let blocks = codeBlocks('semaphore', 'sh');
    if (!FULL_SIZE) {
      try {
        const files = await downloadSemaphore(join(PACKAGE_ROOT, '.cache/semaphore'));
        for (const type of ['zkey', 'wasm'] as const) symlinkSync(files[type], app.path(`semaphore-20.${type}`));
      } catch (error) {
        if (!isRegistryUnavailable(error)) throw error;
        return t.skip('the Semaphore key could not be fetched');
      }
      blocks = blocks.filter((block) => !block.startsWith('npm pack'));
    }
    const expected = codeBlocks('semaphore', 'text').join('');
    assert.equal(`${await shell(blocks.join(''))}\n`.slice(-expected.length), expected);
  });
});
