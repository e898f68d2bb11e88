/**
 * A child process that loads a key, precomputes its tables, and prints the time and memory used as JSON.
 *
 * Arguments: ARTIFACTS_DIR CIRCUIT_ID THREADS
 */
import { createProver, loadCircuit, openDirectoryArtifacts } from '../../../../src/prover/index.ts';

export interface Preparation {
  readonly startMs: number;
  readonly warmMs: number;
  /** CPU time of the preparation, summed over all threads. */
  readonly warmCpuMs: number;
  /** Growth of the resident set size during preparation. */
  readonly rssBytes: number;
}

const [artifactsDir = '', circuitId = '', threads = ''] = process.argv.slice(2);
const circuit = await loadCircuit(await openDirectoryArtifacts(artifactsDir), circuitId);
const createdAtMs = performance.now();
const prover = await createProver({ backend: 'wasm', threads: Number(threads) });
await prover.warmVerifier(circuit.verificationKey);
const [startedAtMs, cpuBefore, rssBefore] = [performance.now(), process.cpuUsage(), process.memoryUsage.rss()];
await prover.warm(circuit);
const warmMs = performance.now() - startedAtMs;
const cpu = process.cpuUsage(cpuBefore);
const preparation: Preparation = {
  startMs: startedAtMs - createdAtMs,
  warmMs,
  warmCpuMs: (cpu.user + cpu.system) / 1000,
  rssBytes: process.memoryUsage.rss() - rssBefore,
};
await prover.close();
process.stdout.write(JSON.stringify(preparation));
