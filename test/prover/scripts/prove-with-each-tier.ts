/**
 * Usage: prove-with-each-tier.js ARTIFACTS_DIR DEPTH. Prints, as JSON, the platform, the automatic choice of kernels,
 * and a proof from each kernel tier. Selecting a tier runs its known-answer tests.
 */
import { createProver, loadCircuit, openDirectoryArtifacts } from '../../../src/prover/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { KERNEL_NAMES } from '../../support/kernels.ts';

const [dir = '', depth] = process.argv.slice(2);
const circuit = await loadCircuit(await openDirectoryArtifacts(dir), `merkle-${depth}`);
const proofs = [];
for (const kernel of KERNEL_NAMES) {
  const { reasons } = await selectKernels(kernel);
  await using prover = await createProver({ kernel, threads: 2 });
  const request = { leaves: [11n, 22n, 33n], leafIndex: 1, depth: Number(depth), externalHash: 7n };
  const { proof, publicSignals } = await prover.proveMerkle(circuit, request);
  const isAccepted = await prover.verify(circuit.verificationKey, proof, publicSignals);
  proofs.push({ kernel, reasons, proof, publicSignals, isAccepted });
}
const automatic = (await selectKernels()).kernel.name;
console.log(JSON.stringify({ arch: process.arch, version: process.version, automatic, proofs }));
