/**
 * Groth16 functions with the signatures and results of snarkjs 0.7. All calls share one prover and one verifier, which
 * start on first use. Settings come from the environment, because snarkjs's signatures have no parameter for these
 * settings. Calls for BLS12-381 go to the original snarkjs. See docs/guides/prove-locally.md.
 */
import { formatCalldata, toCalldata, ZkraftError } from '../../common/core/index.ts';
import { isMalformedClaim, isOnDisk, normalizeVerificationKey, type VerificationKey } from '../formats/index.ts';
import { checkVerificationKey } from '../formats/verification-key.ts';
import { openFile } from '../node/index.ts';
import { createProver } from '../prover.ts';
import type { CircuitInput, IntegerLike, ProofLike, ProveResult, VerificationKeyLike } from '../types.ts';
import { runWithLog } from '../validation/circuit-log.ts';
import { createVerifier } from '../verifier/node.ts';
import { cloneableInput } from '../witness/input.ts';
import { cachedCircuit, toFileSource, type ZKArtifact } from './circuit-cache.ts';
import { defineCurve, forward } from './original.ts';
import { withPhrase } from './phrases.ts';
import { threadSetting } from './thread-setting.ts';

/** A proof in snarkjs JSON format. Coordinates are decimal strings. */
export interface Groth16Proof {
  pi_a: string[];
  pi_b: string[][];
  pi_c: string[];
  protocol: string;
  curve: string;
}

/** Decimal strings, in the circuit's order. */
export type PublicSignals = string[];

/** A logger such as `console`. */
export interface Logger {
  debug?(message: string): void;
  info?(message: string): void;
  error?(message: string): void;
}

interface ProofWithSignals {
  proof: Groth16Proof;
  publicSignals: PublicSignals;
}

// snarkjs has no queue limit or timeout, and callers often start all their proofs at once, so both limits are high.
const QUEUE_MAX = 65_536;
const TIMEOUT_MS = 24 * 3_600_000;

/**
 * Returns a function that creates a value on its first call and returns the same value on later calls. A failure is not
 * cached.
 */
function lazily<T>(create: () => Promise<T>): () => Promise<T> {
  let value: Promise<T> | undefined;
  return () => {
    value ??= create().catch((error: unknown) => {
      value = undefined;
      throw error;
    });
    return value;
  };
}

const isEnabled = (name: string): boolean => ['1', 'true'].includes(process.env[name] ?? '');
const rewritesCalculators = (): boolean => !['0', 'false'].includes(process.env.ZKRAFT_ZKP_REWRITE_CALCULATORS ?? '');

const sharedVerifier = lazily(createVerifier);
const sharedProver = lazily(async () =>
  createProver({ queueMax: QUEUE_MAX, rewriteCalculators: rewritesCalculators(), ...threadSetting() }),
);

const original = {
  ...forward('groth16', ['fullProve', 'prove', 'verify', 'exportSolidityCallData']),
  ...forward('wtns', ['calculate']),
};

/** Returns whether a proof or a verification key is for BLS12-381, the only other curve of snarkjs. */
const isBls = (json: unknown): boolean => /^bls/i.test(Object(json).curve);

/** Returns the circuit and the shared prover, or undefined if the key is for BLS12-381. Applies the key policy. */
async function prepare(zkeyFile: ZKArtifact, wasmFile?: ZKArtifact) {
  try {
    const [circuit, prover] = await Promise.all([cachedCircuit(zkeyFile, wasmFile), sharedProver()]);
    applyKeyPolicy(circuit.verificationKey);
    return { circuit, prover };
  } catch (error) {
    if (error instanceof ZkraftError && error.code === 'zkey_curve_unsupported') return undefined;
    throw error;
  } finally {
    defineCurve();
  }
}

let hasWarned = false;

/** Throws `key_refused` for a key that allows forgery. If the environment permits such keys, warns once instead. */
function applyKeyPolicy(key: VerificationKey): void {
  try {
    checkVerificationKey(key);
  } catch {
    const problem = 'the key has no phase 2 contribution, so anyone can forge proofs';
    if (!isEnabled('ZKRAFT_ALLOW_INSECURE_KEY')) {
      const remedy = 'run snarkjs zkey contribute first, or set ZKRAFT_ALLOW_INSECURE_KEY=1 for local development';
      throw new ZkraftError('key_refused', `${problem}; ${remedy}`, { field: 'delta' });
    }
    if (!hasWarned)
      process.emitWarning(`${problem}; do not use this key in production`, { code: 'ZKRAFT_INSECURE_KEY' });
    hasWarned = true;
  }
}

const proveOptions = (logger?: Logger | null) => ({
  timeoutMs: TIMEOUT_MS,
  onStage: (stage: string) => logger?.debug?.(`Starting the ${stage} stage`),
});

/**
 * Copies a result. Under Jest, objects received from a thread have the prototypes of another realm, so a caller's
 * `toStrictEqual` assertion would fail on the original.
 */
const copyResult = ({ proof, publicSignals }: ProveResult): ProofWithSignals =>
  JSON.parse(JSON.stringify({ proof, publicSignals }));

/** Calculates the witness for `input` and creates a proof. The options have an effect only in the original snarkjs. */
export async function fullProve(
  input: CircuitInput,
  wasmFile: ZKArtifact,
  zkeyFile: ZKArtifact,
  logger?: Logger | null,
  witnessOptions?: unknown,
  proverOptions?: unknown,
): Promise<ProofWithSignals> {
  // Copy the input before the first `await`, as snarkjs does, so that the caller can reuse the object immediately.
  const signals = cloneableInput(input);
  try {
    const ready = await prepare(zkeyFile, wasmFile);
    if (!ready) return await original.fullProve(signals, wasmFile, zkeyFile, logger, witnessOptions, proverOptions);
    const { wasm } = ready.circuit;
    if (wasm && isEnabled('ZKRAFT_CIRCUIT_LOG')) {
      // biome-ignore lint/suspicious/noConsole: tests that were written for snarkjs intercept `console.log`.
      await runWithLog({ wasm, input: signals, rewrite: rewritesCalculators() }, (line) => console.log(line));
    }
    return copyResult(await ready.prover.prove(ready.circuit, signals, proveOptions(logger)));
  } catch (error) {
    const isCircom1 = error instanceof ZkraftError && error.code === 'circuit_wasm_outdated';
    if (!isCircom1) throw withPhrase(error, { wasm: wasmFile, zkey: zkeyFile });
  }
  const witness: { type: string; data?: Uint8Array } = { type: 'mem' };
  try {
    await original.calculate(signals, wasmFile, witness, witnessOptions);
    return await prove(zkeyFile, witness, logger);
  } finally {
    witness.data?.fill(0);
  }
}

/** Creates a proof from a witness in .wtns format. The options have an effect only in the original snarkjs. */
export async function prove(
  zkeyFile: ZKArtifact,
  witnessFile: ZKArtifact,
  logger?: Logger | null,
  options?: unknown,
): Promise<ProofWithSignals> {
  let wtns: string | Uint8Array = '';
  try {
    // Copy an in-memory witness before the first `await`, so that the caller can reuse the buffer immediately.
    const file = openFile(toFileSource(witnessFile), 'wtns');
    wtns = isOnDisk(file) ? file.path : file.slice();
    const ready = await prepare(zkeyFile);
    if (!ready) return await original.prove(zkeyFile, wtns, logger, options);
    return copyResult(await ready.prover.proveWitness(ready.circuit, wtns, proveOptions(logger)));
  } catch (error) {
    throw withPhrase(error, { wtns: witnessFile, zkey: zkeyFile });
  } finally {
    if (typeof wtns !== 'string') wtns.fill(0);
  }
}

/**
 * Verifies a proof on the calling thread. Returns false if the proof is invalid, or if the proof or the public signals
 * are malformed, and in each case passes the reason to `logger.error`. Rejects an unusable key with `vkey_invalid` or
 * `key_refused`.
 */
export async function verify(
  verificationKey: VerificationKeyLike,
  publicSignals: readonly IntegerLike[],
  proof: ProofLike,
  logger?: Logger | null,
): Promise<boolean> {
  if (isBls(verificationKey)) return await original.verify(verificationKey, publicSignals, proof, logger);
  defineCurve();
  try {
    const key = normalizeVerificationKey(verificationKey);
    applyKeyPolicy(key);
    // Copy the arguments before the first `await`, so that the result describes their values at the time of the call.
    const claim = cloneableInput({ proof, publicSignals }) as { proof: ProofLike; publicSignals: IntegerLike[] };
    const verifier = await sharedVerifier();
    if (await verifier.verify(key, claim.proof, claim.publicSignals, { allowInsecureKey: true })) {
      logger?.info?.('OK!');
      return true;
    }
    logger?.error?.('Invalid proof');
  } catch (error) {
    if (!(error instanceof ZkraftError && isMalformedClaim(error))) throw withPhrase(error);
    logger?.error?.(withPhrase(error).message);
  }
  return false;
}

/**
 * Formats the arguments of a Solidity verifier's `verifyProof`. The values are not validated as curve points or field
 * elements, so that tests can send invalid proofs to a contract.
 */
export async function exportSolidityCallData(proof: ProofLike, publicSignals: readonly IntegerLike[]): Promise<string> {
  if (isBls(proof)) return await original.exportSolidityCallData(proof, publicSignals);
  return formatCalldata(toCalldata(proof, publicSignals));
}
