/** A GPU process with a fake device. It simulates driver crashes and hangs on request. */
import { setTimeout as wait } from 'node:timers/promises';
import { ZkraftError } from '../../../../src/common/index.ts';
import type { AdapterReport, Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import type { CallHandlers, GpuProcessOptions } from '../../../../src/prover/backends/webgpu/host/protocol.ts';
import { serveGpuCalls } from '../../../../src/prover/backends/webgpu/host/serve.ts';

export interface FakeCalls {
  /** Returns its input. */
  readonly echo: { readonly args: unknown; readonly event: never; readonly result: unknown };
  /** Emits each string as an event and returns the number of strings. */
  readonly emit: { readonly args: readonly string[]; readonly event: string; readonly result: number };
  readonly fail: { readonly args: null; readonly event: never; readonly result: never };
  /** Runs for at least `ms` milliseconds, checking the abort signal regularly. */
  readonly work: { readonly args: { readonly ms: number }; readonly event: 'started'; readonly result: 'worked' };
  readonly misbehave: {
    readonly args: 'crash' | 'exit' | 'hang' | 'block' | 'ignore the signal' | 'lose the GPU' | 'chatter';
    readonly event: 'started';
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
  close: async () => undefined,
} as unknown as Gpu;

const CALLS: CallHandlers<FakeCalls> = {
  echo: async () => async (args) => args,
  emit:
    async () =>
    async (words, { emit }) => {
      for (const word of words) emit(word);
      return words.length;
    },
  fail: async () => async () => {
    throw new ZkraftError('zkey_invalid', 'simulated failure', { field: 'zkey' });
  },
  work:
    async () =>
    async (args, { signal, emit }) => {
      emit('started');
      for (let ms = 0; ms < args.ms; ms += 5) {
        await wait(5);
        if (signal.aborted) throw new ZkraftError('prover_aborted', 'stopped between two steps');
      }
      return 'worked';
    },
  misbehave:
    async () =>
    async (fault, { emit }) => {
      emit('started');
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
