/** Runs in the child process of an `onEachGpuAdapter` test. Wipes a buffer beside an invalid one, and counts Dawn's polls. */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { forEachThread, shader } from '../../../../src/prover/backends/webgpu/wgsl/shader.ts';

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

  const body = forEachThread('for (var n = 0u; n < 20000u; n++) { words[i] = words[i] * words[i] + n; }');
  const kernel = await gpu.kernel(
    shader({ name: 'slow', buffers: [{ name: 'words', type: 'array<u32>', writable: true }], body }),
  );
  const schedule = setImmediate;
  let polls = 0;
  const counting = (poll: () => void): unknown => {
    polls += 1;
    return schedule(poll);
  };
  Object.assign(globalThis, { setImmediate: counting });
  const startMs = performance.now();
  await gpu.run([{ kernel, buffers: [gpu.buffer(4 * 16_384)], numbers: [0, 16_384] }]);
  return { wiped, pollsPerMs: polls / (performance.now() - startMs) };
};
