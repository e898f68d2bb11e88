/** The steps before and after proving that all backends share: obtaining the witness, and verifying the new proof. */
import { ZkraftError } from '../../common/core/index.ts';
import {
  type BinaryFile,
  isOnDisk,
  parseWtns,
  readRange,
  readWtnsWires,
  type VerificationKey,
  type Witness,
  witnessValue,
} from '../formats/index.ts';
import type {
  BadProof,
  BoundSignal,
  CircuitInput,
  ProofClaim,
  ProveStage,
  ProveTimings,
  UncheckedClaim,
} from '../types.ts';
import type { WitnessProvider } from '../witness/provider.ts';
import type { SharedCircuit } from './shared-circuits.ts';

/** The source of a proof's witness: the circuit's input signals, or a .wtns file, which no thread modifies. */
export type ProofInput =
  | { readonly signals: CircuitInput; readonly bound?: readonly BoundSignal[] | undefined }
  | { readonly wtns: BinaryFile };

/** The arguments of a call that starts from the input of one proof. */
export interface ProofRequest {
  readonly circuit: SharedCircuit;
  readonly input: ProofInput;
}

/** A proof as a thread returns it. */
export interface TimedProof extends ProofClaim, Pick<ProveTimings, 'witnessMs' | 'proveMs' | 'verifyMs'> {}

export type OnStage = (stage: ProveStage) => void;

/**
 * The verifier of one thread. Its arguments are untrusted JSON values; unacceptable ones cause `vkey_invalid`,
 * `proof_malformed` or `public_signals_malformed`. It accepts a key that allows forgery, so the caller must first check
 * the key with `admitVerificationKey`.
 */
export interface ThreadVerifier {
  /** Prepares to verify with a key. */
  warm(verificationKey: VerificationKey): Promise<void>;
  verify(verificationKey: unknown, proof: unknown, publicSignals: unknown): Promise<boolean>;
  /** Returns the invalid or malformed items in index order. */
  verifyBatch(verificationKey: unknown, items: readonly UncheckedClaim[]): Promise<BadProof[]>;
}

/** Obtains the witness of one proof, passes it to `use` and then wipes it. */
export async function withWitness<Result extends object>(
  witnesses: Pick<WitnessProvider, 'create'>,
  { circuit, input }: ProofRequest,
  onStage: OnStage,
  use: (witness: Witness) => Result | Promise<Result>,
): Promise<Result & { readonly witnessMs: number }> {
  onStage('witness');
  const startedAtMs = performance.now();
  const witness = 'wtns' in input ? readWitness(input.wtns, circuit) : await witnesses.create(circuit, input.signals);
  const witnessMs = performance.now() - startedAtMs;
  checkBound(witness, input);
  try {
    return { ...(await use(witness)), witnessMs };
  } finally {
    // The witness calculator's memory may still hold another copy.
    witness.values.fill(0);
  }
}

/** Like `WitnessProvider.createEach`, but also accepts .wtns files. The caller must wipe the witnesses and the provider. */
export function witnessesOf(
  witnesses: Pick<WitnessProvider, 'createEach'>,
  circuit: Omit<SharedCircuit, 'verificationKey'>,
  inputs: readonly ProofInput[],
): (() => Promise<Witness>)[] {
  const signals = inputs.filter((input) => 'signals' in input).map((input) => input.signals);
  const generated = witnesses.createEach(circuit, signals);
  return inputs.map((input) => {
    if ('wtns' in input) return async () => readWitness(input.wtns, circuit);
    const create = generated.shift() as () => Promise<Witness>;
    return async () => checkBound(await create(), input);
  });
}

/** Returns the witness if it has the input's bound signals. Otherwise, wipes it and throws. */
function checkBound(witness: Witness, input: ProofInput): Witness {
  const bound = 'bound' in input ? input.bound : undefined;
  if (!bound) return witness;
  const wrong = bound.filter(
    ({ position, value }) => position + 1 >= witness.wires || witnessValue(witness, position + 1) !== value,
  );
  // Report a public input that the calculator changed in preference to a wrong output, which the change may explain.
  const first = wrong.find(({ isInput }) => isInput) ?? wrong[0];
  if (first === undefined) return witness;
  witness.values.fill(0);
  if (!first.isInput) throw signalMismatch(first.position);
  const message = `the witness calculator changed the input at public signal ${first.position}`;
  const remedy = 'use the unmodified wasm file from circom';
  throw new ZkraftError('public_inputs_changed', message, { details: { position: first.position }, remedy });
}

/** Identifies a public signal in a message: by its name if `names`, from a manifest, has one, and else by its position. */
export function signalLabel(position: number, names: readonly string[] = []): string {
  const name = names[position];
  return `public signal ${name === undefined || name === `public[${position}]` ? position : name}`;
}

/** Creates the error for a public signal that differs from its expected value. */
export const signalMismatch = (position: number, names?: readonly string[]): ZkraftError =>
  new ZkraftError(
    'public_signals_mismatch',
    `${signalLabel(position, names)} differs from its value in expected_public_signals`,
    {
      field: `expected_public_signals[${position}]`,
      details: { position },
      remedy: 'correct the input or the expected value',
    },
  );

/** Parses a copy of a .wtns file. If the file is rejected, wipes the copy. */
export function readWitness(wtns: BinaryFile, { key: { header } }: Pick<SharedCircuit, 'key'>): Witness {
  const wires = readWtnsWires(wtns);
  if (wires !== header.wires) {
    const message = `the witness has ${wires} wires, but the zkey has ${header.wires}`;
    const remedy = 'use a witness and a zkey of the same circuit';
    const details = { reason: 'wires', expected: header.wires, given: wires } as const;
    throw new ZkraftError('wtns_invalid', message, { field: 'wtns', details, remedy });
  }
  const bytes = isOnDisk(wtns) ? readRange(wtns) : wtns.slice();
  try {
    return parseWtns(bytes);
  } catch (error) {
    bytes.fill(0);
    throw error;
  }
}

/** Verifies a new proof and returns the time taken in milliseconds. Throws `self_check_failed` if it is invalid. */
export async function selfCheck(
  verifier: Pick<ThreadVerifier, 'verify'>,
  { verificationKey, circuitId }: Pick<SharedCircuit, 'verificationKey' | 'circuitId'>,
  { proof, publicSignals }: ProofClaim,
  onStage: OnStage,
): Promise<number> {
  const startedAtMs = performance.now();
  onStage('verify');
  const hasRightCount = publicSignals.length === verificationKey.nPublic;
  try {
    const isValid = hasRightCount && (await verifier.verify(verificationKey, proof, publicSignals));
    if (!isValid) throw selfCheckError(circuitId);
  } catch (error) {
    // A corrupt key can produce a point at infinity or outside the subgroup, which the verifier reports as a malformed proof.
    throw ZkraftError.from(error).code === 'proof_malformed' ? selfCheckError(circuitId) : error;
  }
  return performance.now() - startedAtMs;
}

/** Creates the error for a new proof that fails verification. */
export const selfCheckError = (circuitId: string): ZkraftError =>
  new ZkraftError(
    'self_check_failed',
    `the generated proof for ${circuitId} failed verification and was discarded; the zkey is corrupt or does not match the wasm file, or the input violates a constraint that the wasm file does not check`,
    {
      remedy:
        'if the circuit was compiled with --sanity_check 0, check the input; otherwise get both files again, or run the circuit setup again',
    },
  );
