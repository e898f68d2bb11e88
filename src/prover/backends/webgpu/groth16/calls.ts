/** Handlers for the `has-key`, `load-key` and `msm` calls. They run in the GPU process. */
import '../../../node/disk-files.ts';
import { readRange } from '../../../formats/index.ts';
import { type Gpu, tune } from '../device/index.ts';
import type { CallHandler, GpuCalls } from '../host/protocol.ts';
import { ResidentKeys } from './resident-key.ts';

const keysOf = new WeakMap<Gpu, ResidentKeys>();

async function residentKeys(gpu: Gpu): Promise<ResidentKeys> {
  const known = keysOf.get(gpu) ?? new ResidentKeys(gpu, await tune(gpu));
  keysOf.set(gpu, known);
  return known;
}

export const hasKey: CallHandler<GpuCalls['has-key']> = async ({ digest }, { gpu }) =>
  (await residentKeys(gpu)).get(digest) !== undefined;

export const loadKey: CallHandler<GpuCalls['load-key']> = async ({ digest, zkey }, { gpu }) => {
  await (await residentKeys(gpu)).load(digest, readRange(zkey));
};

export const computeMsms: CallHandler<GpuCalls['msm']> = async ({ digest }, { gpu, payload, signal }) => {
  const keys = await residentKeys(gpu);
  const before = process.cpuUsage();
  if (payload === undefined) return null;
  const copy = gpu.buffer(payload.bytes);
  const encoder = gpu.device.createCommandEncoder();
  encoder.copyBufferToBuffer(payload.buffer, 0, copy, 0, payload.bytes);
  gpu.device.queue.submit([encoder.finish()]);
  const witnesses = await gpu.read(copy).finally(() => gpu.wipe([copy]));
  copy.destroy();
  const msms = await keys.computeMsms(digest, witnesses, signal).finally(() => witnesses.fill(0));
  if (msms === undefined) return null;
  const { user, system } = process.cpuUsage(before);
  return { ...msms, cpuMs: (user + system) / 1_000 };
};
