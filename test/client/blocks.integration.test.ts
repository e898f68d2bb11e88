/** Tests exported blocks and `pathFromBlocks` against a real gateway, a static host and the trees of zk-kit. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import promises from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { after, afterEach, before, describe, it, mock } from 'node:test';
import { inspect } from 'node:util';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { type BlockPathOptions, type Client, createClient, pathFromBlocks, type Tree } from '../../src/client/index.ts';
import { BlockExport } from '../../src/client/tree-blocks/export.ts';
import { type HashRows, packElements, R, sha256Hex, type TreeShape, toBytesBE } from '../../src/common/index.ts';
import { hashRows } from '../../src/prover/internal.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { until } from '../support/polling.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { scaled } from '../support/scale.ts';
import { type StaticHost, startHost } from '../support/static-host.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const LEAN = { kind: 'lean' } as const;
const fixed = (depth: number, zeroValue = 0n) => ({ kind: 'fixed', depth, zeroValue }) as const;
const FIRST = 10n ** 30n;
const leafAt = (index: number): bigint => FIRST + BigInt(index);
const range = (count: number, start = 0): bigint[] => Array.from({ length: count }, (_, i) => leafAt(start + i));
const HOUR_MS = 3_600_000;

const dir = temporaryDirectory('blocks');
let fixture: TestGateway;
let client: Client;
let host: StaticHost;
let names = 0;

before(async () => {
  fixture = await testGateway();
  client = createClient({ url: fixture.gateway.url });
  host = await startHost({ directories: [dir] });
});
afterEach(() => {
  host.intercept = undefined;
});
after(async () => {
  host.close();
  await fixture.gateway.close();
});

async function create(shape: TreeShape, leaves: readonly bigint[]): Promise<Tree> {
  const more = shape.kind === 'fixed' ? { depth: shape.depth, zero_value: shape.zeroValue } : {};
  const tree = await client.createTree({ kind: shape.kind, ...more });
  return leaves.length === 0 ? tree : await client.appendLeaves(tree.tree_id, leaves, { allow_duplicates: true });
}

/** Runs an exporter once, by default into a new directory, and returns the directory's name. */
async function exported(
  tree: Tree,
  name = `export-${names++}`,
  options: { now?: () => number; hashRows?: HashRows } = {},
) {
  const blocks = await BlockExport.open(client, tree, join(dir, name), { hashRows, ...options });
  try {
    await blocks.write(tree);
  } finally {
    blocks.close();
  }
  return name;
}

const find = (name: string, { root }: Pick<Tree, 'root'>, leaf: bigint, options: Partial<BlockPathOptions> = {}) =>
  pathFromBlocks(`${host.url}/${name}`, { leaf, root: root as string, ...options });
const filesOf = (name: string): string[] => readdirSync(join(dir, name), { recursive: true }).map(String).sort();

async function assertPaths(name: string, tree: Tree, reference: ReferenceTree, indices: readonly number[]) {
  for (const index of new Set(indices.filter((each) => each < reference.size))) {
    assert.deepEqual(await find(name, tree, reference.leaves[index] as bigint), reference.path(index), `leaf ${index}`);
  }
}

describe('paths from exported blocks', () => {
  const cases: [TreeShape, number[]][] = [
    [LEAN, scaled([1, 3, 65, 4095, 4096, 4097], [1, 2, 3, 64, 65, 4095, 4096, 4097, 8192, 8193, 12_289, 20_000])],
    [fixed(20), scaled([1, 4095, 4096, 4097], [1, 64, 65, 4095, 4096, 4097, 8193, 12_289])],
    [fixed(32, 9n), [1, 4097]],
    [fixed(12, 9n), [4095, 4096]],
    [fixed(8, 9n), [65, 256]],
    [fixed(6), [64]],
    [fixed(1, 9n), [1, 2]],
  ];
  for (const [shape, sizes] of cases) {
    it(`equal those of zk-kit at the edges of blocks in the tree ${inspect(shape)}`, async () => {
      let tree = await create(shape, []);
      const name = await exported(tree);
      await assert.rejects(find(name, tree, FIRST), isCodedError('leaf_not_found'));
      for (const size of sizes) {
        tree = await client.appendLeaves(tree.tree_id, range(size - tree.size, tree.size));
        await exported(tree, name);
        const edges = scaled([0, 4095, size - 1], [0, 63, 64, 4031, 4095, 4096, 8191, 8192, size - 1]);
        await assertPaths(name, tree, await ReferenceTree.create(shape, range(size)), edges);
        if (size < scaled(300, Number.POSITIVE_INFINITY))
          await find(name, tree, FIRST, { checkAll: true, tree: { ...shape, size } as never });
      }
    });
  }

  it('a path of a lean tree is a proof that lean-imt accepts, although its index is not the leaf index', async () => {
    const tree = await create(LEAN, range(5));
    const { leafIndex, ...proof } = await find(await exported(tree), tree, leafAt(4));
    assert.deepEqual([leafIndex, proof.index], [4, 1]);
    assert.ok(LeanIMT.verifyProof(proof as never, (a: bigint, b) => poseidon2([a, b])));
  });

  for (const shape of scaled<TreeShape[]>([LEAN], [LEAN, fixed(16, 9n)])) {
    it(`follow the changes of a ${shape.kind} tree, whose exporter hashes only the changed blocks`, async () => {
      const whole = scaled(2, 6) * 4096;
      const size = whole + 5;
      const first = await create(shape, range(size));
      const id = first.tree_id;
      const name = await exported(first);
      let blocksHashed = 0;
      const counting: HashRows = (values, arity) => {
        // Only the leaves of a block are this small.
        if (values[0] !== undefined && values[0] >= FIRST && values[0] < 2n * FIRST && values.length > 2)
          blocksHashed++;
        return hashRows(values, arity);
      };
      async function check(change: Promise<Tree>, blocks: number, indices: readonly number[]): Promise<Tree> {
        const tree = await change;
        blocksHashed = 0;
        await exported(tree, name, { hashRows: counting });
        assert.equal(blocksHashed, blocks);
        const leaves: bigint[] = [];
        for await (const page of client.treeLeaves(id)) leaves.push(...page.map(BigInt));
        await assertPaths(name, tree, await ReferenceTree.create(shape, leaves), indices);
        return tree;
      }
      const updates = [4095, whole].map((index) => ({ leaf_index: index, leaf: leafAt(size + index) }));
      await check(client.appendLeaves(id, range(1, size)), 1, [0, size]);
      const updated = await check(client.updateLeaves(id, updates), 2, [4095, 4096]);
      const removed = await check(client.removeLeaves(id, [4100]), 1, [4101]);
      await assert.rejects(find(name, removed, leafAt(4100)), isCodedError('leaf_not_found'));
      await assert.rejects(find(name, removed, shape.kind === 'lean' ? 0n : 9n), isCodedError('leaf_not_found'));
      assert.equal((await find(name, updated, leafAt(4100))).leafIndex, 4100);
      const restored = await check(client.rollbackTree(id, first.version, { restore_members: true }), 3, [
        4095,
        size - 1,
      ]);
      assert.equal(restored.root, first.root);
      await check(client.truncateTree(id, 5), 0, [whole - 1]);
      await check(client.truncateTree(id, 4097), 1, [whole - 4098]);
      await check(client.updateLeaves(id, [], { cursor: 'only' }), 0, []);
    });
  }

  it('a lean tree that gets other leaves with the same root is exported again', async () => {
    const short = await create(LEAN, [poseidon2([11n, 22n]), 33n]);
    const name = await exported(short);
    await client.rollbackTree(short.tree_id, 0);
    const long = await client.appendLeaves(short.tree_id, [11n, 22n, 33n], {
      restore_members: true,
      reuse_positions: true,
    });
    assert.equal(long.root, short.root);
    assert.equal((await find(await exported(long, name), long, 22n)).leafIndex, 1);
  });
});

describe('a reader and its host', () => {
  /** More blocks than concurrent downloads. The last leaf repeats leaf 7. */
  const SIZE = 7 * 4096 + 2;
  let tree: Tree;
  let name: string;
  before(async () => {
    tree = await create(LEAN, [...range(SIZE - 1), leafAt(7)]);
    name = await exported(tree);
  });

  type RawHead = { blocks: { sha256: string; root: string }[] } & Record<string, unknown>;
  const headOf = (from: string, { root }: Tree): RawHead =>
    JSON.parse(readFileSync(join(dir, from, `roots/${root}.json`), 'utf8'));
  const blockOf = (from: string, head: RawHead, index: number) =>
    readFileSync(join(dir, from, `blocks/${head.blocks[index]?.sha256}.bin`));

  /** Serves this head for every root, and these bytes as one of its blocks, under their correct digest. */
  function forge(head: RawHead, index?: number, bytes?: Uint8Array): void {
    const sha256 = sha256Hex(bytes ?? '');
    const blocks = head.blocks.map((block, i) => (i === index ? { ...block, sha256 } : block));
    host.intercept = (path, response) =>
      path.includes('/roots/')
        ? response.end(JSON.stringify({ ...head, blocks }))
        : path.includes(sha256) && response.end(bytes);
  }

  /** Returns the requests in the order in which the reader made them and as the host saw them, and the outcome. */
  async function observe(leaf: bigint, options: Partial<BlockPathOptions> = {}) {
    const made: string[] = [];
    host.requests.length = 0;
    let [active, activeMax] = [0, 0];
    const outcome = await find(name, tree, leaf, {
      ...options,
      fetch: (url, init) => {
        made.push(`${url} ${inspect({ ...init, signal: undefined })}`);
        activeMax = Math.max(activeMax, ++active);
        return fetch(url, init).finally(() => active--);
      },
    }).then(
      ({ leafIndex }) => leafIndex,
      (error) => {
        assert.doesNotMatch(inspect(error, { depth: 9 }), new RegExp(`${leaf}|${leaf.toString(16)}`));
        return error.code;
      },
    );
    return { outcome, made, seen: [...host.requests].sort(), activeMax };
  }

  it('the host sees the same requests from every member and from a non-member [mutant:blocks-early-stop]', async () => {
    const { outcome, ...first } = await observe(leafAt(7));
    assert.deepEqual([outcome, first.made.length, first.seen.length, first.activeMax], [7, 9, 9, 6]);
    assert.deepEqual(await observe(leafAt(SIZE - 2)), { ...first, outcome: SIZE - 2 });
    assert.deepEqual(await observe(leafAt(SIZE)), { ...first, outcome: 'leaf_not_found' });
  });

  it('a forged block causes the same requests, and with checkAll it fails for every member [mutant:blocks-unchecked-page]', async () => {
    const head = headOf(name, tree);
    forge(head, 0, blockOf(name, head, 0).fill(1, 32, 64));
    const { outcome, ...victim } = await observe(leafAt(0));
    assert.equal(outcome, 'file_corrupt');
    assert.deepEqual(await observe(leafAt(5000)), { ...victim, outcome: 5000 });

    const small = await create(LEAN, range(200));
    const other = await exported(small);
    const smallHead = headOf(other, small);
    forge(smallHead, 0, blockOf(other, smallHead, 0).fill(1, 32, 64));
    assert.equal((await find(other, small, leafAt(100))).leafIndex, 100);
    const strict = { checkAll: true, tree: { ...LEAN, size: 200 } };
    for (const index of [1, 100])
      await assert.rejects(find(other, small, leafAt(index), strict), isCodedError('file_corrupt'));
  });

  it('a damaged or missing block fails for every member, and is not requested again', async () => {
    const head = headOf(name, tree);
    const block = blockOf(name, head, 7);
    const html = { 'content-type': 'text/html; charset=utf-8' };
    const answers = [
      ['file_corrupt', 200, {}, Buffer.from(block).fill(1, 0, 1)],
      ['file_corrupt', 200, {}, block.subarray(1)],
      ['download_failed', 404, {}, ''],
      ['download_failed', 200, html, '<!doctype html>'],
      ['download_failed', 503, {}, ''],
    ] as const;
    for (const [code, status, headers, body] of answers) {
      host.intercept = (path, response) =>
        path.includes(head.blocks[7]?.sha256 as string) && response.writeHead(status, headers).end(body);
      for (const index of [0, SIZE - 2]) {
        const { outcome, made } = await observe(leafAt(index));
        assert.deepEqual([outcome, new Set(made).size], [code, made.length]);
      }
    }
  });

  it('a false head or false page roots never yield other siblings', async () => {
    const head = headOf(name, tree);
    const [first, second, ...rest] = head.blocks;
    const heads = [
      { kind: 'fixed', depth: 16, zero_value: '0' },
      { kind: 'fixed', depth: 14, zero_value: '0' },
      { kind: 'fixed', depth: 1e9, zero_value: '0' },
      { kind: 'sparse', depth: 20 },
      { size: SIZE - 1 },
      { size: SIZE + 4096 },
      { size: -1 },
      { root: '1' },
      { blocks: [second, first, ...rest] },
      { blocks: [{ ...first, root: String(BigInt(first?.root as string) + R) }, second, ...rest] },
      { blocks: [{ ...first, sha256: '../../other' }, second, ...rest] },
    ];
    for (const changes of heads) {
      forge({ ...head, ...changes } as RawHead);
      assert.equal((await observe(leafAt(0))).outcome, 'file_corrupt', inspect(changes));
    }
    // The root of the last block hides how it is padded, so only the tree option can expose this shape.
    host.intercept = undefined;
    const { index: _, ...path } = await find(name, tree, FIRST);
    forge({ ...head, kind: 'fixed', depth: 15, zero_value: '0' });
    assert.deepEqual(await find(name, tree, FIRST), path);
    assert.equal((await observe(FIRST, { tree: { ...LEAN, size: SIZE } })).outcome, 'file_corrupt');
    // The second value is a sibling plus the modulus, which has the same hash.
    for (const [index, value] of [
      [4096 + 9, 5n],
      [1, leafAt(1) + R],
    ] as const) {
      const bytes = blockOf(name, head, 0);
      bytes.set(toBytesBE(value), 32 * index);
      forge(head, 0, bytes);
      assert.equal((await observe(leafAt(0))).outcome, 'file_corrupt');
    }
  });

  it('with checkAll, a false shape that keeps the root gives all members their true paths, or fails for all', async () => {
    const members = [1n, 2n, 3n];
    const [left, right] = [poseidon2([1n, 2n]), poseidon2([3n, 0n])];
    const lean = { kind: 'lean' };
    const asFixed = (depth: number, zero: bigint) => ({ kind: 'fixed', depth, zero_value: String(zero) });
    /** The heads and leaves of trees that have the same root. */
    const exports = {
      fixed: [asFixed(2, 0n), members],
      'fixed, with the empty leaf listed': [asFixed(2, 0n), [...members, 0n]],
      'fixed, with a member as the zero value': [asFixed(2, 2n), [...members, 0n]],
      'fixed, with parents as leaves': [asFixed(1, 0n), [left, right]],
      lean: [lean, [...members, 0n]],
      'lean, with a parent as a leaf': [lean, [1n, 2n, right]],
    } as const;
    const root = poseidon2([left, right]);
    const callers = [
      [{ kind: 'fixed', depth: 2 }, fixed(2), ['fixed', 'fixed, with the empty leaf listed']],
      [{ kind: 'lean', size: 4 }, LEAN, ['lean']],
    ] as const;
    for (const [title, [shape, leaves]] of Object.entries(exports)) {
      const head = { ...headOf(name, tree), ...shape, size: leaves.length, root: String(root) };
      forge({ ...head, blocks: [{ sha256: '', root: head.root }] }, 0, packElements([...leaves, root]));
      // Only the shape is wrong: the host's own leaves lead to the root.
      assert.equal((await find(name, head, leaves[0])).root, root, title);
      for (const [known, trueShape, accepted] of callers) {
        const reference = await ReferenceTree.create(trueShape, [...members, 0n]);
        for (const [index, leaf] of members.entries()) {
          const path = find(name, head, leaf, { checkAll: true, tree: known });
          if (accepted.some((each) => each === title)) assert.deepEqual(await path, reference.path(index), title);
          else await assert.rejects(path, isCodedError('file_corrupt', /tree option/), title);
        }
      }
    }
  });

  it('an incomplete tree option, and checkAll without one, are refused before any request', async () => {
    const incomplete = [
      { checkAll: true },
      { tree: {} },
      { tree: { kind: 'lean', depth: 15 } },
      { tree: { kind: 'lean', size: BigInt(SIZE) } },
      { tree: { kind: 'fixed', size: SIZE, zeroValue: 0n } },
      { tree: { kind: 'fixed', depth: 15, zeroValue: R } },
      { tree: { depth: 15, size: SIZE } },
    ];
    for (const options of incomplete) {
      const { outcome, made } = await observe(FIRST, options as never);
      assert.deepEqual([outcome, made], ['invalid_request', []], inspect(options));
    }
  });

  it('a wrong URL, an unknown root and invalid arguments have their own errors', async () => {
    const wrongUrl = isCodedError('file_not_found', /pass the URL of the directory/);
    const unknownRoot = isCodedError('tree_version_not_found', /recent root/);
    await assert.rejects(find('nothing', tree, FIRST), wrongUrl);
    await assert.rejects(find(`${name}/head.json`, tree, FIRST), wrongUrl);
    await assert.rejects(find(`${name}/`, { root: '5' }, FIRST), unknownRoot);
    await assert.rejects(find(name, tree, R), isCodedError('invalid_leaf'));
    await assert.rejects(find(name, { root: null }, FIRST), isCodedError('invalid_request', /^root/));
    await assert.rejects(pathFromBlocks('members', { leaf: 1n, root: 1n }), isCodedError('invalid_request', /^url/));
    await assert.rejects(
      pathFromBlocks('http://127.0.0.1:1/', { leaf: 1n, root: 1n }),
      isCodedError('download_failed'),
    );
    host.intercept = (path, response) =>
      !existsSync(join(dir, path)) && response.writeHead(200, { 'content-type': 'text/html' }).end('<!doctype html>');
    await assert.rejects(find('nothing', tree, FIRST), wrongUrl);
    await assert.rejects(find(name, { root: '5' }, FIRST), unknownRoot);
    host.intercept = (path, response) => path.includes('/roots/') && response.destroy();
    await assert.rejects(find(name, { root: '5' }, FIRST), unknownRoot);
    await assert.rejects(find(name, tree, FIRST), isCodedError('download_failed'));
  });

  it('a path is found without Web Crypto and MessageChannel, as on a plain HTTP page or in jsdom', async (t) => {
    t.mock.getter(globalThis, 'crypto' as never, () => ({}));
    t.mock.method(globalThis, 'MessageChannel', () => assert.fail());
    assert.equal((await find(name, tree, leafAt(5000))).leafIndex, 5000);
  });

  it('an endless or stalled response ends the call, and so does the signal', async () => {
    for (const part of ['/roots/', '/blocks/']) {
      host.intercept = (path, response) => path.includes(part) && (response.write(Buffer.alloc(2 ** 21)) || true);
      await assert.rejects(find(name, tree, FIRST), isCodedError('file_corrupt'));
    }
    host.intercept = (_, response) => response.write('{');
    await assert.rejects(find(name, tree, FIRST, { timeoutMs: 20 }), isCodedError('download_failed', /20 ms/));
    host.intercept = undefined;
    const fractions: number[] = [];
    await find(name, tree, FIRST, { onProgress: (fraction) => fractions.push(8 * fraction) });
    assert.deepEqual(fractions, [1, 2, 3, 4, 5, 6, 7, 8]);
    const stop = new AbortController();
    const stopped = find(name, tree, FIRST, { signal: stop.signal, onProgress: () => stop.abort() });
    await assert.rejects(stopped, isCodedError('cancelled'));
  });
});

describe('an exporter', () => {
  it("keeps a replaced root for an hour, and then removes its files but not the user's", async () => {
    const first = await create(LEAN, range(2));
    const name = await exported(first, undefined, { now: () => 0 });
    const own = ['blocks/notes.bin', 'index.html', 'roots/notes.json'];
    for (const file of own) writeFileSync(join(dir, name, file), 'mine');
    const second = await client.appendLeaves(first.tree_id, [5n]);
    await exported(second, name, { now: () => 9 * HOUR_MS });
    await exported(second, name, { now: () => 10 * HOUR_MS - 1 });
    await find(name, first, FIRST);
    await exported(second, name, { now: () => 10 * HOUR_MS });
    await assert.rejects(find(name, first, FIRST), isCodedError('tree_version_not_found'));
    assert.deepEqual(filesOf(name), [...filesOf(await exported(second)), ...own].sort());
    const modeOf = (file: string) => statSync(join(dir, name, file)).mode;
    assert.equal(modeOf('head.json'), modeOf('index.html'));
  });

  it('bounds the number of earlier roots and the bytes of their blocks', async () => {
    for (const [blocks, expected] of [
      [0, 1_000],
      [100, 20],
    ] as const) {
      const tree = await create(LEAN, range(2));
      const name = await exported(tree);
      const read = () => JSON.parse(readFileSync(join(dir, name, 'head.json'), 'utf8'));
      const replacedAt = new Date().toISOString();
      const earlier = Array.from({ length: expected + 2 }, (_, i) => ({ root: String(i), replaced_at: replacedAt }));
      for (const { root } of earlier) {
        const list = Array.from({ length: blocks }, (_, i) => ({ sha256: sha256Hex(`${root} ${i}`), root }));
        const head = { format: read().format, kind: 'lean', size: blocks * 4096, root, blocks: list };
        writeFileSync(join(dir, name, `roots/${root}.json`), JSON.stringify(head));
      }
      writeFileSync(join(dir, name, 'head.json'), JSON.stringify({ ...read(), earlier }));
      await exported(tree, name);
      assert.deepEqual(read().earlier, earlier.slice(0, expected));
      assert.equal(readdirSync(join(dir, name, 'roots')).length, expected + 1);
    }
  });

  it("refuses another tree's export, a file in its way and a second exporter", async () => {
    const [tree, other] = [await create(LEAN, range(2)), await create(LEAN, range(2))];
    const name = await exported(tree);
    await assert.rejects(exported(other, name), isCodedError('file_exists', /another tree/));
    const running = await BlockExport.open(client, tree, join(dir, name), { hashRows });
    await assert.rejects(exported(tree, name), isCodedError('already_running'));
    running.close();
    for (const file of ['head.json', 'roots/1.json', 'blocks']) {
      const used = `used-${names++}`;
      mkdirSync(join(dir, used, file, '..'), { recursive: true });
      writeFileSync(join(dir, used, file), '{}');
      const files = filesOf(used);
      await assert.rejects(exported(tree, used), isCodedError('file_exists'));
      assert.deepEqual([filesOf(used), readFileSync(join(dir, used, file), 'utf8')], [files, '{}']);
    }
    await assert.rejects(exported(tree, `${name}/head.json`), isCodedError('file_invalid'));
  });

  it('repairs damaged files, and publishes no leaves that do not lead to the root', async () => {
    const tree = await create(LEAN, range(2));
    const name = await exported(tree);
    for (const file of filesOf(name).filter((each) => each.includes('/'))) {
      writeFileSync(join(dir, name, file), 'damaged');
      await assert.rejects(find(name, tree, FIRST), isCodedError('file_corrupt'));
      await find(await exported(tree, name), tree, FIRST);
    }
    await assert.rejects(exported({ ...tree, root: '5' }, name), isCodedError('tree_version_conflict'));
  });

  it('exports one version although the tree changes during the download', async () => {
    const tree = await create(LEAN, range(3));
    await client.updateLeaves(tree.tree_id, [{ leaf_index: 0, leaf: 5n }]);
    assert.equal((await find(await exported(tree), tree, FIRST)).leafIndex, 0);
  });

  it('leaves a readable export, which the next run completes, if it stops at any file operation', async () => {
    const first = await create(LEAN, range(2));
    const second = await client.appendLeaves(first.tree_id, [5n]);
    const third = await client.updateLeaves(first.tree_id, [{ leaf_index: 1, leaf: 6n }]);
    const name = 'stopped';
    const states = new Map<string, string>();
    function snapshot(): void {
      if (!existsSync(join(dir, name))) return;
      const key = filesOf(name).map((file) => {
        const path = join(dir, name, file);
        return statSync(path).isFile() ? `${file} ${sha256Hex(readFileSync(path))}` : file;
      });
      if (states.has(String(key))) return;
      const copy = `${name}-${states.size}`;
      states.set(String(key), copy);
      cpSync(join(dir, name), join(dir, copy), {
        recursive: true,
        filter: (path) => !path.includes('.zkraft-export.lock'),
      });
    }
    for (const operation of ['mkdir', 'open', 'writeFile', 'rename', 'rm'] as const) {
      const original = promises[operation] as (...args: unknown[]) => Promise<unknown>;
      mock.method(promises, operation, (...args: unknown[]) => original(...args).finally(snapshot));
    }
    syncBuiltinESMExports();
    try {
      // The last run removes the first root.
      for (const [i, tree] of [first, second, third].entries()) await exported(tree, name, { now: () => i * HOUR_MS });
    } finally {
      mock.restoreAll();
      syncBuiltinESMExports();
    }
    assert.ok(states.size > 30, `only ${states.size} states`);
    const finished = filesOf(await exported(third));
    let hasRoot = false;
    for (const copy of states.values()) {
      const text = existsSync(join(dir, copy, 'head.json')) && readFileSync(join(dir, copy, 'head.json'), 'utf8');
      const { root = null, earlier = [] } = text === false ? {} : JSON.parse(text);
      assert.ok(root !== null || !hasRoot);
      hasRoot = root !== null;
      const heads = filesOf(copy).flatMap((file) => /^roots\/(\d+)\.json$/.exec(file)?.[1] ?? []);
      const listed = hasRoot ? [root, ...earlier.map((entry: Tree) => entry.root)] : [];
      for (const each of new Set([...heads, ...listed])) await find(copy, { root: each }, FIRST);
      for (const hours of [5, 6]) await exported(third, copy, { now: () => hours * HOUR_MS });
      assert.deepEqual(filesOf(copy), finished);
    }
  });

  it('watches through an outage, exports every complete version, and stops when the tree is deleted', async () => {
    const first = await create(LEAN, range(2));
    const id = first.tree_id;
    let [isDown, nowMs] = [false, 0];
    const flaky = createClient({
      url: fixture.gateway.url,
      retry: { initialMs: 1, capMs: 1 },
      fetch: (url, init) => (isDown ? Promise.reject(new TypeError('fetch failed')) : fetch(url, init)),
    });
    const stop = new AbortController();
    const options = { hashRows, signal: stop.signal, now: () => nowMs };
    const blocks = await BlockExport.open(flaky, first, join(dir, 'watched'), options);
    const versions: number[] = [];
    const retries: string[] = [];
    const ended = blocks
      .watch(
        ({ version }) => versions.push(version),
        ({ code }) => retries.push(code),
      )
      .catch((error) => error.code);
    try {
      await until(() => versions.length > 0);
      isDown = true;
      await until(() => retries.length > 0);
      const second = await client.appendLeaves(id, [5n]);
      await client.updateLeaves(id, [], { cursor: 'only' });
      const { version, sync_base } = await client.appendLeaves(id, [6n], { syncing: true });
      const last = await client.appendLeaves(id, [7n], { syncing: false, sync_base, expected_version: version });
      isDown = false;
      await until(() => versions.includes(last.version));
      assert.deepEqual([versions, retries[0]], [[1, 2, 5], 'gateway_unavailable']);
      for (const tree of [first, second, last]) await find('watched', tree, FIRST);
      nowMs = HOUR_MS;
      await client.deleteTree(id);
      await until(() => readdirSync(join(dir, 'watched/roots')).length === 1);
      assert.equal(await ended, 'tree_not_found');
    } finally {
      stop.abort();
      blocks.close();
    }
  });
});
