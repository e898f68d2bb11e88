/**
 * Groth16 functions with the signatures and results of snarkjs 0.7. All calls share one prover and one verifier, which
 * start on first use. Settings come from the environment, because snarkjs's signatures have no parameter for these
 * settings. Calls for BLS12-381 go to the original snarkjs. See docs/guides/prove-locally.md.
 */
import { type Groth16Proof, ZkraftError } from '../../common/core/index.ts';
import { createProver } from '../create-prover.ts';
import { type BinaryFile, isOnDisk, parseWtns, readRange, witnessValue } from '../formats/index.ts';
import { type KernelChoice, openFile } from '../node/index.ts';
import type { CircuitArtifacts, CircuitInput, IntegerLike, ProofLike, VerificationKeyLike } from '../types.ts';
import { runWithLog } from '../validation/circuit-log.ts';
import { createVerifier } from '../verifier/node.ts';
import { type Logger, type ProofWithSignals, toFileSource, type ZKArtifact } from './arguments.ts';
import { cachedCircuit } from './circuit-cache.ts';
import { defineCurve, original } from './original.ts';
import { type Call, Groth16Rules, isInsecure, lazily } from './rules.ts';
import { threadSetting } from './thread-setting.ts';

// snarkjs has no queue limit or timeout, and callers often start all their proofs at once, so both limits are high.
const QUEUE_MAX = 65_536;
const TIMEOUT_MS = 24 * 3_600_000;

const isEnabled = (name: string): boolean => ['1', 'true'].includes(process.env[name] ?? '');
const rewritesCalculators = (): boolean => !['0', 'false'].includes(process.env.ZKRAFT_ZKP_REWRITE_CALCULATORS ?? '');
/** `createProver` rejects an unknown value. */
const kernel = () => (process.env.ZKRAFT_ZKP_KERNEL || process.env.ZKRAFT_KERNEL || 'auto') as KernelChoice;

const sharedVerifier = lazily(createVerifier);
const sharedProver = lazily(async () =>
  createProver({
    queueMax: QUEUE_MAX,
    kernel: kernel(),
    rewriteCalculators: rewritesCalculators(),
    ...threadSetting(),
  }),
);

async function prepare({ admitInsecureKey, onStage }: Call, zkey: ZKArtifact, wasm?: ZKArtifact) {
  // The prover's threads start while the circuit is opened.
  const [prover, circuit] = await Promise.all([sharedProver(), (async () => await cachedCircuit(zkey, wasm))()]);
  if (isInsecure(circuit.verificationKey)) admitInsecureKey();
  return { circuit, prover, options: { timeoutMs: TIMEOUT_MS, onStage } };
}

/**
 * Returns the public signals of a false witness, with a well-formed proof that does not verify.
 *
 * snarkjs proves a false witness, and tests of circuits rely on that: they alter a witness and expect `verify` to return
 * false. The computed proof would not be zero-knowledge, so this one consists of points of the verification key.
 */
function invalidProof({ verificationKey }: CircuitArtifacts, wtns: BinaryFile) {
  const { vk_alpha_1: alpha, vk_beta_2: beta, nPublic, protocol, curve } = verificationKey;
  const witness = parseWtns(isOnDisk(wtns) ? readRange(wtns) : wtns);
  const publicSignals = Array.from({ length: nPublic }, (_, i) => String(witnessValue(witness, i + 1)));
  witness.values.fill(0);
  // Callers edit proofs, and the key stays loaded. Jest's jsdom has no `structuredClone`.
  const proof: Groth16Proof = JSON.parse(JSON.stringify({ pi_a: alpha, pi_b: beta, pi_c: alpha, protocol, curve }));
  return { proof, publicSignals };
}

const rules = new Groth16Rules({
  original,
  defineCurve,
  insecureKeys: { areAllowed: () => isEnabled('ZKRAFT_ALLOW_INSECURE_KEY'), setting: 'ZKRAFT_ALLOW_INSECURE_KEY=1' },
  warn: (message, code) => process.emitWarning(message, { code }),
  async prove({ zkey, wasm }, input, call) {
    const { circuit, prover, options } = await prepare(call, zkey, wasm);
    if (circuit.wasm && isEnabled('ZKRAFT_CIRCUIT_LOG')) {
      // biome-ignore lint/suspicious/noConsole: tests that were written for snarkjs intercept `console.log`.
      await runWithLog({ wasm: circuit.wasm, input, rewrite: rewritesCalculators() }, (line) => console.log(line));
    }
    return await prover.prove(circuit, input, options);
  },
  async proveWitness(zkey, wtns, call) {
    const file = openFile(toFileSource(wtns), 'wtns');
    const { circuit, prover, options } = await prepare(call, zkey);
    try {
      return await prover.proveWitness(circuit, isOnDisk(file) ? file.path : file, options);
    } catch (error) {
      if (ZkraftError.from((error as Error).cause).code !== 'self_check_failed') throw error;
      process.emitWarning((error as Error).message, { code: 'ZKRAFT_INVALID_PROOF' });
      return invalidProof(circuit, file);
    }
  },
  verify: async (...claim) => await (await sharedVerifier()).verify(...claim, { allowInsecureKey: true }),
});

/** Calculates the witness for `input` and creates a proof. The options have an effect only in the original snarkjs. */
export async function fullProve(
  input: CircuitInput,
  wasmFile: ZKArtifact,
  zkeyFile: ZKArtifact,
  logger?: Logger | null,
  witnessOptions?: unknown,
  proverOptions?: unknown,
): Promise<ProofWithSignals> {
  return await rules.fullProve(input, wasmFile, zkeyFile, logger, witnessOptions, proverOptions);
}

/**
 * Creates a proof from a witness in .wtns format. A witness that does not satisfy the circuit gives a proof that does not
 * verify, as in snarkjs, and the warning `ZKRAFT_INVALID_PROOF`. In a browser, it gives `wtns_invalid`. The options have an
 * effect only in the original snarkjs.
 */
export async function prove(
  zkeyFile: ZKArtifact,
  witnessFile: ZKArtifact,
  logger?: Logger | null,
  options?: unknown,
): Promise<ProofWithSignals> {
  return await rules.prove(zkeyFile, witnessFile, logger, options);
}

/**
 * Verifies a proof, in Node.js on the calling thread. Returns false if the proof is invalid, or if the proof or the public signals
 * are malformed, and in each case passes the reason to `logger.error`. Rejects an unusable key with `vkey_invalid` or
 * `key_refused`.
 */
export async function verify(
  verificationKey: VerificationKeyLike,
  publicSignals: readonly IntegerLike[],
  proof: ProofLike,
  logger?: Logger | null,
): Promise<boolean> {
  return await rules.verify(verificationKey, publicSignals, proof, logger);
}

/**
 * Formats the arguments of a Solidity verifier's `verifyProof`. The values are not validated as curve points or field
 * elements, so that tests can send invalid proofs to a contract.
 */
export async function exportSolidityCallData(proof: ProofLike, publicSignals: readonly IntegerLike[]): Promise<string> {
  return await rules.exportSolidityCallData(proof, publicSignals);
}
