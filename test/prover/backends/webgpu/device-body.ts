/** Runs in the child process of an `onEachGpuAdapter` test. Wipes a buffer beside an invalid one, and counts Dawn's polls. */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { productsShader } from '../../../../src/prover/backends/webgpu/device/index.ts';

export interface Result {
  readonly wiped: Uint8Array;
  readonly pollsPerMs: number;
}

export default async (): Promise<Result> => {
  const gpu = await openDawn();
  const secret = gpu.buffer(Uint8Array.of(1, 2, 3, 4));
  gpu.wipe([gpu.buffer(gpu.report.limits.bufferBytesMax + 4), secret]);
  await gpu.run([]).catch(() => undefined);
  const wiped = await gpu.read(secret);

  const kernel = await gpu.kernel(productsShader(32));
  const schedule = setImmediate;
  let polls = 0;
  const counting = (poll: () => void): unknown => {
    polls += 1;
    return schedule(poll);
  };
  Object.assign(globalThis, { setImmediate: counting });
  const startMs = performance.now();
  await gpu.run([{ kernel, buffers: [gpu.buffer(32 * 4_096)], threads: 4_096, numbers: [4_096, 200] }]);
  return { wiped, pollsPerMs: polls / (performance.now() - startMs) };
};
