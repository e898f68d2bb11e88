/** Tests that a hostile witness calculator leaves a prover's threads and memory to the other work. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { circuitFromFiles, createProver, loadCircuit, type Prover } from '../../src/prover/index.ts';
import { BENIGN_INPUT, hostileCircuit, TRIGGER_INPUT } from '../support/hostile-calculators.ts';
import { until } from '../support/polling.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const MIB = 2 ** 20;
const dir = temporaryDirectory('isolation');
const [honest, endless] = [
  await circuitFromFiles(await hostileCircuit('honest')),
  await circuitFromFiles(await hostileCircuit('loop')),
];
const limitedTo = (mib: number) => ({ witnessLimits: { memoryBytes: mib * MIB, timeoutMs: 600_000 } });

async function proveHonestly(prover: Prover, mib: number): Promise<void> {
  const { publicSignals } = await prover.prove(honest, BENIGN_INPUT, {
    ...limitedTo(mib),
    signal: AbortSignal.timeout(20_000),
  });
  assert.deepEqual(publicSignals, ['42', '6']);
}

/** Starts tasks that never end. Resolves with a function that cancels them. */
async function startEndless(prover: Prover, tasks: number, mib: number) {
  const stop = new AbortController();
  const options = { ...limitedTo(mib), signal: stop.signal };
  await prover.warm(endless, { ...options, precompute: false });
  const running =
    tasks === 1
      ? prover.prove(endless, TRIGGER_INPUT, options)
      : prover.proveBatch(endless, Array(tasks).fill(TRIGGER_INPUT), options).next();
  const cancelled = assert.rejects(running, { code: 'prover_aborted' });
  // With the key loaded, the calls reach their threads without I/O.
  await sleep(1);
  return () => {
    stop.abort();
    return cancelled;
  };
}

it('a batch of endless calculators leaves the second thread to other work', async () => {
  await using prover = await createProver({ threads: 2 });
  const cancel = await startEndless(prover, 4, 16);
  await proveHonestly(prover, 16).finally(cancel);
});

it('cancelling an endless calculator frees its thread and memory for the next proof, and stops no other work', async () => {
  await using prover = await createProver({ threads: 3, memoryBytesMax: 100 * MIB });
  const cancelOther = await startEndless(prover, 1, 16);
  for (const tasks of [1, 2]) {
    const cancel = await startEndless(prover, tasks, 60);
    const waiting = proveHonestly(prover, 60);
    await until(() => prover.usage.waiting === 1);
    await cancel();
    await waiting;
  }
  await cancelOther();
});

it("the kernels' memory is replaced if idle keys have taken a calculator's room [mutant:idle-keys-take-calculator-memory]", async () => {
  const merkle = await loadCircuit(await putMerkleKeys(join(dir, 'keys'), [4]), 'merkle-4');
  await using prover = await createProver({ threads: 1, memoryBytesMax: 100 * MIB });
  await prover.warm(merkle);
  await proveHonestly(prover, 16);
  assert.deepEqual(prover.loadedCircuits, [merkle.digest, honest.digest]);
  await proveHonestly(prover, 96);
  assert.deepEqual(prover.loadedCircuits, [honest.digest]);
});

it("a batch that makes the prover replace the kernels' memory succeeds, and so does a verification that has begun", async () => {
  const merkle = await loadCircuit(await putMerkleKeys(join(dir, 'keys'), [4]), 'merkle-4');
  await using prover = await createProver({ threads: 1, memoryBytesMax: 100 * MIB });
  const { proof, publicSignals } = await prover.prove(honest, BENIGN_INPUT);
  await prover.warm(merkle);
  const verifying = Promise.allSettled(
    Array.from({ length: 3 }, () => prover.verify(honest.verificationKey, proof, publicSignals)),
  );
  const proved = [];
  for await (const item of prover.proveBatch(honest, [BENIGN_INPUT, BENIGN_INPUT], limitedTo(96)))
    proved.push('error' in item ? item.error : item.result.publicSignals);
  assert.deepEqual(proved, [publicSignals, publicSignals]);
  assert.deepEqual(prover.loadedCircuits, [honest.digest]);
  assert.deepEqual(await verifying, Array(3).fill({ status: 'fulfilled', value: true }));
});
