/** What the page and its workers exchange. A worker answers its calls in order. */
import type { MsmName } from '../backends/wasm/groth16/core.ts';
import type { PackedError } from '../threads/stacks.ts';

/** The build replaces this name with the version of the package. */
declare const ZKRAFT_VERSION: string;
export const VERSION = ZKRAFT_VERSION;

/** A worker's first message. */
export interface Greeting {
  readonly version: string;
  /** The name of a Web Lock that the worker holds for as long as it lives, if the browser has such locks. */
  readonly lock: string | undefined;
}

export type Reply = { readonly ok: unknown } | { readonly error: PackedError };

/** The scalars of one MSM that belong to one shard, 32 bytes each. They are secret. */
export interface Share {
  readonly name: MsmName;
  readonly shard: number;
  readonly scalars: Uint8Array;
}

/** Returns the buffers that a message moves to its receiver, so that its sender keeps no copy of a secret. */
export function secretsOf(message: unknown): ArrayBuffer[] {
  const { scalars, wtns, shares = [] } = Object(message) as { scalars?: unknown; wtns?: unknown; shares?: Share[] };
  return [scalars, wtns, ...shares.map((share) => share.scalars)]
    .filter((value) => value instanceof Uint8Array)
    .map(({ buffer }) => buffer as ArrayBuffer);
}
