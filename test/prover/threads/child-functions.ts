/** Functions for the `runInChild` tests. */
import { ZkraftError } from '../../../src/common/index.ts';

export async function fill(count: number, report: (fraction: number) => void): Promise<{ bytes: Uint8Array }> {
  report(0.5);
  report(1);
  return { bytes: new Uint8Array(count).fill(count) };
}

export async function fail(): Promise<never> {
  throw new ZkraftError('compile_failed', 'injected failure');
}

export async function die(): Promise<never> {
  process.stderr.write('last words');
  process.exit(3);
}

export async function spin(): Promise<never> {
  for (;;);
}

export async function killSelf(): Promise<void> {
  process.kill(process.pid, 'SIGKILL');
}

export const environmentPath = async (): Promise<string | undefined> => process.env.PATH;
