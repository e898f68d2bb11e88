/** Tests that the prover wipes the witness buffers of failed calls. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { R } from '../../../src/common/index.ts';
import { withWitness } from '../../../src/prover/backends/proof-steps.ts';
import type { SharedCircuit } from '../../../src/prover/backends/shared-circuits.ts';
import {
  type GpuProvingContext,
  proveWithGpu,
  WitnessBuffers,
} from '../../../src/prover/backends/webgpu/gpu-proving.ts';
import type { CallOptions } from '../../../src/prover/threads/index.ts';
import { writeWtns } from '../../support/wtns.ts';

const circuit = { key: { header: { wires: 3 } } } as SharedCircuit;
const isWiped = (bytes: Uint8Array): boolean => bytes.every((byte) => byte === 0);

it('a proving thread wipes its copy of a witness file that fails to parse', async (t) => {
  const wtns = writeWtns([1n, 7n, R]);
  const slice = t.mock.method(wtns, 'slice');
  const proving = withWitness(
    { create: assert.fail as never },
    { circuit, input: { wtns } },
    () => {},
    () => ({}),
  );
  await assert.rejects(proving, { code: 'wtns_invalid' });
  assert.deepEqual(
    slice.mock.calls.map(({ result }) => result && isWiped(result)),
    [true],
  );
});

it('proveWithGpu wipes a witness that one thread writes after another thread has failed', async () => {
  const targets: Uint8Array[] = [];
  const run = async ({ target }: { target: Uint8Array }, { onReleased }: CallOptions) => {
    const isFirst = targets.push(target) === 1;
    if (!isFirst) await nextTurn();
    target.fill(7);
    onReleased?.();
    return isFirst ? assert.fail('injected failure') : [];
  };
  const scheduler = { threads: 2, run: (_circuit: unknown, _options: unknown, work: () => unknown) => work() };
  const item = { input: { signals: {} }, request: {} };
  const context = {
    threads: { threads: 2, run },
    track: (call: unknown) => call,
    scheduler,
    circuit,
    buffers: new WitnessBuffers(),
  } as unknown as GpuProvingContext<typeof item>;
  await assert.rejects(proveWithGpu(context, [item, item]), /injected failure/);
  await nextTurn();
  assert.deepEqual(targets.map(isWiped), [true, true]);
});
