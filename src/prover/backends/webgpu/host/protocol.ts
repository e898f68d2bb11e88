/**
 * The calls and IPC messages exchanged with the GPU process.
 *
 * Messages are structured clones. A call can also have a payload, which follows on a pipe of its own: cloning the witnesses
 * of a call would block both processes for up to a second, and leave copies that cannot be wiped.
 *
 * Field elements are 32 bytes, little-endian. Point coordinates are in Montgomery form
 * with R = 2^256, as in a zkey; witness values are canonical.
 */

import type { BinaryFile } from '../../../formats/index.ts';
import type { PackedError } from '../../../threads/stacks.ts';
import type { FoundAdapter } from '../device/adapter.ts';
import type { AdapterReport, Gpu, KnownAnswerReport, Tuning } from '../device/index.ts';
import type { KeyMsms } from '../groth16/resident-key.ts';
import type { GroupName } from '../wgsl/curve.ts';

/** File descriptor of the pipe for payloads in the GPU process. */
export const PAYLOAD_FD = 4;

export interface CallShape {
  readonly args: unknown;
  readonly result: unknown;
}

/**
 * A generic constraint that every property is a `CallShape`. `Record<string, CallShape>` would not accept an interface,
 * because interfaces have no implicit index signature.
 */
export type CallShapes<Calls> = { readonly [K in keyof Calls]: CallShape };

export interface CallContext {
  readonly gpu: Gpu;
  /** The call's payload, which is wiped when the handler ends. */
  readonly payload: Uint8Array;
  /**
   * Abort signal that the handler must check between GPU submissions. If the handler does not stop within `graceMs` of
   * an abort, the parent kills the GPU process.
   */
  readonly signal: AbortSignal;
}

export type CallHandler<Shape extends CallShape> = (
  args: Shape['args'],
  context: CallContext,
) => Promise<Shape['result']>;

/** A loader for the handler of each call kind. */
export type CallHandlers<Calls extends CallShapes<Calls>> = {
  readonly [K in keyof Calls]: () => Promise<CallHandler<Calls[K]>>;
};

interface QueryCall<Result> {
  readonly args: null;
  readonly result: Result;
}

/** All call kinds. Each needs a handler in gpu-process.ts. */
export interface GpuCalls extends KeyCalls {
  /** Describes the open adapter. */
  readonly report: QueryCall<AdapterReport>;
  /** Lists the machine's adapters, even if the process was started with Dawn's null backend, which uses no GPU. */
  readonly adapters: QueryCall<readonly FoundAdapter[]>;
  /** Measures multiplication throughput and selects the limb size. */
  readonly tune: QueryCall<Tuning>;
  /** Runs known-answer tests for the BN254 base and scalar fields. */
  readonly 'check-fields': QueryCall<KnownAnswerReport>;
  /** Compares MSMs in one group with the CPU's. */
  readonly 'check-msm': { readonly args: Tuning & { readonly group: GroupName }; readonly result: KnownAnswerReport };
  /** Compares NTTs with the CPU's. */
  readonly 'check-ntt': { readonly args: Tuning; readonly result: KnownAnswerReport };
}

interface KeyCalls {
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
    readonly args: { readonly digest: string };
    readonly result: (KeyMsms & { readonly cpuMs: number }) | null;
  };
}

/** Adapter selection, passed to the GPU process as a JSON argument. */
export interface GpuProcessOptions {
  readonly adapter?: string | undefined;
  readonly dawn?: readonly string[] | undefined;
}

export type ToGpuProcess =
  /** A call, which starts when the earlier ones have ended. */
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
  | { readonly type: 'done'; readonly id: number; readonly result: unknown }
  | { readonly type: 'failed'; readonly id: number; readonly error: PackedError }
  /** Fatal error: the device could not be opened or was lost. */
  | { readonly type: 'broken'; readonly error: PackedError };
