/** Starts the backend of the allocation tutorial. */
import { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';

/** `args` are the script, the list and the tag. Waits until the backend listens, and rejects with its output if it exits. */
export async function startBackend(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Promise<TestProcess> {
  const backend = new TestProcess('the backend', ['--import', 'tsx', ...args], {
    cwd,
    env: { ...process.env, ...env },
  });
  await until(() => backend.stdout.includes('Serving') || backend.hasExited);
  if (!backend.hasExited) return backend;
  await backend.closed;
  throw backend.failure('did not start');
}
