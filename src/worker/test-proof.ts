/**
 * Tests a backend with one proof of a small, fixed circuit.
 *
 * The proof runs in a prover of its own. It therefore waits for no thread or memory of the worker's prover, evicts none
 * of its keys, and shares no thread with an owner's witness calculator.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { PACKAGE_ROOT, R, toBytesBE, ZkraftError } from '../common/index.ts';
import {
  type CircuitArtifacts,
  circuitFromFiles,
  createProver,
  encodeWtns,
  type ProverConfig,
} from '../prover/internal.ts';
import { printable } from './connection-faults.ts';
import type { StartSteps } from './start-steps.ts';

/** The key of a circuit that squares its input repeatedly. `npm run gen:test-key` writes it. */
export const TEST_KEY_PATH = join(PACKAGE_ROOT, 'circuits', 'backend-test.zkey');
export const TEST_SQUARINGS = 100;
/** Time limit on the proof. It allows for a driver that compiles its kernels on first use. */
const TIMEOUT_MS = 120_000;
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
  await using prover = await createProver({ ...config, threads: 1, forceGpu: true, onGpuStep });
  signal.throwIfAborted();
  if (usesGpu) steps?.begin(`making a test proof on ${prover.device}`);
  signal.addEventListener('abort', abort);
  try {
    circuit ??= await circuitFromFiles({ zkey: await readFile(TEST_KEY_PATH), circuitId: 'backend-test' });
    const options = { signal: stop.signal, timeoutMs: TIMEOUT_MS, onOutput };
    const { proof, backend } = await prover.proveWitness(circuit, testWitness(), options);
    if (backend !== prover.backend)
      throw new ZkraftError('prover_crashed', prover.gpuFailure ?? 'the GPU gave no proof');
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
      .map((line) => `\n  | ${printable(line)}`);
    const output = lines.length > 0 ? `. The program's output ended with:${lines.join('')}` : '';
    const field = prover.backend === 'command' ? 'zkp.command' : 'zkp.backend';
    throw new ZkraftError('backend_unavailable', `the worker's test proof failed: ${problem}${output}`, {
      field,
      cause,
    });
  } finally {
    signal.removeEventListener('abort', abort);
  }
}

/** Omits the prover's advice to check the witness, which is valid, or to get the program's output, which is quoted. */
function describeFailure({ code, cause, problem, message }: ZkraftError): string {
  if (cause instanceof ZkraftError && cause.code === 'self_check_failed') return 'the backend gave an invalid proof';
  return code === 'prover_crashed' || code === 'wtns_invalid' ? problem : message;
}

/** Returns a .wtns file with the wires in circom's order: 1, the output, the input and the intermediate squares. */
function testWitness(): Uint8Array {
  const squares = [3n];
  for (let i = 0; i < TEST_SQUARINGS; i++) squares.push((squares[i] as bigint) ** 2n % R);
  const wires = [1n, ...squares.slice(-1), ...squares.slice(0, -1)];
  return encodeWtns({ wires: wires.length, values: Buffer.concat(wires.map((value) => toBytesBE(value).reverse())) });
}
