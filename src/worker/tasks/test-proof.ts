/**
 * Tests a backend with one proof of a small, fixed circuit, from the input to the verification.
 *
 * The proof runs in a prover of its own. It therefore waits for no thread or memory of the worker's prover, evicts none
 * of its keys, and shares no thread with an owner's witness calculator.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { PACKAGE_ROOT, ZkraftError } from '../../common/index.ts';
import { type CircuitArtifacts, circuitFromFiles, createProver, type ProverConfig } from '../../prover/internal.ts';
import { shortened } from '../link/connection-faults.ts';
import type { StartSteps } from '../start-steps.ts';

/** A circuit that squares its input 100 times. `npm run gen:test-key` writes its files. */
export const TEST_FILES = {
  zkey: join(PACKAGE_ROOT, 'circuits', 'backend-test.zkey'),
  wasm: join(PACKAGE_ROOT, 'circuits', 'backend-test.wasm'),
};
export const TEST_INPUT = { x: 3n };
/** Time limit on the proof. It allows for a program that compiles its kernels, and excludes the shaders of `webgpu`. */
const TIMEOUT_MS = 120_000;
/** With limits, the calculator runs as that of a registered circuit does. */
const WITNESS_LIMITS = { memoryBytes: 2 ** 20, timeoutMs: TIMEOUT_MS };
/** A program that prints more is assumed to be in an endless loop. */
const OUTPUT_MIB_MAX = 16;
/** Limits on the output that a failure quotes. */
const TAIL_BYTES = 2_048;
const TAIL_LINES = 20;

/** Kept in memory, because checking the key blocks the main thread. */
let circuit: CircuitArtifacts | undefined;

/**
 * Resolves if the backend gives a valid proof, and its verifier rejects a false claim. With `webgpu`, the GPU must give
 * the proof. Otherwise rejects with `backend_unavailable`, and quotes the last output of the program of `zkp.command`,
 * which is safe because the input is public. Rejects with the reason of `signal` if that is aborted.
 */
export async function runTestProof(config: ProverConfig, signal: AbortSignal, steps?: StartSteps): Promise<void> {
  const stop = new AbortController();
  const abort = (): void => stop.abort();
  let tail = Buffer.alloc(0);
  let outputBytes = 0;
  const onOutput = (chunk: Uint8Array): void => {
    tail = Buffer.concat([tail, chunk]).subarray(-TAIL_BYTES);
    outputBytes += chunk.length;
    if (outputBytes > OUTPUT_MIB_MAX * 2 ** 20) abort();
  };
  const usesGpu = config.backend === 'webgpu';
  steps?.begin(usesGpu ? 'opening the GPU' : 'testing the backend with a proof');
  const onGpuStep = (step: string): void => steps?.setDetail(`last step: ${step}`);
  // The first failure is the cause of the others, and includes the remedy.
  let gpuFailure: string | undefined;
  const onGpuFailure = (message: string): void => {
    gpuFailure ??= message;
  };
  await using prover = await createProver({
    ...config,
    threads: 1,
    forceGpu: true,
    onGpuStep,
    onGpuFailure,
    gpuOpenSignal: signal,
  });
  signal.throwIfAborted();
  if (usesGpu) steps?.begin(`making a test proof on ${prover.device}`);
  signal.addEventListener('abort', abort);
  try {
    circuit ??= await circuitFromFiles({
      zkey: await readFile(TEST_FILES.zkey),
      wasm: TEST_FILES.wasm,
      circuitId: 'backend-test',
    });
    const options = { signal: stop.signal, timeoutMs: TIMEOUT_MS, witnessLimits: WITNESS_LIMITS, onOutput };
    const { proof, backend } = await prover.prove(circuit, TEST_INPUT, options);
    if (backend !== prover.backend) throw new ZkraftError('prover_crashed', gpuFailure ?? 'the GPU gave no proof');
    if (await prover.verify(circuit.verificationKey, proof, [0n], options))
      throw new ZkraftError('prover_crashed', 'the verifier accepted a false claim');
  } catch (cause) {
    signal.throwIfAborted();
    const problem = stop.signal.aborted
      ? `the program of zkp.command printed more than ${OUTPUT_MIB_MAX} MiB; if it reads commands from standard input, it needs a wrapper (see docs/guides/gpu.md)`
      : describeFailure(ZkraftError.from(cause));
    const lines = stripVTControlCharacters(tail.toString())
      .split(/[\r\n]+/)
      .filter((line) => line.trim() !== '')
      .slice(-TAIL_LINES)
      .map((line) => `  | ${shortened(line)}`);
    const output = lines.length > 0 ? ". The program's output ended with:" : '';
    const field = prover.backend === 'command' ? 'zkp.command' : 'zkp.backend';
    throw new ZkraftError('backend_unavailable', [`the worker's test proof failed: ${problem}${output}`, ...lines], {
      field,
      cause,
      quotes: { remedy: 'correct that cause, or select another backend with zkp.backend' },
    });
  } finally {
    signal.removeEventListener('abort', abort);
  }
}

/** Omits the prover's advice to check the files, which are valid, or to get the program's output, which is quoted. */
function describeFailure({ code, problem, message }: ZkraftError): string {
  if (code === 'self_check_failed') return 'the backend gave an invalid proof';
  return code === 'external_prover_failed' ? problem : message;
}
