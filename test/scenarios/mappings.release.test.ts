/**
 * Runs the commands in examples/mappings/README.md against contracts on anvil, while the chain is reorganized and the
 * follower is killed.
 */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import { poseidon2 } from 'poseidon-lite';
import type { Contract } from '../../examples/chain.ts';
import { type Client, createClient } from '../../src/client/index.ts';
import { fromBytesBE, PACKAGE_ROOT, R } from '../../src/common/index.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { Anvil } from '../support/anvil.ts';
import { start, zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { deployProtocol, semaphoreV3TreeLibrary } from '../support/protocol-contracts.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const README = readFileSync(join(PACKAGE_ROOT, 'examples/mappings/README.md'), 'utf8');
const ROUNDS = 2;

describe('the example mappings', () => {
  const random = new SeededRandom(1);
  const element = (): bigint => 1n + random.bigintBelow(R - 1n);
  const directory = temporaryDirectory('mappings');
  let fixture: TestGateway;
  let client: Client;
  let chain: Anvil;

  before(async () => {
    [fixture, chain] = await Promise.all([testGateway(), Anvil.start()]);
    client = createClient({ url: fixture.gateway.url });
  });
  after(() => Promise.all([fixture.gateway.close(), chain.stop()]));

  /** Returns the arguments of the README's command `zkraft trees VERB TREE`. */
  function documented(verb: string, tree: string): string[] {
    const line = new RegExp(`^zkraft (trees ${verb} ${tree} .*)`, 'm').exec(README)?.[1] ?? assert.fail(tree);
    return `${line} --url ${fixture.gateway.url}`.split(' ');
  }

  /** Creates the README's tree of that name, and returns the means to follow `contract` with it. */
  async function example(tree: string, contract: Contract, readRoot: () => Promise<bigint>) {
    assert.equal((await zkraft(documented('create', tree))).code, 0);
    const flags = `--rpc-url ${chain.url} --confirmations 0 --poll-interval 20ms`.split(' ');
    const args = [...documented('follow', tree).map((arg) => arg.replace('0xCONTRACT', contract.address)), ...flags];
    const mappingAt = args.indexOf('--mapping') + 1;

    /** Runs the follower with `--once`. `lastLine` replaces the default export of the example, as a user would. */
    function once(options: { name?: string; lastLine?: string; flags?: string[] } = {}) {
      const copy = join(directory, `${tree}.mjs`);
      const source = readFileSync(join(PACKAGE_ROOT, String(args[mappingAt])), 'utf8');
      writeFileSync(copy, source.replace(/^export default .*;$/m, options.lastLine ?? '$&'));
      return zkraft([...args.with(2, options.name ?? tree).with(mappingAt, copy), '--once', ...(options.flags ?? [])]);
    }

    async function assertCaughtUp(options?: Parameters<typeof once>[0], root?: bigint): Promise<void> {
      const { code, stdout, stderr } = await once(options);
      assert.equal(code, 0, stderr);
      assert.match(stdout, new RegExp(`caught up.* root ${root ?? (await readRoot())}\n$`));
    }

    /**
     * Calls `change` three times in each round: while the follower is killed, in blocks that reach the tree and are
     * then abandoned, and in their replacement. `change` can wait until the tree has the contract's root.
     */
    async function survive(t: TestContext, change: (mirrored: () => Promise<void>) => Promise<unknown>) {
      let follower = start(args);
      t.after(() => follower.kill());
      async function mirrored(): Promise<void> {
        const root = String(await readRoot());
        await until(async () => {
          if (follower.hasExited) throw follower.failure('stopped');
          return (await client.getTree(tree)).root === root;
        }, `the tree has the root ${root}`);
      }
      for (let round = 0; round < ROUNDS; round++) {
        await change(mirrored);
        if (follower.hasExited) throw follower.failure('stopped');
        await follower.kill();
        follower = start(args);
        const revert = await chain.snapshot();
        await change(mirrored);
        await mirrored();
        // In the second round, the follower finds the reorganization only after a restart.
        if (round === 1) await follower.kill();
        const height = Number(await chain.rpc('eth_blockNumber'));
        await revert();
        await chain.rpc('anvil_mine', height + 1 - Number(await chain.rpc('eth_blockNumber')));
        if (round === 1) follower = start(args);
        await change(mirrored);
        await mirrored();
      }
      await follower.kill();
      await assertCaughtUp();
      const { versions } = await client.treeVersions(tree, { limit: 100 });
      assert.ok(versions.filter(({ change }) => change.type === 'rollback').length >= ROUNDS);
    }

    return { once, assertCaughtUp, survive };
  }

  it("Semaphore v3's contract and tree library accept the paths of a followed group", async (t) => {
    const semaphore = await deployProtocol(chain, 'Semaphore');
    const [admin] = await chain.accounts();
    await semaphore.send('createGroup', 1, 20, admin);
    await semaphore.send('createGroup', 2, 16, admin);
    const rootOf = (group: number) => semaphore.call('getMerkleTreeRoot', group);
    const { once, assertCaughtUp, survive } = await example('group', semaphore, () => rootOf(1));

    async function pathOf(leaf: bigint) {
      const { siblings, path_indices: indices } = await client.lookupLeaf('group', leaf);
      return [siblings, indices] as const;
    }
    let member = 0n;
    await survive(t, async (mirrored) => {
      const [updated, removed] = [element(), element()];
      await semaphore.send('addMembers', 1, [updated, removed, element()]);
      await semaphore.send('addMember', 2, element());
      await mirrored();
      member = element();
      await semaphore.send('updateMember', 1, updated, member, ...(await pathOf(updated)));
      await mirrored();
      await semaphore.send('removeMember', 1, removed, ...(await pathOf(removed)));
    });

    const { IncrementalMerkleTree } = await semaphoreV3TreeLibrary();
    const library = new IncrementalMerkleTree(poseidon2, 20, 0n, 2);
    const [siblings, pathIndices] = await pathOf(member);
    const proof = { root: await rootOf(1), siblings: siblings.map((sibling) => [BigInt(sibling)]), pathIndices };
    assert.equal(library.verifyProof({ ...proof, leaf: member }), true);
    assert.equal(library.verifyProof({ ...proof, leaf: member + 1n }), false);

    // The error for a tree of the wrong shape gives the right one.
    const lastLine = 'export default group(2n);';
    await client.createTree({ name: 'wrong', depth: 20 });
    const { code, stderr } = await once({ name: 'wrong', lastLine });
    assert.notEqual(code, 0);
    const [, depth, zero] = /--depth (\d+) --zero-value (\d+)/.exec(stderr) ?? assert.fail(stderr);
    await client.createTree({ name: 'second', depth: Number(depth), zero_value: zero });
    await assertCaughtUp({ name: 'second', lastLine }, await rootOf(2));
  });

  it("a sparse tree reaches the root of iden3's SmtLib through Zeto's events", async (t) => {
    const zeto = await deployProtocol(chain, 'Zeto');
    const { survive } = await example('utxos', zeto, () => zeto.call('getRoot'));
    await survive(t, async () => {
      for (const kind of [0, 1, 2, 3]) await zeto.send('spend', kind, [element()], [element(), 0, element()]);
      await zeto.send('spend', 2, [element()], [0]);
    });
  });

  it("Railgun's five events are followed, and a full tree is completed without the root check", async (t) => {
    const railgun = await deployProtocol(chain, 'Railgun');
    const readRoot = async () => fromBytesBE(await railgun.call<Uint8Array>('merkleRoot'));
    const { once, assertCaughtUp, survive } = await example('notes', railgun, readRoot);
    const note = (kind: number) => ({ key: element(), token: { kind, at: railgun.address, id: 7 * kind }, value: 5 });
    async function insert(): Promise<void> {
      for (const kind of [0, 1, 2, 3, 4]) await railgun.send('insert', kind, [note(0), note(1)]);
    }
    await survive(t, insert);

    await insert();
    const fullRoot = String(await readRoot());
    await railgun.send('startTree');
    await insert();
    assert.match((await once()).stderr, /tree_diverged/);
    assert.equal((await once({ flags: ['--no-root-check'] })).code, 0);
    assert.equal((await client.getTree('notes')).root, fullRoot);
    await zkraft(documented('create', 'notes').with(2, 'next'));
    await assertCaughtUp({ name: 'next', lastLine: 'export default tree(1n);' });
  });

  it('the event of Privacy Pools, which counts from 1, is followed', async (t) => {
    const pool = await deployProtocol(chain, 'PrivacyPool');
    const { survive } = await example('pool', pool, () => pool.call('currentRoot'));
    await survive(t, async () => {
      for (let i = 0; i < 3; i++) await pool.send('deposit', element());
    });
  });

  it("Waku's lazy erasures and reused indices are followed, and a cleared leaf once it is listed", async (t) => {
    const waku = await deployProtocol(chain, 'Waku');
    const { once, assertCaughtUp, survive } = await example('memberships', waku, () => waku.call('root'));
    let kept = 0n;
    await survive(t, async () => {
      const erased = element();
      kept = element();
      await waku.send('register', kept, 20);
      await waku.send('register', erased, 600);
      await waku.send('erase', erased, false);
    });

    await waku.send('erase', kept, true);
    assert.match((await once()).stderr, /tree_diverged/);
    await assertCaughtUp({ lastLine: `export default memberships([${kept}n]);` });
  });
});
