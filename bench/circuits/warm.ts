/** The contenders of the `warm` measure. Each runs in its own process and proves the same witness repeatedly. */
import { readFile, stat } from 'node:fs/promises';
import type { Contender, ContenderFactory } from '../prover/contender.ts';
import type { CircuitPaths } from './files.ts';

/** A proof and its public signals, as a prover wrote them. */
export interface Claim {
  readonly proof: unknown;
  readonly publicSignals: unknown;
}

/** Size of the largest file that `readFile` accepts. */
const READ_BYTES_MAX = 2 ** 31 - 1;

/** Returns contender methods that time `prove` and report the most recent proof as JSON. */
function timeProofs(prove: () => Promise<Claim>): Pick<Contender, 'operations' | 'run' | 'result'> {
  let last: Claim | undefined;
  return {
    operations: 1,
    run: async () => {
      last = await prove();
      return undefined;
    },
    result: async () => JSON.stringify({ proof: last?.proof, publicSignals: last?.publicSignals }),
  };
}

export const makeOurs: ContenderFactory = async ({ params, threads }) => {
  const { circuitFromFiles, createProver } = await import('../../src/prover/index.ts');
  const { describeOurs } = await import('../prover/ours.ts');
  const paths = params as CircuitPaths;
  const circuit = await circuitFromFiles({ zkey: paths.zkey, allowInsecureKey: true });
  const wtns = await readFile(paths.wtns);
  const prover = await createProver({ threads });
  await prover.warm(circuit);
  return {
    ...(await describeOurs(prover.backend)),
    ...timeProofs(() => prover.proveWitness(circuit, wtns)),
    close: () => prover.close(),
  };
};

export const makeSnarkjs: ContenderFactory = async ({ params, threads }) => {
  const { loadSnarkjs } = await import('../prover/snarkjs-curve.ts');
  const { snarkjs, curve, name } = await loadSnarkjs(threads);
  const paths = params as CircuitPaths;
  const inMemory = async (path: string) => ({ type: 'mem', data: await readFile(path) }) as const;
  const zkey = (await stat(paths.zkey)).size > READ_BYTES_MAX ? paths.zkey : await inMemory(paths.zkey);
  const wtns = await inMemory(paths.wtns);
  return { name, ...timeProofs(() => snarkjs.groth16.prove(zkey, wtns)), close: () => curve.terminate() };
};
