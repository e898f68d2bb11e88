/** Sends payloads to a real device, all at once, and reports for each whether it was read back unchanged. */
import { randomBytes } from 'node:crypto';
import { sha256Hex } from '../../../../src/common/index.ts';
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import type { FakeCalls } from './fake-gpu-process.ts';

export default async function sendPayloads(): Promise<string[]> {
  await using host = new GpuHost<FakeCalls>({
    file: new URL('./fake-gpu-process.js', import.meta.url),
    adapter: 'real',
  });
  const calls = [1, 5_000_001, 9_000_000, 70_002, 3_000_003].map((length) => {
    const payload = randomBytes(length);
    return host.run('hash', null, { payload }).then(
      (hash) => (hash === sha256Hex(payload) ? 'intact' : 'changed'),
      (error) => error.problem,
    );
  });
  return await Promise.all(calls);
}
