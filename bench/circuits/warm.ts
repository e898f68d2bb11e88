/** The contenders of the warm measures. Each runs in its own process and repeats one operation on the same input. */
import { readFile, stat } from 'node:fs/promises';
import { VERSION } from '../../src/common/index.ts';
import type { Witness } from '../../src/prover/formats/index.ts';
import type { CircuitInput } from '../../src/prover/internal.ts';
import { failure } from '../harness/benchmark.ts';
import type { Contender, ContenderFactory } from '../prover/contender.ts';
import type { CircuitPaths } from './files.ts';
import type { Claim, ProverName } from './report.ts';

type WarmParams = CircuitPaths & { readonly prover: ProverName };

/** Size of the largest file that `readFile` accepts. */
const READ_BYTES_MAX = 2 ** 31 - 1;

const readInput = async (path: string): Promise<CircuitInput> => JSON.parse(await readFile(path, 'utf8'));

/** Returns contender methods that time `prove`, and report the most recent proof and `readyMs` as JSON. */
function timeProofs(prove: () => Promise<Claim>, readyMs?: number): Pick<Contender, 'operations' | 'run' | 'result'> {
  let last: Claim | undefined;
  return {
    operations: 1,
    run: async () => {
      last = await prove();
      return undefined;
    },
    result: async () => JSON.stringify({ proof: last?.proof, publicSignals: last?.publicSignals, readyMs }),
  };
}

/** Computes witnesses with the call that a proving thread makes, and compares them with the witness from snarkjs. */
export const makeCalculator: ContenderFactory = async ({ params }) => {
  const { encodeWtns } = await import('../../src/prover/formats/index.ts');
  const { WitnessCalculator } = await import('../../src/prover/witness/index.ts');
  const { prover, ...paths } = params as WarmParams;
  const rewrite = prover !== 'original calculator';
  const calculator = new WitnessCalculator(await readFile(paths.wasm), undefined, { rewrite });
  const name = rewrite ? `zkraft ${VERSION} (${calculator.isRewritten ? '' : 'not '}rewritten)` : prover;
  const input = await readInput(paths.input);
  let last: Witness;
  return {
    name,
    async run(_, operations) {
      for (let i = 0; i < operations; i++) last = calculator.run(input);
      return undefined;
    },
    async result() {
      if ((await readFile(paths.wtns)).equals(encodeWtns(last))) return '{}';
      throw failure(`${name} and snarkjs computed different witnesses`);
    },
    close: async () => {},
  };
};

export const makeOurs: ContenderFactory = async ({ params, threads, kernel }) => {
  const { circuitFromFiles, createProver } = await import('../../src/prover/internal.ts');
  const { describeOurs } = await import('../prover/ours.ts');
  const { zkey, wasm, ...paths } = params as WarmParams;
  const input = await readInput(paths.input);
  const startedMs = performance.now();
  const circuit = await circuitFromFiles({ zkey, wasm, allowInsecureKey: true });
  const prover = await createProver({ threads, kernel });
  await prover.warm(circuit);
  const readyMs = performance.now() - startedMs;
  return {
    ...describeOurs(prover),
    ...timeProofs(() => prover.prove(circuit, input), readyMs),
    close: () => prover.close(),
  };
};

export const makeSnarkjs: ContenderFactory = async ({ params, threads }) => {
  const { loadSnarkjs } = await import('../prover/snarkjs-curve.ts');
  const { snarkjs, curve, name } = await loadSnarkjs(threads);
  const paths = params as WarmParams;
  const inMemory = async (path: string) => ({ type: 'mem', data: await readFile(path) }) as const;
  const zkey = (await stat(paths.zkey)).size > READ_BYTES_MAX ? paths.zkey : await inMemory(paths.zkey);
  const wasm = await inMemory(paths.wasm);
  const input = await readInput(paths.input);
  const prove = () => snarkjs.groth16.fullProve(input, wasm, zkey);
  return { name, ...timeProofs(prove), close: () => curve.terminate() };
};
