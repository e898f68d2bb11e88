/**
 * Checks the rule for output files (docs/reference/commands.md) with every command that has an output flag. Rare kinds of
 * file are tested in common/outputs.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import {
  chmodSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { commandPaths, helpText, optionsOf } from '../../scripts/docs/commands.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { callCli, MAIN, succeeded } from '../support/cli.ts';
import { BENIGN_INPUT, hostileCircuit } from '../support/hostile-calculators.ts';
import { putBuiltInKeys, putMerkleKeys } from '../support/shared-keys.ts';
import { closeSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { devNetwork } from './dev-network.ts';

/** A flag is an output if it has one of these names, or if its description says so. */
const OUTPUT_NAME = /^--(out|output|html)\b/;
const OUTPUT_DESCRIPTION =
  /^\s*\S+\s+((Also )?(write|save)|Output (file|directory)|New |Backup directory \(|Directory for the CA).*\[string\]/is;

interface Case {
  /** The arguments after the command's name, without the output flag. */
  readonly args: string;
  /** For a directory, the file to examine. */
  readonly file?: string;
  /** What the output contains. Without it, only the refusals are tested, because a complete run is expensive. */
  readonly shape?: RegExp;
  /** What a second run does with the output. It resumes one that it `keeps`. */
  readonly again?: 'replaces' | 'refuses' | 'keeps';
  readonly isPrivate?: boolean;
}

const LOCAL = '--data-dir network --threads 0';
const TREE = '--leaves leaves.txt --depth 4 --threads 0';
const JSON_OBJECT = /^\{\n( .*\n)+\}\n$/;
const CHAIN = /^(\{.*"link".*\}\n)+$/;
const NEW_KEY = { shape: /^zkey/, again: 'refuses' } as const;
const REPLACED = { shape: JSON_OBJECT, again: 'replaces' } as const;
const JOB = { file: 'results.jsonl', shape: /^\{"row":0,.*\n$/, again: 'keeps', isPrivate: true } as const;
const BENCH = '--measures hash --sizes 2 --runs 1';

/** The forms of each command, by its name and output flag. */
const CASES: Readonly<Record<string, readonly Case[]>> = {
  'submit --out': [
    { args: '--tree members --index 0', file: 'TASK/proof.json', ...REPLACED },
    { args: '--tree members --items items.csv', ...JOB },
  ],
  'tasks export --out': [
    { args: '', shape: /^(\{"task_id".*"proof".*\}\n)+$/, again: 'refuses', isPrivate: true },
    // Decoding standard output drops the byte order mark, whereas a file is read as bytes.
    { args: '--format csv', shape: /^(\xef\xbb\xbf)?task_id,status,/, again: 'refuses', isPrivate: true },
  ],
  'circuits export --out': [
    { args: 'product', file: 'circuit.zkey', shape: /^zkey/, again: 'replaces' },
    { args: 'product --sample-input input.json', file: 'sample_input.json', ...REPLACED, isPrivate: true },
  ],
  'trees prove --out': [
    { args: `--depth 1 --append one.txt ${LOCAL}`, shape: CHAIN, again: 'replaces' },
    { args: 'small --from 0', shape: CHAIN, again: 'replaces' },
  ],
  'trees verify --out': [{ args: '--depth 1 --chain chain.jsonl --data-dir network', ...REPLACED }],
  'trees root --out': [
    { args: TREE, ...REPLACED },
    { args: 'members', ...REPLACED },
  ],
  'trees path --out': [
    { args: `${TREE} --index 1`, ...REPLACED, isPrivate: true },
    { args: '--entries entries.csv --key 3 --threads 0', ...REPLACED, isPrivate: true },
    { args: 'members --index 1', ...REPLACED, isPrivate: true },
  ],
  'trees lookup --out': [
    { args: 'members --leaf 11', ...REPLACED, isPrivate: true },
    { args: 'map --key 3', ...REPLACED, isPrivate: true },
  ],
  'trees export --out': [
    { args: 'members', shape: /^11\n22\n$/, again: 'replaces', isPrivate: true },
    { args: 'map', shape: /^1,2\n$/, again: 'replaces', isPrivate: true },
  ],
  'trees export --blocks': [{ args: 'members --yes', file: 'head.json', shape: /"root"/, again: 'keeps' }],
  'setup --out': [
    { args: '--r1cs circuit.r1cs', file: 'verification_key.json', shape: JSON_OBJECT, again: 'refuses' },
    { args: '--circom square.circom', file: 'circuit.r1cs' },
    { args: '--fold circuit.zkey --r1cs circuit.r1cs --threads 0', ...NEW_KEY },
  ],
  'ceremony init --out': [{ args: '--r1cs circuit.r1cs --ptau pot.ptau --threads 0', ...NEW_KEY }],
  'ceremony contribute --out': [{ args: 'initial.zkey --threads 0', ...NEW_KEY }],
  'ceremony beacon --out': [{ args: 'initial.zkey --hash 0012 --iterations-exp 10 --threads 0', ...NEW_KEY }],
  'prove --out': [
    { args: `--zkey circuit.zkey --wasm circuit.wasm --input input.json ${LOCAL}`, file: 'proof.json', ...REPLACED },
    {
      args: `${TREE} --data-dir network --indices 0`,
      file: 'proofs.ndjson',
      shape: /^\{"leaf_index":0,.*\n$/,
      again: 'replaces',
    },
    {
      args: `${TREE} --data-dir network --indices 0 --bundle`,
      file: 'proofs.json',
      shape: /^\{"circuit_id"/,
      again: 'replaces',
    },
    { args: `${TREE} --data-dir network --items items.csv`, ...JOB },
  ],
  'bench circuits --out': [{ args: '' }],
  'bench circuits --html': [{ args: '' }],
  'bench worker --out': [{ args: '' }],
  'bench worker --html': [{ args: '' }],
  'bench cluster --out': [{ args: '' }],
  'bench cluster --html': [{ args: '' }],
  'bench trees --out': [{ args: BENCH, shape: JSON_OBJECT, again: 'refuses' }],
  'bench trees --html': [{ args: BENCH }],
  'bench circuits --markdown': [{ args: '' }],
  'bench worker --markdown': [{ args: '' }],
  'bench cluster --markdown': [{ args: '' }],
  'bench trees --markdown': [{ args: BENCH }],
  'bench compare --out': [{ args: 'report.json report.json', shape: JSON_OBJECT, again: 'refuses' }],
  'bench compare --html': [{ args: 'report.json report.json' }],
  'bench compare --markdown': [{ args: 'report.json report.json', shape: /^### zkraft bench/, again: 'refuses' }],
  'bench page --out': [{ args: '', file: 'index.html' }],
  'cluster init --out': [
    {
      args: '--hosts a --database-url postgres://db/zkraft',
      file: 'operator/api-key',
      shape: /^zkr_/,
      again: 'keeps',
      isPrivate: true,
    },
    { args: '--hosts a --database-url postgres://db/zkraft', file: 'a/settings.yaml' },
    { args: '--containers', file: 'api-key', shape: /^zkr_/, again: 'keeps', isPrivate: true },
  ],
  // An invitation needs a cluster, so local-networks.ts checks the token's file.
  'admin workers invite --out': [{ args: '' }],
  'admin encryption --out': [{ args: 'generate', shape: /^[0-9a-f]{64}\n$/, again: 'refuses', isPrivate: true }],
  'admin certs init --dir': [{ args: '', file: 'ca.key', shape: /PRIVATE KEY/, again: 'refuses', isPrivate: true }],
  'admin certs issue --dir': [{ args: 'node', file: 'node.crt' }],
  'admin backup --to': [{ args: '', file: 'manifest.json' }],
};

it('every output flag has a case', async () => {
  const flags: string[] = [];
  for (const words of await commandPaths()) {
    for (const { name, text } of optionsOf(await helpText([...words, '--help-all']))) {
      if (OUTPUT_NAME.test(name) || OUTPUT_DESCRIPTION.test(text)) flags.push([...words, name].join(' '));
    }
  }
  assert.deepEqual(flags.sort(), Object.keys(CASES).sort());
});

const { dir, file, startNetwork, stopNetwork } = devNetwork('outputs');
const MINE = 'address,amount\n0x01,100\n';
let env: NodeJS.ProcessEnv;
let taskId: string;
let directories = 0;

const wordsOf = (line: string): string[] => line.split(' ').filter(Boolean);
const call = (line: string) => callCli(wordsOf(line), env, dir);

function newDirectory(): string {
  const path = join(dir, `case-${directories++}`);
  mkdirSync(path);
  return path;
}

/** Returns the name and the contents or target of every file below `root`. */
const contentsOf = (root: string): string[] =>
  readdirSync(root, { recursive: true, encoding: 'utf8' })
    .filter((name) => !lstatSync(join(root, name)).isDirectory())
    .sort()
    .map((name) => {
      const path = join(root, name);
      return `${name} ${lstatSync(path).isFile() ? sha256Hex(readFileSync(path)) : readlinkSync(path)}`;
    });

/** Runs Node in bash, where `script` refers to it as "$@", and returns what it prints. */
const inShell = (script: string, args: readonly string[]): Promise<{ stdout: string; stderr: string }> =>
  promisify(execFile)('bash', ['-c', script, 'bash', process.execPath, ...args], {
    cwd: dir,
    env: { ...process.env, ...env, XDG_CONFIG_HOME: '/nonexistent' },
  }).catch((failure) => failure);

/** No byte can be written to a file under this limit, as on a full disk. */
const ON_FULL_DISK = 'ulimit -f 0; exec "$@"';

/** Checks that a command refuses a file of the user's, a link to it and a link to nothing, and changes nothing. */
async function checkRefusals(root: string, path: string, run: () => Promise<string>): Promise<void> {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(join(root, 'mine.csv'), MINE);
  for (const target of [undefined, 'mine.csv', 'missing']) {
    if (target === undefined) writeFileSync(path, MINE);
    else symlinkSync(join(root, target), path);
    const contents = contentsOf(root);
    assert.match(await run(), /\[file_exists\]/, target);
    assert.deepEqual(contentsOf(root), contents, target);
    rmSync(path);
  }
}

describe('output files', () => {
  before(async () => {
    const circuit = await hostileCircuit('honest');
    for (const name of ['zkey', 'wasm', 'r1cs'] as const) file(`circuit.${name}`, circuit[name]);
    file(
      'square.circom',
      'pragma circom 2.0.0; template T() { signal input a; signal output b <== a * a; } component main = T();',
    );
    file('input.json', JSON.stringify(BENIGN_INPUT));
    file('pot.ptau', await smallPtau(4));
    file('leaves.txt', '11\n22\n');
    file('report.json', readFileSync(join(PACKAGE_ROOT, 'test/bench/data/report-1.json')));
    file('one.txt', '5\n');
    file('entries.csv', '1,2\n');
    file('items.csv', 'leaf_index,external_hash\n0,1\n');
    await putBuiltInKeys(await putMerkleKeys(join(dir, 'network/artifacts'), []), 'merkle-append-1-1');
    const { network, databaseUrl } = await startNetwork([4]);
    env = { ZKRAFT_URL: network.gatewayUrl, DATABASE_URL: databaseUrl };
    for (const line of [
      'circuits add product --zkey circuit.zkey --wasm circuit.wasm',
      'setup --circuit merkle-append-1-1 --publish --data-dir network',
      'trees import members --depth 4 --leaves leaves.txt',
      'trees create small --depth 1 --public-leaves',
      'trees import small --leaves one.txt',
      'trees import map --kind sparse --entries entries.csv',
      `trees prove --depth 1 --append one.txt ${LOCAL} --out chain.jsonl`,
      'ceremony init --r1cs circuit.r1cs --ptau pot.ptau --threads 0 --out initial.zkey',
    ]) {
      succeeded(await call(line));
    }
    taskId = JSON.parse(succeeded(await call('submit --tree members --index 0 --json')).stdout).tasks[0].task_id;
  });
  after(async () => {
    await stopNetwork();
    await closeSnarkjs();
  });

  for (const [name, cases] of Object.entries(CASES)) {
    for (const { args, file, shape, again, isPrivate } of cases) {
      const command = name.replace(' --', ` ${args} --`);
      it(`${wordsOf(command).join(' ')} follows the rule${file ? ` for ${file}` : ''}`, async () => {
        const root = newDirectory();
        const out = join(root, 'out');
        const path = join(out, file?.replace('TASK', taskId) ?? '');
        const run = () => call(`${command} ${out}`);
        if (name === 'admin certs issue --dir') succeeded(await call(`admin certs init --dir ${out}`));
        await checkRefusals(root, path, async () => {
          const { code, stderr } = await run();
          assert.equal(code, 2, stderr);
          return stderr;
        });
        if (shape === undefined) return;

        const checkResult = (): void => {
          assert.match(readFileSync(path, 'latin1'), shape);
          if (isPrivate) assert.equal(statSync(path).mode & 0o777, 0o600);
          assert.doesNotMatch(contentsOf(root).join('\n'), /\.(tmp|partial|lock)\b/);
        };
        rmSync(out, { recursive: true, force: true });
        if (file === undefined) {
          assert.match(succeeded(await call(`${command} /dev/stdout`)).stdout, shape);
          writeFileSync(path, '', { mode: 0o644 });
        }
        succeeded(await run());
        checkResult();

        const contents = contentsOf(root);
        if (again === 'replaces') {
          const { stderr } = await inShell(ON_FULL_DISK, [MAIN, ...wordsOf(command), out]);
          assert.match(stderr, new RegExp(`${out}.*\\[disk_full\\]`));
          // A failed export keeps its partial file on purpose, so that the next run can continue it.
          assert.deepEqual(
            contentsOf(root).filter((line) => !line.includes('.partial')),
            contents,
          );
          chmodSync(path, 0o644);
        }
        const { ino } = statSync(path);
        const second = await run();
        if (again === 'refuses') assert.match(second.stderr, /\[(file_exists|already_set_up)\]/);
        else succeeded(second);
        if (again === 'replaces') assert.notEqual(statSync(path).ino, ino);
        else
          assert.ok(contentsOf(root).includes(contents.find((line) => path.endsWith(`/${line.split(' ')[0]}`)) ?? ''));
        checkResult();
      });
    }
  }

  it('an output of one kind does not replace that of another', async () => {
    const kinds = [`trees root ${TREE}`, `trees path ${TREE} --index 1`, 'trees export members', 'trees export map'];
    kinds.push('trees prove small --from 0', 'trees verify --depth 1 --chain chain.jsonl --data-dir network');
    for (const first of kinds) {
      const out = join(newDirectory(), 'out');
      succeeded(await call(`${first} --out ${out}`));
      for (const second of kinds.filter((kind) => kind !== first))
        assert.match((await call(`${second} --out ${out}`)).stderr, /\[file_exists\]/, `${second} after ${first}`);
    }
  });

  it('the shell can send an output to a pipe, a process or the end of a file', async () => {
    const { stdout, stderr } = await inShell(
      `set -e; "$@" /dev/stdout | cat; "$@" >(cat) --json > /dev/null; "$@" /dev/null > /dev/null
       echo first > log; "$@" /dev/stdout >> log; { "$@" /dev/stdout; echo last; } > new; cat log new; ls -l log`,
      [MAIN, ...wordsOf('trees export members --out')],
    );
    assert.match(stdout, /^11\n22\n11\n22\nfirst\n11\n22\n11\n22\nlast\n-rw------- /, stderr);
  });

  it('a descriptor is an output only if the shell has opened it for writing', {
    skip: process.platform !== 'linux',
  }, async () => {
    // Without a redirection, these numbers are Node's own event queues and both ends of its own pipes.
    const { stdout, stderr } = await inShell(
      `"$@" /dev/fd/4 4>&1 > /dev/null | cat; "$@" /dev/fd/4 4< /dev/null; echo $?
       for n in 3 4 5 6 7; do "$@" /dev/fd/$n; echo $?; done`,
      [MAIN, ...wordsOf('trees export members --out')],
    );
    assert.equal(stdout, `11\n22\n${'2\n'.repeat(6)}`, stderr);
  });

  it('/dev/stdin does not make an input file an output', async () => {
    const input = join(dir, file('input.csv', MINE));
    const { stderr } = await inShell('"$@" < input.csv', [MAIN, ...wordsOf(`trees root ${TREE} --out /dev/stdin`)]);
    assert.match(stderr, /\[file_exists\]/);
    assert.equal(readFileSync(input, 'utf8'), MINE);
  });

  for (const [args, shape] of [
    ['groth16 fullprove input.json circuit.wasm circuit.zkey OUT /dev/null', /"pi_a"/],
    ['groth16 fullprove input.json circuit.wasm circuit.zkey /dev/null OUT', /"42"/],
    ['groth16 setup circuit.r1cs pot.ptau OUT', /^zkey/],
    ['zkey contribute initial.zkey OUT -e=text', /^zkey/],
    ['zkey beacon initial.zkey OUT 0012 10', /^zkey/],
    ['zkey export solidityverifier circuit.zkey OUT', /function verifyProof\(.*\) external /],
  ] as const) {
    it(`the drop-in's command ${args} follows the rule`, async () => {
      const root = newDirectory();
      const out = join(root, 'out');
      const words = [join(PACKAGE_ROOT, 'dist/src/prover/drop-in/command.js'), ...wordsOf(args.replace('OUT', out))];
      const run = async (script = '"$@"') => (await inShell(`(${script}); echo $?`, words)).stdout;
      await checkRefusals(root, out, run);
      for (const _ of [1, 2]) assert.match(await run(), /^0\n$/m);
      assert.match(readFileSync(out, 'latin1'), shape);
      const contents = contentsOf(root);
      assert.match(await run(ON_FULL_DISK), /\[disk_full\]\n1\n$/);
      assert.deepEqual(contentsOf(root), contents);
    });
  }
});
