/**
 * The calls and IPC messages exchanged with the GPU process.
 *
 * Messages are structured clones. Field elements are 32 bytes, little-endian. Point coordinates are in Montgomery form
 * with R = 2^256, as in a zkey; witness values are canonical.
 */

import type { ErrorJson } from '../../../../common/index.ts';
import type { FoundAdapter } from '../device/adapter.ts';
import type { AdapterReport, Gpu, KnownAnswerReport, Tuning } from '../device/index.ts';
import type { KeyMsms } from '../groth16/resident-key.ts';
import type { HashBlocksArgs } from '../tree/tree-hasher.ts';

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
  /** Computes the inner nodes of Merkle tree blocks, and returns the measured hashes per second. */
  readonly 'hash-blocks': { readonly args: HashBlocksArgs; readonly result: number };
}

interface KeyCalls {
  /**
   * Uploads a proving key, possibly evicting other keys. `zkey` is the content of the key file. The caller must already
   * have validated the key's points.
   */
  readonly 'load-key': {
    readonly args: { readonly digest: string; readonly zkey: Uint8Array };
    readonly result: undefined;
  };
  /**
   * Computes the MSMs for concatenated witnesses. `ms` is the compute time, excluding queueing. Returns null if the
   * proving key is not in GPU memory, in which case the caller sends `load-key` and retries.
   */
  readonly msm: {
    readonly args: { readonly digest: string; readonly witnesses: Uint8Array };
    readonly result: (KeyMsms & { readonly ms: number }) | null;
  };
}

/** Adapter selection, passed to the GPU process as a JSON argument. */
export interface GpuProcessOptions {
  readonly adapter?: string | undefined;
  readonly dawn?: readonly string[] | undefined;
}

export type ToGpuProcess =
  | { readonly type: 'call'; readonly id: number; readonly kind: string; readonly args: unknown }
  /** Request to stop a call before it submits more work to the GPU. */
  | { readonly type: 'abort'; readonly id: number }
  /** Request to abort the current call, release the device and exit. */
  | { readonly type: 'close' };

export type FromGpuProcess =
  | { readonly type: 'ready'; readonly report: AdapterReport }
  /** Heartbeat during a call: the GPU has completed its submitted work or is compiling a shader. */
  | { readonly type: 'alive' }
  | { readonly type: 'done'; readonly id: number; readonly result: unknown }
  | { readonly type: 'failed'; readonly id: number; readonly error: ErrorJson }
  /** Fatal error: the device could not be opened or was lost. */
  | { readonly type: 'broken'; readonly error: ErrorJson };
