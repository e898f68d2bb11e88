/** Usage: prove-and-exit.js ARTIFACTS_DIR close|leave. Creates a proof and prints whether it verifies. */
import { createProver, loadCircuit, openDirectoryArtifacts } from '../../../src/prover/index.ts';

const [dir = '', closing] = process.argv.slice(2);
const circuit = await loadCircuit(await openDirectoryArtifacts(dir), 'merkle-2');
const prover = await createProver({ threads: 2 });
const { proof, publicSignals } = await prover.proveMerkle(circuit, {
  leaves: [1n, 2n],
  leafIndex: 0,
  depth: 2,
  externalHash: 0n,
});
const verdict = await prover.verify(circuit.verificationKey, proof, publicSignals);
process.stdout.write(`${verdict}\n`);
if (closing === 'close') await prover.close();

// Fail if the process does not exit by itself. This unreferenced timer fires only while something else keeps the event
// loop alive. Counting ticks instead of elapsed time makes the check less sensitive to machine load.
let ticks = 0;
setInterval(() => {
  if (++ticks === 100) throw new Error(`the process is kept alive by: ${process.getActiveResourcesInfo()}`);
}, 200).unref();
