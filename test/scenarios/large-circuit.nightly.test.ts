/**
 * Generates a key with a domain of 2^22, and proves with it on a network with the default settings.
 *
 * The test needs 12 GB of memory and 15 GB of temporary disk space. The circuit and its key take 3 GB in the cache.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, it, type TestContext } from 'node:test';
import { denseSource, element } from '../../bench/circuits/fixtures.ts';
import { childrenOf, usageOf } from '../../bench/cluster/usage.ts';
import { createClient } from '../../src/client/index.ts';
import { openZkey } from '../../src/prover/formats/index.ts';
import { compileCircuit } from '../../src/prover/internal.ts';
import { openFile } from '../../src/prover/node/index.ts';
import { BENCH_CACHE } from '../support/bench-circuits.ts';
import { start, startDev } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';
import { closeSnarkjs, loadSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';

const BITS = 22;
const TIMEOUT_MS = 2 * 3_600_000;
const CACHE = join(BENCH_CACHE, `development-key-${BITS}`);
const [r1cs, wasm, keys] = [join(CACHE, 'circuit.r1cs'), join(CACHE, 'circuit.wasm'), join(CACHE, 'keys')];

after(closeSnarkjs);

it(`a development key with a domain of 2^${BITS} is registered and proved through a network, and snarkjs verifies the proof`, async (t) => {
  if (!existsSync(keys)) await generateKey(t);
  const zkey = join(keys, 'circuit.zkey');
  const { header, file } = openZkey(openFile(zkey, 'zkey'));
  assert.equal(header.domainSize, 2 ** BITS);
  assert.ok(file.length > 2 ** 31, 'the key must be too large for readFile');

  const directory = await mkdtemp(join(tmpdir(), 'zkraft-large-circuit-'));
  const dev = await startDev(join(directory, 'data'), [], [4]);
  t.after(() => dev.stop().finally(() => rm(directory, { recursive: true, force: true })));
  const sample = join(directory, 'sample.json');
  await writeFile(sample, JSON.stringify({ in: `${element('sample')}` }));
  const files = ['--zkey', zkey, '--wasm', wasm, '--r1cs', r1cs, '--sample-input', sample];
  const add = start(['circuits', 'add', 'large', ...files, '--url', dev.gatewayUrl]);
  await measured(t, 'registration', dev, succeeds(add));
  t.diagnostic(add.stdout);

  const client = createClient({ url: dev.gatewayUrl });
  const { task_id: taskId } = await client.submitProof({ circuit_id: 'large', input: { in: element('dense') } });
  const task = await measured(t, 'first task', dev, client.waitForTask(taskId, { timeoutMs: TIMEOUT_MS }));
  assert.ok(task.status === 'completed', `${task.error} ${dev.tail()}`);
  assert.equal(task.attempt, 1, dev.tail());
  const verificationKey = await (await loadSnarkjs()).zKey.exportVerificationKey(zkey);
  assert.deepEqual(verificationKey, JSON.parse(await readFile(join(keys, 'verification_key.json'), 'utf8')));
  assert.ok(await snarkjsVerify(verificationKey, task.public_signals, task.proof as never));
});

async function generateKey(t: TestContext): Promise<void> {
  if (!existsSync(wasm)) {
    await mkdir(CACHE, { recursive: true });
    const compiled = await compileCircuit(denseSource(BITS), { symPath: join(CACHE, 'circuit.sym') });
    await writeFile(r1cs, compiled.r1cs);
    await writeFile(wasm, compiled.wasm);
  }
  await rm(`${keys}.part`, { recursive: true, force: true });
  const setup = start(['setup', '--r1cs', r1cs, '--out', `${keys}.part`]);
  await measured(t, 'setup', setup, succeeds(setup));
  await rename(`${keys}.part`, keys);
}

const succeeds = async (command: TestProcess) => assert.equal(await command.waitForExit(TIMEOUT_MS), 0, command.tail());

/** Waits for `work`, and reports the time and the peak memory of a process and of its largest child. */
async function measured<T>(t: TestContext, step: string, { pid }: TestProcess, work: Promise<T>): Promise<T> {
  const [startMs, before] = [performance.now(), usageOf(pid, true)];
  let [own, childMb] = [before, 0];
  const timer = setInterval(() => {
    own = usageOf(pid, true) ?? own;
    childMb = Math.max(childMb, ...childrenOf(pid).map((child) => usageOf(child)?.peakRssMb || 0));
  }, 1_000);
  try {
    return await work;
  } finally {
    clearInterval(timer);
    const seconds = (ms: number) => `${Math.round(ms / 1000)} s`;
    t.diagnostic(
      `${step}: ${seconds(performance.now() - startMs)}, CPU ${seconds((own?.cpuMs ?? 0) - (before?.cpuMs ?? 0))}, ` +
        `peak ${Math.round(own?.peakRssMb ?? 0)} MiB, largest child ${Math.round(childMb)} MiB`,
    );
  }
}
