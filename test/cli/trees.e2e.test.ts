/** Tests `zkraft trees`, `zkraft submit` and the SDK's tree methods on a real network, with interrupted requests. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { linkSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { InMemoryDB, Merkletree } from '@iden3/js-merkletree';
import { IMT } from '@zk-kit/imt';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { type Client, createClient, followTree, pathFromBlocks, proveItems, type Tree } from '../../src/client/node.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { callCli, type DevProcess, MAIN } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { until } from '../support/polling.ts';
import { startHost } from '../support/static-host.ts';
import { devNetwork } from './dev-network.ts';
import { LEAVES, leavesOf, referenceRoot } from './tree-samples.ts';

const { dir, file, run, cli, spawn, throughProxy, killAtSecond, startNetwork, stopNetwork } = devNetwork('trees');
let network: DevProcess;
let client: Client;

/** Returns a client that passes all requests except GET to `intercept`. `count` numbers those requests from 1. */
function interceptingClient(intercept: (send: () => Promise<Response>, count: number) => Promise<Response>): Client {
  let count = 0;
  return createClient({
    url: network.gatewayUrl,
    retry: { initialMs: 1, capMs: 1 },
    fetch: (url, init) => (init?.method === 'GET' ? fetch(url, init) : intercept(() => fetch(url, init), ++count)),
  });
}

describe('stored trees', () => {
  before(async () => {
    ({ network, client } = await startNetwork([4, 8]));
    file('leaves.txt', LEAVES.join('\n'));
  });
  after(stopNetwork);

  it('the zkraft trees commands create, change, read and delete a tree', async () => {
    await cli('trees create crud --depth 4 --zero-value 9');
    await cli(`trees import crud --column id --leaves ${file('a.csv', 'name,id\nann,11\nbob,22\n')}`);
    await cli('trees append crud', { stdin: '33\n' });
    await cli(`trees update crud --updates ${file('updates.json', '[{"leaf_index":0,"leaf":"0x2c"}]')}`);
    const stale = await cli('trees update crud --index 0 --leaf 5 --expected-version 2');
    assert.equal(stale.error.code, 'tree_version_conflict');
    for (const command of ['append crud --leaf 5', 'remove crud --index 1']) {
      assert.match((await cli(`trees ${command} --expected-root 7`)).error.message, /not expected_root/);
    }
    await cli('trees remove crud --index 1');
    const [shown, listed, history, version, found, exported] = await Promise.all([
      cli('trees show crud'),
      run('trees ls'),
      run('trees versions crud'),
      cli('trees versions crud --tree-version 3'),
      cli('trees lookup crud', { stdin: '33' }),
      run('trees export crud'),
      cli('trees export crud --tree-version 1 --out old.txt'),
    ]);
    assert.match(listed.stdout, /crud +fixed +4 +3 +2 +4 /);
    assert.match(history.stdout, /remove 1.*\n.*update 1.*\n.*append 1.*\n.*append 2.*\n.*create/);
    assert.deepEqual(version.updates, [{ leaf_index: 0, leaf: '44' }]);
    assert.deepEqual([found.leaf_index, found.root], [2, shown.root]);
    assert.equal(exported.stdout, '44\n9\n33\n');
    assert.equal(readFileSync(join(dir, 'old.txt'), 'utf8'), '11\n22\n');
    await assert.rejects(client.submitMerkleTask({ path: await client.treePath('crud', 0) }), /zero value/);
    await cli('trees rm crud');
    await assert.rejects(client.deleteTree('crud'), { code: 'tree_not_found' });
  });

  it('trees export --blocks needs confirmation, and a killed watcher leaves an export that the next one continues', async () => {
    const [{ tree_id: id, root }] = await Promise.all([
      client.importLeaves({ name: 'group', kind: 'lean' }, LEAVES).then(({ tree }) => tree),
      client.createTree({ name: 'open', public_leaves: true }),
      client.createTree({ name: 'entries-only', kind: 'sparse' }),
    ]);
    const [unconfirmed, sparse, open] = await Promise.all(
      ['group', 'entries-only', 'open'].map((name) => cli(`trees export ${name} --blocks site/${name}`)),
    );
    assert.deepEqual([unconfirmed.error.field, sparse.error.code, open.size], ['yes', 'wrong_tree_kind', 0]);
    assert.deepEqual(readdirSync(join(dir, 'site')), ['open']);

    const host = await startHost({ directories: [join(dir, 'site')] });
    const indexOf = async (leaf: string, at: string | null) =>
      (await pathFromBlocks(`${host.url}/group`, { leaf, root: at as string })).leafIndex;
    const command = 'trees export group --blocks site/group --watch --yes --json';
    let downloads = 0;
    let appended: Promise<Tree> | undefined;
    const killed = throughProxy(command, (request, kill) => {
      if (!request.includes('/leaves')) return;
      if (++downloads === 1) appended = client.appendLeaves(id, ['77']);
      else kill();
    });
    await assert.rejects(killed, { signal: 'SIGKILL' });
    assert.ok(readdirSync(join(dir, 'site/group')).some((name) => name.startsWith('.zkraft-export.lock')));
    const watcher = spawn(command);
    try {
      assert.equal(await indexOf('1003', root), 3);
      await until(() => watcher.stdout !== '');
      const latest = await (appended as Promise<Tree>);
      assert.equal(await indexOf('77', latest.root), 10);
      assert.equal((await cli('trees export group --blocks site/group --yes')).error.code, 'already_running');
      watcher.signal('SIGTERM');
      assert.equal(await watcher.closed, 0);
      assert.deepEqual(JSON.parse(watcher.stdout), {
        event: 'exported',
        version: 2,
        size: 11,
        root: latest.root,
      });
    } finally {
      watcher.signal('SIGKILL');
      host.close();
    }
  });

  it('the same commands set, delete, look up and export the entries of a sparse tree', async () => {
    assert.match(
      (await run('trees create map --kind sparse --depth 161')).stderr,
      /setup --circuit merkle-sparse-161 --publish \(.*\)\./,
    );
    await cli(`trees update map --updates ${file('set.json', '[{"key":"2","value":"20"},{"key":"0x5","value":"0"}]')}`);
    await cli('trees update map --key - --value 30', { stdin: '3\n' });
    await cli('trees update map --key 7');
    // The lines of an export are not lists of keys.
    assert.equal((await cli('trees remove map --key -', { stdin: '5,2\n' })).error?.code, 'invalid_entry');
    const removal = await run('trees remove map --key -', { stdin: '5\r\n7\n\n 9\n' });
    assert.match(removal.stderr, /did not have 1 of the 3 keys/);
    const { root } = await cli('trees update map --cursor c');
    assert.equal(root, '11606692050559608095702647258508531758259986718515225490151807408482732812453');
    const [shown, history, version, absent, past, exported, ...wrong] = await Promise.all([
      run('trees show map'),
      run('trees versions map'),
      run('trees versions map --tree-version 4'),
      cli('trees lookup map --key -', { stdin: '7' }),
      cli('trees lookup map --key 7 --tree-version 3'),
      run('trees export map'),
      cli('trees lookup map', { stdin: '7' }),
      cli('trees remove map --index 0'),
      cli('trees export map --tree-version 3 --out map.csv').then(() => cli('trees import map --leaves leaves.txt')),
    ]);
    assert.match(shown.stdout, /sparse, depth 161\nEntries +2 /);
    assert.match(history.stdout, /cursor.*\n.*entries 3.*\n.*entries 1.*\n.*entries 1.*\n.*entries 2.*\n.*create/);
    assert.match(version.stdout, /key 5 deleted\nkey 7 deleted/);
    assert.deepEqual([absent.exists, absent.old_key, past.exists, past.value], [false, '3', true, '1']);
    assert.equal(exported.stdout, '2,20\n3,30\n');
    for (const { error } of wrong)
      assert.deepEqual([error.code, /--key|--entries/.test(error.message)], ['wrong_tree_kind', true]);
    assert.equal((await cli('trees import map-copy --kind sparse --entries map.csv')).root, past.root);
    const source = {
      rpcUrl: 'http://127.0.0.1:1',
      address: `0x${'1'.repeat(40)}`,
      preset: 'semaphore',
      group: 0,
    } as const;
    await assert.rejects(followTree(client, 'map', source), { code: 'wrong_tree_kind' });
  });

  it('an interrupted export leaves no output file, and resumes after the last complete line of the same contents', async () => {
    await client.createTree({ name: 'resumed', kind: 'sparse' });
    await client.changeEntries('resumed', { set: [0n, 1n, 2n].map((key) => ({ key, value: 100n + key })) });
    const command = 'trees export resumed --out resumed.csv';
    const files = () => readdirSync(dir).filter((name) => name.startsWith('resumed.csv'));
    async function interrupt(written: string): Promise<void> {
      const running = throughProxy(command, (request, kill) => request.includes('/entries') && kill());
      await assert.rejects(running, { signal: 'SIGKILL' });
      file(files().find((name) => name.endsWith('.partial')) as string, written);
    }
    // A crash of the machine can leave zero bytes in a file.
    await interrupt(`0,100\n2,1\0\0\n${'1'.repeat(20)}`);
    assert.equal(files().length, 1);
    const requests: string[] = [];
    await throughProxy(command, (request) => requests.push(request));
    assert.match(requests.at(-1) as string, /entries\?version=1&start=1&/);
    assert.equal(readFileSync(join(dir, 'resumed.csv'), 'utf8'), '0,100\n2,102\n1,101\n');
    await interrupt('0,100\n');
    const [partial, planted] = [files().find((name) => name.endsWith('.partial')), file('planted', '9,9\n')];
    for (const link of [symlinkSync, linkSync]) {
      rmSync(join(dir, partial as string));
      link(join(dir, planted), join(dir, partial as string));
      assert.equal((await cli(command)).error?.code, 'file_invalid');
    }
    await client.changeEntries('resumed', { set: [{ key: 0n, value: 7n }] });
    await run(command);
    assert.equal(readFileSync(join(dir, 'resumed.csv'), 'utf8'), '0,7\n2,102\n1,101\n');
    assert.deepEqual([files(), statSync(join(dir, 'resumed.csv')).mode & 0o777], [['resumed.csv'], 0o600]);
  });

  it('trees rollback undoes an append, and path and lookup read an earlier root or version', async () => {
    const root = '1827964288545250284843299140819229108810328753457865284098308150451142241746';
    await client.createTree({ name: 'mirror', kind: 'lean' });
    await client.appendLeaves('mirror', [11n, 22n], { cursor: 'block 1' });
    await cli('trees append mirror --leaf 33 --cursor 0x2');
    const [mismatch, ...paths] = await Promise.all([
      cli(`trees append mirror --leaf 44 --resulting-root ${root}`),
      cli(`trees path mirror --index 0 --root ${root}`),
      cli(`trees lookup mirror --leaf 11 --root ${root}`),
      cli('trees lookup mirror --leaf 11 --tree-version 1'),
    ]);
    assert.equal(mismatch.error.code, 'tree_root_mismatch');
    for (const { siblings } of paths) assert.deepEqual(siblings, ['22']);
    const { stdout } = await run('trees rollback mirror --to-version 1');
    assert.match(stdout, new RegExp(`Root +${root}\nCursor +"block 1"`));
    await cli('trees update mirror --cursor 3');
    assert.match(
      (await run('trees versions mirror')).stdout,
      /cursor .*"3"\n.*rollback to 1 .*"block 1"\n.*append 1 .*"0x2"\n/,
    );
  });

  it('an import appends nothing from a file that is invalid, too large or modified after validation', async () => {
    await client.createTree({ name: 'small', depth: 2 });
    const command = 'trees import small --append-size 1 --leaves';
    assert.match((await cli(`${command} ${file('bad.txt', '1\n2\n\nx\n')}`)).error.message, /line 4/);
    assert.equal((await cli(`${command} leaves.txt`)).error.code, 'tree_full');
    // The command creates the tree between the validation and the first append.
    const modified = throughProxy(
      `trees import modified --depth 2 --leaves ${file('edited.txt', '1\n2\n')}`,
      (request) => request.startsWith('POST') && file('edited.txt', '3\n'),
    );
    await assert.rejects(modified, /changed while it was being read/);
    assert.equal((await client.getTree('small')).version, 0);
    await assert.rejects(client.getTree('modified'), { code: 'tree_not_found' });
  });

  it('an import orders rows by their index column, and refuses to ignore one', async () => {
    const command = `trees import pool --column leaf --leaves ${file('pool.csv', 'leaf_index,leaf\n2,33\n0,11\n1,22\n')}`;
    const root = '16127060048284825593061728854900944353039729664315771964025865858524127961853';
    assert.match((await cli(command)).error.message, /add --depth N or --kind lean/);
    assert.match((await cli(`${command} --kind lean`)).error.message, /pass --index-column leaf_index .* --file-order/);
    const unordered = await cli(`${command} --kind lean --file-order --resulting-root ${root}`);
    assert.match(
      unordered.error.message,
      /has the root 8337876497015279002834113676747770943370763619603404378180509146882958346046/,
    );
    await assert.rejects(client.getTree('pool'), { code: 'tree_not_found' });
    const ordered = `${command} --index-column leaf_index --resulting-root ${root}`;
    assert.equal((await cli(`${ordered} --kind lean`)).root, root);
    assert.equal((await cli(`${ordered} --kind lean`)).skipped, 3);
    await assert.rejects(client.importLeaves({ name: 'pool', kind: 'lean' }, ['11'], { mustCreate: true }), /name/);
    assert.match((await cli(`${ordered} --depth 4`)).error.message, /exists with another shape \(--kind lean\)/);
  });

  it('import, root and submit hash the same columns and check the same root', async () => {
    const csv = file('drop.csv', 'address,amount\n0xaB,5\n0xCd,6\n');
    const root = await referenceRoot([poseidon2([0xab, 5]), poseidon2([0xcd, 6])].map(String));
    const flags = `--leaves ${csv} --hash-columns address,amount --depth 4 --resulting-root`;
    for (const command of ['trees import drop', 'trees root', 'submit --index 1']) {
      assert.equal((await cli(`${command} ${flags} 7`)).error.code, 'tree_root_mismatch', command);
      const result = await cli(`${command} ${flags} ${root}`);
      assert.equal(result.root ?? result.tasks[0].public_signals[0], root, command);
    }
  });

  it('an import checks the root before its first append, also from a start index and when it resumes [mutant:import-root]', async () => {
    for (const shape of [{ depth: 4, zero_value: '9' }, { kind: 'lean' }] as const) {
      const { tree: whole } = await client.importLeaves(shape, LEAVES);
      const root = whole.root as string;
      for (const [start, stored] of [
        [0, 0],
        [0, 4],
        [3, 3],
        [5, 7],
        [8, 8],
        [6, 10],
      ] as const) {
        const { tree } = await client.importLeaves(shape, LEAVES.slice(0, stored));
        const options = { start, appendLeavesMax: 1, resulting_root: root };
        const wrong = client.importLeaves(tree.tree_id, LEAVES.with(9, '1').slice(start), options);
        await assert.rejects(wrong, { code: 'tree_root_mismatch' });
        assert.equal((await client.getTree(tree.tree_id)).version, tree.version);
        const right = await client.importLeaves(tree.tree_id, LEAVES.slice(start), { ...options, appendLeavesMax: 4 });
        assert.equal(right.tree.root, root);
      }
      await client.appendLeaves(whole.tree_id, ['5']);
      await assert.rejects(client.importLeaves(whole.tree_id, LEAVES, { resulting_root: root }), /has 1 more/);
    }
  });

  it("the export of a tree library supplies a local tree's shape, and must match a stored tree's", async () => {
    const { _nodes } = new IMT(poseidon2, 3, 9n, 2, [1n, 2n, 3n]) as unknown as { _nodes: bigint[][] };
    const levels = _nodes.map((level) => level.map(String));
    const flags = `--leaves ${file('export.json', JSON.stringify({ levels: 3, _zeros: ['9'], _layers: levels }))}`;
    assert.equal((await cli(`trees root ${flags}`)).root, levels[3]?.[0]);
    assert.match((await cli(`trees import copy --depth 3 ${flags}`)).error.message, /--depth 3 --zero-value 9/);
    assert.equal((await cli(`trees import copy --depth 3 --zero-value 9 ${flags}`)).root, levels[3]?.[0]);
    const bare = `trees import bare --depth 3 --leaves ${file('levels.json', JSON.stringify(levels))}`;
    assert.equal((await cli(bare)).error.code, 'tree_root_mismatch');
    assert.equal((await cli(`${bare} --leaves-only`)).root, await referenceRoot(['1', '2', '3'], 3));
  });

  it('an import that is killed between a commit and its response resumes without repeating leaves', async () => {
    await client.createTree({ name: 'killed', depth: 4 });
    await killAtSecond(/^POST/, 'trees import killed --leaves leaves.txt --append-size 3');
    await assert.rejects(client.importLeaves('killed', LEAVES.with(4, '7')), /leaves\[4\] differs.*abandon/);
    const { appended, skipped, root } = await cli('trees import killed --leaves leaves.txt');
    assert.deepEqual([appended, skipped, root], [4, 6, await referenceRoot(LEAVES)]);
    assert.equal((await client.importLeaves('killed', LEAVES)).appended, 0);
    for (let i = 0; i < 2; i++) await client.importLeaves('killed', new Set([5n, 6n]), { start: 10 });
    assert.deepEqual(await leavesOf(client, 'killed'), [...LEAVES, '5', '6']);
  });

  it('the command that a refused import prints corrects the list, and a mistyped address needs a flag', async () => {
    const [a, b, c] = ['a', 'b', 'c'].map((digit) => `0x${digit.repeat(40)}`) as [string, string, string];
    const command = `trees import fix --depth 4 --leaves ${file("it's.txt", `${a}\n${b.slice(0, -1)}\n${c}`)}`;
    const mistyped = /column 1 .* not in --leaves it's.txt, line 2/;
    assert.match((await cli(command)).error.message, mistyped);
    assert.match((await run(`${command} --allow-non-addresses`)).stderr, mistyped);
    file("it's.txt", `${a}\n${b}`);
    const [doubled, unconfirmed] = await Promise.all([cli(`${command} --start 3`), cli(`${command} --sync`)]);
    const [printed, confirmed] = [doubled, unconfirmed].map(
      ({ error }) => /^ {2}zkraft (.*)$/m.exec(error.message)?.[1],
    );
    assert.equal(`${printed} --yes`, confirmed);
    const script = `"$0" "$1" ${confirmed?.replace(' --json', '')}`;
    const args = ['-c', script, process.execPath, MAIN];
    const { stdout } = await promisify(execFile)('sh', args, { cwd: dir });
    assert.match(
      stdout,
      /^Rows: 0 added, 1 changed, 0 moved, 1 removed.\n {2}changed: index 1\n {2}removed: index 2\n/,
    );
    assert.match(stdout, new RegExp(`Root +${await referenceRoot([a, b])}\n\nThe root has changed.*\n.*--restart`));
    file("it's.txt", `${a}\n${b}\n${c}`);
    assert.match((await run(`${command} --sync --yes`)).stdout, /1 added, 0 changed.*can claim again/s);
  });

  it('a change that is repeated with its idempotency key warns if the tree has changed since', async () => {
    await client.importLeaves({ name: 'replayed' }, LEAVES);
    await client.truncateTree('replayed', 2, { idempotencyKey: 'k' });
    await client.rollbackTree('replayed', 1, { restore_members: true });
    const { stderr } = await run('trees truncate replayed --count 2 --idempotency-key k');
    assert.match(stderr, /created version 2, but the tree is now at version 3/);
    await assert.rejects(client.truncateTree('replayed', 3, { idempotencyKey: 'k' }), { code: 'idempotency_conflict' });
    await assert.rejects(client.truncateTree('replayed', 11), { code: 'invalid_request', field: 'count' });
  });

  it('entries give the root of js-merkletree in an import, in the import of its export and in the local commands', async () => {
    const keys = [0xabn << 152n, 0n, 1n << 159n, 5n];
    const reference = new Merkletree(new InMemoryDB(new Uint8Array()), true, 161);
    for (const [i, key] of keys.entries()) await reference.add(key, BigInt(i));
    const root = String((await reference.root()).bigInt());
    const rows = keys.map((key, i) => `0x${key.toString(16).padStart(40, '0').toUpperCase()},"a, b",${i}\r\n`);
    const list = `--entries ${file('list.csv', `\ufeffaddress,reason,code\r\n${rows.join('')}${rows[0]}`)}`;
    const flags = `${list} --key-column address --value-column code`;
    assert.match((await cli(`trees import list ${flags}`)).error.message, /add --kind sparse --depth N/);
    assert.match(
      (await cli(`trees import list --kind sparse ${flags}`)).error.message,
      /line 3 and .*line 4.* at least 161 /,
    );
    await assert.rejects(client.getTree('list'), { code: 'tree_not_found' });
    const { stdout, stderr } = await run(
      `trees import list --kind sparse --depth 161 ${flags} --resulting-root ${root}`,
    );
    assert.match(stdout, /^Entries set: 4. Already in the tree: 0. Repeated rows: 1./);
    assert.doesNotMatch(stderr, /keys are longer/);
    const shallow = await run(`trees import shallow --depth 160 --entries ${file('one.txt', `${2n ** 159n}`)}`);
    assert.match(shallow.stderr, /low 159 bits, and these keys are longer/);
    await cli('trees export list --out list.txt');
    const [copy, local, mismatch, path, stored, asLeaves, asEntries] = await Promise.all([
      cli('trees import list-copy --depth 161 --entries list.txt'),
      cli('trees root --kind sparse --depth 161 --entries list.txt'),
      cli(`trees root --depth 161 ${list} --key-column 1 --resulting-root ${root}`),
      cli(`trees path --depth 161 ${flags} --key -`, { stdin: '7' }),
      cli('trees path list --key 7'),
      cli('trees import list --leaves leaves.txt'),
      cli('trees import list --kind lean --entries leaves.txt'),
    ]);
    assert.deepEqual([copy.root, local.root, local.size], [root, root, 4]);
    assert.equal(mismatch.error.code, 'tree_root_mismatch');
    for (const name of ['root', 'exists', 'siblings', 'old_key', 'old_value'])
      assert.deepEqual(path[name], stored[name]);
    assert.match(asLeaves.error.message, /--entries/);
    assert.equal(asEntries.error.code, 'wrong_tree_kind');
  });

  it('a tree change is applied only once when the SDK retries after a lost response', async () => {
    const lossy = interceptingClient(async (send, count) => {
      const response = await send();
      return count % 2 === 1 ? new Response('', { status: 502 }) : response;
    });
    await lossy.createTree({ name: 'lossy', kind: 'lean' });
    await lossy.appendLeaves('lossy', LEAVES);
    const { version, size } = await lossy.removeLeaves('lossy', [1]);
    assert.deepEqual({ version, size }, { version: 2, size: 10 });
    await lossy.deleteTree('lossy');
  });

  it('the default tree depth is one of the default depths of zkraft cluster up', async () => {
    const { depth } = await client.createTree();
    assert.match((await run('cluster up --help')).stdout, new RegExp(`default: "(\\d+,)+${depth}[,"]`));
  });

  it('trees create warns about a depth without keys, and trees root agrees for a stored tree and a file', async () => {
    assert.match(
      (await run('trees create keyless --depth 5')).stderr,
      /run zkraft setup --depth 5 --publish.* 4, 8\./i,
    );
    assert.equal((await run('trees create keyed --depth 4')).stderr, '');
    await client.appendLeaves('keyed', LEAVES);
    for (const source of ['keyed', '--leaves=leaves.txt --depth 4']) {
      assert.equal((await run(`trees root ${source}`)).stdout, `${await referenceRoot(LEAVES)}\n`);
    }
    assert.equal((await cli('trees root keyed --tree-version 0')).root, await referenceRoot([]));
    assert.equal((await cli('trees root keyed --depth 4')).error.field, 'depth');
  });

  it('submit proves a leaf from an earlier tree version or from a saved path, and tasks rm deletes the task', async () => {
    await client.createTree({ name: 'proved', depth: 4 });
    await client.appendLeaves('proved', LEAVES);
    await client.removeLeaves('proved', [3]);
    await cli('trees path proved --index 3 --tree-version 1 --out path.json');
    for (const source of ['--tree proved --tree-version 1 --index 3', '--path path.json']) {
      const [task] = (await cli(`submit ${source} --external-hash 5`)).tasks;
      assert.deepEqual(task.public_signals, [await referenceRoot(LEAVES), '5']);
      await cli(`tasks rm ${task.task_id}`);
      await assert.rejects(client.getTask(task.task_id), { code: 'task_not_found' });
    }
  });

  it('submit and a job select members by value, for a root that has since changed', async () => {
    const member = 2n ** 200n + 1n;
    const leaves = ['11', String(member), '33', '44', '55'];
    const root = await referenceRoot(leaves);
    await client.createTree({ name: 'named', depth: 4 });
    await client.appendLeaves('named', leaves);
    await client.removeLeaves('named', [1]);
    const current = await client.appendLeaves('named', ['987654321']);
    const stored = `--tree named --root ${root}`;
    const inline = `--depth 4 --leaves ${file('named.txt', leaves.join('\n'))}`;
    for (const flags of [`${stored} --leaf -`, `${stored} --index 1,1`, `${inline} --leaf 0x${member.toString(16)}`]) {
      const [task] = (await cli(`submit ${flags}`, flags.endsWith('-') ? { stdin: `${member}\n` } : undefined)).tasks;
      assert.deepEqual(task.public_signals, [root, '0']);
    }
    assert.equal((await cli(`submit --tree named --leaf ${member}`)).error.code, 'leaf_not_found');

    const items = file('named.csv', `leaf,external_hash\n44,1\n987654321,2\n${member},3\n`);
    const job = (at: unknown) => cli(`submit --tree named --root ${at} --items ${items} --out named`);
    const { failures, warnings } = await job(root);
    assert.deepEqual([failures[0].code, warnings], ['leaf_not_found', []]);
    const results = readFileSync(join(dir, 'named/results.jsonl'), 'utf8');
    assert.doesNotMatch(results, /\b987654321\b/);
    const signals = results
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line).public_signals);
    assert.deepEqual(signals, [[root, '1'], undefined, [root, '3']]);
    assert.equal((await job(`0x${BigInt(root).toString(16)}`)).kept, 2);
    assert.equal((await job(current.root)).error.code, 'file_exists');
  });

  it('submit rejects a valid proof for another root than --root', async (t) => {
    const { task_id: taskId } = await client.prove({ leaves: [1n], depth: 4, leaf_index: 0 });
    const liar = createServer(async ({ method, url }, response) => {
      const path = method === 'POST' ? `/api/v1/tasks/${taskId}` : url;
      response.end(await (await fetch(network.gatewayUrl + path)).text());
    });
    const { url } = await listen(liar);
    t.after(() => liar.close().closeAllConnections());
    const { stderr } = await callCli(`submit --url ${url} --tree any --leaf 1 --root 5`.split(' '));
    assert.match(stderr, /is not for the requested root/);
  });

  it('a killed job resumes at its pinned version, proves no item twice and lets the row of a removed leaf be corrected', async () => {
    const { tree_id: treeId } = await client.createTree({ name: 'job', depth: 4 });
    await client.appendLeaves('job', LEAVES.with(2, '0'));
    const items = file('items.csv', 'leaf_index,external_hash\n9,50\n2,51\n0,52\n9,53\n');
    const command = `submit --tree job --items ${items} --out job`;
    // The gateway rejects the first submission because of the removed leaf, and stores the second.
    await killAtSecond(/^POST/, command);
    await client.removeLeaves('job', [9]);
    await assert.rejects(run(command), {
      code: 1,
      stdout: /^3 proved now, 0 kept.*\n.*\nTree .*, version 1, root \d+\n1 row failed:\n {2}Line 3: /,
    });
    const lines = readFileSync(join(dir, 'job/results.jsonl'), 'utf8').trimEnd().split('\n');
    const root = await referenceRoot(LEAVES.with(2, '0'));
    assert.deepEqual(
      lines.map((line) => JSON.parse(line).public_signals),
      [[root, '50'], undefined, [root, '52'], [root, '53']],
    );
    assert.equal((await client.tasks()).tasks.filter((task) => task.tree_id === treeId).length, 3);

    file('items.csv', 'leaf_index,external_hash\n9,50\n3,51\n0,52\n9,53\n');
    assert.match((await run(command)).stdout, /^1 proved now, 3 kept/);
    assert.equal((await client.tasks()).tasks.filter((task) => task.tree_id === treeId).length, 4);
  });

  it('a job proves the members of the file that a tree of hashed rows was imported from', async () => {
    const columns = `${file('job-tiers.csv', 'Name,Wallet,Tier\nAda,0x0b,1\nBob,22,2\n')} --hash-columns Wallet,Tier`;
    const { root } = await cli(`trees import job-tiers --depth 4 --leaves ${columns}`);
    const { proved, trees, warnings } = await cli(`submit --tree job-tiers --items ${columns} --out job-tiers`);
    assert.deepEqual([proved, trees[0].root, warnings], [2, root, []]);
  });

  it("a job reports an item as failed if the leaf was appended after the job's tree version", async () => {
    const { tree_id: treeId } = await client.createTree({ depth: 4 });
    for (const leaves of [LEAVES.slice(0, 5), LEAVES.slice(5)]) await client.appendLeaves(treeId, leaves);
    const items = [0, 7, 8].map((leafIndex) => ({ leaf_index: leafIndex, external_hash: 1n }));
    const request = { tree_id: treeId, version: 1, items, out: join(dir, 'old-job') };
    const { proved, failed } = await proveItems(client, request, { batchRows: 2 });
    assert.deepEqual({ proved, failed }, { proved: 1, failed: [1, 2] });
  });

  it('examples/network/stored-tree.ts proves its items for the root that the reference libraries compute', async () => {
    const args = ['--import', 'tsx', 'examples/network/stored-tree.ts'];
    const env = { ...process.env, ZKRAFT_URL: network.gatewayUrl };
    const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: PACKAGE_ROOT, env });
    const root = await referenceRoot(JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8')), 8);
    assert.equal(stdout, `Leaf 3 completed: ${root},1001\nLeaf 7 completed: ${root},1002\n`);
  });
});
