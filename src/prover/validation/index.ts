/**
 * Validates the files of an untrusted circuit in a child process. See docs/design/circuits.md.
 *
 * The child has an empty environment. The private sample input reaches the child only through the IPC channel, and the
 * child's standard output, standard error and core dumps are disabled.
 */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { timerMs, ZkraftError } from '../../common/index.ts';
import { cloneableInput } from '../witness/input.ts';
import type { ValidatedCircuit, ValidateOptions, ValidationMessage } from './types.ts';

export type { ValidatedCircuit, ValidateOptions, ValidationStage } from './types.ts';

/**
 * Checks a circuit's files and returns its manifest, verification key and cost. Settles after the child has exited.
 *
 * Rejects with the coded error of the failed check, `cancelled`, `prover_timeout` or `prover_crashed`. If the child
 * exceeds its memory limit, rejects with `circuit_too_large`.
 */
export function validateCircuit({ signal, onProgress, ...request }: ValidateOptions): Promise<ValidatedCircuit> {
  const { timeoutMs, memoryBytesMax, sampleInput } = request;
  const cancelled = (): ZkraftError => new ZkraftError('cancelled', 'the validation was cancelled');
  if (signal?.aborted) return Promise.reject(cancelled());
  return new Promise((resolve, reject) => {
    const child = startChild();
    let outcome: ValidatedCircuit | ZkraftError | undefined;
    const finish = (result: ValidatedCircuit | ZkraftError): void => {
      outcome ??= result;
      child.kill('SIGKILL');
    };
    const onAbort = (): void => finish(cancelled());
    const timer = setTimeout(() => {
      const message = `the validation took longer than ${timeoutMs} ms; validate on a faster gateway, or use a smaller circuit`;
      finish(new ZkraftError('prover_timeout', message));
    }, timerMs(timeoutMs));
    signal?.addEventListener('abort', onAbort, { once: true });
    child.on('message', (message: ValidationMessage) => {
      try {
        if (message.kind === 'done') finish(message.result);
        else if (message.kind === 'failed') finish(ZkraftError.fromJSON(message.error));
        else if (outcome === undefined) onProgress?.(message.stage, message.fraction);
      } catch (error) {
        finish(ZkraftError.from(error));
      }
    });
    child.on('error', (cause) => {
      outcome ??= new ZkraftError('prover_crashed', `the validation process failed: ${cause.message}`, { cause });
    });
    child.on('close', (code, exitSignal) => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', onAbort);
      outcome ??= exitError(exitSignal ?? `code ${code}`, memoryBytesMax);
      if (outcome instanceof ZkraftError) reject(outcome);
      else resolve(outcome);
    });
    // A failure to send means that the child has exited, which the 'close' listener reports.
    child.once('spawn', () =>
      child.send({ ...request, sampleInput: sampleInput && cloneableInput(sampleInput) }, () => {}),
    );
  });
}

function startChild(): ChildProcess {
  const file = fileURLToPath(new URL('./validation-process.js', import.meta.url));
  const options: SpawnOptions = { env: {}, stdio: ['ignore', 'ignore', 'ignore', 'ipc'], serialization: 'advanced' };
  // Node cannot set resource limits, so a shell disables core dumps.
  return existsSync('/bin/sh')
    ? spawn('/bin/sh', ['-c', 'ulimit -c 0; exec "$0" "$1"', process.execPath, file], options)
    : spawn(process.execPath, [file], options);
}

function exitError(reason: string, memoryBytesMax: number): ZkraftError {
  // Both the child's watchdog thread and the kernel's out-of-memory killer send SIGKILL.
  if (reason !== 'SIGKILL') return new ZkraftError('prover_crashed', `the validation process exited with ${reason}`);
  return new ZkraftError(
    'circuit_too_large',
    `the validation process was killed, probably because it exceeded its memory limit of ${memoryBytesMax} bytes or the memory of the machine; raise circuits.validation_memory_bytes_max, or omit the ptau file or the sample input`,
  );
}
