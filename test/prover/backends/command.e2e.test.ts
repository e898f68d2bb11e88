/** Tests the `command` backend with the snarkjs CLI, and with a program that misbehaves. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, it } from 'node:test';
import { snarkjsCli } from '../../../bench/prover/snarkjs-curve.ts';
import { readLocalWorker } from '../../../src/cli/shared/network/local-worker.ts';
import {
  encodeJoinToken,
  isProcessAlive,
  PACKAGE_ROOT,
  sha256Hex,
  tryReadFile,
  type ZkraftError,
} from '../../../src/common/index.ts';
import { type CircuitArtifacts, circuitFromFiles, createProver, type Prover } from '../../../src/prover/index.ts';
import { areaCircuit } from '../../support/area-circuit.ts';
import { start, zkraft } from '../../support/cli.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, cachedSetup } from '../../support/compiled-circuits.ts';
import { send } from '../../support/network/process.ts';
import { until } from '../../support/polling.ts';
import { closeSnarkjs, snarkjsProve, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const [dir, scratch] = [temporaryDirectory('command'), temporaryDirectory('command-scratch')];
const [zkey, wasm, input, plan] = ['c.zkey', 'c.wasm', 'input.json', 'plan'].map((name) => join(dir, name)) as [
  string,
  string,
  string,
  string,
];
const SNARKJS = [process.execPath, snarkjsCli(), 'groth16', 'prove', '{zkey}', '{wtns}', '{proof}', '{public}'];
const SCRIPTED = [
  process.execPath,
  join(PACKAGE_ROOT, 'test/support/external-prover.mjs'),
  plan,
  '{zkey}',
  '{wtns}',
  '{proof}',
  '--public={public}',
  '$HOME; *',
];

let area: Awaited<ReturnType<typeof areaCircuit>>;
let circuit: CircuitArtifacts;
let prover: Prover;
/** The files of a valid proof of `area.input`. */
let valid: { proof: string; public: string };

const setPlan = (value: object) => writeFileSync(plan, JSON.stringify(value));
const runs = () =>
  (tryReadFile(`${plan}.log`) ?? '')
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line));
const scripted = () => createProver({ backend: 'command', command: SCRIPTED, threads: 1, queueMax: 1, cacheDir: dir });
const witnesses = () => readdirSync(scratch).filter((name) => existsSync(join(scratch, name, 'witness.wtns')));
const proveArgs = (command: readonly string[]) => [
  ...['prove', '--zkey', zkey, '--wasm', wasm, '--input', input, '--out', join(dir, 'out'), '--threads', '1', '--json'],
  ...['--zkp-command', JSON.stringify(command), '--data-dir', join(dir, 'data')],
];

before(async () => {
  area = await areaCircuit();
  writeFileSync(zkey, area.zkey);
  writeFileSync(wasm, area.wasm);
  writeFileSync(input, JSON.stringify(area.input));
  circuit = await circuitFromFiles({ zkey, wasm });
  valid = { proof: JSON.stringify((await snarkjsProve(area.zkey, area.wtns)).proof), public: '["42"]' };
  Object.assign(process.env, {
    TMPDIR: scratch,
    AWS_SECRET_ACCESS_KEY: 'a secret of the worker',
    CUDA_VISIBLE_DEVICES: '1',
  });
  prover = await scripted();
});
after(() => Promise.all([prover.close(), closeSnarkjs()]));

/** Checks that no file and no process of a proof remains. */
async function assertClean(): Promise<void> {
  assert.deepEqual(readdirSync(scratch), []);
  await until(() => !runs().some(({ pids }) => pids.some(isProcessAlive)));
}
afterEach(() => assertClean().finally(() => rmSync(`${plan}.log`, { force: true })));

it('the program gets a private witness, the path of the key, literal arguments and no secrets [mutant:command-inherits-secrets]', async () => {
  setPlan(valid);
  const { proof, publicSignals, backend } = await prover.prove(circuit, area.input);
  assert.deepEqual([proof, publicSignals, backend], [JSON.parse(valid.proof), ['42'], 'command']);
  const [{ pids: _, env, ...seen }] = runs();
  const witness = Buffer.from(area.wtns).toString('hex');
  const key = join(realpathSync(dir), 'standard-keys', `${sha256Hex(area.zkey)}.zkey`);
  assert.deepEqual(seen, { modes: [0o700, 0o600], zkey: key, witness, literal: '$HOME; *' });
  assert.ok(env.includes('CUDA_VISIBLE_DEVICES') && !env.includes('AWS_SECRET_ACCESS_KEY'), env.join());
});

it("rapidsnark's NUL padding and its null for no public signals are accepted", async () => {
  const compiled = await cachedCompile({
    text: 'pragma circom 2.1.6; template Main() { signal input a; a * a === a; } component main = Main();',
  });
  const closed = await circuitFromFiles({ zkey: (await cachedSetup(compiled.r1cs)).zkey, wasm: compiled.wasm });
  await using reference = await createProver({ threads: 0 });
  const { curve: _, ...proof } = (await reference.prove(closed, { a: 1 })).proof;
  setPlan({ proof: `${JSON.stringify(proof)}\0\0\0`, public: 'null\0\0' });
  assert.deepEqual((await prover.prove(closed, { a: 1 })).publicSignals, []);
});

it('a failure with a supplied witness names both causes, unless no witness could explain it', async () => {
  const proof = JSON.parse(valid.proof);
  const either = 'witness_or_prover_failed';
  for (const [change, code, message] of [
    [{ proof: JSON.stringify({ ...proof, pi_a: proof.pi_c }) }, either, /invalid proof/],
    [{ exitCode: 3 }, either, /code 3 \(program .+, circuit .+, key .+\.zkey\)\. Either the witness .* or the program/],
    [{ proof: undefined }, either, /did not write/],
    [{ exitCode: 127 }, 'external_prover_failed', /shared library/],
    [{ signal: 'SIGKILL' }, 'external_prover_failed', /SIGKILL.*out of memory/],
  ] as const) {
    setPlan({ ...valid, ...change });
    await assert.rejects(prover.proveWitness(circuit, area.wtns), isCodedError(code, message));
  }
});

it('a wrong result or a failure is an error that quotes no output of the program [mutant:command-signals-unchecked]', async () => {
  const proof = JSON.parse(valid.proof);
  for (const [change, code, message] of [
    [{ proof: JSON.stringify({ ...proof, pi_a: proof.pi_c }) }, 'external_prover_failed', /invalid proof/],
    [{ public: '["43"]' }, 'external_prover_failed', /other public signals/],
    [{ exitCode: 3 }, 'external_prover_failed', /exited with code 3/],
    [{ proof: undefined }, 'external_prover_failed', /did not write \{proof\}/],
    [{ proof: 'secret' }, 'external_prover_failed', /\{proof\} that is not valid/],
    [{ public: '["secret"]' }, 'external_prover_failed', /\{public\} that is not valid/],
    [{ public: valid.public.padEnd(2 ** 23 + 1) }, 'external_prover_failed', /more than 8388608 bytes/],
  ] as const) {
    setPlan({ ...valid, ...change });
    await assert.rejects(prover.prove(circuit, area.input), (error: Error) => {
      assert.doesNotMatch(`${error.stack} ${error.cause}`, /secret/);
      const { reason } = (error as ZkraftError).details;
      assert.equal(reason, message.test('invalid proof') ? 'invalid_proof' : undefined);
      return isCodedError(code, message)(error);
    });
    await assertClean();
  }
  setPlan(valid);
  // The program's result is a valid proof, but of another statement.
  await assert.rejects(
    prover.prove(circuit, { w: 6, h: 8 }),
    isCodedError('external_prover_failed', /other public signals/),
  );
  await assert.rejects(prover.prove(circuit, { w: 6 }), isCodedError('invalid_input'));
});

it('one program runs per thread, while one witness waits, and a cancellation ends it and its children [mutant:commands-unbounded]', async () => {
  setPlan({ hangs: true });
  const [cancel, skip] = [new AbortController(), new AbortController()];
  const first = prover.prove(circuit, area.input, { signal: cancel.signal });
  await until(() => runs().length === 1);
  setPlan(valid);
  const second = prover.prove(circuit, area.input, { signal: skip.signal });
  await until(() => witnesses().length === 2);
  const third = prover.prove(circuit, area.input);
  await assert.rejects(prover.prove(circuit, area.input), isCodedError('overloaded'));
  assert.deepEqual([readdirSync(scratch).length, runs().length, prover.slots], [2, 1, 2]);
  // The cancelled proof must leave the queue without taking the place of the running program.
  skip.abort();
  await assert.rejects(second, isCodedError('prover_aborted'));
  await until(() => witnesses().length === 2 && prover.usage.waiting === 0);
  assert.equal(runs().length, 1);
  cancel.abort();
  await assert.rejects(first, isCodedError('prover_aborted'));
  assert.deepEqual((await third).publicSignals, ['42']);
});

it('a batch computes the next witness while the program runs, and ends both when it is cancelled or left', async () => {
  setPlan({ hangs: true });
  const [cancel, started] = [new AbortController(), new Set<number>()];
  const options = { signal: cancel.signal, onItemStart: (position: number) => void started.add(position) };
  const first = prover.proveBatch(circuit, Array(5).fill(area.input), options).next();
  await until(() => runs().length === 1 && witnesses().length === 2);
  cancel.abort();
  await assert.rejects(first, isCodedError('prover_aborted'));
  assert.deepEqual([[...started], runs().length], [[0, 1], 1]);
  await assertClean();

  setPlan(valid);
  const seen: string[] = [];
  for await (const item of prover.proveBatch(circuit, [area.input, { w: 6 }, area.input, area.input, area.input])) {
    seen.push(`${item.position} ${'error' in item ? item.error.code : item.result.publicSignals}`);
    if (item.position === 2) break;
  }
  assert.deepEqual(seen, ['0 42', '1 invalid_input', '2 42']);
});

it('a timeout and close() end the program', async (t) => {
  setPlan({ hangs: true });
  const timers = t.mock.method(globalThis, 'setTimeout');
  const slow = prover.prove(circuit, area.input, { timeoutMs: 777_777 });
  await until(() => runs().length === 1);
  timers.mock.calls.find(({ arguments: [, ms] }) => ms === 777_777)?.arguments[0]?.();
  await assert.rejects(slow, isCodedError('prover_timeout'));
  await assertClean();

  const closing = await scripted();
  const rejected = assert.rejects(closing.prove(circuit, area.input), isCodedError('shutting_down'));
  await until(() => runs().length === 2);
  await closing.close();
  assert.deepEqual(readdirSync(scratch), []);
  await rejected;
});

it('the next start removes the witness of a killed process, but not that of a running one', async () => {
  setPlan({ hangs: true });
  const cli = start([...proveArgs(SCRIPTED), '--backend', 'command']);
  await until(() => runs().length === 1);
  await (await scripted()).close();
  await cli.kill();
  send(-runs()[0].pids[0], 'SIGKILL');
  assert.ok(readdirSync(scratch, { recursive: true }).some((path) => path.includes('witness.wtns')));
  await (await scripted()).close();
});

it('a signal that the application does not handle ends the program and removes the witness', async () => {
  setPlan({ hangs: true });
  const script = join(dir, 'application.cjs');
  writeFileSync(
    script,
    `const { circuitFromFiles, createProver } = require(${JSON.stringify(join(PACKAGE_ROOT, 'dist/bundles/prover.cjs'))});
    const [files, command, input] = ${JSON.stringify([{ zkey, wasm }, SCRIPTED, area.input])};
    process.once('SIGTERM', () => setTimeout(() => process.exit(require('node:fs').readdirSync(process.env.TMPDIR).length)));
    createProver({ backend: 'command', command, threads: 0 }).then(async (prover) => prover.prove(await circuitFromFiles(files), input));`,
  );
  for (const [i, signal] of (['SIGINT', 'SIGHUP', 'SIGTERM'] as const).entries()) {
    const application = spawn(process.execPath, [script]);
    await until(() => runs().length === i + 1);
    application.kill(signal);
    // The application's own handler still finds the directories of the key and of the proof.
    assert.deepEqual(await once(application, 'exit'), signal === 'SIGTERM' ? [2, null] : [null, signal]);
    await assertClean();
  }
});

it('a worker does not join if its program cannot prove, and its log and status show the end of the output', async () => {
  const flags = ['--data-dir', join(dir, 'worker'), '--zkp-backend', 'command', '--worker-concurrency', '1'];
  setPlan(valid);
  const token = { secret: 'a'.repeat(43), caFingerprint: '0'.repeat(64), addresses: ['127.0.0.1:1'], serverNames: [] };
  const run = await zkraft([
    'worker',
    ...flags,
    '--join',
    encodeJoinToken(token),
    '--zkp-command',
    JSON.stringify(SCRIPTED),
  ]);
  assert.equal(run.code, 4);
  assert.match(run.stderr, /test proof failed: the program of zkp.command wrote other public signals/);
  assert.match(run.stderr, /output ended with:\\n +\| .*secret secret/);
  assert.ok(run.stderr.length < 4_096);
  const { reason } = await readLocalWorker(join(dir, 'worker'), new AbortController().signal);
  assert.match(reason ?? '', /exited at .*test proof failed.*secret/s);
});

it('a missing program or placeholder is an error at start-up', async () => {
  for (const [command, message] of [
    [[], /is not set/],
    [SNARKJS.slice(0, -1), /no argument with \{public\}/],
    [['no-such-prover', ...SNARKJS.slice(1)], /no-such-prover, which is not an executable/],
    [[dir, ...SNARKJS.slice(1)], /not an executable/],
  ] as const) {
    await assert.rejects(
      createProver({ backend: 'command', command, threads: 0 }),
      isCodedError('backend_unavailable', message),
    );
  }
});

it('zkraft prove takes the backend from the settings, and proves with the snarkjs CLI', async () => {
  const run = await zkraft(proveArgs(['env', 'A=1', ...SNARKJS]), { ZKRAFT_ZKP_BACKEND: 'command' });
  assert.deepEqual([run.code, run.json().backend], [0, 'command'], run.stdout);
  const proof = JSON.parse(readFileSync(join(dir, 'out', 'proof.json'), 'utf8'));
  assert.ok(await snarkjsVerify(area.verificationKey, ['42'], proof));
});
