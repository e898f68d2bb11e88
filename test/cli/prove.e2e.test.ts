/** `zkraft prove` and `zkraft verify`: single proofs, batches, custom circuits and invalid input. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, readFileSync, truncateSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { brotliCompressSync, gzipSync } from 'node:zlib';
import { type ProofClaim, type VerificationKey, verifyGroth16Reference } from '../../src/prover/internal.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { callCli, MAIN, start, zkraft } from '../support/cli.ts';
import { scaled } from '../support/scale.ts';
import { putBuiltInKeys, putMerkleKeys } from '../support/shared-keys.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { ProofFiles } from './proof-files.ts';

let files: ProofFiles;
before(async () => {
  files = await ProofFiles.make();
});
after(() => files?.remove());
after(closeSnarkjs);

describe('zkraft prove and verify', () => {
  it('zkraft verify accepts the files written by prove --external-hash', async () => {
    const { signals } = files;
    assert.equal(signals.length, 2);
    assert.equal(signals[1], '7');
    const run = await zkraft([...files.verifyArgs(), '--external-hash', '7']);
    assert.equal(run.code, 0, run.stdout);
    assert.deepEqual([run.json().valid, run.json().public_signals], [true, signals]);
  });

  it('zkraft prove generates a valid proof for a custom circuit from a zkey, witness calculator and inputs', async () => {
    const { input } = files;
    const run = await callCli(files.proveArgs());
    assert.equal(run.code, 0, run.stdout + run.stderr);
    assert.equal((run.json().public_signals as string[])[0], input.root);
    const asMerkle = await callCli(['verify', files.pathOf('generic'), '--saved-keys', '--root', String(input.root)]);
    assert.match(asMerkle.stderr, /another circuit/);
    await files.assertWrittenProof([input.root, '0']);
  });

  it('zkraft prove names the kernel tier that it used', async () => {
    const run = await callCli([...files.proveArgs().filter((arg) => arg !== '--json'), '--zkp-kernel', 'int2']);
    assert.match(run.stdout, /wasm \(int2\)/, run.stderr);
    await files.assertWrittenProof([files.input.root, '0']);
  });

  it('zkraft prove warns if its backend does not use the native kernels that were requested', async () => {
    const run = await zkraft([...files.proveArgs(), '--backend', 'snarkjs', '--zkp-kernel', 'native']);
    assert.match(run.stderr, /native, which the snarkjs backend does not use/);
    await files.assertWrittenProof([files.input.root, '0']);
  });

  it('zkraft prove unpacks a compressed key and calculator', async () => {
    const { zkey, wasm, input } = await areaCircuit();
    const run = await callCli(
      files.customArgs(
        ...['--zkey', files.file('zkey.br', brotliCompressSync(zkey)), '--wasm', files.file('wasm.gz', gzipSync(wasm))],
        ...['--input', files.file('area.json', JSON.stringify(input))],
      ),
    );
    assert.equal(run.code, 0, run.stdout + run.stderr);
    await files.assertWrittenProof(['42']);
  });

  it('zkraft prove --wtns proves a witness from snarkjs', async () => {
    const { zkey, wtns } = await areaCircuit();
    const run = await callCli(
      files.customArgs('--zkey', files.file('area.zkey', zkey), '--wtns', files.file('area.wtns', wtns)),
    );
    assert.equal(run.code, 0, run.stdout + run.stderr);
    await files.assertWrittenProof(['42']);
  });

  it('zkraft prove rejects a key that has no phase 2 contribution, and --allow-insecure-key turns the error into a warning', async () => {
    const { uncontributedZkey, wasm, input } = await areaCircuit();
    const args = files.proveArgs({
      zkey: files.file('insecure.zkey', uncontributedZkey),
      wasm: files.file('area.wasm', wasm),
      input: files.json('area.json', input),
    });
    const rejected = await callCli(args);
    assert.equal(rejected.code, 2);
    assert.match(rejected.stdout, /--allow-insecure-key/);
    const run = await callCli([...args, '--allow-insecure-key']);
    assert.equal(run.code, 0, run.stdout + run.stderr);
    assert.match(run.stderr, /Warning: .*forge proofs/);
    await files.assertWrittenProof(['42']);
  });

  it('zkraft verify exits with code 3 if the public signals or the proof were altered', async () => {
    const { proof, signals } = files;
    const run = await callCli(
      files.verifyArgs({ public: files.file('other.json', JSON.stringify(['1', signals[1]])) }),
    );
    assert.equal(run.code, 3);
    assert.deepEqual(run.json(), { success: true, valid: false });
    const swapped = await callCli(
      files.verifyArgs({
        proof: files.file('swapped.json', JSON.stringify({ ...proof, pi_a: proof.pi_c, pi_c: proof.pi_a })),
      }),
    );
    assert.equal(swapped.code, 3);
  });

  it('zkraft info lists the local circuit in both JSON and text output', async () => {
    const run = await callCli(['info', ...files.data, '--json']);
    assert.equal(run.code, 0, run.stderr);
    assert.equal((run.json().circuits as unknown[]).length, 1);
    assert.equal(run.stderr, '');
    const text = await zkraft(['info', ...files.data]);
    assert.match(text.stdout, /merkle-4 {2}single-party/);
  });
});

describe('zkraft verify', () => {
  const skip = process.platform !== 'linux' || process.arch !== 'x64';
  it('zkraft verify names the Node option that lets the command run under an address-space limit', { skip }, (t) => {
    const command = [process.execPath, MAIN, 'verify', files.pathOf('out'), '--saved-keys'];
    const runLimited = (options: string) =>
      spawnSync('sh', ['-c', 'ulimit -v 8000000 && exec "$@"', 'sh', ...command], {
        encoding: 'utf8',
        env: { ...process.env, NODE_OPTIONS: options },
      });
    const { stderr, status } = runLimited('');
    if (status === 0) return t.skip('this release of Node adapts to the limit without an option');
    assert.match(stderr, /NODE_OPTIONS=--disable-wasm-trap-handler.*\[out_of_memory\]/);
    const remedied = runLimited('--disable-wasm-trap-handler');
    assert.equal(remedied.status, 0, remedied.stderr);
  });
});

const readBatchFile = (name: string): string => readFileSync(files.pathOf(`batch/${name}`), 'utf8');
const prove = (...flags: string[]) => {
  const tree = ['--leaves', files.pathOf('leaves.txt'), '--depth', '4'];
  return callCli(['prove', ...tree, '--out', files.pathOf('batch'), ...files.data, '--json', ...flags]);
};

interface Line extends ProofClaim {
  readonly leaf_index: number;
  readonly public_signals: readonly string[];
}

function assertProved(lines: readonly Line[], key: VerificationKey, indices: readonly number[], root: unknown): void {
  assert.deepEqual(
    lines.map((line) => line.leaf_index),
    indices,
  );
  for (const { proof, public_signals: signals } of lines) {
    assert.deepEqual(signals, [root, '7']);
    assert.ok(verifyGroth16Reference(key, proof, signals));
  }
}

describe('zkraft prove --indices', () => {
  it('zkraft prove --indices writes one line per requested leaf, in request order', async () => {
    const run = await prove('--indices', '2,0..1,2', '--external-hash', '7');
    assert.equal(run.code, 0, run.stderr);
    const { proved, failed, merkle_root: root } = run.json();
    assert.deepEqual([proved, failed], [4, 0]);
    const lines = readBatchFile('proofs.ndjson')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as Line);
    assertProved(lines, JSON.parse(readBatchFile('verification_key.json')), [2, 0, 1, 2], root);
  });

  it('zkraft prove --bundle writes all proofs and the verification key to one file', async () => {
    const run = await prove('--indices', 'all', '--bundle', '--threads', '0', '--external-hash', '7');
    assert.equal(run.code, 0, run.stderr);
    const bundle = JSON.parse(readBatchFile('proofs.json')) as { proofs: Line[]; verification_key: VerificationKey };
    assertProved(bundle.proofs, bundle.verification_key, [0, 1, 2], run.json().merkle_root);
  });

  it('zkraft prove reports invalid indices, conflicting flags and an expired batch timeout', async () => {
    for (const [flags, code, message] of [
      [['--indices', '0..3'], 'invalid_leaf_index', /3 leaves/],
      [['--indices', '2..1'], 'invalid_leaf_index', /--indices: entry 1 must/],
      [['--indices', '0', '--index', '0'], 'usage', /indices/],
      [['--index', '0', '--data-dir'], 'usage', /--data-dir needs a value/],
      [['--index', '0', '--bundle'], 'usage', /--bundle requires --indices/],
      [['--indices', 'all', '--timeout', '1ms'], 'prover_timeout', /increase --timeout/],
    ] as const) {
      const run = await prove(...flags, '--threads', '0');
      assert.notEqual(run.code, 0);
      const { error } = run.json() as unknown as { error: { code: string; message: string } };
      assert.equal(error.code, code);
      assert.match(error.message, message);
    }
  });
});

describe('zkraft prove --path and --index', () => {
  it('zkraft prove --circuit proves an input of a built-in circuit, and lists the families for any other ID', async () => {
    const args = (circuitId: string) => files.customArgs('--circuit', circuitId, '--input', files.pathOf('input.json'));
    const run = await callCli(args('merkle-4'));
    assert.equal(run.code, 0, run.stdout + run.stderr);
    await files.assertWrittenProof([files.signals[0] as string, '0']);
    assert.match((await callCli(args('merkle-33'))).stdout, /invalid_request.*merkle-append-DEPTH-N/s);
  });

  it('zkraft prove --entries proves that a key is present or absent, as does --path with the output of trees path', async () => {
    await putBuiltInKeys(await putMerkleKeys(files.pathOf('data/artifacts'), []), 'merkle-sparse-4');
    const root = '11606692050559608095702647258508531758259986718515225490151807408482732812453';
    const tree = ['--kind', 'sparse', '--depth', '4', '--entries', files.file('entries.txt', '2,20\n3,30\n')];
    const run = await callCli(files.customArgs(...tree, '--key', '2', '--external-hash', '5'));
    assert.equal(run.code, 0, run.stdout);
    await files.assertWrittenProof([root, '2', '1', '20', '5']);
    await callCli(['trees', 'path', ...tree, '--key', '4', '--out', files.pathOf('absent.json')]);
    await callCli(files.customArgs('--path', files.pathOf('absent.json')));
    await files.assertWrittenProof([root, '4', '0', '0', '0']);
  });

  it('zkraft prove accepts, with --path or --input, the output of zkraft trees path', async () => {
    const path = await callCli([
      'trees',
      'path',
      '--leaves',
      files.pathOf('leaves.txt'),
      '--depth',
      '4',
      '--index',
      '2',
      '--json',
    ]);
    const run = await callCli(files.customArgs('--path', files.file('path.json', path.stdout), '--external-hash', '5'));
    assert.equal(run.code, 0, run.stdout);
    await files.assertWrittenProof([files.input.root, '5']);
    const custom = await callCli(files.proveArgs({ input: files.pathOf('path.json') }));
    assert.equal(custom.code, 0, custom.stdout);
    await files.assertWrittenProof([files.input.root, '0']);
  });
});

describe('zkraft prove --items', () => {
  const jobArgs = (name: string, indices: readonly number[], leaves = files.pathOf('leaves.txt')): string[] => {
    const items = files.file(
      `${name}.csv`,
      `leaf_index,external_hash\n${indices.map((index, i) => `${index},${100 + i}\n`).join('')}`,
    );
    return [
      'prove',
      '--leaves',
      leaves,
      '--depth',
      '4',
      '--items',
      items,
      '--out',
      files.pathOf(name),
      '--threads',
      '1',
      ...files.data,
      '--json',
    ];
  };

  it('a job resumes after SIGKILL, keeps its earlier proofs, and binds each proof to the external hash of its item', async () => {
    const indices = Array.from({ length: scaled(12, 48) }, (_, i) => Math.floor(i / scaled(4, 16)));
    const args = jobArgs('job', indices);
    const results = files.pathOf('job/results.jsonl');
    const readLines = (): string[] =>
      existsSync(results) ? readFileSync(results, 'utf8').split('\n').slice(0, -1) : [];
    const child = start(args, {});
    while (readLines().length === 0 && !child.hasExited) await sleep(5);
    await child.kill();
    // Truncate the results so that some items are unfinished, regardless of when SIGKILL arrived. Then append an
    // incomplete line.
    const kept = readLines().slice(0, indices.length - 8);
    assert.ok(kept.length > 0);
    truncateSync(results, kept.join('\n').length + 1);
    appendFileSync(results, '{"row":');

    const otherTree = jobArgs('job', indices, files.file('other.txt', '1\n2\n3\n'));
    assert.match((await callCli(otherTree)).stdout, /holds a different job.*--restart/);
    const run = await callCli(args);
    assert.equal(run.code, 0, run.stdout);
    assert.deepEqual([run.json().resumed, run.json().proved], [kept.length, indices.length]);
    assert.deepEqual(readLines().slice(0, kept.length), kept);
    const lines = readLines().map((line) => JSON.parse(line) as ProofClaim & { row: number });
    assert.deepEqual(
      lines.map((line) => line.row),
      [...indices.keys()],
    );
    const key = JSON.parse(readFileSync(files.pathOf('job/verification_key.json'), 'utf8'));
    for (const [i, { proof }] of lines.entries()) {
      assert.ok(await snarkjsVerify(key, [`${files.input.root}`, `${100 + i}`], proof), `item ${i}`);
    }

    const before = readFileSync(results, 'utf8');
    files.file('job/proof.json', '{}');
    const restarted = await callCli([...jobArgs('job', [1]), '--restart']);
    assert.deepEqual([restarted.json().proved_now, restarted.json().trusted_setup], [1, 'single-party']);
    assert.equal(readFileSync(files.pathOf('job/previous-1/results.jsonl'), 'utf8'), before);
    assert.match(restarted.stderr, /still holds proof\.json from an earlier command/);
  });

  it('zkraft prove selects leaves by value, and does not quote one that is absent', async () => {
    const args = jobArgs('values', []);
    files.file('values.csv', 'leaf,external_hash\n33,1\n987654,2\n');
    const { stdout } = await callCli(args);
    assert.match(stdout, /line 3: items\[1\]\.leaf is not in --leaves/);
    assert.doesNotMatch(stdout, /987654/);
    files.file('values.csv', 'leaf,external_hash\n33,1\n22,2\n');
    assert.equal((await callCli(args)).json().proved, 2);
    const proveLeaf = (leaf: string) => callCli(args.toSpliced(args.indexOf('--items'), 2, '--leaf', leaf));
    assert.match((await proveLeaf('12')).stdout, /leaf_not_found/);
    assert.equal((await proveLeaf('0x21')).code, 0);
    const rows = jobArgs('row', [], files.file('rows.csv', 'id,tier\n11,1\n22,2\n'));
    const byRow = rows.toSpliced(rows.indexOf('--items'), 2, '--hash-columns', 'id,tier', '--row', '22,2');
    assert.equal((await callCli(byRow)).code, 0);
  });

  it('zkraft prove --items selects the members of a list by the columns that make its leaves', async () => {
    const args = jobArgs('members', [], files.pathOf('members.csv'));
    files.file('members.csv', 'Name,Wallet,Tier\nAda,11,1\nBob,22,2\n');
    const run = (hash: string) => callCli([...args, '--hash-columns', 'Wallet,Tier', '--external-hash', hash]);
    const { proved, merkle_root: root } = (await run('7')).json();
    const [line = ''] = readFileSync(files.pathOf('members/results.jsonl'), 'utf8').split('\n');
    assert.deepEqual([proved, JSON.parse(line).public_signals], [2, [root, '7']]);
    assert.match((await run('8')).stdout, /holds a different job/);
  });

  it('a job that did not record the column of its leaves resumes with it', async () => {
    const args = jobArgs('unrecorded', [1], files.file('wallets.csv', '11\n22\n'));
    assert.equal((await callCli(args)).json().proved_now, 1);
    const resumed = await callCli([...args, '--column', '1']);
    assert.equal(resumed.json().proved_now, 0, resumed.stdout);
  });

  it('zkraft prove --items writes nothing if the last item is out of range or selects a removed leaf', async () => {
    for (const last of [1, 3]) {
      const run = await callCli(jobArgs('invalid', [0, 2, last], files.file('removed.txt', '11\n0\n33\n')));
      assert.equal(run.code, 2);
      assert.match(run.stdout, /items\[2\]\.leaf_index/);
      assert.ok(!existsSync(files.pathOf('invalid')));
    }
  });
});

const R = '21888242871839275222246405745257275088548364400416034343698204186575808495617';

describe('invalid files and arguments', () => {
  it('the CLI rejects invalid files and arguments with a specific error code and exit code, and prints no stack trace', async () => {
    const { input, proof, signals, wasm, zkey } = files;
    const json = (name: string, value: unknown): string => files.file(name, JSON.stringify(value));
    const mutated = zkey.slice();
    mutated.set(new Uint8Array(64).fill(0xff), mutated.length - 4096);
    mkdirSync(files.pathOf('directory'), { recursive: true });
    files.file('huge.json', '[');
    truncateSync(files.pathOf('huge.json'), 80 * 1024 * 1024);
    const merkle = (leaves: string, index = '0', ...more: string[]): string[] => [
      'prove',
      '--leaves',
      leaves,
      '--index',
      index,
      '--out',
      files.pathOf('x'),
      ...files.data,
      '--json',
      '--threads',
      '0',
      ...more,
    ];
    const cases: readonly (readonly [string, string[], string, number])[] = [
      ['a proof that is not JSON', files.verifyArgs({ proof: files.file('p1', 'hello') }), 'file_invalid', 2],
      ['an empty proof file', files.verifyArgs({ proof: files.file('p2', '') }), 'file_invalid', 2],
      ['a missing proof file', files.verifyArgs({ proof: files.pathOf('absent') }), 'file_not_found', 2],
      ['a directory as the proof', files.verifyArgs({ proof: files.pathOf('directory') }), 'file_invalid', 2],
      ['a proof of the wrong type', files.verifyArgs({ proof: json('p3', [1, 2]) }), 'proof_malformed', 2],
      [
        'a proof point that is not on the curve',
        files.verifyArgs({ proof: json('p4', { ...proof, pi_a: ['1', '3', '1'] }) }),
        'proof_malformed',
        2,
      ],
      [
        'a negative coordinate',
        files.verifyArgs({ proof: json('p5', { ...proof, pi_a: ['-1', '2', '1'] }) }),
        'proof_malformed',
        2,
      ],
      [
        'another protocol',
        files.verifyArgs({ proof: json('p6', { ...proof, protocol: 'plonk' }) }),
        'proof_malformed',
        2,
      ],
      ['a huge file', files.verifyArgs({ proof: files.pathOf('huge.json') }), 'file_invalid', 2],
      ['too few signals', files.verifyArgs({ public: json('s1', signals.slice(1)) }), 'public_signals_malformed', 2],
      ['too many signals', files.verifyArgs({ public: json('s2', [...signals, '0']) }), 'public_signals_malformed', 2],
      [
        'a public signal equal to the scalar field modulus',
        files.verifyArgs({ public: json('s3', [R, signals[1]]) }),
        'public_signals_malformed',
        2,
      ],
      ['an unsafe number', files.verifyArgs({ public: json('s4', [1, 2 ** 53]) }), 'public_signals_malformed', 2],
      ['an empty key', files.verifyArgs({ vkey: json('v1', {}) }), 'vkey_invalid', 2],
      ['a proof as the key', files.verifyArgs({ vkey: files.pathOf('out/proof.json') }), 'vkey_invalid', 2],
      ['a zkey that is text', files.proveArgs({ zkey: files.file('z1', 'zkey') }), 'zkey_invalid', 2],
      ['an empty zkey', files.proveArgs({ zkey: files.file('z2', '') }), 'zkey_invalid', 2],
      [
        'a truncated zkey',
        files.proveArgs({ zkey: files.file('z3', zkey.subarray(0, zkey.length >> 1)) }),
        'zkey_invalid',
        2,
      ],
      ['a zkey whose points were changed', files.proveArgs({ zkey: files.file('z4', mutated) }), 'key_refused', 2],
      [
        'a truncated witness calculator',
        files.proveArgs({ wasm: files.file('w1', wasm.subarray(0, wasm.length >> 1)) }),
        'circuit_wasm_invalid',
        2,
      ],
      [
        'a WebAssembly module that is not a witness calculator',
        files.proveArgs({ wasm: files.file('w2', Uint8Array.of(0, 0x61, 0x73, 0x6d, 1, 0, 0, 0)) }),
        'circuit_wasm_invalid',
        2,
      ],
      ['inputs that are a list', files.proveArgs({ input: json('i1', []) }), 'invalid_input', 2],
      ['an unknown input', files.proveArgs({ input: json('i2', { ...input, extra: '1' }) }), 'invalid_input', 2],
      ['a missing input', files.proveArgs({ input: json('i3', { ...input, leaf: undefined }) }), 'invalid_input', 2],
      ['too short an array', files.proveArgs({ input: json('i4', { ...input, siblings: ['0'] }) }), 'invalid_input', 2],
      [
        'an input equal to the scalar field modulus',
        files.proveArgs({ input: json('i5', { ...input, leaf: R }) }),
        'invalid_input',
        2,
      ],
      ['a leaf of zero', files.proveArgs({ input: json('i6', { ...input, leaf: '0' }) }), 'unsatisfied_constraint', 2],
      [
        'a wrong sibling',
        files.proveArgs({ input: json('i7', { ...input, siblings: ['1', '2', '3', '4'] }) }),
        'unsatisfied_constraint',
        2,
      ],
      ['a missing leaves file', merkle(files.pathOf('absent')), 'file_not_found', 2],
      ['a leaf that is not an integer', merkle(json('l1', [1, 2.5])), 'invalid_leaf', 2],
      ['a removed leaf', merkle(json('l2', ['1', '0']), '1'), 'invalid_leaf', 2],
      ['a leaf equal to the scalar field modulus', merkle(json('l3', [R])), 'invalid_leaf', 2],
      ['no leaves', merkle(json('l4', [])), 'invalid_leaves', 2],
      ['an index beyond the leaves', merkle(json('l6', ['1']), '1'), 'invalid_leaf_index', 2],
      ['a depth that is too small', merkle(json('l7', ['1', '2', '3']), '0', '--depth', '1'), 'invalid_depth', 2],
      ['a depth of 33', merkle(files.pathOf('l6'), '0', '--depth', '33'), 'invalid_depth', 2],
      [
        'an external hash equal to the scalar field modulus',
        merkle(files.pathOf('l6'), '0', '--external-hash', R),
        'invalid_external_hash',
        2,
      ],
      ['a backend that cannot run', [...files.proveArgs(), '--backend', 'webgpu'], 'backend_unavailable', 4],
      ['a malformed timeout', [...files.proveArgs(), '--timeout', 'soon'], 'invalid_request', 2],
      ['an unknown flag', ['prove', '--jsno', '--json'], 'usage', 2],
      ['--wtns with --input', [...files.proveArgs(), '--wtns', 'unused'], 'usage', 2],
      [
        '--external-hash with --zkey',
        files.customArgs('--zkey', 'z', '--wtns', 'w', '--external-hash', '1'),
        'usage',
        2,
      ],
      ['--wtns without --zkey', files.customArgs('--wtns', 'unused'), 'usage', 2],
      [
        'a witness that is text',
        files.customArgs('--zkey', files.pathOf('c.zkey'), '--wtns', files.file('t1', 'wtns')),
        'wtns_invalid',
        2,
      ],
      ['no command', ['--json'], 'usage', 2],
      [
        'an unreachable gateway',
        [
          'submit',
          '--url',
          'http://127.0.0.1:1',
          '--leaves',
          files.pathOf('l6'),
          '--index',
          '0',
          '--timeout',
          '1s',
          '--json',
        ],
        'gateway_unavailable',
        4,
      ],
    ];
    const mismatches: string[] = [];
    for (const [description, args, code, exit] of cases) {
      const run = await callCli(args);
      const got = /"code":"([a-z0-9_]+)"/.exec(run.stdout)?.[1];
      if (got !== code || run.code !== exit || /\bat .*\.js:\d+/.test(run.stderr)) {
        mismatches.push(
          `${description}: expected ${code} and exit ${exit}, got ${got} and ${run.code}\n${run.stdout}${run.stderr}`,
        );
      }
    }
    assert.deepEqual(mismatches, []);
    assert.ok(cases.length >= 40);
  });
});
