/** Tests the checks of rows and resumable proving jobs against a fake gateway. */
import assert from 'node:assert/strict';
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { JobDirectory } from '../../src/client/job/resumable-directory.ts';
import { checkRows } from '../../src/client/job/rows.ts';
import {
  createClient,
  type FailedRow,
  type JobOptions,
  proveItems,
  proveRows,
  readItems,
  readTemplate,
  ref,
  rowRef,
} from '../../src/client/node.ts';
import { callCli } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startFakeGateway } from './fake-gateway.ts';

const itemsOf = (length: number) =>
  Array.from({ length }, (_, i) => ({ leaf_index: i, external_hash: BigInt(100 + i) }));
const signalsOf = (length: number) => itemsOf(length).map(({ external_hash }) => ['3', String(external_hash)]);

async function setUp(t: TestContext) {
  const out = temporaryDirectory('job');
  const gateway = await startFakeGateway(t);
  const client = createClient({ url: gateway.url, retry: { initialMs: 1, capMs: 1 } });
  const resultsPath = join(out, 'results.jsonl');
  const results = () =>
    readFileSync(resultsPath, 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line));
  const run = (options: JobOptions = {}, request = {}) =>
    proveItems(
      client,
      { tree_id: 't', items: itemsOf(20), out, ...request },
      { batchRows: 3, batchesMax: 2, ...options },
    );
  /** Runs the job and makes it stop, without cancelling its batches, as soon as `count` items are proved. */
  const crashAt = (count: number) =>
    assert.rejects(run({ onProgress: ({ proved }) => assert.ok(proved < count, 'crash') }), /crash/);
  const submitted = () => gateway.batches.flatMap(({ items }) => items.map((item) => item.leaf_index));
  const signals = () => results().map((result) => result.public_signals);
  return { out, gateway, resultsPath, results, run, crashAt, submitted, signals };
}

test('readItems reads JSON, JSON lines and CSV, and reports the position of an invalid item but not its content', async (t) => {
  const path = join((await setUp(t)).out, 'items');
  const read = (text: string) => {
    writeFileSync(path, text);
    return readItems(path);
  };
  const [a, b] = ['{"leaf_index":0,"external_hash":"100"}', '{"leaf_index":1,"external_hash":"0x65"}'];
  const csv = '\uFEFFnote,external_hash,leaf_index\r\n"a,b",100,0\r\n';
  for (const text of [`[${a},${b}]`, `${a}\n\n${b}`, `${csv}c,"101",1`])
    assert.deepEqual((await read(text)).items, itemsOf(2));
  for (const [text, expected] of [
    [`[${a},null]`, /^\S+, element 1: column leaf_index/],
    [`${a}\n{"leaf_index":1}`, /^\S+, line 2: column external_hash/],
    [`${a}\n{secret}`, /line 2 is not valid JSON/],
    [`${csv}c,1,secret`, /^\S+, line 3: column leaf_index/],
    [`${csv}c,secret"1,1`, /quote in line 3/],
    ['1,secret', /begin it with the header leaf,external_hash/],
    ['leaf,leaf_index,external_hash\n1,1,1', /both leaf and leaf_index/],
    ['[]', /no rows/],
  ] as const) {
    await assert.rejects(read(text), ({ message }: Error) => expected.test(message) && !message.includes('secret'));
  }
});

/** Asserts that a job is rejected without contacting a gateway, writing a file or quoting a value. */
async function assertRefused(template: unknown, rows: string | object[], expected: RegExp): Promise<void> {
  const dir = temporaryDirectory('rows');
  const [out, templatePath, rowsPath] = [join(dir, 'out'), join(dir, 'template.json'), join(dir, 'rows')];
  writeFileSync(templatePath, JSON.stringify(template));
  if (typeof rows === 'string') writeFileSync(rowsPath, rows);
  const client = createClient({ url: 'http://127.0.0.1:1', retry: { retriesMax: 0 } });
  const request = { circuit_id: 'c', rows: typeof rows === 'string' ? rowsPath : rows, out };
  const job = readTemplate(templatePath).then((read) => proveRows(client, { ...request, template: read }));
  await assert.rejects(job, ({ message }: Error) => {
    assert.match(message, expected);
    assert.doesNotMatch(message, /secret|member\.leaf"/);
    return true;
  });
  assert.ok(!existsSync(out));
}

const TEMPLATE = { paths: { m: { tree_id: '$row.tree', leaf_index: '$row.i' } }, input: { a: '$row.a' } };
const GOOD_LINE = '{"tree":"t","i":0,"a":1}\n';

test('a job rejects a used value that begins with $, at any depth [mutant:row-becomes-reference]', async () => {
  for (const [rows, column] of [
    ['tree,i,a\nt,0,1\nt,1,$secret.leaf', 'column a'],
    ['tree,i,a\nt,0,1\nt,1,$row.secret', 'column a'],
    ['tree,i,a\nt,0,1\n$secret.leaf,1,1', 'column tree'],
    [`${GOOD_LINE}{"tree":"t","i":0,"a":[1,{"x":["\\u0024secret.leaf"]}]}`, 'column a'],
  ] as const) {
    await assertRefused(TEMPLATE, rows, new RegExp(`line \\d: ${column} has a value that begins with \\$`));
  }
  for (const a of ['$secret.leaf', [ref('secret', 'leaf')]]) {
    await assertRefused(TEMPLATE, [{ tree: 't', i: 0, a }], /begins with \$/);
  }
});

test('a job reports a row that is nested too deeply as a bad row', async () => {
  const rows = `${GOOD_LINE}{"tree":"t","i":0,"a":${'['.repeat(20_000)}${']'.repeat(20_000)}}`;
  await assertRefused(TEMPLATE, rows, /line 2: column a is nested more than 64 levels deep/);
});

test('a job finds its columns under a title and in any case, and ignores the content of the others', async (t) => {
  const { gateway, out } = await setUp(t);
  const client = createClient({ url: gateway.url });
  const path = join(temporaryDirectory('rows'), 'rows');
  const deep = `${'['.repeat(20_000)}${']'.repeat(20_000)}`;
  const unused = { price: '$3.20', rate: 0.5, at: new Date(), none: undefined, big: 2 ** 60, path: ref('m', 'leaf') };
  for (const [rows, column, warning] of [
    ['price,a\n$3.20,100', 'a'],
    [Buffer.from('Name,A\nJos\xe9,100', 'latin1'), 'a'],
    ['Holders of 2026\n\nprice,a\n$member.leaf,100', 'a', /line 3 was read as the header, and line 1 as a title/],
    [`[{"a":100,"unused":${deep},"other":["$member.leaf"]}]`, 'a'],
    [[{ a: 100, ...unused }], 'a'],
    [[{ args: { a: 100, ...unused } }], 'args.a'],
  ] as [string | Buffer | object[], string, RegExp?][]) {
    if (!Array.isArray(rows)) writeFileSync(path, rows);
    const template = { input: { external_hash: rowRef(column) } };
    const request = { circuit_id: 'c', template, rows: Array.isArray(rows) ? rows : path, out, restart: true };
    const warnings: string[] = [];
    const { resultsPath } = await proveRows(client, request, { onWarning: (message) => warnings.push(message) });
    assert.deepEqual(JSON.parse(readFileSync(resultsPath, 'utf8')).public_signals, ['3', '100']);
    assert.match(warnings.join(), warning ?? /^$/);
  }
});

test('a job reports its first bad rows together', async () => {
  const rows = 'tree,i,a\nt,0,#N/A\nt,1,1\nt\ufffd,2,1\nt,x,1';
  await assertRefused(
    TEMPLATE,
    rows,
    /line 2: column a .*formula.*\n.*line 4: column tree .*UTF-8.*\n.*line 5: column i/,
  );
});

test('the digests of rows are those that 1.0.0-rc.4 wrote to the directory of a job', async () => {
  for (const [name, text, digest] of [
    [
      'a.csv',
      '\ufeffleaf_index, external_hash ,Note,Note,7x\r\n 0 ,"100","two\r\nlines, ""quoted""", a b ,\r\n\r\n1,\t101," kept ",é,x\r\n',
      '4ea21a8556d01e56d3e1f75169aac05d00af877b85f07f228cfa366a717a301b',
    ],
    [
      'b.tsv',
      'leaf\texternal_hash\t\n5\t100\ta,b\n0x6\t101\t"c\nd"\n',
      '5efd5d9b4a7d9755406cfcb13b28cd6fd267d214f8e3ee19e28603c9e187a7d1',
    ],
    [
      'c.jsonl',
      '# comment\n{"leaf":5,"external_hash":"100","more":{"a":[1.50,null,true],"2":"x"}}\r\n{"external_hash":101,"leaf":"6"}',
      '12a8341be37047b8e48bf81d8b08b93ad8df5181e86f7612f5a6b0721d8bef1b',
    ],
    [
      'd.json',
      '{"data":[{"row":[1,2],"external_hash":100}]}',
      '2b0ff9c1e33b2ba3387c7f1023a2d35a07bd8fcdd81b221b8e6d8fe5e4451707',
    ],
    [
      'e.csv',
      'note;leaf;external_hash\r#1;5;100\r"# x";6;101\r',
      'afcb855f749e4ce3b08ad5012e46ecc4d5452cccce4f4dbefeb27466c2fcfb24',
    ],
    [
      'f.csv',
      'leaf,external_hash,note\n5,100,\u00a0x\u00a0\n6,101,"a\n\n# b\n,,\n c"\n7,102, "q" \n8,103,"a\rb"\n',
      '51ecc848972550c4a0425a39de47aed7d7ff7ff516337ea4fad0b6e8b85189fe',
    ],
  ] as const) {
    const path = join(temporaryDirectory('digests'), name);
    writeFileSync(path, text);
    assert.equal((await readItems(path)).digest, digest, name);
  }
});

test('a template is read in UTF-16, and is refused if a digit or a character would be lost or a limit is passed', async () => {
  const path = join(temporaryDirectory('template'), 'template.json');
  const read = (content: string | Buffer) => {
    writeFileSync(path, content);
    return readTemplate(path);
  };
  const withInput = (value: string) => `{"input":\r\n{"a":${value}}}`;
  const nested = (levels: number) => `${'['.repeat(levels)}1${']'.repeat(levels)}`;
  const saved = Buffer.from(`\ufeff${withInput('[0, -7, 2.0, 1.5e3, "1e400"]')}`, 'utf16le');
  assert.deepEqual(await read(saved), { input: { a: [0, -7, 2, 1500, '1e400'] } });
  await read(withInput(nested(64)));
  for (const number of ['9007199254740993', '1.00000000000000001', '1e-400', '0.5']) {
    await assert.rejects(read(withInput(number)), /number in line 2 that is not an integer/);
  }
  await assert.rejects(read(Buffer.from(withInput('"$row.\xe9"'), 'latin1')), /not UTF-8 in line 2/);
  for (const levels of [65, 20_000]) await assert.rejects(read(withInput(nested(levels))), /more than 64 levels/);
  truncateSync(path, 2 ** 26 + 1);
  await assert.rejects(readTemplate(path), { code: 'file_invalid', message: /limit of 64 MiB/ });

  const client = createClient({ url: 'http://127.0.0.1:1' });
  for (const [a, message] of [
    [JSON.parse(nested(20_000)), /more than 64 levels/],
    ['1'.repeat(2 ** 26), /limit of 64 MiB/],
  ]) {
    const request = { circuit_id: 'c', template: { input: { a } }, rows: [{}], out: path };
    await assert.rejects(proveRows(client, request), { code: 'invalid_input', message });
  }
});

test('a template in a program refers to columns and paths only through functions', async (t) => {
  const { out, gateway, signals } = await setUp(t);
  const client = createClient({ url: gateway.url });
  const run = (value: string | ReturnType<typeof rowRef>) =>
    proveRows(client, { circuit_id: 'c', template: { input: { external_hash: value } }, rows: itemsOf(3), out });
  await assert.rejects(run('$row.external_hash'), { field: 'template.input.external_hash' });
  await run(rowRef('external_hash'));
  assert.deepEqual(signals(), signalsOf(3));
});

test('a job checks the template and every row first, and names the row and the column', async () => {
  const csv = `tree,i,a\n${'t,0,1\n'.repeat(3000)}`;
  const trees = Array.from({ length: 17 }, (_, i) => ({ tree: `t${i}`, i, a: 1 }));
  for (const [template, rows, expected] of [
    [TEMPLATE, `${csv}t,0,secret`, /line 3002: column a is text/],
    // A pattern that backtracks over the zeros would take minutes.
    [TEMPLATE, `tree,i,a\nt,0,${'0'.repeat(1e6)}x`, /line 2: column a is text/],
    [{ ...TEMPLATE, paths: '$row.a' }, csv, /template\.paths must be an object/],
    [TEMPLATE, `${csv}t,0,`, /line 3002: column a is missing or empty/],
    [TEMPLATE, `${csv}t,0,${2n ** 254n}`, /line 3002: column a is not below r/],
    [TEMPLATE, `${csv}t,1.5,1`, /line 3002: column i has a decimal point/],
    [TEMPLATE, `${GOOD_LINE}{"tree":"t","i":0,"a":[1e30]}`, /line 2: column a is not a field element/],
    [TEMPLATE, `${GOOD_LINE}{"tree":"t","i":0,"a":null}`, /line 2: column a is empty/],
    [TEMPLATE, [{ tree: 't', i: 0, a: 2 ** 53 }], /^rows\[0\]\.a is a number but not a safe integer/],
    [TEMPLATE, 'tree,i,b\nt,0,1', /^input\.a .*\(a\).*the columns tree, i, b; select/],
    [{ input: {}, expected_public_signals: ['$row.root'] }, '{"root":null}', /column root is empty/],
    [TEMPLATE, 'tree,i,a\n', /has no rows/],
    [TEMPLATE, trees, /^rows\[16\]: .*more than 16 trees/],
    [{ input: { a: 2 ** 53 } }, csv, /number in line 1 that is not an integer below 2\^53/],
    [{ ...TEMPLATE, paths: { row: TEMPLATE.paths.m } }, csv, /paths\.row .* reserved/],
    [
      { ...TEMPLATE, paths: { m: { tree_id: 't', leaf: '$n.root' } } },
      csv,
      /paths\.m\.leaf can refer only to a column/,
    ],
    [{ ...TEMPLATE, priority: 1 }, csv, /template\.priority is not allowed/],
    [{ a: '$row.a' }, csv, /must be an object with input/],
  ] as const) {
    await assertRefused(template, rows as string, expected);
  }
});

test('a job retries after backlog_full and rate_limited, and keeps batchesMax batches in progress', async (t) => {
  const { gateway, run, signals } = await setUp(t);
  gateway.rejections = [...Array(8).fill('backlog_full'), ...Array(8).fill('rate_limited')];
  gateway.holdUntilBatches = 2;
  assert.equal((await run()).proved, 20);
  assert.deepEqual(signals(), signalsOf(20));
  assert.equal(gateway.unreadMax, 2);
});

test('the window of a job grows by one batch for each that has ended, from 8 to 64', async (t) => {
  const { out, gateway } = await setUp(t);
  const onProgress = ({ proved = 0 }) => {
    // The next results arrive only when the window is full.
    assert.equal(gateway.batches.length, gateway.holdUntilBatches);
    gateway.holdUntilBatches = Math.min(125, proved + Math.min(64, 8 + proved));
  };
  const request = { tree_id: 't', items: itemsOf(125), out };
  await proveItems(createClient({ url: gateway.url }), request, { batchRows: 1, onProgress });
  assert.equal(gateway.unreadMax, 64);
});

test('only two batches overtake one that waits for the pending task limit', async (t) => {
  const { out, gateway, submitted, signals } = await setUp(t);
  let rejectionsLeft = 20;
  const client = createClient({
    url: gateway.url,
    retry: { initialMs: 1, capMs: 1 },
    fetch: async (url, init) =>
      String(init?.body).includes('"101"') && (gateway.batches.length < 3 || rejectionsLeft-- > 0)
        ? Response.json({ code: 'backlog_full', error: 'full' }, { status: 429 })
        : await fetch(url, init),
  });
  await proveItems(client, { tree_id: 't', items: itemsOf(20), out }, { batchRows: 1 });
  assert.equal(submitted().indexOf(1), 3);
  assert.deepEqual(signals(), signalsOf(20));
});

test('a resumed job discards an incomplete result line, keeps its tree version and batch size, and submits no item twice', async (t) => {
  const { gateway, run, crashAt, signals, submitted, resultsPath } = await setUp(t);
  await crashAt(7);
  appendFileSync(resultsPath, '{"row":7,"sta');
  gateway.version = 4;
  const { trees, provedNow, kept } = await run({ batchRows: 5 });
  assert.deepEqual({ trees, provedNow, kept }, { trees: [{ tree_id: 't', version: 3 }], provedNow: 13, kept: 7 });
  assert.deepEqual(signals(), signalsOf(20));
  assert.deepEqual(
    submitted().sort((a, b) => a - b),
    [...Array(20).keys()],
  );
});

test('each rerun of a job retries only the failed items, even after a crash during the retry', async (t) => {
  const { out, gateway, run, crashAt, signals, submitted, results } = await setUp(t);
  gateway.failing = [1, 8, 19];
  assert.deepEqual((await run()).failed, [1, 8, 19]);
  assert.deepEqual((await run()).failed, [1, 8, 19]);
  gateway.failing = [8];
  await crashAt(18);
  assert.deepEqual((await run()).failed, [8]);
  assert.equal(results()[8].error, 'le processus a été arrêté');
  gateway.failing = [];
  assert.equal((await run()).proved, 20);
  assert.deepEqual(submitted().slice(20), [1, 8, 19, 1, 8, 19, 8]);
  assert.deepEqual(signals(), signalsOf(20));
  assert.deepEqual(readdirSync(out), ['job.json', 'results.jsonl', 'verification_key.json']);
  assert.equal(JSON.parse(readFileSync(join(out, 'job.json'), 'utf8')).row_count, 20);
});

test('a job keeps the circuit version and verification key of its first batch across a key rotation', async (t) => {
  const { out, gateway, run, crashAt } = await setUp(t);
  gateway.nextCircuitVersion = 'b';
  await crashAt(1);
  assert.equal((await run()).proved, 20);
  assert.equal(gateway.batches.map(({ circuitVersion }) => circuitVersion).join(''), 'aaaaaaa');
  assert.equal(JSON.parse(readFileSync(join(out, 'verification_key.json'), 'utf8')).version, 'a');
});

test('a job removes all rejected items of a batch at once, and reports them without their positions', async (t) => {
  const { gateway, run, signals } = await setUp(t);
  gateway.removed = [0, 1, 2, 3, 4, 6, 7, 9, 15];
  const onProgress = t.mock.fn();
  const { failures, warnings } = await run({ batchRows: 5, batchesMax: 1, onProgress });
  const { proved, failed } = onProgress.mock.calls.at(-1)?.arguments[0] ?? {};
  assert.deepEqual([proved, failed], [11, 9]);
  assert.deepEqual(gateway.sizesSent, [5, 5, 2, 5, 5, 4]);
  assert.deepEqual(failures, [
    { code: 'invalid_leaf', error: 'item.leaf_index is zero', count: 9, rows: gateway.removed },
  ]);
  assert.match(warnings.join(), /^the gateway rejected all of the first 5 rows: item\.leaf_index is zero/);
  const expected = signalsOf(20).map((values, i) => (gateway.removed.includes(i) ? undefined : values));
  assert.deepEqual(signals(), expected);
});

test('a job that is resumed in a batch with rejected items gives each row its own result', async (t) => {
  const { gateway, run, crashAt, signals, submitted } = await setUp(t);
  gateway.removed = [3];
  await crashAt(4);
  await run();
  assert.deepEqual(signals(), signalsOf(20).with(3, undefined as never));
  assert.equal(submitted().length, 19);
});

test('a job reports the proofs and the waiting reason of a batch whose first result has not arrived', {
  timeout: 60_000,
}, async (t) => {
  const { gateway, run } = await setUp(t);
  gateway.waitingReason = 'no worker';
  const abort = new AbortController();
  t.after(() => abort.abort());
  const onProgress = ({ proved = 0, waitingReason = '' }) =>
    proved === 2 && waitingReason === 'no worker' && abort.abort();
  await assert.rejects(run({ signal: abort.signal, onProgress }), { code: 'cancelled' });
});

test('an aborted job cancels the batches whose results are unread, and submits no further batches', async (t) => {
  const { gateway, run } = await setUp(t);
  gateway.holdUntilBatches = 3;
  const abort = new AbortController();
  const job = run({ batchesMax: 3, signal: abort.signal, onProgress: ({ proved }) => proved > 0 && abort.abort() });
  await assert.rejects(job, { code: 'cancelled' });
  assert.deepEqual(gateway.cancelled.sort(), [1, 2]);
  assert.equal(gateway.batches.length, 3);
});

test('a job that continues in another pool sends its remaining rows there, and has one result for each row', async (t) => {
  const { gateway, run, crashAt, signals } = await setUp(t);
  await crashAt(5);
  const earlier = gateway.batches.length;
  await run({}, { pool: 'gpu' });
  assert.equal(gateway.batches.slice(earlier).flatMap(({ items }) => items).length, 17);
  assert.deepEqual(signals(), signalsOf(20));
});

test('an aborted job also cancels the later batches of a killed run, without sending their rows', async (t) => {
  const { gateway, run } = await setUp(t);
  const [options, request] = [{ batchRows: 1, batchesMax: 64 }, { items: itemsOf(80) }];
  // Each result widens the window, which reaches the 26th batch before the crash.
  const crashLate = ({ proved = 0 }) => {
    assert.ok(proved < 10, 'crash');
    gateway.holdUntilBatches = 8 + 2 * proved;
  };
  await assert.rejects(run({ ...options, onProgress: crashLate }, request), /crash/);
  const abort = new AbortController();
  let sentAtAbort = 0;
  const onProgress = () => {
    sentAtAbort ||= gateway.sizesSent.length;
    abort.abort();
  };
  const resumed = run({ ...options, signal: abort.signal, onProgress }, request);
  await assert.rejects(resumed, { code: 'cancelled' });
  assert.deepEqual(
    gateway.cancelled.sort((a, b) => a - b),
    [...gateway.batches.keys()].slice(10),
  );
  assert.ok(gateway.batches.length <= 26, `${gateway.batches.length} batches`);
  // One submission can have been under way.
  assert.ok(gateway.sizesSent.length <= sentAtAbort + 1);
});

test('a job does not resume if the items, tree, tree version, metadata or key differ, or if its directory is locked or corrupt', async (t) => {
  const { out, run, crashAt, resultsPath } = await setUp(t);
  await crashAt(2);
  for (const request of [
    { items: itemsOf(20).reverse() },
    { tree_id: 'other' },
    { version: 2 },
    { metadata: { a: 'b' } },
  ]) {
    await assert.rejects(run({}, request), { code: 'file_exists', message: /--restart/ });
  }
  await assert.rejects(run({}, { circuit_version: 'b' }), { code: 'file_exists', message: /another circuit version/ });
  const holder = await JobDirectory.open(out, 20, {});
  await assert.rejects(run(), { code: 'already_running' });
  holder.close();
  writeFileSync(resultsPath, readFileSync(resultsPath, 'utf8').replace('"row":1,', '"row":2,'));
  await assert.rejects(run(), { code: 'file_invalid', message: /line 2 of/ });
});

test('a finished job fails and keeps its results if a circuit or tree has changed, and a restart proves every row', async (t) => {
  for (const [change, code, message] of [
    [{ circuitVersion: 'b' }, 'job_outdated', /^0 proved now, 20 kept from version a .* is now b.*--restart.*verifier/],
    [{ circuitVersion: 'b', statuses: { a: 'retired' } }, 'circuit_retired', /is retired.*--restart.*verifier/],
    [{ circuitVersion: 'b', statuses: { a: 'absent' } }, 'job_outdated', /not on this network.*--restart/],
    [{ version: 4 }, 'job_outdated', /from version 3 to 4.*--restart(?!.*verifier)/],
    [{ treeId: 'new' }, 'file_exists', /tree t was created again.*--restart/],
  ] as const) {
    const { out, gateway, run, resultsPath, submitted } = await setUp(t);
    await run({ batchRows: 20 });
    const before = readFileSync(resultsPath, 'utf8');
    Object.assign(gateway, change);
    await assert.rejects(run(), { code, message });
    const { provedNow, circuit, trees, warnings } = await run({ batchRows: 20 }, { restart: true });
    assert.deepEqual(
      [provedNow, submitted().length, circuit?.circuit_version, trees[0]?.version],
      [20, 40, gateway.circuitVersion, gateway.version],
    );
    assert.equal(/circuits verifier/.test(warnings.join()), 'circuitVersion' in change);
    assert.equal(readFileSync(join(out, 'previous-1/results.jsonl'), 'utf8'), before);
    assert.equal((await run()).kept, 20);
  }
});

test('a finished job succeeds if the request pins what changed, or if the root is the same, and restores its key file', async (t) => {
  for (const [request, change] of [
    [
      { circuit_version: 'a', version: 3 },
      { circuitVersion: 'b', version: 4, root: '8' },
    ],
    [{}, { version: 4 }],
  ]) {
    const { out, gateway, run } = await setUp(t);
    gateway.root = '7';
    await run({}, request);
    Object.assign(gateway, change);
    writeFileSync(join(out, 'verification_key.json'), '{}');
    const { provedNow, kept, warnings } = await run({}, request);
    assert.deepEqual([provedNow, kept, warnings], [0, 20, []]);
    assert.equal(JSON.parse(readFileSync(join(out, 'verification_key.json'), 'utf8')).version, 'a');
  }
});

test('an unfinished job warns of a change before it continues, and stops when its circuit version is retired', async (t) => {
  const { gateway, run, crashAt, results } = await setUp(t);
  await crashAt(7);
  gateway.circuitVersion = 'b';
  const warnedAt: number[] = [];
  const job = run({
    onWarning: () => warnedAt.push(results().length),
    onProgress({ proved }) {
      if (proved === 8) gateway.statuses = { a: 'retired' };
    },
  });
  await assert.rejects(job, { code: 'circuit_retired', message: /^[1-9] proved now, 7 kept.*--restart/ });
  assert.deepEqual(warnedAt, [7]);
  await assert.rejects(run({}, { circuit_version: 'a' }), { message: /omit --circuit-version and .*--restart/ });
});

test('a job warns of a change that happens while it runs', async (t) => {
  const { gateway, run } = await setUp(t);
  gateway.nextCircuitVersion = 'b';
  assert.match((await run()).warnings.join(), /is now b.*--restart/);
});

test('a resumed job uses one key although the network has forgotten its first batch and has another default', async (t) => {
  const { gateway, run, results } = await setUp(t);
  await assert.rejects(run({ batchesMax: 1, onProgress: ({ proved }) => assert.ok(proved < 1, 'crash') }), /crash/);
  Object.assign(gateway, { batches: [], circuitVersion: 'b' });
  await run();
  const versions = results().map(({ task_id: id }) => gateway.batches[Math.floor(id)]?.circuitVersion);
  assert.deepEqual(versions.slice(1), Array(19).fill('a'));
  assert.deepEqual(gateway.cancelled, [0]);
});

test('a job warns before it submits if a row selects an index beyond its tree, and not if it proves only some members', async (t) => {
  for (const [size, items, expected] of [
    [21, itemsOf(20), /^$/],
    [20, [...itemsOf(20), ...itemsOf(20)], /^$/],
    [20, [{ leaf: 5n, external_hash: 1n }], /^$/],
    [5, itemsOf(6).slice(5), /has 5 leaves, but a row selects a later one.*--restart/],
  ] as const) {
    const { gateway, run } = await setUp(t);
    gateway.size = size;
    const { warnings } = await run({ onWarning: () => assert.equal(gateway.batches.length, 0) }, { items });
    assert.match(warnings.join(), expected);
  }
});

/** Returns items in which some rows select other leaves, given by row. The tests use leaves from 30 as wrong ones. */
const itemsWith = (indices: Record<number, number>, length = 20) => ({
  items: itemsOf(length).map((item, row) => ({ ...item, leaf_index: indices[row] ?? row })),
});

test('a job reports a rejected row with its line before any proof, and each failed row once', async (t) => {
  const { out, gateway, run, results, resultsPath } = await setUp(t);
  const items = join(temporaryDirectory('items'), 'items.csv');
  writeFileSync(
    items,
    `leaf_index,external_hash\n\n${itemsOf(8)
      .map((item) => `${item.leaf_index},1\n`)
      .join('')}`,
  );
  Object.assign(gateway, { removed: [5], failing: [2] });
  const seen: unknown[] = [];
  const onRowFailed = ({ row, line, code }: FailedRow) => seen.push([row, line, code, existsSync(resultsPath)]);
  const { failures } = await run({ batchRows: 8, onRowFailed }, { items, out });
  assert.deepEqual(seen, [
    [5, 8, 'invalid_leaf', false],
    [2, 5, 'prover_crashed', true],
  ]);
  assert.deepEqual(
    failures.map(({ lines }) => lines),
    [[5], [8]],
  );
  assert.equal(results()[5].line, 8);
});

test('after failed rows are corrected one by one, a job proves only those', async (t) => {
  const { gateway, run, submitted } = await setUp(t);
  Object.assign(gateway, { size: 40, removed: [30], failing: [31] });
  assert.deepEqual((await run({}, itemsWith({ 0: 30, 9: 31 }))).failed, [0, 9]);
  const before = submitted().length;
  const first = await run({}, itemsWith({ 9: 31 }));
  assert.deepEqual([first.provedNow, first.kept, first.failed], [1, 18, [9]]);
  const second = await run();
  assert.deepEqual([second.provedNow, second.kept, second.failed], [1, 19, []]);
  assert.deepEqual(submitted().slice(before), [0, 31, 9]);
});

test('a job refuses a change of any row that has a proof, also of one that had failed [mutant:job-keeps-changed-row]', async (t) => {
  const { out, gateway, run, resultsPath } = await setUp(t);
  Object.assign(gateway, { size: 40, removed: [30, 31] });
  await run({}, itemsWith({ 4: 30, 9: 31 }));
  const before = readFileSync(resultsPath, 'utf8');
  for (const request of [itemsWith({ 19: 0 }), itemsWith({}, 21), { items: itemsOf(20).toSpliced(4, 1) }]) {
    await assert.rejects(run({}, request), { code: 'file_exists' });
  }
  assert.equal(readFileSync(resultsPath, 'utf8'), before);

  const pinsPath = join(out, 'job.json');
  const { failed_rows, other_rows } = JSON.parse(readFileSync(pinsPath, 'utf8'));
  await run({}, itemsWith({ 9: 31 }));
  await assert.rejects(run({}, itemsWith({ 4: 30, 9: 31 })), { code: 'file_exists' });
  // A crash can leave row 4 in the list of failed rows, while its proof is in either kind of file.
  writeFileSync(pinsPath, JSON.stringify({ ...JSON.parse(readFileSync(pinsPath, 'utf8')), failed_rows, other_rows }));
  await assert.rejects(run({}, itemsWith({ 4: 5, 9: 31 })), { code: 'file_exists' });
  writeFileSync(join(out, `retry-${'0'.repeat(16)}.jsonl`), `${readFileSync(resultsPath, 'utf8').split('\n')[4]}\n`);
  writeFileSync(resultsPath, before);
  await assert.rejects(run({}, itemsWith({ 4: 5, 9: 31 })), { code: 'file_exists' });
});

test('a job that stops in the batch of a rejected row, which is then corrected, proves no other row twice', async (t) => {
  const { gateway, run, signals, submitted } = await setUp(t);
  Object.assign(gateway, { size: 40, removed: [30] });
  const crash = { batchRows: 20, onProgress: ({ proved = 0 }) => assert.ok(proved < 3, 'crash') };
  await assert.rejects(run(crash, itemsWith({ 15: 30 })), /crash/);
  assert.deepEqual((await run()).failed, []);
  assert.deepEqual(submitted(), [...[...Array(20).keys()].toSpliced(15, 1), 15]);
  assert.deepEqual(signals(), signalsOf(20));
});

test('a corrected row gets no result of a batch with its old values, and written proofs are not repeated', async (t) => {
  const { gateway, run, results, submitted } = await setUp(t);
  Object.assign(gateway, { size: 40, failing: [31] });
  const crash = { batchRows: 20, onProgress: ({ proved = 0 }) => assert.ok(proved < 17, 'crash') };
  await assert.rejects(run(crash, itemsWith({ 1: 31 })), /crash/);
  const { provedNow, kept } = await run();
  assert.deepEqual([provedNow, kept, submitted().slice(20)], [3, 17, [18, 19, 1]]);
  const leafOf = (id: string) => gateway.batches[Number(id.split('.')[0])]?.items[Number(id.split('.')[1])]?.leaf_index;
  assert.deepEqual(
    results().map(({ task_id: id }) => leafOf(id)),
    [...Array(20).keys()],
  );
});

test('a row that is corrected after it failed in an unfinished retry is proved by the next run', async (t) => {
  const { gateway, run } = await setUp(t);
  Object.assign(gateway, { size: 40, removed: [30, 31] });
  await run({}, itemsWith({ 1: 30, 2: 31 }));
  const crash = { onProgress: ({ failed = 0 }) => assert.ok(failed < 1, 'crash') };
  await assert.rejects(run(crash, itemsWith({ 1: 30 })), /crash/);
  assert.deepEqual((await run()).failed, []);
});

test('a resumed job counts the proofs of its cancelled batches as kept, and their other rows not as failed', async (t) => {
  const { gateway, run, signals } = await setUp(t);
  gateway.provedAtCancel = 6;
  async function interrupt(): Promise<void> {
    const abort = new AbortController();
    const known = gateway.batches.length;
    gateway.onBatch = () => gateway.batches.length > known && abort.abort();
    await assert.rejects(run({ batchRows: 20, signal: abort.signal }), { code: 'cancelled' });
    gateway.onBatch = undefined;
  }
  // The second interruption cancels the retry of what the first one cancelled.
  await interrupt();
  await interrupt();
  const reports: { proved: number; kept: number; failed: number }[] = [];
  const onRowFailed = t.mock.fn();
  const { provedNow, kept } = await run({ onProgress: (progress) => reports.push(progress), onRowFailed });
  assert.deepEqual([provedNow, kept, onRowFailed.mock.callCount()], [8, 12, 0]);
  assert.deepEqual(
    reports
      .map(({ proved, kept, failed }) => [proved, kept, failed])
      .filter((_, i) => i < 7 || i === reports.length - 1),
    [6, 7, 8, 9, 10, 11, 12, 20].map((proved) => [proved, Math.min(12, proved), 0]),
  );
  assert.deepEqual(signals(), signalsOf(20));
});

test('a job stores no digest of the other rows if they are few', async (t) => {
  for (const [count, covered, expected] of [
    [2, 1, false],
    [3, 2, true],
    [9, 4, false],
    [100, 15, false],
    [100, 16, true],
  ] as const) {
    const dir = temporaryDirectory('job');
    const rows = await checkRows(itemsOf(count), 'items', () => String);
    const job = await JobDirectory.open(dir, count, { rows: rows.digest }, { rows });
    t.after(() => job.close());
    await job.run(async ({ rows, append }) => {
      for (const row of rows) append({ code: row < covered ? 'task_cancelled' : 'c', error: '' });
    });
    const digests = readFileSync(join(dir, 'job.json'), 'utf8').match(/[0-9a-f]{64}/g);
    assert.deepEqual([job.isCorrectable, digests?.length], [expected, expected ? 2 : 1], `${covered} of ${count}`);
  }
});

test('a job selects members by the columns that imported the tree, or by a row in JSON', async (t) => {
  const members = 'Name,Wallet,Tier\n$ally,0x0b,2\n';
  const indexed = 'Wallet,leaf_index,external_hash\n11,3,9\n';
  const inline = { tree_id: undefined, leaves: [11n] };
  for (const [text, request, expected] of [
    [members, { hashColumns: ['Tier', 2] }, { row: ['2', '11'], external_hash: '0' }],
    [members, { column: 'Wallet', external_hash: '7' }, { leaf: '11', external_hash: '7' }],
    [members, { ...inline, column: 'Wallet' }, { leaf: '11', external_hash: '0' }],
    [indexed, { column: 'Wallet' }, { leaf: '11', external_hash: '9' }],
    [indexed, { ...inline, column: 'Wallet' }, { leaf_index: 3, external_hash: '9' }],
    ['[{"row":[11,"0x2"],"external_hash":9}]', {}, { row: ['11', '2'], external_hash: '9' }],
    ['row,leaf,external_hash\n1,11,9', {}, { leaf: '11', external_hash: '9' }],
    [members, {}, /--column or --hash-columns/],
    [members, { hashColumns: ['Name'] }, /line 2.*column Name/],
    [members, { column: 'Wallet,Tier' }, /use --hash-columns Wallet,Tier/],
    [members, { column: 'Wallet', hashColumns: ['Tier'] }, /cannot be used with/],
    [indexed, { column: 'Wallet', external_hash: '7' }, /omit --external-hash/],
    ['Wallet,External Hash\n11,9', { column: 'Wallet' }, /\(external_hash\)/],
    ['{"w":11}\n{"w":12,"external_hash":9}', { column: 'w' }, /line 2.*external_hash/],
    ['[{"row":[],"external_hash":9}]', {}, /array of 1 to 16/],
  ] as const) {
    const { gateway, run } = await setUp(t);
    const items = join(temporaryDirectory('items'), 'items');
    writeFileSync(items, text);
    if (expected instanceof RegExp) {
      await assert.rejects(run({}, { ...request, items }), expected);
      continue;
    }
    await run({}, { ...request, items });
    assert.deepEqual(gateway.batches[0]?.items, [expected]);
    if (text === members) await assert.rejects(run({}, { items, column: 'Tier' }), { code: 'file_exists' });
  }
});

test('a job that did not record the columns of its leaves resumes with them, if they do not select its items', async (t) => {
  const { run, submitted } = await setUp(t);
  const inline = { tree_id: undefined, leaves: [11n], items: itemsOf(2) };
  await run({}, inline);
  assert.equal((await run({}, { ...inline, hashColumns: ['Wallet', 'Tier'] })).kept, 2);
  assert.deepEqual(submitted(), [0, 1]);
  await assert.rejects(run({}, { ...inline, leaves: [12n], column: 'Wallet' }), { code: 'file_exists' });
});

test('a template makes the row of a path from several columns, or from one that holds an array', async (t) => {
  for (const row of [[rowRef('a'), 2n], rowRef('all')]) {
    const { out, gateway } = await setUp(t);
    const template = { paths: { m: { tree_id: 't', row } }, input: { external_hash: 1 } };
    const rows = [{ a: '0x0b', all: [11, 2] }];
    await proveRows(createClient({ url: gateway.url }), { circuit_id: 'c', template, rows, out });
    assert.deepEqual(JSON.parse(gateway.batches[0]?.body ?? '').paths[0].m.row, ['11', '2']);
  }
});

test('zkraft submit does not ask to correct rows that have only expired', async (t) => {
  const { out, gateway } = await setUp(t);
  const items = join(temporaryDirectory('items'), 'items.csv');
  writeFileSync(items, 'leaf_index,external_hash\n0,1\n1,1\n');
  Object.assign(gateway, { failing: [1], failureCode: 'deadline_exceeded' });
  const { code, stdout } = await callCli([
    'submit',
    '--url',
    gateway.url,
    '--tree',
    't',
    '--items',
    items,
    '--out',
    out,
  ]);
  assert.deepEqual([code, /--expires-in/.test(stdout), /--restart/.test(stdout)], [1, true, false]);
});

test('zkraft submit prints a bounded report of many rejected rows, with their lines', async (t) => {
  const { out, gateway } = await setUp(t);
  const items = join(temporaryDirectory('items'), 'items.csv');
  writeFileSync(items, `leaf_index,external_hash\n${'0,1\n'.repeat(16)}${'1,1\n'.repeat(1100)}`);
  gateway.removed = [1];
  const args = ['submit', '--url', gateway.url, '--tree', 't', '--items', items, '--out', out];
  const first = await callCli([...args, '--json']);
  assert.match(first.stderr, /^Warning: row 16 \(.*items\.csv, line 18\) failed: item\.leaf_index is zero/);
  assert.equal(first.stderr.trimEnd().split('\n').length, 11);
  const { failed, failed_count, failures } = JSON.parse(first.stdout);
  assert.deepEqual([first.code, failed.length, failed_count, failures[0].lines[0]], [1, 1000, 1100, 18]);
  assert.match((await callCli(args)).stdout, /Lines 18, 19, .*, 27 and 1090 more: .*\nCorrect these rows/);
});

test('a job replaces no other key in its directory, and a restart moves that key aside', async (t) => {
  const { out, gateway, run } = await setUp(t);
  const [path, other] = [join(out, 'verification_key.json'), '{"IC":[1]}'];
  writeFileSync(path, other);
  await assert.rejects(run(), { code: 'file_exists' });
  assert.deepEqual([readdirSync(out), gateway.batches], [['verification_key.json'], []]);
  await run({}, { restart: true });
  assert.equal(readFileSync(join(out, 'previous-1/verification_key.json'), 'utf8'), other);
  writeFileSync(path, other);
  await assert.rejects(run(), { code: 'file_exists' });
});

test('a restart changes no file if the gateway rejects the request, and never overwrites earlier results', async (t) => {
  const { out, gateway, run } = await setUp(t);
  const names = ['job.json', 'results.jsonl', 'verification_key.json'];
  const contents = (dir = '') => names.map((name) => readFileSync(join(out, dir, name), 'utf8'));
  assert.equal((await run({}, { restart: true })).previousDir, undefined);
  const saved = [contents()];
  gateway.removed = [...Array(20).keys()];
  await assert.rejects(run({}, { restart: true }), { code: 'invalid_leaf' });
  assert.deepEqual([readdirSync(out), contents()], [names, saved[0]]);

  // The first results of this restart are those of a batch without a task.
  gateway.removed = [0, 1, 2];
  assert.equal((await run({ batchesMax: 1 }, { restart: true })).provedNow, 17);
  gateway.removed = [];
  // Reproduce a crash after each step of the move.
  for (let moved = 0; moved <= names.length; moved++) {
    saved.push(contents());
    mkdirSync(join(out, 'previous.partial'));
    for (const name of names.slice(0, moved)) renameSync(join(out, name), join(out, 'previous.partial', name));
    assert.equal((await run({ batchRows: 20 }, { restart: moved % 2 === 0 })).provedNow, 20);
  }
  writeFileSync(join(out, 'job.json'), '{');
  saved.push(contents());
  await assert.rejects(run(), { message: /damaged.*--restart/ });
  await run({}, { restart: true });
  assert.deepEqual(
    saved.map((_, i) => contents(`previous-${i + 1}`)),
    saved,
  );
});

test('a job groups its failed rows by reason, and lists at most ten reasons and ten rows of each', async (t) => {
  const job = await JobDirectory.open(temporaryDirectory('job'), 40, {});
  t.after(() => job.close());
  await job.run(async ({ rows, append }) => {
    for (const row of rows) append({ code: 'c', error: row % 2 === 0 ? 'arrêté' : `reason ${row}` });
  });
  assert.deepEqual(job.failures[0], {
    code: 'c',
    error: 'arrêté',
    count: 20,
    rows: [0, 2, 4, 6, 8, 10, 12, 14, 16, 18],
  });
  assert.deepEqual([job.failures.length, job.failed.length], [10, 40]);
});
