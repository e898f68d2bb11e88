/** Tests `zkraft submit --template` and jobs for a registered circuit on a real network. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import {
  type Client,
  createClient,
  formatCalldata,
  type JobOptions,
  proveRows,
  ref,
  rowRef,
  type Template,
  toCalldata,
} from '../../src/client/node.ts';
import { singlePartySetup } from '../../src/prover/internal.ts';
import type { DevProcess } from '../support/cli.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { devNetwork } from './dev-network.ts';

const DEPTH = 11;
const ROWS = scaled(120, 2000);
/** The public signals are leaf * secret, the leaf's neighbour and the root. Hashing the path would only add time. */
const CIRCUIT = (salts: number) => `pragma circom 2.1.6;
template Main() {
  signal input root, leaf, siblings[${DEPTH}], secret, salts[${salts}];
  signal output tag <== leaf * secret;
  signal output neighbour <== siblings[0];
  signal square <== root * salts[0];
}
component main {public [root]} = Main();`;
const WIDE_SALTS = 6000;

const leafAt = (index: number): bigint => 5_000_000n + BigInt(index);
const secretOf = (row: number): bigint => 2n ** 200n + BigInt(row);

const INPUT = {
  root: ref('member', 'root'),
  leaf: ref('member', 'leaf'),
  siblings: ref('member', 'siblings'),
  secret: rowRef('secret'),
  salts: [1, rowRef('#')],
};
const BY_LEAF = { member: { tree_id: 'members', leaf: rowRef('leaf') } };
const TEMPLATE = { paths: BY_LEAF, input: INPUT };

const { dir, file, call, throughProxy, resultsOf, startNetwork, stopNetwork } = devNetwork('job');
let network: DevProcess;
let client: Client;
let root: string;

const rowsOf = (length: number) => Array.from({ length }, (_, i) => ({ leaf: leafAt(i), secret: secretOf(i) }));
const signalsOf = (row: number, index = row) => [leafAt(index) * secretOf(row), leafAt(index ^ 1), root].map(String);

/** Starts a job through the SDK. `bodies` receives its submissions, and `edit` can change them. */
function run(out: string, template: Template, rows: object[] | string, options: JobOptions = {}, edit = String) {
  const bodies: string[] = [];
  const observed = createClient({
    url: network.gatewayUrl,
    fetch(url, init) {
      if (init?.method !== 'POST') return fetch(url, init);
      bodies.push(String(init.body));
      return fetch(url, { ...init, body: edit(init.body) });
    },
  });
  const request = { circuit_id: out === 'wide' ? 'wide' : 'tag', template, rows, out: join(dir, out) };
  return Object.assign(proveRows(observed, request, options), { bodies });
}

describe('templates and jobs', () => {
  before(async () => {
    ({ network, client } = await startNetwork([]));
    for (const [id, salts] of Object.entries({ tag: 2, wide: WIDE_SALTS })) {
      const { r1cs, wasm, symbols } = await cachedCompile({ text: CIRCUIT(salts) });
      await client.addCircuit({
        circuit_id: id,
        wasm,
        sym: Buffer.from(symbols),
        zkey: (await cachedSetup(r1cs)).zkey,
      });
    }
    const leaves = rowsOf(ROWS).map(({ leaf }) => leaf);
    for (const name of ['members', 'changing']) {
      await client.createTree({ name, depth: DEPTH });
      root = String((await client.appendLeaves(name, leaves)).root);
    }
  });
  after(async () => {
    await stopNetwork();
    await closeSnarkjs();
  });

  it('a job that is killed repeatedly has one result for each row, proves each row once and keeps its tree version', async () => {
    const absent = 7;
    const lines = rowsOf(ROWS).map(({ leaf, secret }, row) => `${row === absent ? 1 : leaf},${secret}\n`);
    const template = {
      paths: { member: { tree_id: 'changing', leaf: rowRef('leaf') } },
      input: INPUT,
      expected_public_signals: [null, null, ref('member', 'root')],
    };
    const files = `--template ${file('t.json', JSON.stringify(template))} --rows ${file('r.csv', `leaf,secret\n${lines.join('')}`)}`;
    const command = `submit --circuit tag ${files} --out killed --metadata job=killed`;
    const results = join(dir, 'killed/results.jsonl');
    const bytes = () => statSync(results, { throwIfNoEntry: false })?.size ?? 0;
    async function killAt(isDue: (exchange: string) => boolean): Promise<void> {
      const running = throughProxy(command, (seen, kill) => isDue(seen) && kill());
      await assert.rejects(running, { signal: 'SIGKILL' });
    }

    await killAt((exchange) => /^POST .* 202$/.test(exchange));
    assert.equal(bytes(), 0);
    await client.removeLeaves('changing', [0, ROWS - 1]);
    await killAt((exchange) => exchange.includes('/results'));
    for (let kills = 0; kills < scaled(1, 6); kills++) {
      const before = bytes();
      await killAt((exchange) => exchange.includes('/results') && bytes() > before);
      truncateSync(results, bytes() - 100);
    }
    const { code, stdout, stderr } = await call(command);
    assert.match(stderr, /^Warning: .*tree changing has changed from version 1 to 2.*--restart/m);
    assert.match(
      stdout,
      new RegExp(
        `${ROWS - 1} of ${ROWS} rows.*\n.*\n.*version 1, root ${root}\n1 row failed.*\n  Line 9: paths.member.leaf`,
      ),
    );
    assert.equal(code, 1);

    const written = resultsOf('killed');
    assert.deepEqual(
      written.map((line) => [line.row, line.public_signals ?? line.code]),
      lines.map((_, row) => [row, row === absent ? 'leaf_not_found' : signalsOf(row)]),
    );
    assert.match(written[absent].error, /^paths\.member\.leaf\b/);
    let page = await client.tasks({ limit: 100 });
    const tasks = [...page.tasks];
    for (; page.next_cursor !== undefined; tasks.push(...page.tasks)) {
      page = await client.tasks({ limit: 100, cursor: page.next_cursor });
    }
    assert.deepEqual(
      tasks.map((task) => [task.task_id, task.attempt, task.metadata]).sort(),
      written.flatMap(({ task_id: id }) => (id === undefined ? [] : [[id, 1, { job: 'killed' }]])).sort(),
    );
    const { proof, public_signals: signals, named_public_signals: named, calldata } = written.at(-1);
    const stored = (name: string) => readFileSync(join(dir, 'killed', name), 'utf8');
    assert.ok(await snarkjsVerify(JSON.parse(stored('verification_key.json')), signals, proof));
    assert.deepEqual(Object.values(named), signals);
    assert.deepEqual(calldata, JSON.parse(`[${formatCalldata(toCalldata(proof, signals))}]`));
    for (const name of readdirSync(join(dir, 'killed'))) {
      assert.doesNotMatch(stored(name), new RegExp(`${String(secretOf(0)).slice(0, 50)}|leaf_index`), name);
    }
  });

  it('JSON Lines rows fill in arrays, indices and large numbers exactly, and a rejected row fails alone', async () => {
    const line = (row: number, index: number, salts: string, tag = leafAt(index) * secretOf(row)) =>
      `{"at":{"index":${index}},"secret":${secretOf(row)},"salts":${salts},"tag":[${tag},null]}\n`;
    const rows = [
      line(0, 1, '[1]'),
      line(1, ROWS, '[1,2]'),
      line(2, 9, '[-1,"0x2"]'),
      line(3, 4, '[1,2]', 5n),
      line(4, 0, '[true,2]'),
    ];
    const template = {
      paths: { member: { tree_id: 'members', leaf_index: rowRef('at.index'), root } },
      input: { ...INPUT, salts: rowRef('salts') },
      expected_public_signals: [rowRef('tag'), root],
    };
    const { failed, trees } = await run('lines', template, join(dir, file('rows.jsonl', rows.join(''))));
    assert.deepEqual({ failed, trees }, { failed: [0, 1, 3], trees: [] });
    assert.deepEqual(
      resultsOf('lines').map((result) => result.public_signals ?? result.code),
      ['invalid_input', 'invalid_leaf_index', signalsOf(2, 9), 'public_signals_mismatch', signalsOf(4, 0)],
    );
  });

  it('a fault of the template fails the job with one request, and the corrected job can use the directory', async () => {
    await client.appendLeaves((await client.createTree({ name: 'deep', depth: DEPTH + 1 })).tree_id, [leafAt(0)]);
    for (const [template, field] of [
      [{ paths: { member: { tree_id: 'members', leaf: rowRef('secret') } }, input: INPUT }, 'paths.member.leaf'],
      [{ paths: { member: { ...BY_LEAF.member, version: 9 } }, input: INPUT }, 'paths.member.version'],
      [{ paths: { member: { tree_id: 'deep', leaf_index: 0 } }, input: INPUT }, 'input.siblings'],
      [{ paths: BY_LEAF, input: { ...INPUT, leaf: ref('other', 'leaf') } }, 'input.leaf'],
      [{ paths: BY_LEAF, input: { ...INPUT, secrte: rowRef('secret') } }, 'input.secrte'],
      [{ ...TEMPLATE, expected_public_signals: [null] }, 'expected_public_signals'],
    ] as const) {
      const job = run('faulty', template, rowsOf(100));
      await assert.rejects(job, { field, message: /check the template|has no version 9/ });
      assert.equal(job.bodies.length, 1, field);
    }
    const absent = rowsOf(30).map((row, i) => (i < 28 ? { ...row, leaf: 1n } : row));
    assert.equal((await run('faulty', TEMPLATE, absent)).proved, 2);
  });

  it('a row that names an unknown root fails alone, also when it is retried', async () => {
    const template = { paths: { member: { ...BY_LEAF.member, root: rowRef('root') } }, input: INPUT };
    const rows = rowsOf(2).map((row, i) => ({ ...row, root: i === 0 ? 5n : root }));
    for (const provedNow of [1, 0]) {
      const summary = await run('roots', template, rows);
      assert.deepEqual([summary.provedNow, summary.failures[0]?.code], [provedNow, 'tree_version_not_found']);
    }
    // A version that all rows share is not the fault of a row, so the job sends no second batch.
    const paths = { ...template.paths, shared: { ...BY_LEAF.member, version: 9 } };
    const job = run('shared', { paths, input: INPUT }, rows.toReversed(), { batchRows: 1 });
    await assert.rejects(job, { field: 'paths.shared.version' });
    assert.equal(job.bodies.length, 1);
  });

  it('a job refuses a changed template or row, and stops with a remedy when its tree version is gone', async () => {
    const rows = rowsOf(4);
    const crash = { batchRows: 2, batchesMax: 1, onProgress: ({ proved = 0 }) => assert.ok(proved < 2, 'crash') };
    await assert.rejects(run('pruned', TEMPLATE, rows, crash), /crash/);
    await assert.rejects(run('pruned', { ...TEMPLATE, input: { ...INPUT, secret: 1 } }, rows), { code: 'file_exists' });
    await assert.rejects(run('pruned', TEMPLATE, rows.with(3, { leaf: leafAt(3), secret: 1n })), {
      code: 'file_exists',
    });
    // The gateway treats a pruned version like one that does not exist.
    const prune = (body: unknown) => String(body).replaceAll('"version":1', '"version":9');
    const job = run('pruned', TEMPLATE, rows, {}, prune as never);
    await assert.rejects(job, { code: 'tree_version_not_found', message: /2 kept .*--restart/ });
    assert.equal(resultsOf('pruned').length, 2);
    assert.equal((await run('pruned', TEMPLATE, rows)).proved, 4);
  });

  it('after a key rotation, a finished job fails, and the printed advice gives proofs for the new key', async () => {
    const { r1cs, wasm } = await cachedCompile({ text: CIRCUIT(2) });
    const declared = { circuit_id: 'rotated', wasm };
    const old = await client.addCircuit({ ...declared, zkey: (await cachedSetup(r1cs)).zkey });
    const files = `--template ${file('t.json', JSON.stringify(TEMPLATE))} --rows ${file('r.csv', `leaf,secret\n${leafAt(0)},1\n${leafAt(1)},2\n`)}`;
    const command = `submit --circuit rotated ${files} --out rotated`;
    const first = await call(command);
    assert.match(first.stdout, new RegExp(`^2 proved now, 0 kept.*\n.*${old.circuit_version}, setup: single-party`));
    assert.match(first.stderr, /for development only/);
    const oldResults = resultsOf('rotated');

    const { zkey, verificationKey } = await singlePartySetup(r1cs, { threads: 0 });
    const { circuit_version: version } = await client.addCircuit({ ...declared, zkey, stage: true });
    const kept = `0 proved now, 2 kept from version ${old.circuit_version.slice(0, 8)}`;
    assert.ok((await call(command)).stdout.startsWith(kept));
    assert.match((await call(`circuits activate rotated ${version}`)).stderr, /circuits verifier rotated .*--restart/);
    const stale = await call(command);
    assert.match(stale.stderr, new RegExp(`${kept}.*--restart.*circuits verifier rotated`));
    assert.equal(stale.code, 2);

    assert.match((await call(`${command} --restart --timeout 1ms`)).stderr, /run the same command to resume/);
    const restarted = (await call(`${command} --restart --json`)).json();
    assert.deepEqual([restarted.proved_now, restarted.kept, restarted.circuit_version], [2, 0, version]);
    assert.deepEqual(resultsOf('rotated/previous-1'), oldResults);
    for (const { proof, public_signals, circuit_version, trusted_setup } of resultsOf('rotated')) {
      assert.ok(await snarkjsVerify(verificationKey, public_signals, proof));
      assert.deepEqual([circuit_version, trusted_setup], [version, 'single-party']);
    }
  });

  it('the gateway and the leader name the public signal that differs from its expected value', async () => {
    const template = { ...TEMPLATE, expected_public_signals: rowRef('expected') };
    const rows = rowsOf(2).map((row, i) => ({ ...row, expected: i === 0 ? [null, 1, null] : [null, null, 1] }));
    const { failures } = await run('named', template, rows);
    assert.deepEqual(
      failures.map(({ error }) => /public signal (neighbour|root)/.exec(error)?.[1]),
      ['neighbour', 'root'],
    );
  });

  it("a job divides large inputs into batches within the gateway's limit on values", async () => {
    const rows = rowsOf(35).map((row) => ({ ...row, salts: Array(WIDE_SALTS).fill(1) }));
    const job = run('wide', { paths: BY_LEAF, input: { ...INPUT, salts: rowRef('salts') } }, rows);
    await job;
    assert.deepEqual(
      resultsOf('wide').map((result) => result.public_signals),
      rows.map((_, row) => signalsOf(row)),
    );
  });

  it('submit --template sends one request with paths and metadata, and --input cannot contain a reference', async () => {
    const input = { ...INPUT, secret: String(secretOf(3)), salts: [1, 2] };
    const paths = { member: { tree_id: 'members', leaf_index: 3 } };
    const template = { paths, input, expected_public_signals: [null, null, ref('member', 'root')] };
    const submit = (flag: string, value: unknown) =>
      call(`submit --circuit tag ${flag} ${file('one.json', JSON.stringify(value))} --out one --json --metadata a=b`);
    for (const [flag, value, message] of [
      ['--input', input, /input\.root .* begins with \$.*--template/],
      ['--inputs', [input], /inputs\[0\]\.root .* begins with \$.*--template/],
      ['--template', TEMPLATE, /add --rows/],
    ] as const) {
      const { code, stdout } = await submit(flag, value);
      assert.match(stdout, message);
      assert.equal(code, 2);
    }
    assert.ok(!existsSync(join(dir, 'one')));
    const [task] = JSON.parse((await submit('--template', template)).stdout).tasks;
    assert.deepEqual([task.public_signals, task.metadata], [signalsOf(3), { a: 'b' }]);

    // A reference to an array takes several positions, so the value after it is not at its position in the list.
    await client.createTree({ name: 'four', depth: 2 });
    await client.appendLeaves('four', [1n, 2n, 3n, 4n]);
    const { code, stdout } = await submit('--template', {
      paths: { four: { tree_id: 'four', leaf_index: 0 } },
      input: { root: 7, leaf: 0, siblings: Array(DEPTH).fill(0), secret: 1, salts: [1, 2] },
      expected_public_signals: [ref('four', 'path_indices'), '7'],
    });
    assert.equal(code, 0, stdout);
  });
});
