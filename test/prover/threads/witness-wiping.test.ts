/** Tests that the prover wipes the witness buffers of failed tasks. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { R } from '../../../src/common/index.ts';
import { type GpuProvingContext, proveWithGpu } from '../../../src/prover/backends/webgpu/gpu-proving.ts';
import { InputSource } from '../../../src/prover/batch/sources.ts';
import { builtInWitnesses } from '../../../src/prover/circuits/witnesses.ts';
import { TaskHandler } from '../../../src/prover/backends/thread-calls.ts';
import type { SharedCircuit } from '../../../src/prover/threads/tasks.ts';
import { writeWtns } from '../../support/wtns.ts';

const circuit = { key: { header: { wires: 3 } } } as SharedCircuit;
const isWiped = (bytes: Uint8Array): boolean => bytes.every((byte) => byte === 0);

it('a proving thread wipes a witness file that fails to parse', async () => {
  const wtns = writeWtns([1n, 7n, R]);
  const task = { kind: 'prove-witness', backend: 'wasm', circuit, wtns } as const;
  await assert.rejects(
    new TaskHandler(undefined, builtInWitnesses(undefined)).handle(task, () => {}),
    { code: 'wtns_invalid' },
  );
  assert.ok(isWiped(wtns));
});

it('proveWithGpu wipes a witness that one thread writes after another thread has failed', async () => {
  const targets: Uint8Array[] = [];
  const run: GpuProvingContext['executor']['run'] = async (task, { onReleased }) => {
    assert.ok(task.kind === 'witness-slice');
    const isFirst = targets.push(task.target) === 1;
    if (!isFirst) await nextTurn();
    task.target.fill(7);
    onReleased?.();
    return isFirst ? assert.fail('injected failure') : { items: [] };
  };
  const window = new InputSource([{}, {}]).next() ?? assert.fail('the source is empty');
  const slices = [0, 1].map((from) => ({ window, from, to: from + 1 }));
  await assert.rejects(proveWithGpu({ executor: { run }, circuit } as GpuProvingContext, slices), /injected failure/);
  await nextTurn();
  assert.deepEqual(targets.map(isWiped), [true, true]);
});
