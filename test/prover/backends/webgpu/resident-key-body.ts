/**
 * Runs in the child process of an `onEachGpuAdapter` test. Loads proving keys one after another, and computes the MSMs
 * of a batch of witnesses with each, in overlapping calls.
 */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { ResidentKeys } from '../../../../src/prover/backends/webgpu/groth16/resident-keys.ts';
import { FORMS, type FormName } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { openZkey } from '../../../../src/prover/formats/index.ts';

export interface KeyRequest {
  readonly zkey: Uint8Array;
  readonly witnesses: Uint8Array;
  readonly memoryBytesMax?: number;
  /** The chains of each call. */
  readonly calls: readonly (readonly number[])[];
}

export interface Request {
  readonly form: FormName;
  readonly keys: readonly KeyRequest[];
}

export interface KeyResult {
  /** The results of each call. */
  readonly msms: readonly Uint8Array[];
  /** The number of buffers that the calls have created and kept, and of those that are not zero afterwards. */
  readonly kept: number;
  readonly dirty: number;
}

export default async ({ form, keys }: Request): Promise<KeyResult[]> => {
  const gpu = await openDawn();
  const create = gpu.buffer.bind(gpu);
  const results: KeyResult[] = [];
  for (const { zkey, witnesses, calls, memoryBytesMax } of keys) {
    const resident = new ResidentKeys(gpu, FORMS[form], memoryBytesMax);
    const kept = new Set<GPUBuffer>();
    gpu.buffer = create;
    await resident.load('key', openZkey(zkey));
    const buffer = gpu.buffer(witnesses);
    gpu.buffer = (content) => {
      const created = create(content);
      const destroy = created.destroy.bind(created);
      created.destroy = () => {
        kept.delete(created);
        return destroy();
      };
      kept.add(created);
      return created;
    };
    const reads = [];
    for (const chains of calls) reads.push(await resident.submit('key', { buffer, chains }));
    const msms = await Promise.all(reads.map((read) => read?.() ?? Promise.reject(new Error('the key was evicted'))));
    let dirty = 0;
    for (const each of kept) if (each.size > 0 && (await gpu.read(each)).some((byte) => byte !== 0)) dirty += 1;
    results.push({ msms, kept: kept.size, dirty });
  }
  return results;
};
