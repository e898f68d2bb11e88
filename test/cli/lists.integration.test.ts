/** Tests how the commands read lists for a stored tree: what a file states, rows with the zero value, and updates. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Client, createClient } from '../../src/client/node.ts';
import { MerkleTree, SparseMerkleTree } from '../../src/prover/index.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { callCli, succeeded } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('lists');
const ZERO_VALUE = /is the tree's zero value, which marks an empty position and is never a member; leave it out/;

function file(name: string, content: string | object): string {
  writeFileSync(join(dir, name), typeof content === 'string' ? content : JSON.stringify(content));
  return name;
}

describe('the lists of a stored tree', () => {
  let fixture: TestGateway;
  let client: Client;
  before(async () => {
    fixture = await testGateway();
    client = createClient({ url: fixture.gateway.url });
  });
  after(() => fixture.gateway.close());

  const call = (command: string, stdin = '') =>
    callCli(command.split(' '), { ZKRAFT_URL: fixture.gateway.url }, dir, stdin);
  const run = (command: string) => call(command).then(succeeded);
  async function assertRefused(command: string, expected: RegExp, stdin = ''): Promise<void> {
    const { code, stderr } = await call(command, stdin);
    assert.equal(code, 2, stderr);
    assert.match(stderr, expected);
  }
  const rootOf = async (name: string) => BigInt((await client.getTree(name)).root as string);

  it('an import and a sync check the shape and the root that a file of leaves states', async () => {
    const leaves = ['1', '2', '3'];
    const { root } = await MerkleTree.build({ leaves, depth: 16, zeroValue: 9n, threads: 0 });
    const stated = file('stated.json', { depth: 16, zeroValue: 9, root: String(root), leaves });
    await assertRefused(`trees import a --leaves ${stated}`, /to create it, add --depth 16 --zero-value 9 /);
    await assertRefused(`trees import a --depth 16 --leaves ${stated}`, /use a tree with --depth 16 --zero-value 9,/);
    await assertRefused(
      `submit --leaves ${file('zero.json', { zeroValue: 9, leaves })} --index 0`,
      /zero value other than 0/,
    );
    await run(`trees import a --depth 16 --zero-value 9 --leaves ${stated}`);
    assert.equal(await rootOf('a'), root);

    const sync = `trees import a --sync --yes --leaves ${file('keccak.json', { root: `0x${'f'.repeat(64)}`, leaves: [4] })}`;
    await assertRefused(sync, /Keccak.*pass --leaves-only/);
    await run(`${sync} --leaves-only`);

    const group = `trees import b --depth 16 --leaves ${file('group.json', { id: '1', depth: 16, members: leaves })}`;
    await assertRefused(group, /states neither its zero value nor its root/);
    await run(`${group} --zero-value 0`);
  });

  it('an import and a sync check the depth and the root that a file of entries states', async () => {
    const entries = [{ key: '1', value: '5' }];
    const { root } = await SparseMerkleTree.build({ entries, threads: 0 });
    const wrong = `trees import s --kind sparse --depth 8 --entries ${file('wrong.json', { root: '7', entries })}`;
    await assertRefused(wrong, /the root in that file.*pass --leaves-only/);
    await assertRefused(`${wrong} --sync --yes`, /the root in that file.*pass --leaves-only/);
    await client.createTree({ name: 's', kind: 'sparse', depth: 8 });
    await assertRefused(`trees import s --entries ${file('deep.json', { depth: 9, entries })}`, /--depth 9/);
    await run(`${wrong} --leaves-only`);
    await run(`trees import s --entries ${file('right.json', { root: String(root), depth: 8, entries })}`);
    assert.equal(await rootOf('s'), root);
  });

  it('the zero value is reported as such', async () => {
    const holders = file('holders.txt', `5\n0x${'0'.repeat(40)}\n6`);
    const { stderr } = await run(`trees import holders --depth 8 --leaves ${holders}`);
    assert.match(stderr, /1 row with the tree's zero value.*index 1/);
    await assert.rejects(client.lookupLeaf('holders', 0n), { code: 'leaf_not_found', message: ZERO_VALUE });
    for (const command of [
      'trees lookup holders',
      'trees remove holders',
      'submit --tree holders',
      `submit --leaves ${holders}`,
      `prove --leaves ${holders} --out proof`,
    ]) {
      await assertRefused(`${command} --leaf 0`, ZERO_VALUE);
    }
    await run(`trees import nines --depth 8 --zero-value 9 --leaves ${file('nines.txt', '0\n9')}`);
    await run('trees lookup nines --leaf 0');
    await assertRefused('trees lookup nines --leaf 9', ZERO_VALUE);
  });

  it('updates are read as CSV, JSON or JSON Lines, and errors name their lines', async () => {
    await run(`trees import u --depth 8 --leaves ${file('u.txt', '1\n2\n3')}`);
    const update = (content: string, tree = 'u') => `trees update ${tree} --updates ${file('updates', content)}`;
    await run(update('Changes\r\nLeaf;note;leaf_index\r\n7;$1;0\r\n'));
    await run(update('{"leaf_index":1.0,"leaf":"8"}\n{"leaf_index":2,"leaf":90071992547409930}'));
    await run(`${update('[]')} --cursor c`);
    const { root } = await MerkleTree.build({ leaves: [7n, 8n, 90071992547409930n], depth: 8, threads: 0 });
    assert.equal(await rootOf('u'), root);
    await assertRefused(
      update('leaf_index,leaf\n0,#N/A\n1,4\nx,5'),
      /line 2: column leaf .*\n.*line 4: column leaf_index/,
    );
    await assertRefused(update('leaf_index,leaf\n0,4\n3,5'), /line 3: column leaf_index is out of range/);
    await assertRefused(update('leaf_index,leaf\n0,4\n1,4'), /line 3 repeats .*line 2/);
    for (const content of ['0,4', '']) await assertRefused(update(content), /name its columns/);

    await client.createTree({ name: 'map', kind: 'sparse' });
    await assertRefused(update('key,value\n1,5\n0x1,6', 'map'), /line 3: the key is the same as in .*line 2/);
    await run(update('key,value\n1,5', 'map'));
    assert.equal(await rootOf('map'), (await SparseMerkleTree.build({ entries: [{ key: 1n, value: 5n }] })).root);
    await assertRefused('trees remove map --key -', /standard input, line 4: .*formula/, '\n# old\r1\r#N/A');
  });

  it("a column of addresses may hold the tree's zero value, and another value only with a flag", async () => {
    const [a, b, c] = ['a', 'b', 'c'].map((digit) => `0x${digit.repeat(40)}`);
    const list = file('wallets.txt', `${a}\n9\n${b}\n`);
    await run(`trees root --depth 8 --zero-value 9 --leaves ${list}`);
    await run(`trees import wallets --depth 8 --zero-value 9 --leaves ${list}`);
    await run(`trees update wallets --updates ${file('swap.csv', `leaf_index,leaf\n0,9\n2,${c}`)} --yes`);
    const { root } = await MerkleTree.build({ leaves: [9n, 9n, c as string], depth: 8, zeroValue: 9n, threads: 0 });
    assert.equal(await rootOf('wallets'), root);

    for (const [command, stdin] of [
      [`trees root --leaves ${list}`],
      [`trees import mixed --depth 8 --leaves ${list}`],
      [`trees import keys --kind sparse --depth 161 --entries ${list}`],
      [`trees update wallets --yes --updates ${file('odd.csv', `leaf_index,leaf\n2,7\n0,${a}`)}`],
      ['trees remove keys --key -', `${a}\n9`],
    ] as [string, string?][]) {
      await assertRefused(command, /but not in .* line 2; .* pass --allow-non-addresses/, stdin);
      assert.match(succeeded(await call(`${command} --allow-non-addresses`, stdin)).stderr, /but not in .* line 2/);
    }
  });

  it('a list beyond the limit of a change is refused before any request', async () => {
    const offline = '--url http://127.0.0.1:1';
    const updates = file('many.csv', `leaf_index,leaf\n${'0,0\n'.repeat(4097)}`);
    await assertRefused(`trees update u --updates ${updates} ${offline}`, /more than 4096 rows/);
    await assertRefused(`trees remove map --key - ${offline}`, /more than 4096 rows/, '1\n'.repeat(4097));
  });
});
