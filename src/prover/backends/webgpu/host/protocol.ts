/**
 * The calls and IPC messages exchanged with the GPU process.
 *
 * Messages are structured clones. A call can also have a payload, which travels separately (see payloads.ts): cloning the
 * witnesses of a call would block both processes for up to a second, and leave copies that cannot be wiped.
 */

import type { BinaryFile } from '../../../formats/index.ts';
import type { PackedError } from '../../../threads/stacks.ts';
import type { FoundAdapter } from '../device/adapter.ts';
import type { AdapterReport, Gpu } from '../device/index.ts';
import type { Tuning } from '../groth16/tuning.ts';
import type { FormName } from '../wgsl/index.ts';

export interface CallShape {
  readonly args: unknown;
  readonly result: unknown;
}

/**
 * A generic constraint that every property is a `CallShape`. `Record<string, CallShape>` would not accept an interface,
 * because interfaces have no implicit index signature.
 */
export type CallShapes<Calls> = { readonly [K in keyof Calls]: CallShape };

/** A payload in the first `bytes` of an unmapped buffer with the usage `COPY_SRC`. Only zeros follow it. */
export interface Payload {
  readonly buffer: GPUBuffer;
  readonly bytes: number;
}

export interface CallContext {
  readonly gpu: Gpu;
  /** The call's payload, unless it is empty. It is wiped and reused once the call has its result. */
  readonly payload: Payload | undefined;
  /**
   * Abort signal that the handler must check between GPU submissions. If the handler does not stop within `graceMs` of
   * an abort, the parent kills the GPU process.
   */
  readonly signal: AbortSignal;
}

/**
 * A handler that has submitted all its work may resolve to a function that waits for the result. The next call then
 * starts. The function is called once, outside `Gpu.operation`, even if the call was aborted or its operation failed.
 */
export type CallHandler<Shape extends CallShape> = (
  args: Shape['args'],
  context: CallContext,
) => Promise<Shape['result'] | (() => Promise<Shape['result']>)>;

export type CallHandlers<Calls extends CallShapes<Calls>> = { readonly [K in keyof Calls]: CallHandler<Calls[K]> };

interface QueryCall<Result> {
  readonly args: null;
  readonly result: Result;
}

/** All call kinds. Each needs a handler in gpu-process.ts. */
export interface GpuCalls {
  /** Describes the open adapter. */
  readonly report: QueryCall<AdapterReport>;
  /** Lists the machine's adapters, even if the process was started with Dawn's null backend, which uses no GPU. */
  readonly adapters: QueryCall<readonly FoundAdapter[]>;
  /** Chooses the form of the shaders. */
  readonly tune: QueryCall<Tuning & { readonly limbBits: number }>;
  /** Runs all known-answer tests of a form, and returns the number of results. */
  readonly check: { readonly args: Tuning; readonly result: number };
  readonly 'has-key': { readonly args: { readonly digest: string }; readonly result: boolean };
  /** Uploads a proving key, possibly evicting other keys. The threads must have loaded it, so that its points are on their curves. */
  readonly 'load-key': {
    readonly args: { readonly digest: string; readonly zkey: BinaryFile };
    readonly result: undefined;
  };
  /**
   * Computes the MSMs for the concatenated witnesses in the payload. `cpuMs` is the CPU time of all threads of the GPU process. Returns
   * null if the proving key is not in GPU memory.
   */
  readonly msm: {
    readonly args: { readonly digest: string; readonly chains: readonly number[] };
    readonly result: { readonly msms: Uint8Array; readonly cpuMs: number } | null;
  };
}

/** Settings that are passed to the GPU process as a JSON argument. */
export interface GpuProcessOptions {
  readonly adapter?: string | undefined;
  readonly dawn?: readonly string[] | undefined;
  /** GPU memory that keys, tables and working buffers may use. By default, the GPU process chooses it for the card. */
  readonly memoryBytesMax?: number | undefined;
  /** The form of the shaders' arithmetic. By default, the GPU process chooses it for the card. */
  readonly form?: FormName | undefined;
  /** Whether to time each shader and send `profile` messages. */
  readonly isProfiled?: boolean | undefined;
  /** Directory for what the GPU process remembers across restarts. It may not exist yet. */
  readonly cacheDir?: string | undefined;
}

export type ToGpuProcess =
  /** A call, which starts when the earlier ones have submitted their work. Responses keep the order of the calls. */
  | {
      readonly type: 'call';
      readonly id: number;
      readonly kind: string;
      readonly args: unknown;
      readonly payloadBytes: number;
    }
  /** Request to stop a call before it submits more work to the GPU. */
  | { readonly type: 'abort'; readonly id: number }
  /** Request to abort all calls, release the device and exit. */
  | { readonly type: 'close' };

export type FromGpuProcess =
  | { readonly type: 'ready'; readonly report: AdapterReport }
  /** Heartbeat during a call: the GPU has completed its submitted work. */
  | { readonly type: 'alive' }
  /** Sent with a shader's name when its compilation begins, and with `shader` undefined when the compilation ends. */
  | { readonly type: 'compiling'; readonly shader: string | undefined }
  /** The GPU's time in milliseconds, by shader, and the CPU time of the process so far. */
  | { readonly type: 'profile'; readonly shaderMs: Readonly<Record<string, number>>; readonly cpuMs: number }
  | { readonly type: 'done'; readonly id: number; readonly result: unknown }
  | { readonly type: 'failed'; readonly id: number; readonly error: PackedError }
  /** Fatal error: the device could not be opened or was lost. */
  | { readonly type: 'broken'; readonly error: PackedError };
