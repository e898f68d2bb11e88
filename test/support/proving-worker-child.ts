/**
 * A worker process with the real prover. Usage: `proving-worker-child.js COORDINATOR ARTIFACTS_DIR THREADS`.
 *
 * The process measures its event-loop delay between the IPC messages `begin` and `end`, sends the result to the parent
 * and exits.
 */
import { silentLogger } from '../../src/common/logging/index.ts';
import { createProver, loadCircuit, openDirectoryArtifacts } from '../../src/prover/index.ts';
import { startWorker } from '../../src/worker/index.ts';
import { type LoopDelay, measureLoopDelay } from './loop-delay.ts';

export interface Measured extends LoopDelay {
  /** Average number of cores that the process used during the measurement. */
  readonly cores: number;
}

const [coordinator = '', artifactsDir = '', threads = ''] = process.argv.slice(2);
const artifacts = await openDirectoryArtifacts(artifactsDir);
await using prover = await createProver({ backend: 'wasm', threads: Number(threads) });
for (const { circuitId } of await artifacts.circuits.list()) {
  await prover.warm(await loadCircuit(artifacts, circuitId));
}
const worker = await startWorker({
  id: 'w1',
  coordinatorAddresses: [coordinator],
  prover,
  artifacts,
  softwareVersion: '0.0.0',
  logger: silentLogger,
});
const waitForMessage = (expected: string): Promise<void> =>
  new Promise((resolve) => {
    process.on('message', (message) => {
      if (message === expected) resolve();
    });
  });

await waitForMessage('begin');
const measured = measureLoopDelay();
const [cpuBefore, startMs] = [process.cpuUsage(), performance.now()];
await waitForMessage('end');
const cpu = process.cpuUsage(cpuBefore);
const cores = (cpu.user + cpu.system) / 1e3 / (performance.now() - startMs);
process.send?.({ ...measured(), cores } satisfies Measured);
await worker.close();
process.disconnect();
