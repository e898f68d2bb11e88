/** Job functions for the `runInThread` tests. */
import { ZkraftError } from '../../../src/common/index.ts';
import type { JobContext } from '../../../src/prover/threads/index.ts';

export async function fill(count: number, context: JobContext): Promise<{ bytes: Uint8Array }> {
  context.progress(0.5);
  context.progress(1);
  return { bytes: new Uint8Array(count).fill(count) };
}

export async function fail(): Promise<never> {
  throw new ZkraftError('compile_failed', 'injected failure');
}

export async function die(): Promise<never> {
  process.exit(3);
}

export async function spin(): Promise<never> {
  for (;;);
}
