/** Handlers for the `load-key` and `msm` calls. They run in the GPU process. */
import { type Gpu, tune } from '../device/index.ts';
import type { CallHandler, GpuCalls } from '../host/protocol.ts';
import { ResidentKeys } from './resident-key.ts';

const keysOf = new WeakMap<Gpu, Promise<ResidentKeys>>();

function residentKeys(gpu: Gpu): Promise<ResidentKeys> {
  const known = keysOf.get(gpu) ?? tune(gpu).then((tuning) => new ResidentKeys(gpu, tuning));
  keysOf.set(gpu, known);
  return known;
}

export const loadKey: CallHandler<GpuCalls['load-key']> = async ({ digest, zkey }, { gpu }) => {
  await (await residentKeys(gpu)).load(digest, zkey);
};

export const computeMsms: CallHandler<GpuCalls['msm']> = async ({ digest, witnesses }, { gpu, signal }) => {
  const key = (await residentKeys(gpu)).get(digest);
  const startMs = performance.now();
  try {
    if (key === undefined) return null;
    const msms = await key.computeMsms(witnesses, signal);
    return { ...msms, ms: performance.now() - startMs };
  } finally {
    witnesses.fill(0);
  }
};
