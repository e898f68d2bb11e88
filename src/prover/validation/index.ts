/**
 * Validates the files of an untrusted circuit in a child process. See docs/design/circuits.md.
 *
 * The child has an empty environment. The private sample input reaches the child only through the IPC channel, and the
 * child's standard output, standard error and core dumps are disabled.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { runInChild } from '../threads/child.ts';
import { cloneableInput } from '../witness/input.ts';
import { explainForBase } from './checks.ts';
import type { ValidatedCircuit, ValidateOptions } from './types.ts';
import type { validateUnderWatchdog } from './validation-process.ts';

export { precheckCircuit } from './checks.ts';
export { circuitNeeds } from './needs.ts';
export type { ValidatedCircuit, ValidateOptions, ValidationStage } from './types.ts';

/**
 * Checks a circuit's files and returns its manifest, verification key and cost. Settles after the child has exited.
 *
 * Rejects with the coded error of the failed check, `cancelled`, `prover_timeout` or `prover_crashed`. If the child
 * exceeds its memory limit, rejects with `circuit_too_large`.
 */
export function validateCircuit({ signal, onProgress, ...request }: ValidateOptions): Promise<ValidatedCircuit> {
  const { timeoutMs, memoryBytesMax, sampleInput } = request;
  return runInChild<typeof validateUnderWatchdog>(
    {
      moduleUrl: new URL('./validation-process.js', import.meta.url).href,
      exportName: 'validateUnderWatchdog',
      args: { ...request, sampleInput: sampleInput && cloneableInput(sampleInput) },
    },
    {
      child: 'isolated process',
      activity: 'the validation',
      signal,
      onProgress: ({ stage, fraction }) => onProgress?.(stage, fraction),
      timeoutMs,
      timeoutRemedy: 'validate on a faster gateway, or use a smaller circuit',
      // Both the child's watchdog thread and the kernel's out-of-memory killer send SIGKILL.
      killedError: new ZkraftError(
        'circuit_too_large',
        `the validation process was killed, probably because it exceeded its memory limit of ${memoryBytesMax} bytes or the memory of the machine`,
        { remedy: 'raise circuits.validation_memory_bytes_max, or omit the ptau file or the sample input' },
      ),
    },
  ).catch((thrown: unknown) => Promise.reject(explainForBase(thrown, request)));
}
