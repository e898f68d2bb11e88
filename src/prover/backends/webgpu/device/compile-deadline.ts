/**
 * The deadline of a shader compilation. A driver can block the thread that compiles, so that thread's parent keeps the
 * time: `SupervisedProcess` in Node, and the timing page in a browser.
 */
import { ZkraftError } from '../../../../common/core/index.ts';

/** Time limit for one shader. Software drivers take seconds, but over three minutes have been reported for phones. */
export const COMPILE_MS_MAX = 300_000;

export function compileTimeoutError(shader: string, adapter: string, remedy: string): ZkraftError {
  const problem = `the GPU (${adapter}) did not compile the shader ${shader} within ${COMPILE_MS_MAX / 1000} s`;
  return new ZkraftError('backend_unavailable', problem, { field: 'backend', remedy });
}
