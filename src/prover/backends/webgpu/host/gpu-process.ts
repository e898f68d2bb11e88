/** Entry point of the GPU child process. It opens the requested adapter and serves calls from the parent. */
import { findAdapters, openDawn, selectAdapter } from '../device/adapter.ts';
import { shaderCalls } from '../groth16/calls.ts';
import type { CallHandlers, GpuCalls, GpuProcessOptions } from './protocol.ts';
import { serveGpuCalls } from './serve.ts';

// The argument comes from `SupervisedProcess` and needs no validation.
const options = JSON.parse(process.argv[2] ?? '{}') as GpuProcessOptions;
const { adapter, dawn = [], isProfiled } = options;

const handlers: CallHandlers<GpuCalls> = {
  report: async (_, { gpu }) => gpu.report,
  adapters: findAdapters,
  ...shaderCalls(options),
};

// Ignore SIGINT and SIGTERM, which a service manager may send to all processes. The parent may still need the GPU while it
// shuts down, and stops this process afterwards.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => undefined);

await serveGpuCalls(handlers, async () => {
  const selected = adapter === undefined ? [] : await selectAdapter(adapter);
  return await openDawn([...dawn, ...selected], isProfiled);
});
