/**
 * The fixed-size binary encoding of Groth16 proofs, used between workers and coordinators.
 *
 * A proof has 256 bytes: A.x, A.y, B.x.c0, B.x.c1, B.y.c0, B.y.c1, C.x and C.y, each 32 bytes big-endian. EIP-197 uses
 * the opposite order of c0 and c1.
 */

import type { Groth16Proof } from '../../common/core/index.ts';
import { ELEMENT_BYTES, packElements, readElement, viewOf, ZkraftError } from '../../common/core/index.ts';
import { rejectField } from '../bn254/index.ts';

export const PROOF_BYTES = 8 * ELEMENT_BYTES;

/** Encodes a proof as 256 bytes without validating its points. Throws `proof_malformed` for a malformed number. */
export function proofToBytes(proof: Groth16Proof): Uint8Array {
  const [ax, ay] = proof.pi_a;
  const [bx, by] = proof.pi_b;
  const [cx, cy] = proof.pi_c;
  const coordinates = [ax, ay, ...bx, ...by, cx, cy];
  return packElements(coordinates.map((c, i) => readDecimalCoordinate(c, i)));
}

const COORDINATES = ['A.x', 'A.y', 'B.x.c0', 'B.x.c1', 'B.y.c0', 'B.y.c1', 'C.x', 'C.y'] as const;

function readDecimalCoordinate(text: string, index: number): bigint {
  const name = COORDINATES[index] ?? 'coordinate';
  const value = /^[0-9]{1,78}$/.test(text) ? BigInt(text) : undefined;
  if (value === undefined || value >> 256n !== 0n)
    return rejectField('proof_malformed', name, 'must be a decimal integer below 2^256');
  return value;
}

/** Returns a proof's coordinates without validating them. Throws `proof_malformed` unless `bytes` has length 256. */
export function readProofCoordinates(bytes: Uint8Array): bigint[] {
  if (bytes.length !== PROOF_BYTES) {
    throw new ZkraftError('proof_malformed', `the proof has ${bytes.length} bytes, not ${PROOF_BYTES}`, {
      field: 'proof',
    });
  }
  const view = viewOf(bytes);
  return COORDINATES.map((_, i) => readElement(view, ELEMENT_BYTES * i));
}

/** Decodes a proof without validating its points. Throws `proof_malformed` unless `bytes` has length 256. */
export function decodeProofUnchecked(bytes: Uint8Array): Groth16Proof {
  const coordinates = readProofCoordinates(bytes);
  const at = (i: number): string => String(coordinates[i]);
  return {
    pi_a: [at(0), at(1), '1'],
    pi_b: [
      [at(2), at(3)],
      [at(4), at(5)],
      ['1', '0'],
    ],
    pi_c: [at(6), at(7), '1'],
    protocol: 'groth16',
    curve: 'bn128',
  };
}
