/** What the `groth16` functions do in both Node and browsers. groth16.ts documents them. */
import { formatCalldata, toCalldata, ZkraftError } from '../../common/core/index.ts';
import { isMalformedClaim, normalizeVerificationKey, type VerificationKey } from '../formats/core.ts';
import { checkVerificationKey } from '../formats/verification-key.ts';
import type { CircuitInput, IntegerLike, ProofLike, ProveResult, VerificationKeyLike } from '../types.ts';
import { cloneableInput } from '../witness/input.ts';
import { type Logger, type ProofWithSignals, toFileSource, type ZKArtifact } from './arguments.ts';
import type { Snarkjs } from './forwarding.ts';
import { withPhrase } from './phrases.ts';

type Result = Pick<ProveResult, 'proof' | 'publicSignals'>;

/** The prover of Node or of a browser. A proving method resolves to undefined if the prover cannot start. */
export interface Platform {
  readonly original: Snarkjs;
  defineCurve(): void;
  /** Whether the developer allows keys without a contribution, and the assignment that does so. */
  readonly insecureKeys: { areAllowed(): boolean; readonly setting: string };
  warn(message: string, code: string): void;
  prove(files: { zkey: ZKArtifact; wasm: ZKArtifact }, input: CircuitInput, call: Call): Promise<Result | undefined>;
  proveWitness(zkey: ZKArtifact, wtns: ZKArtifact, call: Call): Promise<Result | undefined>;
  /** Accepts any well-formed key. */
  verify(key: VerificationKey, proof: ProofLike, publicSignals: IntegerLike[]): Promise<boolean>;
}

export interface Call {
  /** Must be called before proving with a key that has no contribution. Throws `key_refused` unless that is allowed. */
  admitInsecureKey(): void;
  onStage(stage: string): void;
}

/**
 * Returns a function that creates a value on its first call and returns the same value on later calls. A failure is not
 * cached.
 */
export function lazily<T>(create: () => Promise<T>): () => Promise<T> {
  let value: Promise<T> | undefined;
  return () => {
    value ??= create().catch((error: unknown) => {
      value = undefined;
      throw error;
    });
    return value;
  };
}

export function isInsecure(key: VerificationKey): boolean {
  try {
    checkVerificationKey(key);
    return false;
  } catch {
    return true;
  }
}

const hasCode = (error: unknown, code: string): boolean => error instanceof ZkraftError && error.code === code;

/** Returns whether a proof or a verification key is for BLS12-381, the only other curve of snarkjs. */
const isBls = (json: unknown): boolean => /^bls/i.test(Object(json).curve);

/** Returns a copy of a file that is in memory. */
function copyOf(file: unknown): Uint8Array | undefined {
  if (ArrayBuffer.isView(file)) return new Uint8Array(file.buffer, file.byteOffset, file.byteLength).slice();
  // Under Jest, a buffer can belong to another realm.
  const isBuffer = Object.prototype.toString.call(file).endsWith('ArrayBuffer]');
  return isBuffer ? new Uint8Array(file as ArrayBuffer).slice() : undefined;
}

export class Groth16Rules {
  readonly #platform: Platform;
  readonly #original: Snarkjs;
  #hasWarned = false;

  constructor(platform: Platform) {
    this.#platform = platform;
    this.#original = platform.original;
  }

  async fullProve(
    input: CircuitInput,
    wasm: ZKArtifact,
    zkey: ZKArtifact,
    logger?: Logger | null,
    witnessOptions?: unknown,
    proverOptions?: unknown,
  ): Promise<ProofWithSignals> {
    // Copy the input before the first `await`, as snarkjs does, so that the caller can reuse the object immediately.
    const signals = cloneableInput(input);
    try {
      return (
        (await this.#attempt((call) => this.#platform.prove({ zkey, wasm }, signals, call), logger)) ??
        (await this.#original.groth16.fullProve(signals, wasm, zkey, logger, witnessOptions, proverOptions))
      );
    } catch (error) {
      if (!hasCode(error, 'circuit_wasm_outdated')) throw withPhrase(error, { wasm, zkey });
    }
    // Only the original can run a calculator of circom 1.
    const witness: { type: string; data?: Uint8Array } = { type: 'mem' };
    try {
      await this.#original.wtns.calculate(signals, wasm, witness, witnessOptions);
      return await this.prove(zkey, witness, logger);
    } finally {
      witness.data?.fill(0);
    }
  }

  async prove(
    zkey: ZKArtifact,
    wtns: ZKArtifact,
    logger?: Logger | null,
    options?: unknown,
  ): Promise<ProofWithSignals> {
    // Copy an in-memory witness before the first `await`, so that the caller can reuse the buffer immediately.
    const copy = copyOf(toFileSource(wtns));
    try {
      return (
        (await this.#attempt((call) => this.#platform.proveWitness(zkey, copy ?? wtns, call), logger)) ??
        (await this.#original.groth16.prove(zkey, copy ?? wtns, logger, options))
      );
    } catch (error) {
      throw withPhrase(error, { wtns, zkey });
    } finally {
      copy?.fill(0);
    }
  }

  async verify(
    verificationKey: VerificationKeyLike,
    publicSignals: readonly IntegerLike[],
    proof: ProofLike,
    logger?: Logger | null,
  ): Promise<boolean> {
    if (isBls(verificationKey))
      return await this.#original.groth16.verify(verificationKey, publicSignals, proof, logger);
    try {
      const key = normalizeVerificationKey(verificationKey);
      if (isInsecure(key)) this.#admitInsecureKey();
      // Copy the arguments before the first `await`, so that the result describes their values at the time of the call.
      const claim = cloneableInput({ proof, publicSignals }) as { proof: ProofLike; publicSignals: IntegerLike[] };
      if (await this.#platform.verify(key, claim.proof, claim.publicSignals)) {
        logger?.info?.('OK!');
        return true;
      }
      logger?.error?.('Invalid proof');
    } catch (error) {
      if (!(error instanceof ZkraftError && isMalformedClaim(error))) throw withPhrase(error);
      logger?.error?.(withPhrase(error).message);
    } finally {
      this.#platform.defineCurve();
    }
    return false;
  }

  async exportSolidityCallData(proof: ProofLike, publicSignals: readonly IntegerLike[]): Promise<string> {
    if (isBls(proof)) return await this.#original.groth16.exportSolidityCallData(proof, publicSignals);
    return formatCalldata(toCalldata(proof, publicSignals));
  }

  /** Returns zkraft's proof, or undefined if the original must prove. */
  async #attempt(
    prove: (call: Call) => Promise<Result | undefined>,
    logger?: Logger | null,
  ): Promise<ProofWithSignals | undefined> {
    try {
      const result = await prove({
        admitInsecureKey: () => this.#admitInsecureKey(),
        onStage: (stage) => logger?.debug?.(`Starting the ${stage} stage`),
      });
      // The types of snarkjs have mutable arrays, and nothing else refers to these.
      return result && ({ proof: result.proof, publicSignals: result.publicSignals } as unknown as ProofWithSignals);
    } catch (error) {
      if (hasCode(error, 'zkey_curve_unsupported')) return undefined;
      throw error;
    } finally {
      this.#platform.defineCurve();
    }
  }

  /** Throws `key_refused`. If the developer allows keys without a contribution, warns once instead. */
  #admitInsecureKey(): void {
    const { insecureKeys } = this.#platform;
    const problem = 'the key has no phase 2 contribution, so anyone can forge proofs';
    if (!insecureKeys.areAllowed()) {
      const remedy = `run snarkjs zkey contribute first, or set ${insecureKeys.setting} for local development`;
      throw new ZkraftError('key_refused', `${problem}; ${remedy}`, { field: 'delta' });
    }
    if (!this.#hasWarned) this.#platform.warn(`${problem}; do not use this key in production`, 'ZKRAFT_INSECURE_KEY');
    this.#hasWarned = true;
  }
}
