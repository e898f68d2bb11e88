/** A GPU process with a fake device. It simulates driver crashes and hangs on request. */
import { setTimeout as wait } from 'node:timers/promises';
import { sha256Hex, ZkraftError } from '../../../../src/common/index.ts';
import type { AdapterReport, Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import type { CallHandlers, GpuProcessOptions } from '../../../../src/prover/backends/webgpu/host/protocol.ts';
import { serveGpuCalls } from '../../../../src/prover/backends/webgpu/host/serve.ts';

export interface FakeCalls {
  /** Returns its input. */
  readonly echo: { readonly args: unknown; readonly result: unknown };
  /** Returns the SHA-256 of its payload. */
  readonly hash: { readonly args: null; readonly result: string };
  readonly fail: { readonly args: null; readonly result: never };
  /** Runs for at least `ms` milliseconds, checking the abort signal regularly. */
  readonly work: { readonly args: { readonly ms: number }; readonly result: 'worked' };
  readonly misbehave: {
    readonly args: 'crash' | 'exit' | 'hang' | 'block' | 'ignore the signal' | 'lose the GPU' | 'chatter';
    readonly result: never;
  };
}

const order = JSON.parse(process.argv[2] ?? '{}') as GpuProcessOptions;
const never = new Promise<undefined>(() => undefined);
let submitted: Promise<undefined> = Promise.resolve(undefined);
let lose: (reason: string) => void = () => undefined;
const gpu = {
  report: { device: 'fake' } as AdapterReport,
  device: { queue: { onSubmittedWorkDone: () => submitted } },
  lost: new Promise<string>((resolve) => (lose = resolve)),
  operation: (work: () => Promise<unknown>) => work(),
  close: async () => undefined,
} as unknown as Gpu;

let starts = 0;
/** Tells the host's `onWarning` that a call has started. The host drops repeated lines, so each has a number. */
const reportStart = (): unknown => process.stderr.write(`started ${++starts}\n`);

const CALLS: CallHandlers<FakeCalls> = {
  echo: async () => async (args) => args,
  hash:
    async () =>
    async (_, { payload }) =>
      sha256Hex(payload),
  fail: async () => async () => {
    throw new ZkraftError('zkey_invalid', 'simulated failure', { field: 'zkey' });
  },
  work:
    async () =>
    async (args, { signal }) => {
      reportStart();
      for (let ms = 0; ms < args.ms; ms += 5) {
        await wait(5);
        if (signal.aborted) throw new ZkraftError('prover_aborted', 'stopped between two steps');
      }
      return 'worked';
    },
  misbehave: async () => async (fault) => {
    if (fault === 'block' || fault === 'ignore the signal') reportStart();
    if (fault === 'chatter') {
      process.stderr.write(
        'Warning: maxBindings artificially reduced from 9 to 3\nthe driver is old\nthe driver is old\n',
      );
      await wait(50);
    }
    if (fault === 'crash' || fault === 'chatter') process.kill(process.pid, 'SIGSEGV');
    if (fault === 'exit') process.exit(7);
    if (fault === 'hang') submitted = never;
    if (fault === 'lose the GPU') lose('unplugged');
    // Block the main thread forever, like a driver that is waiting for a hung GPU.
    if (fault === 'block') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    return (await never) as never;
  },
};

await serveGpuCalls(CALLS, async () => {
  if (order.adapter !== 'none') return gpu;
  process.stderr.write('no such library');
  throw new ZkraftError('backend_unavailable', 'no GPU was found', { field: 'backend' });
});
