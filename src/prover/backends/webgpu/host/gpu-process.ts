/** Entry point of the GPU child process. It opens the requested adapter and serves calls from the parent. */
import { findAdapters, openDawn, selectAdapter } from '../device/adapter.ts';
import { checkFields, tune } from '../device/index.ts';
import type { CallHandlers, GpuCalls, GpuProcessOptions } from './protocol.ts';
import { serveGpuCalls } from './serve.ts';

/** Call handlers by kind. The handlers for proving are imported on first use. */
const GPU_CALLS: CallHandlers<GpuCalls> = {
  report:
    async () =>
    async (_, { gpu }) =>
      gpu.report,
  adapters: async () => findAdapters,
  tune:
    async () =>
    (_, { gpu }) =>
      tune(gpu),
  'check-fields':
    async () =>
    (_, { gpu }) =>
      checkFields(gpu),
  'check-msm': async () => (await import('../groth16/known-answers.ts')).checkMsm,
  'check-ntt': async () => (await import('../groth16/known-answers.ts')).checkNtt,
  'has-key': async () => (await import('../groth16/calls.ts')).hasKey,
  'load-key': async () => (await import('../groth16/calls.ts')).loadKey,
  msm: async () => (await import('../groth16/calls.ts')).computeMsms,
};

// The argument comes from `SupervisedProcess` and needs no validation.
const { adapter, dawn = [] } = JSON.parse(process.argv[2] ?? '{}') as GpuProcessOptions;

// Ignore SIGINT and SIGTERM, which may be sent to the whole process group. The parent may still need the GPU while it
// shuts down, and stops this process afterwards.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => undefined);

await serveGpuCalls(GPU_CALLS, async () => {
  const selected = adapter === undefined ? [] : await selectAdapter(adapter);
  return await openDawn([...dawn, ...selected]);
});
