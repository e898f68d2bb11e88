/** A GPU process with a fake device, or a real one for the adapter `real`. It simulates driver faults on request. */
import { setTimeout as wait } from 'node:timers/promises';
import { sha256Hex, ZkraftError } from '../../../../src/common/index.ts';
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import type { AdapterReport, Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import type {
  CallContext,
  CallHandlers,
  GpuProcessOptions,
} from '../../../../src/prover/backends/webgpu/host/protocol.ts';
import { serveGpuCalls } from '../../../../src/prover/backends/webgpu/host/serve.ts';

export interface FakeCalls {
  /** Returns its input. */
  readonly echo: { readonly args: unknown; readonly result: unknown };
  /** Returns the SHA-256 of its payload. */
  readonly hash: { readonly args: null; readonly result: string };
  /** Like `hash`, but leaves the GPU to the next call, and reads its payload only after an abort or the call `resume`. */
  readonly overlap: { readonly args: 'ok' | 'failing operation'; readonly result: string };
  /** Lets the waiting calls of `overlap` go on, the last one first, and returns their number. */
  readonly resume: { readonly args: null; readonly result: number };
  /** Describes the fake device's staging buffers, once those that have been released are wiped. */
  readonly staging: { readonly args: null; readonly result: { readonly sizes: number[]; readonly isZero: boolean } };
  /** Sends a profile and returns the options of the process. */
  readonly options: { readonly args: null; readonly result: GpuProcessOptions };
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
let isOperationFailing = false;
const resumers: (() => void)[] = [];
const buffers = new Set<FakeBuffer>();

/** A mappable buffer on a device that has no memory for more than 8 MiB. */
class FakeBuffer {
  readonly size: number;
  readonly memory: Uint8Array;

  constructor({ size }: GPUBufferDescriptor) {
    this.size = size;
    this.memory = new Uint8Array(size);
    buffers.add(this);
  }

  async mapAsync(): Promise<void> {
    if (this.size > 2 ** 23) throw new Error('invalid buffer');
  }

  getMappedRange = () => this.memory.buffer;
  unmap = () => undefined;
  destroy = () => buffers.delete(this);
}

const fake = {
  report: { device: 'fake' } as AdapterReport,
  device: {
    queue: { onSubmittedWorkDone: () => submitted },
    limits: { maxBufferSize: 2 ** 30 },
    createBuffer: (descriptor: GPUBufferDescriptor) => new FakeBuffer(descriptor),
    pushErrorScope: () => undefined,
    popErrorScope: async () => null,
  },
  lost: new Promise<string>((resolve) => (lose = resolve)),
  async operation(work: () => Promise<unknown>) {
    isOperationFailing = false;
    await work();
    if (isOperationFailing) throw new Error('WebGPU error');
  },
  read: async ({ memory }: FakeBuffer) => memory,
  close: async () => undefined,
} as unknown as Gpu;

async function hashPayload({ gpu, payload }: CallContext): Promise<string> {
  if (payload === undefined) return 'none';
  return sha256Hex((await gpu.read(payload.buffer)).subarray(0, payload.bytes));
}

let starts = 0;
/** Tells the host's `onWarning` that a call has started. The host drops repeated lines, so each has a number. */
const reportStart = (): unknown => process.stderr.write(`started ${++starts}\n`);

const CALLS: CallHandlers<FakeCalls> = {
  echo: async (args) => args,
  hash: (_, context) => hashPayload(context),
  overlap: async (mode, context) => {
    isOperationFailing = mode === 'failing operation';
    return async () => {
      reportStart();
      await new Promise<void>((resolve) => {
        resumers.unshift(resolve);
        context.signal.addEventListener('abort', () => resolve());
      });
      return await hashPayload(context);
    };
  },
  resume: async () => {
    const waiting = resumers.splice(0);
    for (const resume of waiting) {
      resume();
      await wait(20);
    }
    return waiting.length;
  },
  staging: async () => {
    const isZero = (): boolean => [...buffers].every(({ memory }) => memory.every((byte) => byte === 0));
    for (let i = 0; i < 500 && !isZero(); i++) await wait(20);
    return { sizes: [...buffers].map(({ size }) => size), isZero: isZero() };
  },
  options: async (_, { gpu }) => {
    gpu.onProfile?.({ ntt: 1.5 });
    return order;
  },
  fail: async () => {
    throw new ZkraftError('zkey_invalid', 'simulated failure', { field: 'zkey' });
  },
  work: async (args, { signal }) => {
    reportStart();
    for (let ms = 0; ms < args.ms; ms += 5) {
      await wait(5);
      if (signal.aborted) throw new ZkraftError('prover_aborted', 'stopped between two steps');
    }
    return 'worked';
  },
  misbehave: async (fault) => {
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
  if (order.adapter === 'real') {
    const gpu = await openDawn([]);
    // A buffer beyond the device's limit fails as one without memory does, and needs no large payload.
    const create = gpu.device.createBuffer.bind(gpu.device);
    gpu.device.createBuffer = ({ size, usage }) => create({ size: size > 2 ** 23 ? 2 ** 40 : size, usage });
    return gpu;
  }
  Object.assign(globalThis, { GPUBufferUsage: {}, GPUMapMode: {} });
  if (order.adapter !== 'none') return fake;
  process.stderr.write('no such library');
  throw new ZkraftError('backend_unavailable', 'no GPU was found', { field: 'backend' });
});
