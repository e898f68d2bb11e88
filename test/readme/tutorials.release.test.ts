/** Runs the commands of the tutorials, and of the guide to sparse trees, in an application that installs the `npm pack` tarball. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { poseidon3 } from 'poseidon-lite/poseidon3';
import { compile } from '../../examples/chain.ts';
import { createClient, toCalldata } from '../../src/client/index.ts';
import { PACKAGE_ROOT, R } from '../../src/common/index.ts';
import { Fr } from '../../src/prover/bn254/index.ts';
import { Application } from '../package/application.ts';
import { Anvil } from '../support/anvil.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { startBackend } from './backend.ts';
import { blocksOf } from './blocks.ts';
import { startPoll, vote } from './poll.ts';

const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, path), 'utf8');

/** Returns the code blocks in one language from a README under examples/. */
const codeBlocks = (example: string, language: string) => blocksOf(read(`examples/${example}/README.md`), language);

describe('the tutorials', () => {
  const app = new Application();
  const [preparation = ''] = codeBlocks('.', 'sh');
  let network: TestProcess;
  let chain: Anvil;

  const shell = (commands: string): Promise<string> =>
    app.run('sh', ['-ec', `export PATH="$PWD/node_modules/.bin:$PATH" ETH_RPC_URL=${chain.url}\n${commands}`]);

  const text = (name: string) => readFileSync(app.path(name), 'utf8');

  before(async () => {
    chain = await Anvil.start();
    const installs = preparation.matchAll(/^npm install (.*)$/gm);
    const packages = [...installs].flatMap(([, names = '']) => names.split(' '));
    await app.install(packages);
    await shell(preparation.replaceAll(/^npm install .*$/gm, ''));
    const dev = [app.path('node_modules/.bin/zkraft'), 'dev', '--database=embedded', '--json', ...FREE_PORTS];
    network = await new TestProcess('zkraft dev', dev, { cwd: app.directory }).untilReady();
  });
  after(async () => {
    await Promise.all([network?.stop(), chain?.stop()]);
    app.remove();
  });

  it('the allocation contract pays each address once, on demand and from a job, while the list changes', async (t) => {
    const port = await freePort();
    const variables = { ZKRAFT_URL: network.ready.gateway_url ?? '', PORT: `${port}` };
    const outputs = codeBlocks('allocation', 'text');
    let backend: TestProcess | undefined;
    t.after(() => backend?.stop());
    // The reader's terminal keeps its variables and functions from one block to the next.
    let definitions = `export ZKRAFT_URL=${variables.ZKRAFT_URL}\n`;
    for (const block of codeBlocks('allocation', 'sh').map((code) => code.replaceAll(':3000', `:${port}`))) {
      if (block.includes('backend.ts')) {
        await backend?.stop();
        backend = await startBackend(block.trim().split(' ').slice(2), app.directory, variables);
        continue;
      }
      const output = await shell(`${definitions}${block}echo "$CONTRACT" > contract.txt`);
      definitions += `CONTRACT=${text('contract.txt')}${block.match(/^\w+\(\) .*\n/gm)?.join('') ?? ''}`;
      if (/\bsend\b/.test(block))
        assert.equal(output.match(/^(paid|reverted|not on).*/gm)?.join('\n'), outputs.shift()?.trim());
    }
    assert.deepEqual(outputs, []);
    const rows = text('list-2.csv')
      .trim()
      .split('\n')
      .slice(1)
      .map((line) => line.split(','));
    const balances = rows.map(async ([address]) => BigInt(await chain.rpc('eth_getBalance', address, 'latest')));
    assert.deepEqual(
      await Promise.all(balances),
      [50n, 75n, 200n, 10n, 30n].map((cents) => cents * 10n ** 16n),
    );

    await t.test('someone who knows the list can neither alter a claim nor set the root', async () => {
      const client = createClient({ url: variables.ZKRAFT_URL });
      const [recipient = '', amount = '', salt = ''] = rows[0] ?? [];
      const {
        root,
        siblings,
        leaf_index: index,
      } = await client.lookupLeaf('allocation', poseidon3([recipient, amount, salt]));
      const prove = (changes: object) =>
        client.prove({ circuit_id: 'claim', input: { recipient, amount, salt, index, siblings, ...changes } });
      const verifier = await chain.deploy(compile(text('Verifier.sol'), 'Groth16Verifier'));
      const contract = compile(text('examples/allocation/Allocation.sol'), 'Allocation');
      const allocation = await chain.deploy(contract, verifier.address, root);
      await chain.transact({ to: allocation.address, value: 10n * BigInt(amount) });
      const calldataOf = async (changes: object) => {
        const { proof, public_signals: signals } = await prove(changes);
        return toCalldata(proof, signals);
      };
      const [, stranger = ''] = await chain.accounts();

      for (const changes of [{ amount: 2n * BigInt(amount) }, { recipient: stranger }, { index: 1 }]) {
        await assert.rejects(allocation.send('claim', ...(await calldataOf(changes))), /unknown root/);
      }
      await assert.rejects(prove({ index: 2 ** 16 }), /Num2Bits/);
      const [a, b, c] = await calldataOf({});
      for (const signals of [
        [root, stranger, amount],
        [root, recipient, 2n * BigInt(amount)],
        [root, recipient, BigInt(amount) + R],
      ])
        await assert.rejects(allocation.send('claim', a, b, c, signals), /invalid proof/);
      const data = allocation.encode('setRoot', 0);
      await assert.rejects(chain.transact({ from: stranger, to: allocation.address, data }), /not the owner/);

      // These rows would be valid if the owner published their roots.
      for (const [changes, reason] of [
        [{ amount: 0 }, /no amount/],
        [{ recipient: BigInt(recipient) + 2n ** 160n }, /not an address/],
      ] as const) {
        const calldata = await calldataOf(changes);
        await allocation.send('setRoot', calldata[3][0]);
        await assert.rejects(allocation.send('claim', ...calldata), reason);
      }
    });
  });

  it('the Semaphore page answers each key as the tutorial says', { skip: skipWithoutBrowser }, async (t) => {
    const poll = await startPoll(app, chain);
    t.after(poll.stop);
    const browser = await launchBrowser();
    t.after(() => browser.close());
    const page = await browser.newPage();
    await page.goto(poll.url);
    const rows = [...read('examples/semaphore/README.md').matchAll(/^\| (Alice|Bob) \| (.*) \|$/gm)];
    assert.equal(rows.length, 3);
    for (const [, name = '', answer = ''] of rows)
      assert.match(await vote(page, poll.keyOf(name)), new RegExp(`^${answer}`));
  });

  it('the deny list admits an absent address, and rejects a listed address and a stale root', async (t) => {
    const url = network.ready.gateway_url ?? '';
    const blocks = codeBlocks('deny-list', 'sh');
    const removal = blocks.pop() ?? '';
    assert.match(await shell(blocks.slice(0, -1).join('')), /exists = 0\n/);
    assert.equal(`${await shell(`export ZKRAFT_URL=${url}\n${blocks.at(-1)}`)}\n`, codeBlocks('deny-list', 'text')[0]);

    const client = createClient({ url });
    const [, alice = '', mallory = '', bob = ''] = await chain.accounts();
    const { root } = await client.getTree('denied');
    const verifier = await chain.deploy(compile(text('Verifier.sol'), 'Groth16Verifier'));
    const source = text('examples/deny-list/Gate.sol');
    const deploy = (code: string) => chain.deploy(compile(code, 'Gate'), verifier.address, root);
    const gate = await deploy(source);

    await t.test('each rejected proof is valid, and a contract without the relevant check admits it', async () => {
      const { root: staleRoot } = await client.treeVersion('denied', 1);
      for (const { from, request, check, replacement } of [
        { from: mallory, request: { key: mallory }, check: '0, 0, 0]', replacement: '1, 1, 0]' },
        { from: mallory, request: { key: alice }, check: 'uint160(msg.sender)', replacement: `${BigInt(alice)}` },
        { from: bob, request: { key: bob, version: 1 }, check: '[root,', replacement: `[${staleRoot},` },
      ]) {
        const { proof, public_signals: signals } = await client.prove({ tree_id: 'denied', ...request });
        const data = gate.encode('enter', ...toCalldata(proof, signals).slice(0, 3));
        await assert.rejects(chain.transact({ from, to: gate.address, data }), /not proved absent/);
        await chain.transact({ from, to: (await deploy(source.replace(check, replacement))).address, data });
      }
    });

    await t.test('only the owner can set the root', async () => {
      const data = gate.encode('setRoot', 0);
      await assert.rejects(chain.transact({ from: mallory, to: gate.address, data }), /not the owner/);
    });

    await t.test('a sync removes the addresses that the file lacks', async () => {
      assert.match(await shell(removal), / 2 removed/);
      for (const key of [mallory, bob]) assert.equal((await client.lookupKey('denied', key)).exists, false);
    });
  });

  it('the commands, the circuit and the program in the guide to sparse trees work', async (t) => {
    const guide = read('docs/guides/sparse-trees.md');
    for (const language of ['circom', 'json', 'ts'])
      app.write(`status.${language}`, blocksOf(guide, language).join(''));
    await shell(blocksOf(guide, 'sh').join(''));
    assert.equal(text('entries.csv'), '2,20\n3,30\n');
    const [two, three] = [poseidon3([2, 20, 1]), poseidon3([3, 30, 1])];
    const root = poseidon2([two, three]);
    assert.equal(await shell('npx tsx status.ts'), `${root} false 2`);
    const { salt, commitment } = JSON.parse(text('status.json')).input;
    assert.deepEqual(JSON.parse(await shell('cat status/*/public.json')), [`${root}`, commitment, '1']);

    await t.test(
      'the circuit proves presence, and rejects a forged absence and a key outside the commitment',
      async () => {
        const client = createClient({ url: network.ready.gateway_url ?? '' });
        const { siblings } = await client.lookupKey('revoked', 2n);
        const present = { root, siblings, salt, commitment: poseidon2([2, salt]), key: 2, value: 20, fnc: 0 };
        const prove = (changes: object) =>
          client.prove({ circuit_id: 'status', input: { ...present, oldKey: 0, oldValue: 0, isOld0: 0, ...changes } });
        await prove({});
        // SMTVerifier ends the path at (1 - isOld0) * Poseidon(oldKey, oldValue, 1), which is now the leaf of key 2.
        const isOld0 = R + 1n - ((two * Fr.inverse(poseidon3([4, 1, 1]))) % R);
        for (const changes of [
          { oldKey: 4, oldValue: 1, isOld0 },
          { key: 6, oldKey: 2, oldValue: 20 },
        ])
          await assert.rejects(prove({ fnc: 1, value: 0, ...changes }), /Status/);
      },
    );
  });
});
