/** Handlers for the `has-key`, `load-key` and `msm` calls. They run in the GPU process. */
import '../../../node/disk-files.ts';
import { readRange } from '../../../formats/index.ts';
import { type Gpu, tune } from '../device/index.ts';
import type { CallHandler, GpuCalls } from '../host/protocol.ts';
import { ResidentKeys } from './resident-key.ts';

const keysOf = new WeakMap<Gpu, Promise<ResidentKeys>>();

function residentKeys(gpu: Gpu): Promise<ResidentKeys> {
  const known = keysOf.get(gpu) ?? tune(gpu).then((tuning) => new ResidentKeys(gpu, tuning));
  keysOf.set(gpu, known);
  return known;
}

export const hasKey: CallHandler<GpuCalls['has-key']> = async ({ digest }, { gpu }) =>
  (await residentKeys(gpu)).get(digest) !== undefined;

export const loadKey: CallHandler<GpuCalls['load-key']> = async ({ digest, zkey }, { gpu }) => {
  await (await residentKeys(gpu)).load(digest, readRange(zkey));
};

export const computeMsms: CallHandler<GpuCalls['msm']> = async ({ digest }, { gpu, payload, signal }) => {
  const key = (await residentKeys(gpu)).get(digest);
  if (key === undefined) return null;
  const before = process.cpuUsage();
  const msms = await key.computeMsms(payload, signal);
  const { user, system } = process.cpuUsage(before);
  return { ...msms, cpuMs: (user + system) / 1_000 };
};
