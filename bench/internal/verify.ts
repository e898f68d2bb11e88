/**
 * The contenders of the `verify` benchmark, and their proofs. Each imports its library on demand, so that a measured
 * process does not load the other side's code.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ProofClaim } from '../../src/prover/internal.ts';
import { pathsIn } from '../circuits/files.ts';
import { failure } from '../harness/benchmark.ts';
import type { Contender, ContenderSpec } from '../prover/contender.ts';
import { describeOurs } from '../prover/ours.ts';
import { loadSnarkjs } from '../prover/snarkjs-curve.ts';

/** Number of proofs. Proofs are randomized, so they are distinct although their input is the same. */
export const PROOFS = 64;

const readJson = async (path: string) => JSON.parse(await readFile(path, 'utf8'));
const loadProver = () => import('../../src/prover/internal.ts');

/** Adds the proofs to the directory of a built-in circuit. */
export async function writeProofs(circuitDir: string): Promise<void> {
  const { circuitFromFiles, createProver } = await loadProver();
  const { zkey, wasm, input } = pathsIn(circuitDir);
  const [circuit, signals] = [await circuitFromFiles({ zkey, wasm, allowInsecureKey: true }), await readJson(input)];
  await using prover = await createProver();
  const results = await Promise.all(Array.from({ length: PROOFS }, () => prover.prove(circuit, signals)));
  const proofs = results.map(({ proof, publicSignals }) => ({ proof, publicSignals }));
  await writeFile(join(circuitDir, 'proofs.json'), JSON.stringify(proofs));
}

/** Returns the methods that time `accepts` on groups of `grain` proofs. */
async function verifying(circuitDir: string, grain: number, accepts: (proofs: ProofClaim[]) => Promise<boolean>) {
  const proofs: ProofClaim[] = await readJson(join(circuitDir, 'proofs.json'));
  const run: Contender['run'] = async (_, operations) => {
    for (let done = 0; done < operations; done += grain) {
      if (!(await accepts(proofs.slice(done % PROOFS, (done % PROOFS) + grain))))
        throw failure('a valid proof was rejected');
    }
    return undefined;
  };
  return { grain, run };
}

/** Calls `Prover.verifyBatch` if the parameters have a number of proofs, and `Prover.verify` otherwise. */
export async function makeOurs({ circuitDir, params }: ContenderSpec): Promise<Contender> {
  const key = await readJson(pathsIn(circuitDir).verificationKey);
  const prover = await (await loadProver()).createProver({ threads: 0 });
  const methods = params.proofs
    ? verifying(circuitDir, PROOFS, async (proofs) => (await prover.verifyBatch(key, proofs)).length === 0)
    : verifying(circuitDir, 1, ([claim]) =>
        prover.verify(key, (claim as ProofClaim).proof, (claim as ProofClaim).publicSignals),
      );
  return { ...describeOurs(prover), ...(await methods), close: () => prover.close() };
}

export async function makeSnarkjs({ circuitDir, threads }: ContenderSpec): Promise<Contender> {
  const key = await readJson(pathsIn(circuitDir).verificationKey);
  const { snarkjs, curve, name } = await loadSnarkjs(threads);
  const methods = verifying(circuitDir, 1, ([claim]) =>
    snarkjs.groth16.verify(key, claim?.publicSignals, claim?.proof),
  );
  return { name, ...(await methods), close: () => curve.terminate() };
}
