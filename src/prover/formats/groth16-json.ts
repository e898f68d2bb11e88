/**
 * Parsers for Groth16 proofs, public signals and verification keys in snarkjs JSON format. Each parser returns the
 * canonical encoding and ignores unknown properties.
 *
 * Field elements must be below the modulus. Points must be on the curve and in the prime-order subgroup. The point at
 * infinity is rejected.
 */
import type { ErrorCode, Groth16Proof, VerificationKey, ZkraftError } from '../../common/core/index.ts';
import {
  describeValue,
  Fq,
  Fr,
  type G1Point,
  type G2Point,
  g1ToJson,
  g2ToJson,
  readFieldElement,
  readG1,
  readG1Unchecked,
  readG2,
  readG2Unchecked,
  readList,
  rejectField,
} from '../bn254/core.ts';

type JsonObject = Readonly<Record<string, unknown>>;

/** Reduces a protocol or curve name to upper-case letters and digits, as snarkjs does for curve names. */
const normalizeName = (name: unknown): string =>
  typeof name === 'string' ? name.toUpperCase().replace(/[^A-Z0-9]/g, '') : '';

/**
 * Checks that `json` is an object with the `required` properties. The protocol and the curve, if present, must be
 * Groth16 and BN254.
 */
function requireGroth16(json: unknown, description: string, required: readonly string[], code: ErrorCode): JsonObject {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    return rejectField(code, description, `is ${describeValue(json)}, not an object`);
  }
  const object = json as JsonObject;
  const protocol = normalizeName(object.protocol || 'groth16');
  // Early releases of snarkjs wrote "groth".
  if (protocol !== 'GROTH16' && protocol !== 'GROTH') {
    const reason = ['PLONK', 'FFLONK'].includes(protocol)
      ? `this is a ${protocol} ${description}, and zkraft supports only Groth16; use snarkjs ${protocol.toLowerCase()} verify`
      : 'zkraft supports only "groth16"';
    rejectField(code, 'protocol', `is ${describeValue(object.protocol)}: ${reason}`);
  }
  const curve = normalizeName(object.curve || 'bn128');
  if (!['BN128', 'BN254', 'ALTBN128'].includes(curve)) {
    const reason =
      curve === 'BLS12381'
        ? `this is a BLS12-381 ${description}, and zkraft supports only BN254; use snarkjs groth16 verify`
        : 'zkraft supports only BN254 ("bn128")';
    rejectField(code, 'curve', `is ${describeValue(object.curve)}: ${reason}`);
  }
  for (const key of required) {
    if (!Object.hasOwn(object, key)) rejectField(code, key, `is missing from the ${description}`);
  }
  return object;
}

/** Limit on the number of public signals. The limit also bounds a key's `IC` array, which has `nPublic + 1` points. */
const PUBLIC_SIGNALS_MAX = 65_536;

/** Checks the protocol, the curve and the presence of a proof's points. Throws `proof_malformed`. */
export const requireProofObject = (json: unknown): JsonObject =>
  requireGroth16(json, 'proof', ['pi_a', 'pi_b', 'pi_c'], 'proof_malformed');

/** Returns true if the error was caused by a malformed proof or malformed public signals. */
export const isMalformedClaim = ({ code }: ZkraftError): boolean =>
  code === 'proof_malformed' || code === 'public_signals_malformed';

/** Validates a proof in snarkjs JSON format. Throws `proof_malformed` naming the invalid field. */
export function parseProof(json: unknown): Groth16Proof {
  const object = requireProofObject(json);
  return proofOf(
    readG1(object.pi_a, 'pi_a', 'proof_malformed'),
    readG2(object.pi_b, 'pi_b', 'proof_malformed'),
    readG1(object.pi_c, 'pi_c', 'proof_malformed'),
  );
}

function proofOf(a: NonNullable<G1Point>, b: NonNullable<G2Point>, c: NonNullable<G1Point>): Groth16Proof {
  return { pi_a: g1ToJson(a), pi_b: g2ToJson(b), pi_c: g1ToJson(c), protocol: 'groth16', curve: 'bn128' };
}

/**
 * Validates an array of non-negative integers, each below the scalar field modulus r. If `count` is given, the
 * array must have exactly that length. Throws `public_signals_malformed`.
 */
export function parsePublicSignals(json: unknown, count?: number): string[] {
  return readPublicSignals(json, count).map(String);
}

/** Validates public signals like `parsePublicSignals`, and returns them as bigints. */
export function readPublicSignals(json: unknown, count?: number): bigint[] {
  // rapidsnark writes null for a circuit without public signals.
  if (json === null && count === 0) return [];
  const code = 'public_signals_malformed';
  if (!Array.isArray(json)) return rejectField(code, 'public signals', `are ${describeValue(json)}, not a list`);
  if (count !== undefined && json.length !== count) {
    rejectField(code, 'public signals', `have length ${json.length}, but the key requires exactly ${count}`);
  }
  if (json.length > PUBLIC_SIGNALS_MAX) {
    rejectField(code, 'public signals', `have length ${json.length}; at most ${PUBLIC_SIGNALS_MAX} are allowed`);
  }
  // Use Array.from, so that holes in a sparse array are rejected. The `map` method would skip them.
  return Array.from(json, (signal, i) => readFieldElement(signal, Fr, `public signals[${i}]`, code));
}

const VKEY_ERROR = 'vkey_invalid';
const VKEY_FIELDS = ['vk_alpha_1', 'vk_beta_2', 'vk_gamma_2', 'vk_delta_2', 'IC'] as const;

/**
 * Validates a verification key in snarkjs JSON format. Throws `vkey_invalid` naming the invalid field. The optional
 * `vk_alphabeta_12` must be well-formed, but is not compared with the other fields, because the verifier recomputes
 * that value.
 */
export function parseVerificationKey(json: unknown): VerificationKey {
  const { IC, ...head } = readKey(json, readG1, readG2);
  const { vk_alphabeta_12: pairingValue } = json as JsonObject;
  return { ...head, ...(pairingValue === undefined ? {} : { vk_alphabeta_12: readPairingValue(pairingValue) }), IC };
}

/**
 * Returns the canonical encoding of a verification key, without `vk_alphabeta_12`. Unlike `parseVerificationKey`, this
 * function omits the slow curve and subgroup checks. Throws `vkey_invalid`.
 */
export const normalizeVerificationKey = (json: unknown): VerificationKey =>
  readKey(json, readG1Unchecked, readG2Unchecked);

function readKey(json: unknown, g1: typeof readG1, g2: typeof readG2): VerificationKey {
  const object = requireGroth16(json, 'verification key', VKEY_FIELDS, VKEY_ERROR);
  const nPublic =
    object.nPublic === undefined
      ? Math.max(0, Array.isArray(object.IC) ? object.IC.length - 1 : 0)
      : Number(readFieldElement(object.nPublic, Fr, 'nPublic', VKEY_ERROR));
  if (nPublic > PUBLIC_SIGNALS_MAX) {
    return rejectField(VKEY_ERROR, 'nPublic', `is ${nPublic}; it must be an integer from 0 to ${PUBLIC_SIGNALS_MAX}`);
  }
  const ic = readList(object.IC, nPublic + 1, 'IC', VKEY_ERROR);
  return {
    protocol: 'groth16',
    curve: 'bn128',
    nPublic,
    vk_alpha_1: g1ToJson(g1(object.vk_alpha_1, 'vk_alpha_1', VKEY_ERROR)),
    vk_beta_2: g2ToJson(g2(object.vk_beta_2, 'vk_beta_2', VKEY_ERROR)),
    vk_gamma_2: g2ToJson(g2(object.vk_gamma_2, 'vk_gamma_2', VKEY_ERROR)),
    vk_delta_2: g2ToJson(g2(object.vk_delta_2, 'vk_delta_2', VKEY_ERROR)),
    IC: Array.from(ic, (point, i) => g1ToJson(g1(point, `IC[${i}]`, VKEY_ERROR))),
  };
}

/** Parses an Fq12 element, which is a 2 x 3 x 2 array of decimal strings. */
function readPairingValue(json: unknown): readonly (readonly (readonly string[])[])[] {
  const field = 'vk_alphabeta_12';
  return readList(json, 2, field, VKEY_ERROR).map((half, i) =>
    readList(half, 3, `${field}[${i}]`, VKEY_ERROR).map((pair, j) =>
      readList(pair, 2, `${field}[${i}][${j}]`, VKEY_ERROR).map((c, k) =>
        readFieldElement(c, Fq, `${field}[${i}][${j}][${k}]`, VKEY_ERROR).toString(),
      ),
    ),
  );
}
