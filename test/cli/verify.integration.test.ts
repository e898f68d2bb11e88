/** Tests `zkraft verify` and `zkraft calldata` with saved, forged and foreign files, and with insecure keys. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { dirname, join } from 'node:path';
import { PassThrough } from 'node:stream';
import { after, before, describe, it } from 'node:test';
import { formatCalldata, toCalldata } from '../../src/common/index.ts';
import { callCli } from '../support/cli.ts';
import { forge } from '../support/forged-proofs.ts';
import { listen } from '../support/listen.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { type SimulatedKey, simulatedKey } from '../support/simulated-proofs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('verify');

const random = new SeededRandom(5);
const { key, prove } = simulatedKey(random, 0);
const { proof } = prove(random, []);

/**
 * Writes the verification key, proof and public signals to files, and returns the `zkraft verify` arguments. Strings
 * are written unchanged. Other values are written as JSON.
 */
function verifyArgs(changes: object = {}): string[] {
  const flags = Object.entries({ vkey: key, proof, public: [], ...changes }).flatMap(([flag, value]) => {
    writeFileSync(join(dir, flag), typeof value === 'string' ? value : JSON.stringify(value));
    return [`--${flag}`, join(dir, flag)];
  });
  return ['verify', ...flags];
}

/** Writes a directory of JSON files, or of JSON Lines for such a name. */
function write(name: string, files: Record<string, unknown>): void {
  for (const [file, value] of Object.entries(files)) {
    const lines = /\.(jsonl|ndjson)$/.test(file) ? [value].flat() : [value];
    mkdirSync(dirname(join(dir, name, file)), { recursive: true });
    writeFileSync(join(dir, name, file), lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
  }
}

/** Adds `--saved-keys` to a `verify` command that chooses no key. */
const withKeys = (words: string[]): string[] =>
  words[0] === 'verify' && !words.some((word) => /^--(vkey|circuit|(no-)?saved-keys)$/.test(word))
    ? [...words, '--saved-keys']
    : words;

/** Writes a directory with a key, and verifies `path` in it. */
function verifyDirectory(name: string, files: Record<string, unknown>, path = '', ...flags: string[]) {
  write(name, { 'verification_key.json': key, ...files });
  return callCli(withKeys(['verify', join(dir, name, path), ...flags]));
}

/** Runs a command in the test's directory, and expands a final `/*` as a shell does. */
const runInDir = (command: string) =>
  callCli(
    withKeys(command.split(' ')).flatMap((word) => {
      const parent = word.slice(0, -2);
      return word.endsWith('/*') ? readdirSync(join(dir, parent)).map((name) => join(parent, name)) : word;
    }),
    {},
    dir,
  );

const [merkle, otherMerkle, sparse] = [simulatedKey(random, 2), simulatedKey(random, 2), simulatedKey(random, 5)];

function resultOf(circuit: SimulatedKey, ...signals: number[]) {
  const { proof, publicSignals } = circuit.prove(random, signals.map(BigInt));
  return { proof, public_signals: publicSignals };
}

/** Writes one proof as `zkraft submit` does. The item of a batch has its key in the parent directory. */
function writeProof(name: string, circuit: SimulatedKey, signals: number[], info: object = {}): void {
  const { proof, public_signals } = resultOf(circuit, ...signals);
  write(name, {
    'proof.json': proof,
    'public.json': public_signals,
    'proof-info.json': { circuit_id: 'merkle-4', ...info },
    [`${'batch_size' in info ? '../' : ''}verification_key.json`]: circuit.key,
  });
}

function writeJob(name: string, rows: (number | undefined)[], rowCount: unknown, root = 7): void {
  const result = resultOf(merkle, root, 1);
  write(name, {
    'results.jsonl': rows.map((row) => ({ row, ...result })),
    'job.json': { circuit_id: 'merkle-4', row_count: rowCount },
    'verification_key.json': merkle.key,
  });
}

async function assertRuns(cases: readonly (readonly [command: string, code: number, output: RegExp])[]) {
  for (const [command, code, output] of cases) {
    const finished = await runInDir(command);
    assert.match(finished.stdout + finished.stderr, output, command);
    assert.equal(finished.code, code, command);
  }
}

describe('zkraft verify DIRECTORY', () => {
  const [good, bad] = [proof, { ...proof, pi_a: proof.pi_c }].map((each) => ({ proof: each, public_signals: [] }));

  it("--saved-keys names the directory's key, which --vkey ignores", async () => {
    const files = { 'proof.json': proof, 'public.json': [], 'other.json': simulatedKey(random, 0).key };
    const own = await verifyDirectory('one', files);
    assert.match(own.stdout, /^The proof verifies/);
    assert.match(own.stderr, /key in \S+one.verification_key\.json/);
    assert.equal((await verifyDirectory('one', files, '', '--vkey', join(dir, 'one/other.json'))).code, 3);
  });

  it("every item of a batch is verified, and one item with the batch's key", async () => {
    const files = { '2/proof.json': proof, '2/public.json': [], '10/proof.json': bad?.proof, '10/public.json': [] };
    const whole = await verifyDirectory('batch', files);
    assert.deepEqual([whole.code, whole.stdout], [3, `The proof in ${join(dir, 'batch/10')} does NOT verify.\n`]);
    assert.equal((await verifyDirectory('batch', files, '2')).code, 0);
  });

  it('every result in a file is verified, and a directory without a proof is an error', async () => {
    const failed = { error: 'no such leaf' };
    for (const [i, [files, code, output]] of (
      [
        [{ 'results.jsonl': [failed, ...Array(70).fill(good)] }, 1, /Verified 70 proofs.*1 result without a proof/s],
        [{ 'results-0123abcd.jsonl': [good] }, 0, /The proof verifies/],
        [{ 'results.jsonl': [good], 'job.json': { row_count: 3 } }, 1, /Verified 1 proof, .* incomplete.* 2 of 3/],
        [{ '1/proof.json': proof, '1/public.json': [] }, 1, /Verified 1 proof, .* incomplete.* 1 of 2/],
        [{ 'proofs.ndjson': [good, bad, ...Array(70).fill(good)] }, 3, /line 2 of .* does NOT/],
        [{ 'proofs.json': { proofs: [good, bad] } }, 3, /proofs\[1\] of .* does NOT/],
        [{ 'results.jsonl': [{ ...good, calldata: [] }] }, 2, /calldata in line 1 .* differs/],
        [{ 'proof.json': proof, 'public.json': [], 'proofs.ndjson': [bad] }, 3, /line 1 of .* does NOT/],
        [{ 'proofs.json': { ...bad, proofs: [good] } }, 3, /proofs.json does NOT/],
        [{ 'proofs.ndjson': [good], 'task/public.json': [] }, 2, /task.proof.json cannot be read/],
        [{ 'results.jsonl': [{ ...good, link: {} }] }, 2, /zkraft trees verify/],
        [{ 'results.jsonl': ['x'.repeat(3_000_000)] }, 2, /line 1 .* too long/],
        [{ 'results.jsonl': [failed] }, 2, /no result in .* has a proof/],
        [{ 'task/other.json': proof }, 2, /holds no proof/],
      ] as const
    ).entries()) {
      const run = await verifyDirectory(`many-${i}`, files);
      assert.match(run.stdout + run.stderr, output);
      assert.equal(run.code, code);
    }
  });

  it('--json reports success for valid proofs only if none is missing', async () => {
    for (const [rows, code, success] of [
      [1, 0, true],
      [2, 1, false],
    ]) {
      const files = { 'results.jsonl': [good], 'job.json': { row_count: rows } };
      const run = await verifyDirectory(`rows-${rows}`, files, '', '--json');
      const result = JSON.parse(run.stdout);
      assert.deepEqual([run.code, result.success, result.valid], [code, success, true]);
    }
  });
});

describe('several paths', () => {
  writeProof('out/a', merkle, [7, 1]);
  writeProof('out/b', otherMerkle, [8, 2]);
  for (const i of [0, 1]) writeProof(`out/batch/${i}`, merkle, [7, 3 + i], { batch_size: 2 });
  writeJob('out/job', [0, 1, 2], 3);

  it('each proof is verified once, with its own key, however the paths overlap', async () => {
    symlinkSync('..', join(dir, 'out/a/loop'));
    for (const paths of ['out', 'out/*', 'out/job/* out/batch/* out/b/* out/batch/1 ./out/a/proof.json out/a']) {
      const { proofs, roots, skipped } = (await runInDir(`verify ${paths} --json`)).json();
      assert.deepEqual(
        [proofs, new Set(roots as object[]), skipped],
        [
          7,
          new Set([
            { root: '7', proofs: 6 },
            { root: '8', proofs: 1 },
          ]),
          undefined,
        ],
      );
    }
    await assertRuns([
      ['verify out/job/results.jsonl', 0, /Verified 3 proofs.\n {2}3 proofs for the root 7\n/],
      ['verify out --vkey out/a/verification_key.json', 3, /out.b does NOT/],
    ]);
  });

  it('a path without a proof is an error, and whatever is not read is named', async () => {
    write('keys', { 'verification_key.json': merkle.key });
    writeJob('restarted', [0], 1);
    writeJob('restarted/previous-1', [0], 1, 6);
    write('restarted', { 'copy\n.tmp': {} });
    await assertRuns([
      ['verify out missing', 2, /missing cannot be read/],
      ['verify out keys', 2, /keys holds no proof/],
      ['verify out keys/*', 2, /holds no proof.*--vkey/s],
      ['verify restarted --root 7', 0, /Not read: restarted.copy\\n.tmp, restarted.previous-1\n/],
      ['verify restarted/*', 2, /copy\\n.tmp is not a JSON object with a proof/],
    ]);
  });

  it('a proof in a file with another name must be named, or the result is incomplete', async () => {
    writeJob('renamed', [0], 1);
    write('renamed', { 'second.json': resultOf(merkle, 7, 2), 'retry-0123456789abcdef.jsonl': resultOf(merkle, 7, 3) });
    await assertRuns([
      ['verify renamed', 1, /second.json has a proof that was not read/],
      ['calldata renamed', 1, /second.json has a proof that was not read/],
      ['verify renamed renamed/second.json', 0, /Verified 2 proofs/],
    ]);
  });

  it('the lock and the temporary file that a killed job of rc.3 left are no fault', async () => {
    writeJob('killed', [0], 1);
    write('killed', { 'job.lock': { pid: 1 }, 'results.jsonl.tmp': resultOf(merkle, 7, 2) });
    await assertRuns([
      ['verify killed', 0, /The proof verifies/],
      ['verify killed/*', 0, /The proof verifies/],
    ]);
  });

  it("a link to another directory's proof is verified with the signals beside the link", async () => {
    write('linked', { 'public.json': ['666', '1'], 'verification_key.json': merkle.key });
    symlinkSync('../out/a/proof.json', join(dir, 'linked/proof.json'));
    await assertRuns([['verify linked out/a', 3, /linked does NOT/]]);
  });

  it('a bundle needs no other file, and a printed task needs only a key', async () => {
    write('alone', {
      'proofs.json': { circuit_id: 'merkle-4', verification_key: merkle.key, proofs: [resultOf(merkle, 7, 1)] },
      'task.json': { circuit_id: 'merkle-4', ...resultOf(merkle, 7, 2) },
      'submitted.json': { tasks: [{ circuit_id: 'merkle-4', ...resultOf(merkle, 7, 3) }] },
      'batch.json': { circuit_id: 'merkle-4', results: [resultOf(merkle, 7, 1), resultOf(merkle, 8, 1)] },
    });
    await assertRuns([
      ['verify alone/proofs.json', 0, /root = 7/],
      ['verify alone/task.json', 2, /does not exist.*--vkey/s],
      ['verify alone/task.json --vkey out/a/verification_key.json', 0, /public signals: 7, 2/],
      ['verify alone/submitted.json --vkey out/a/verification_key.json --root 7', 0, /externalHash = 3/],
      ['verify alone/batch.json --vkey out/a/verification_key.json --root 7', 3, /results\[1\]/],
    ]);
  });

  it('a bundle is not parsed again for its key with each group of proofs', async (t) => {
    const proofs = Array(200).fill(resultOf(merkle, 7, 1));
    write('large', { 'proofs.json': { verification_key: merkle.key, proofs } });
    const parse = t.mock.method(JSON, 'parse');
    await assertRuns([['verify large', 0, /Verified 200 proofs/]]);
    const parses = parse.mock.calls.filter(({ result }) => Array.isArray(result?.proofs));
    assert.equal(parses.length, 2);
  });

  it('a bundle with one proof on each line can exceed the size of a JSON file, and must be complete', async () => {
    const head = `{"verification_key":${JSON.stringify(merkle.key)},"proofs":[`;
    const line = (root: number) => JSON.stringify(resultOf(merkle, root, 1));
    const padded = Array(65).fill(line(7) + ' '.repeat(2 ** 20));
    for (const [name, lines] of Object.entries({
      huge: [head, padded.join(',\n'), ']}'],
      cut: [head, `${line(7)},`],
      extended: [head, line(7), ']}', line(8)],
    })) {
      writeFileSync(join(dir, `${name}.json`), `${lines.join('\n')}\n`);
    }
    await assertRuns([
      ['verify huge.json --root 7', 0, /Verified 65 proofs/],
      ['verify cut.json', 2, /truncated/],
      ['verify extended.json', 2, /line 4 .* follows the end/],
    ]);
  });

  it('a repeated or foreign row or item is rejected, and a missing one is reported', async () => {
    writeJob('replaced', [0, 0, 2], 3);
    writeJob('added', [0, 1, 2, 1], 3);
    writeJob('beyond', [0, 1, 3], 3);
    writeJob('unnumbered', [0, undefined, 2], 3);
    writeJob('text', [0], '3');
    writeJob('gap', [0, 2], undefined);
    write('unstarted', { 'job.json': { row_count: 4 } });
    writeProof('short/0', merkle, [7, 1], { batch_size: 3 });
    symlinkSync('0', join(dir, 'short/1'));
    writeProof('long/1', merkle, [7, 1], { batch_size: 1 });
    await assertRuns([
      ['verify replaced', 2, /line 2 .* row 0 after row 0/],
      ['verify added/results.jsonl', 2, /line 4 .* row 1 after row 2/],
      ['verify beyond', 2, /line 3 .* only 3 rows/],
      ['verify unnumbered', 2, /line 2 .* has a row/],
      ['verify text', 2, /row_count/],
      ['verify gap', 1, /lacks 1 of 3/],
      ['verify out/b unstarted', 1, /unstarted.* lacks 4 of 4/],
      ['verify short/*', 1, /lacks 2 of 3/],
      ['verify long', 2, /not an item/],
    ]);
  });

  it('calldata prints a line for each proof, and exits with 1 if one is missing', async () => {
    const results = [resultOf(merkle, 7, 1), resultOf(merkle, 7, 2)];
    const expected = results.map(
      ({ proof, public_signals }) => `${formatCalldata(toCalldata(proof, public_signals))}\n`,
    );
    for (const [rowCount, code] of [
      [2, 0],
      [3, 1],
    ]) {
      write('calls', { 'results.jsonl': results, 'job.json': { row_count: rowCount } });
      const finished = await runInDir('calldata calls');
      assert.deepEqual([finished.stdout, finished.code], [expected.join(''), code]);
    }
  });

  it('calldata prints the next line only when the reader has taken the last one', async () => {
    write('slow', { 'proofs.ndjson': Array(20).fill(resultOf(merkle, 7, 1)) });
    let waitingBytes = 0;
    const slow: PassThrough = new PassThrough({
      transform: (chunk: Buffer, _encoding, done) =>
        setImmediate(() => {
          waitingBytes += slow.writableLength - chunk.length;
          done(null, chunk);
        }),
    });
    const { stdout } = await callCli(['calldata', 'slow'], {}, dir, '', slow);
    assert.deepEqual([stdout.trim().split('\n').length, waitingBytes], [20, 0]);
  });
});

describe('public signals', () => {
  writeProof('member', merkle, [7, 9]);
  const files = '--vkey member/verification_key.json --proof member/proof.json --public member/public.json';

  it('--root and --external-hash must match every proof', async () => {
    write('late', {
      'proofs.ndjson': [...Array(70).fill(resultOf(merkle, 7, 9)), resultOf(merkle, 666, 9)],
      'verification_key.json': merkle.key,
    });
    await assertRuns([
      ['verify member --root 0x7 --external-hash 9', 0, /root = 7\n {2}externalHash = 9/],
      ['verify member --root 9', 3, /NOT for the root 9.*root = 7/s],
      ['verify member --root 7 --external-hash 0', 3, /NOT for the external hash 0/],
      ['verify member --root=', 2, /--root/],
      ['verify member late --root 7', 3, /line 71 .* NOT for the root/],
      [`verify ${files}`, 0, /public signals: 7, 9/],
      [`verify ${files} --root 7`, 0, /root = 7/],
      [`verify ${files} --root 9`, 3, /NOT for the root/],
    ]);
    assert.deepEqual((await runInDir('verify member --json')).json().public_signals, ['7', '9']);
    assert.equal((await runInDir('verify member --root 9 --json')).json().valid, false);
  });

  it('the key decides which signal is compared, whatever circuit the files name [mutant:verify-signal-from-files]', async () => {
    writeProof('sparse', sparse, [7, 9, 0, 0, 5], { circuit_id: 'merkle-sparse-8' });
    writeProof('disguised', sparse, [7, 9, 1, 0, 5], { circuit_id: 'merkle-8' });
    await assertRuns([
      ['verify sparse --root 7 --external-hash 5', 0, /exists = 0/],
      ['verify disguised --vkey sparse/verification_key.json --external-hash 9', 3, /NOT for the external hash/],
      ['verify sparse disguised', 0, /2 proofs \(1 of an absent key\) for the root 7/],
    ]);
  });

  it('a proof of another circuit has no root', async () => {
    writeProof('custom', merkle, [7, 9], { circuit_id: 'product' });
    writeProof('three', simulatedKey(random, 3), [7, 9, 1]);
    await assertRuns([
      ['verify custom', 0, /public signals: 7, 9/],
      ['verify member custom --root 7', 2, /custom is of another circuit/],
      ['verify three --root 7', 2, /three is of another circuit/],
    ]);
  });

  it('the summary of many proofs is bounded, and counts every proof', async () => {
    const results = Array.from({ length: 102 }, (_, root) => resultOf(merkle, root, 0));
    for (const [file, list, shown] of [
      ['proofs.ndjson', 'roots', 100],
      ['results.jsonl', 'others', 5],
    ] as const) {
      write(list, { [file]: [...results, results[0]], 'verification_key.json': merkle.key });
      const summary = (await runInDir(`verify ${list} --json`)).json();
      const listed = summary[list] as { proofs: number }[];
      assert.deepEqual([listed.length, listed[0]?.proofs, summary.unlisted], [shown, 2, 102 - shown]);
    }
  });
});

describe('the choice of keys', () => {
  const [current, older, retired] = [merkle, simulatedKey(random, 3), otherMerkle];
  const versions = [
    { circuit: older, status: 'suspended', public_signals: ['total', 'min', 'max'] },
    { circuit: current, status: 'ready', public_signals: ['min', 'total'] },
    { circuit: retired, status: 'retired', public_signals: ['min', 'total'] },
  ].map((version, i) => ({
    ...version,
    circuit_id: 'sum',
    circuit_version: `${i}`.repeat(64),
    verification_key_id: `key-${i}`,
    trusted_setup: version.circuit === retired ? 'single-party' : 'ceremony',
  }));
  const identity = { scopes: [], allows_single_party_keys: true };
  const gateway = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://localhost');
    const version = versions[Number(searchParams.get('version')?.[0] ?? 1)];
    const summaries = versions.map((each) => ({ ...each, circuit: undefined }));
    const body = pathname.endsWith('/verification-key')
      ? version?.circuit.key
      : { success: true, ...identity, circuit: { ...version, circuit: undefined, versions: summaries } };
    response.setHeader('content-type', 'application/json').end(JSON.stringify(body));
  });
  let network: string;
  before(async () => {
    network = `--circuit sum --url ${(await listen(gateway)).url}`;
  });
  after(() => gateway.close().closeAllConnections());
  writeProof('sum/current', current, [7, 9], { circuit_id: 'sum', named_public_signals: { total: '9', min: '7' } });
  writeProof('sum/older', older, [9, 7, 8], { circuit_id: 'sum' });
  writeProof('retired', retired, [7, 9], { circuit_id: 'sum' });
  let files = 0;
  function expecting(json: unknown): string {
    files += 1;
    write('expected', { [`${files}.json`]: json });
    return `--expected-public-signals expected/${files}.json`;
  }

  it('exactly one source of keys is required', async () => {
    const run = await callCli(['verify', 'retired', '--root', '7'], {}, dir);
    assert.match(run.stderr, /exactly one of.*add --saved-keys/s);
    assert.equal(run.code, 2);
    await assertRuns([
      ['verify retired --no-saved-keys', 2, /exactly one of/],
      ['verify retired --saved-keys --vkey retired/verification_key.json', 2, /exactly one of/],
      [`verify retired --saved-keys ${network}`, 2, /exactly one of/],
    ]);
  });

  it('--circuit accepts the key of each version that is not retired, and no saved key', async () => {
    writeProof('foreign', simulatedKey(random, 2), [7, 9], { circuit_id: 'sum' });
    const [a, b] = [resultOf(current, 7, 9), resultOf(older, 9, 7, 8)];
    write('mixed', { 'results.jsonl': [b, a, a, b], 'bad.jsonl': [a, b, resultOf(retired, 7, 9), a] });
    await assertRuns([
      [`verify sum ${network}`, 0, /Verified 2 proofs.*version 00000000.*version 11111111/s],
      [`verify mixed/results.jsonl ${network}`, 0, /Verified 4 proofs/],
      [`verify mixed/bad.jsonl ${network}`, 3, /line 3 of .* does NOT/],
      [`verify sum retired ${network}`, 3, /retired does NOT verify.*retired versions/s],
      [`verify foreign ${network}`, 3, /foreign does NOT/],
      [`verify --proof sum/older/proof.json --public sum/older/public.json ${network}`, 0, /total = 9/],
    ]);
  });

  it('--circuit accepts no development key that the network refuses', async (t) => {
    const development = Object.assign(versions[2] as object, { status: 'ready' });
    t.after(() => {
      Object.assign(development, { status: 'retired' });
      identity.allows_single_party_keys = true;
    });
    await assertRuns([[`verify retired ${network}`, 0, /The proof verifies/]]);
    identity.allows_single_party_keys = false;
    await assertRuns([
      [`verify sum/current ${network}`, 0, /The proof verifies/],
      [`verify retired ${network}`, 3, /does NOT verify.*development keys/s],
    ]);
  });

  it('a list of expected signals applies to every proof, with any source of keys', async () => {
    const vkey = '--vkey sum/current/verification_key.json';
    for (const keys of [vkey, network, '--saved-keys']) {
      await assertRuns([
        [`verify sum/current ${keys} ${expecting([null, '0x9'])}`, 0, /The proof verifies/],
        [`verify sum/current ${keys} ${expecting([7, '8'])}`, 3, /NOT for the value 8 at position 1/],
        [`verify sum/current ${keys} ${expecting(['7'])}`, 2, /lists 1 value, .* has 2/],
      ]);
    }
    write('last', { 'results.jsonl': [...Array(70).fill(resultOf(current, 7, 9)), resultOf(current, 7, 8)] });
    await assertRuns([[`verify last ${vkey} ${expecting([7, 9])}`, 3, /line 71 .* NOT/]]);
  });

  it('a file that gives no value does not turn the check off', async () => {
    for (const json of [null, {}, { total: null }, '9', [[7, 9]], [2 ** 53, null]]) {
      await assertRuns([[`verify sum/current ${expecting(json)}`, 2, /--expected-public-signals/]]);
    }
  });

  it("names come from the version whose key verified the proof, or from one's own files", async () => {
    await assertRuns([
      [`verify sum ${network} ${expecting({ total: 9, min: '7' })}`, 0, /Verified 2 proofs/],
      [`verify sum ${network} ${expecting({ total: '7' })}`, 3, /NOT for total = 7/],
      [`verify sum ${network} ${expecting({ max: '8' })}`, 2, /named max.*sum.current has none/],
      [`verify sum ${network} ${expecting({ constructor: '8' })}`, 2, /named constructor/],
      [`verify sum/current ${expecting({ total: '9' })}`, 0, /total = 9/],
      [`verify sum/current ${expecting({ total: '7' })}`, 3, /NOT for total = 7/],
      [`verify sum/older ${expecting({ total: '9' })}`, 2, /saved without names.*--circuit/s],
      [`verify sum/current --vkey sum/current/verification_key.json ${expecting({ total: '9' })}`, 2, /by position/],
    ]);
  });

  it("the sender's files neither name a signal nor make a proof a Merkle proof", async () => {
    writeProof('posing', current, [7, 9]);
    writeProof('swapped', current, [7, 9], { circuit_id: 'sum', named_public_signals: { total: '7', min: '9' } });
    writeProof('raised', current, [7, 9], { circuit_id: 'sum', named_public_signals: { total: '1000' } });
    const vkey = '--vkey sum/current/verification_key.json';
    await assertRuns([
      [`verify posing ${network} --root 7`, 2, /named root/],
      [`verify posing ${network}`, 0, /min = 7/],
      [`verify posing ${vkey}`, 0, /public signals: 7, 9/],
      [`verify swapped ${vkey}`, 0, /public signals: 7, 9/],
      [`verify swapped ${network}`, 2, /named_public_signals in swapped differ/],
      [`verify raised ${vkey}`, 2, /named_public_signals in raised differ/],
      [`verify raised ${expecting({ total: '1000' })}`, 2, /named_public_signals in raised differ/],
    ]);
  });

  it('the name of a received file cannot act as an option', async () => {
    for (const [i, name] of ['--help', '--saved-keys'].entries()) {
      writeProof(`option-${i}`, retired, [7, 9]);
      write(`option-${i}`, { [name]: {} });
      const run = await callCli(['verify', name, 'proof.json'], {}, join(dir, `option-${i}`));
      assert.match(run.stderr, /also the name of a file/);
      assert.equal(run.code, 2);
    }
  });

  it('trees verify does not take its keys from the working directory unasked', async () => {
    const run = await runInDir('trees verify --depth 4 --chain chain.jsonl');
    assert.match(run.stderr, /--vkey or --data-dir.*add --data-dir \.\/\.zkraft/s);
    assert.equal(run.code, 2);
  });
});

describe('zkraft verify', () => {
  it("zkraft verify accepts rapidsnark's files, which omit the curve field, end in NUL bytes and use null for an empty list of public signals", async () => {
    const padded = `${JSON.stringify({ ...proof, curve: undefined })}\0\0`;
    const run = await callCli(verifyArgs({ proof: padded, public: 'null\0' }));
    assert.equal(run.code, 0, run.stderr);
  });

  it('zkraft verify rejects a file that is not JSON without quoting the contents', async () => {
    const run = await callCli(verifyArgs({ public: '[hunter2]' }));
    assert.match(run.stderr, /is not JSON/);
    assert.doesNotMatch(run.stderr, /hunter2/);
  });

  it('zkraft verify rejects a key that has no phase 2 contribution, and --allow-insecure-key turns the error into a warning', async () => {
    const vkey = { ...key, vk_delta_2: key.vk_gamma_2 };
    const args = verifyArgs({ vkey, proof: forge(vkey, [], 1) });
    assert.match((await callCli(args)).stderr, /--allow-insecure-key.*\[key_refused\]/);
    const allowed = await callCli([...args, '--allow-insecure-key', '--json']);
    assert.deepEqual([allowed.json().success, allowed.json().valid], [true, true]);
    assert.match(allowed.stderr, /^Warning: .*forge/);
  });
});

it('a command that runs through main leaves the signals and the exit to the calling process', async (t) => {
  const on = t.mock.method(process, 'on');
  const { exitCode } = process;
  assert.equal((await callCli(verifyArgs({ proof: { ...proof, pi_a: proof.pi_c } }))).code, 3);
  const signals = on.mock.calls.map((call) => String(call.arguments[0])).filter((event) => event.startsWith('SIG'));
  assert.deepEqual([signals, process.exitCode], [[], exitCode]);
});
