/** Tests how the commands name, add and remove the members of a stored tree, against a real gateway with API keys. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { after, before, describe, it } from 'node:test';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { type Client, createClient } from '../../src/client/node.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import { gatewayOn, type TestGateway, testGateway } from '../gateway/support.ts';
import { createApiKey } from '../store/support.ts';
import { callCli, succeeded } from '../support/cli.ts';
import { execute } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { leavesOf } from './tree-samples.ts';

const dir = temporaryDirectory('members');
const SECRET = '987654321';

function file(name: string, content: string): string {
  writeFileSync(join(dir, name), content);
  return name;
}

describe('the members of a stored tree', () => {
  let fixture: TestGateway;
  let gateway: Gateway;
  let client: Client;
  const keys = { full: '', blind: '', writer: '' };
  before(async () => {
    fixture = await testGateway();
    const { store } = fixture;
    gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
    keys.full = await createApiKey(store, 'ann', ['trees', 'leaves', 'read', 'submit']);
    keys.blind = await createApiKey(store, 'ann', ['trees', 'read']);
    keys.writer = await createApiKey(store, 'ann', ['trees']);
    client = createClient({ url: gateway.url, apiKey: keys.full });
  });
  after(async () => {
    await gateway.close();
    await fixture.gateway.close();
  });

  const call = (command: string, { key = keys.full, stdin = '' } = {}) =>
    callCli(command.split(' '), { ZKRAFT_URL: gateway.url, ZKRAFT_API_KEY: key }, dir, stdin);
  const run = (...args: Parameters<typeof call>) => call(...args).then(succeeded);
  const runQuietly = async (...args: Parameters<typeof call>) =>
    assert.doesNotMatch((await run(...args)).stderr, /Warning/);
  /** Returns the message of a command that must fail with `code`. */
  async function refusal(code: string, ...args: Parameters<typeof call>): Promise<string> {
    const result = await call(...args);
    assert.deepEqual([result.code, /\[(\w+)\]\n$/.exec(result.stderr)?.[1]], [2, code], result.stderr);
    assert.doesNotMatch(result.stderr, new RegExp(SECRET));
    return result.stderr;
  }
  /** Runs the first command that a message recommends. */
  const follow = (message: string) => run(/^ {2}zkraft (.*)$/m.exec(message)?.[1] ?? assert.fail(message));
  async function create(name: string, leaves: readonly (number | string)[]): Promise<void> {
    await client.createTree({ name, kind: 'lean' });
    await client.appendLeaves(name, leaves.map(String), { allow_duplicates: true });
  }
  const contentsOf = async (name: string) => (await leavesOf(client, name)).join();

  it('an import names the lines of a repeated row, and creates no tree', async () => {
    const list = file('twice.csv', `id,tier,index\n${SECRET},1,2\n\n5,1,0\n${SECRET},1,1\n`);
    for (const [flags, places] of [
      ['--column id --file-order', /line 5.*line 2.*index 0 .*index 2/],
      ['--hash-columns id,tier --index-column index', /line 2.*line 5.*index 1 .*index 2/],
    ] as const) {
      assert.match(await refusal('duplicate_leaf', `trees import twice --kind lean --leaves ${list} ${flags}`), places);
    }
    await assert.rejects(client.getTree('twice'), { code: 'tree_not_found' });
    const command = `trees import twice --kind lean --leaves ${list} --column id --file-order`;
    await runQuietly(`${command} --allow-duplicates`);
    await runQuietly(command);
    assert.equal(await contentsOf('twice'), `${SECRET},5,${SECRET}`);
  });

  it('an import names its first five duplicates by their lines, and counts all', async () => {
    await create('listed', [1, 2]);
    const rows = [3, 2, ...Array.from({ length: 2000 }, (_, i) => 4 + i), 3, 4, 5, 6, 7, 8];
    const list = file('many.txt', `# members\n${rows.join('\n')}`);
    const message = await refusal('duplicate_leaf', `trees import listed --start 2 --leaves ${list}`);
    const lines = message.split('\n').map((line) => line.match(/(?<=line )\d+/g)?.join());
    assert.deepEqual(lines.filter(Boolean), ['2004,2', '2005,4', '2006,5', '2007,6', '2008,7']);
    assert.match(message, /6 leaves are duplicates/);
    const other = `trees import listed --leaves ${list} --allow-duplicates`;
    assert.match(await refusal('tree_version_conflict', other), /line 2 differs/);
  });

  it('an import of an empty file, or of entries with a wrong resulting root, creates no tree', async () => {
    await refusal('file_invalid', `trees import none --depth 4 --leaves ${file('none.txt', '')}`);
    await refusal('file_invalid', 'trees import none --kind sparse --entries none.txt');
    const keys = file('keys.txt', '1\n2');
    await refusal('tree_root_mismatch', `trees import none --kind sparse --entries ${keys} --resulting-root 7`);
    await assert.rejects(client.getTree('none'), { code: 'tree_not_found' });
  });

  it('the first command that a refused import prints adds the new rows, and loses none', async () => {
    await create('grown', [1, 2, 3, 4]);
    await follow(await refusal('tree_version_conflict', `trees import grown --leaves ${file('new.txt', '5\n6')}`));
    await follow(
      await refusal('tree_version_conflict', `trees import grown --leaves ${file('next.txt', '7')} --start 4`),
    );
    await follow(await refusal('tree_version_conflict', `trees import grown --leaves ${file('old.txt', '1\n2')}`));
    assert.equal(await contentsOf('grown'), '1,2,3,4,5,6,7');
    await client.importEntries({ name: 'denied' }, [{ key: 1n }, { key: 2n }]);
    await follow(await refusal('tree_version_conflict', 'trees import denied --entries new.txt'));
    assert.equal((await client.getTree('denied')).size, 4);
  });

  it('the refusals of a removed row and of an index beyond the tree name those causes', async () => {
    await create('revoked', [1, 2, 3]);
    await client.removeMembers('revoked', [{ leaf: 2n }]);
    const again = `trees import revoked --leaves ${file('all.txt', '1\n2\n3\n4')}`;
    assert.match(
      await refusal('tree_version_conflict', again),
      /index 1, whose member was removed.*--start 3.*--sync/s,
    );
    assert.match(await refusal('usage', `${again} --sync`), /changed: index 1 \(its member was removed\)/);
    await refusal('invalid_leaf_index', 'trees update revoked --index 3 --leaf 1');
  });

  it('a row for a tree whose leaves are not known to be hashes gets a warning, or the hint to use --leaf', async () => {
    const rows = file('more.csv', 'a,b\n5,6');
    for (const [name, command] of Object.entries({
      plain: 'trees append plain --row 1',
      unhashed: `trees import unhashed --leaves ${rows} --hash-columns a,b --start 2`,
    })) {
      await create(name, [1, 2]);
      assert.match(await refusal('leaf_not_found', `trees lookup ${name} --row 1`), /with --leaf/);
      assert.match((await run(command)).stderr, /Warning: the tree had no row length/);
      await runQuietly(`trees rollback ${name} --to-version 1`);
    }
  });

  it('append and update refuse only a new duplicate', async () => {
    await create('list', [SECRET, 2, 3, 3]);
    const updates = (...pairs: [number, number | string][]) =>
      `trees update list --updates ${file('updates.json', JSON.stringify(pairs.map(([at, leaf]) => ({ leaf_index: at, leaf: String(leaf) }))))}`;
    assert.match(await refusal('duplicate_leaf', `trees append list --leaf ${SECRET}`), /index 0.*index 4/);
    assert.match(await refusal('duplicate_leaf', `trees update list --index 1 --leaf ${SECRET}`), /index 0.*index 1/);
    assert.match(await refusal('duplicate_leaf', updates([0, 8], [1, 8])), /element 1.*element 0.*index 0.*index 1/);
    await refusal('duplicate_leaf', updates([0, 8], [1, 3]));
    await refusal('file_invalid', `trees update list --updates ${file('no-index.json', '[{"leaf":"2"}]')}`);
    assert.equal((await client.getTree('list')).version, 1);
    await runQuietly('trees update list --index 3 --leaf 3');
    await runQuietly(updates([1, 3], [2, 2]));
    await runQuietly(updates([0, 2], [0, 1]));
    for (let i = 0; i < 2; i++) await runQuietly('trees append list --leaf 0');
    await runQuietly('trees append list --leaf 1 --allow-duplicates');
    await runQuietly('trees update list --index 4 --leaf 2 --allow-duplicates');
    assert.equal(await contentsOf('list'), '1,3,2,3,2,0,1');
  });

  it('a repeated idempotency key returns the original, and a new key stores no duplicate', async () => {
    await create('keyed', [1]);
    const command = 'trees append keyed --leaf 2 --json --idempotency-key';
    for (let i = 0; i < 2; i++) assert.equal((await run(`${command} a`)).json().version, 2);
    await refusal('duplicate_leaf', 'trees append keyed --leaf 2 --idempotency-key b');
    await refusal('idempotency_conflict', 'trees append keyed --leaf 1 --idempotency-key a');
    assert.equal(await contentsOf('keyed'), '1,2');
  });

  it('the key of an append whose request cannot be compared also returns the original', async () => {
    await create('upgraded', [1]);
    const command = 'trees append upgraded --leaf 2 --json --idempotency-key a';
    await run(command);
    await execute(fixture.connectionString, 'UPDATE tree_versions SET request_hash = NULL');
    assert.equal((await run(command)).json().version, 2);
    assert.equal(await contentsOf('upgraded'), '1,2');
  });

  it('a key that may not read leaves stores no duplicate, and learns no position', async () => {
    await create('blind', [1, 2]);
    const same = file('same.json', '[{"leaf_index":0,"leaf":"7"},{"leaf_index":1,"leaf":"7"}]');
    for (const command of [`trees update blind --updates ${same}`, 'trees append blind --leaf 1']) {
      const message = await refusal('duplicate_leaf', command, { key: keys.writer });
      assert.match(message, /one leaf twice.*--allow-duplicates/);
    }
    const key = keys.blind;
    await refusal('duplicate_leaf', `trees import blind --start 2 --leaves ${file('one.txt', '1')}`, { key });
    assert.match((await run('trees remove blind --index 0', { key })).stderr, /Warning: .*lacks the leaves/);
    assert.equal(await contentsOf('blind'), '0,2');
    await runQuietly('trees import unread --kind lean --leaves one.txt', { key });
  });

  it('a key without the read scope knows a zero value other than 0', async () => {
    await client.createTree({ name: 'nines', depth: 8, zero_value: 9n });
    await client.appendLeaves('nines', [0n, 1n, 2n]);
    const key = await createApiKey(fixture.store, 'ann', ['trees', 'leaves']);
    await refusal('duplicate_leaf', 'trees append nines --leaf 0', { key });
    const zeros = file('zeros.json', '[{"leaf_index":1,"leaf":"9"},{"leaf_index":2,"leaf":"9"}]');
    await run(`trees update nines --updates ${zeros}`, { key });
    assert.equal(await contentsOf('nines'), '0,9,9');
  });

  it('a removal by value clears every index, and one by index says what it has left', async () => {
    await create('left', [1, 2, 1, 3, 3, 4, 4, 5, 6]);
    assert.match((await run('trees remove left --leaf 1')).stdout, /^Removed +indices 0, 2\n.*\nMembers +7\n/s);
    await refusal('leaf_not_found', 'trees remove left --leaf 1');
    assert.match((await run('trees remove left --index 0,1')).stderr, /no member was removed at index 0,/);
    await follow((await run('trees remove left --index 3')).stderr);
    await follow((await run('trees update left --index 6 --leaf 9')).stderr);
    await runQuietly('trees remove left --index 7');
    assert.equal(await contentsOf('left'), '0,0,0,0,0,0,9,0,6');
  });

  it('every command takes a row, and refuses one of another length', async () => {
    const list = `--leaves ${file('tiers.csv', 'id,tier\n11,1\n12,2\n')}`;
    await run(`trees import tiers --depth 8 ${list} --hash-columns id,tier`);
    await runQuietly('trees append tiers --row -', { stdin: '13, 3\n' });
    await runQuietly('trees update tiers --index 0 --row 0xb,4');
    await refusal('duplicate_leaf', 'trees append tiers --row 12,2');
    assert.equal((await run('trees lookup tiers --row 13,3')).json().leaf_index, 2);
    await run('submit --tree tiers --row 12,2 --no-wait');
    await run('trees remove tiers --row 12,2');
    for (const command of [
      'trees append tiers',
      'trees update tiers --index 0',
      'trees remove tiers',
      'trees lookup tiers',
      'submit --tree tiers',
      `submit ${list} --hash-columns id,tier`,
      `prove ${list} --hash-columns id,tier --out proof --threads 0`,
    ]) {
      assert.match(await refusal('invalid_leaf', `${command} --row ${SECRET}`), /zkraft: --row /);
      assert.match(await refusal('invalid_leaf', `${command} --leaf ${SECRET},1`), /--row/);
    }
    await refusal('leaf_not_found', 'submit --tree tiers --row 12,2');
    assert.match(await refusal('leaf_not_found', 'submit --tree tiers --leaf 13'), /--row/);
    assert.equal(await contentsOf('tiers'), `${poseidon2([11, 4])},0,${poseidon2([13, 3])}`);
  });

  it('hashed rows set the row length, which only a sync replaces, and a leaf that is not hashed must be declared', async () => {
    const rowLengthOf = async (name: string) => (await client.getTree(name)).row_length;
    const list = `--leaves ${file('pairs.csv', 'id,tier\n11,1\n')} --hash-columns`;
    const leaf = String(poseidon2([11, 1]));
    for (const [name, first, command] of [
      ['appended', 0, 'trees append appended --row 11,1'],
      ['continued', 0, `trees import continued --start 1 ${list} id,tier`],
      ['synced', leaf, `trees import synced --sync ${list} id,tier`],
      ['rows', leaf, `trees import rows ${list} id,tier`],
    ] as const) {
      await create(name, [first]);
      await runQuietly(command);
      assert.equal(await rowLengthOf(name), 2, name);
    }
    await refusal('invalid_leaf', `trees import rows ${list} id`);
    await runQuietly(`trees import rows ${list} id --sync --yes`);
    assert.equal(await rowLengthOf('rows'), 1);
    for (const command of ['append rows --leaf 6', 'update rows --index 1 --leaf 7']) {
      assert.match(await refusal('invalid_leaf', `trees ${command}`), /rows of 1 value,.*--row or.*--row-length/);
      assert.match(await refusal('invalid_leaf', `trees ${command} --row-length 2`), /zkraft: --row-length gives 2/);
      await refusal('usage', `trees ${command} --row-length 0`);
      await runQuietly(`trees ${command} --row-length 1`);
    }
    await runQuietly('trees update rows --index 1 --leaf 0');
  });

  it('the refusal of an update names its line, and a list past the limit is not sent', async () => {
    await create('lines', [1, 2]);
    const beyond = file('beyond.csv', 'leaf_index,leaf\n0,5\n2,6\n');
    assert.match(
      await refusal('invalid_leaf_index', `trees update lines --updates ${beyond}`),
      /line 3: column leaf_index is out/,
    );
    await run('trees create short --kind sparse');
    const long = file('long.csv', `key,value\n1,1\n${2n ** 63n},1\n`);
    assert.match(
      await refusal('key_collision', `trees update short --updates ${long}`),
      /line 3: column key has more.*at least 65/,
    );
    const many = Array.from({ length: 4097 }, (_, i) => i);
    await refusal('usage', `trees remove absent --key ${many.join()}`);
    await refusal(
      'file_invalid',
      `trees update absent --updates ${file('many.csv', `leaf_index,leaf\n${many.join(',0\n')},0`)}`,
    );
  });

  it('every flag and list refuses an address with a wrong checksum', async () => {
    const typo = '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee';
    for (const [code, command, stdin = ''] of [
      ['invalid_leaf', `append any --leaf ${typo}`],
      ['invalid_leaf', `lookup any --row 1,${typo}`],
      ['invalid_leaf', `update any --updates ${file('typo.csv', `leaf_index,leaf\n0,${typo}`)}`],
      ['invalid_entry', `update any --key ${typo}`],
      ['invalid_entry', `update any --key 1 --value ${typo}`],
      ['invalid_entry', `remove any --key 1,${typo}`],
      ['invalid_entry', 'remove any --key -', typo],
    ] as const) {
      assert.match(await refusal(code, `trees ${command}`, { stdin }), /wrong EIP-55 checksum/);
    }
  });

  it('a tag selects its version in every command, until it is moved or deleted', async () => {
    await create('tagged', [1, 2]);
    const { root } = (await run('trees tag tagged live --json')).json();
    await client.appendLeaves('tagged', [3n]);
    for (const command of ['show', 'versions', 'root', 'path --index 0', 'lookup --leaf 1']) {
      const [name, ...flags] = command.split(' ');
      assert.equal((await run(['trees', name, 'tagged --tag live --json', ...flags].join(' '))).json().root, root);
    }
    assert.equal((await run('trees export tagged --tag live')).stdout, '1\n2\n');
    assert.equal((await run('trees export tagged --tag live --blocks tagged --yes --json')).json().root, root);
    await run('trees tag tagged next');
    await run(`trees tag tagged old --root ${root}`);
    assert.match((await run('trees show tagged')).stdout, /Tags +live=1, next=2, old=1\n/);
    assert.match((await run('trees ls')).stdout, /tagged .* live=1, next=2, old=1\n/);
    assert.match((await run('trees versions tagged')).stdout, /TAGS\n2 .* next\n1 .* live, old\n/);
    assert.equal((await run('trees tag tagged live --tree-version 2 --json')).json().version, 2);
    await run('trees untag tagged live');
    await refusal('tree_version_not_found', 'trees root tagged --tag live');
    await runQuietly('trees rollback tagged --tag old');
    assert.equal(await contentsOf('tagged'), '1,2');
  });

  it('a rollback restores a removed member only with --yes', async () => {
    await create('undone', [1, 2]);
    await run('trees remove undone --leaf 2');
    assert.match(
      await refusal('rollback_restores_members', 'trees rollback undone --to-version 1'),
      /1 removed.*--yes/,
    );
    assert.equal(await contentsOf('undone'), '1,0');
    await run('trees rollback undone --to-version 1 --yes');
    assert.equal(await contentsOf('undone'), '1,2');
  });

  it('a change restores a member or reuses an index only with --yes', async () => {
    await create('back', [1, SECRET, 3, 4]);
    await run(`trees remove back --leaf ${SECRET}`);
    await run('trees truncate back --count 2');
    await client.importEntries({ name: 'back-keys' }, [{ key: 1n }]);
    await run('trees remove back-keys --key 1');
    for (const [code, command, counts] of [
      ['change_restores_members', 'append back --leaf 4', /1 removed.*1 used index/],
      ['change_reuses_positions', 'append back --leaf 5', /1 used index/],
      ['change_restores_members', `update back --index 1 --leaf ${SECRET}`, /1 removed/],
      ['change_restores_members', 'update back-keys --key 1', /1 removed/],
    ] as const) {
      const message = await refusal(code, `trees ${command}`, { key: keys.writer });
      assert.match(message, counts);
      assert.match(message, /--yes/);
      await run(`trees ${command} --yes`, { key: keys.writer });
    }
    assert.equal(await contentsOf('back'), `1,${SECRET},4,5`);
  });

  it('a tree with a tag is deleted only with --yes', async () => {
    await create('published', [1]);
    await run('trees tag published live');
    assert.match(await refusal('tree_has_tags', 'trees rm published'), /--yes/);
    await run('trees rm published --yes');
    await assert.rejects(client.getTree('published'), { code: 'tree_not_found' });
  });

  it('at a terminal, a command asks once, and the answer covers only the version that it was about', async () => {
    /** Types each answer after its prompt. A function first does something else. */
    async function typing(command: string, ...answers: (string | (() => Promise<string>))[]) {
      const stdin = Object.assign(new PassThrough(), { isTTY: true });
      stdin.on('newListener', async (event) => {
        const answer = event === 'readable' ? (answers.shift() ?? 'no') : undefined;
        if (answer !== undefined) stdin.write(`${typeof answer === 'string' ? answer : await answer()}\n`);
      });
      const { code, stderr } = await callCli(
        command.split(' '),
        { ZKRAFT_URL: gateway.url, ZKRAFT_API_KEY: keys.full },
        dir,
        stdin,
      );
      assert.equal(answers.length, 0, stderr);
      return code === 0 ? 'done' : /\[(\w+)\]\n$/.exec(stderr)?.[1];
    }
    await create('asked', [1, 2, 3]);
    await client.truncateTree('asked', 2);
    assert.equal(await typing('trees append asked --leaf 3', 'no'), 'cancelled');
    const interfering = () => client.updateLeaves('asked', [], { cursor: 'other' }).then(() => 'yes');
    assert.equal(await typing('trees append asked --leaf 3', interfering), 'tree_version_conflict');
    assert.equal(await typing('trees append asked', '3', 'yes'), 'done');
    assert.equal(await typing(`trees import asked --start 2 --leaves ${file('asked.txt', '4\n2')}`, 'yes'), 'done');
    assert.equal(await contentsOf('asked'), '1,3,4,2');
    await client.tagTree('asked', 'live');
    await client.removeLeaves('asked', [0]);
    assert.equal(await typing('trees rollback asked --tag live', 'yes'), 'done');
    assert.equal(await typing('trees rm asked', 'no'), 'cancelled');
    assert.equal(await contentsOf('asked'), '1,3,4,2');
    assert.equal(await typing('trees rm asked', 'yes'), 'done');
    await assert.rejects(client.getTree('asked'), { code: 'tree_not_found' });
  });

  it('a batch names the removed indices, or skips them in the selected version', async () => {
    await run(`trees import gaps --depth 8 --leaves ${file('gaps.txt', '1\n0\n3\n0\n5')}`);
    await run('trees tag gaps live');
    await run('trees remove gaps --index 4');
    for (const command of [
      'submit --tree gaps --tag live',
      'submit --leaves gaps.txt',
      'prove --leaves gaps.txt --out gaps --threads 0',
    ]) {
      assert.match(await refusal('invalid_leaf', `${command} --indices 1..4`), /indices 1, 3,.*--skip-removed/);
      assert.match(await refusal('invalid_leaf', `${command} --indices 1,3 --skip-removed`), /select other indices/);
    }
    const batch = await run('submit --tree gaps --tag live --indices 1..4 --skip-removed --no-wait --json');
    assert.deepEqual([batch.json().size, batch.json().version], [2, 1]);
    assert.match(batch.stderr, /skips indices 1, 3,/);
    await refusal('invalid_leaf_index', 'submit --tree gaps --indices 1..5 --skip-removed --no-wait');
  });
});
