/** Entry point of a setup thread. */
import '../node/disk-files.ts';
import { instantiateKernels } from '../kernels/index.ts';
import { serveCalls } from '../threads/calls.ts';
import { setupCalls, type ThreadKernels } from './calls.ts';

export default serveCalls(async ({ kernel, memory }: ThreadKernels) =>
  setupCalls(await instantiateKernels(kernel, memory)),
);
