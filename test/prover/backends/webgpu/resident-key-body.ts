/**
 * Runs in the child process of an `onEachGpuAdapter` test. Loads proving keys one after another into a GPU key cache
 * with room for one key, and computes the MSMs of the witnesses with each key.
 */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import {
  type KeyMsms,
  type KeysReport,
  ResidentKeys,
} from '../../../../src/prover/backends/webgpu/groth16/resident-key.ts';
import type { LimbBits } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';

export interface Request {
  readonly limbBits: LimbBits;
  readonly zkeys: readonly Uint8Array[];
  readonly witnesses: Uint8Array;
}

export interface Result {
  /** For each key, its MSM results and the contents of the cache after that key was loaded. */
  readonly keys: readonly { readonly msms: KeyMsms; readonly report: KeysReport }[];
  readonly rejection: string;
}

export default async ({ limbBits, zkeys, witnesses }: Request): Promise<Result> => {
  const gpu = await openDawn();
  const resident = new ResidentKeys(gpu, { limbBits, productsPerSecond: 25e6 }, { keysMax: 1, bytesMax: 2 ** 27 });
  const keys = [];
  let rejection = '';
  for (const [i, zkey] of zkeys.entries()) {
    await resident.load(`key ${i}`, zkey);
    const key = resident.get(`key ${i}`);
    if (key === undefined) throw new Error('the most recently loaded key was evicted');
    keys.push({ msms: await key.computeMsms(witnesses), report: resident.report });
    rejection = await key.computeMsms(witnesses.subarray(32)).then(String, ({ code }) => code);
  }
  return { keys, rejection };
};
