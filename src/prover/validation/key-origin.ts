/** Checks which constraint system a proving key belongs to, and how the key was generated. */
import { createHash } from 'node:crypto';
import { R, UNRECOGNIZED_PTAU, ZkraftError } from '../../common/index.ts';
import type { CircuitManifest } from '../artifacts/types.ts';
import {
  COEFFICIENT_BYTES,
  G1_BYTES,
  G2_BYTES,
  type R1cs,
  readChunks,
  readInteger,
  readRange,
  SectionReader,
  viewOf,
  visitTerms,
  ZKEY_FORMAT,
  ZKEY_SECTION_IDS,
  type ZkeyFile,
} from '../formats/index.ts';
import { recognizePtau } from '../setup/hermez.ts';

const HASH_BYTES = 64;
/** Size of the fixed part of a phase 2 contribution: the new delta, a proof of knowledge of the secret, and a hash. */
const CONTRIBUTION_BYTES = 3 * G1_BYTES + G2_BYTES + HASH_BYTES;
const BEACON_TYPE = 1;

const otherCircuit = (reason: string): ZkraftError =>
  new ZkraftError(
    'zkey_invalid',
    `the zkey is a key for another circuit: ${reason}; use files from one compilation, or compile the key's source with the same circom version and the same one of --O0, --O1 and --O2 (circom 2.2 defaults to --O1, and zkraft's --circom to --O2)`,
    {
      field: 'zkey',
    },
  );

/**
 * Calls `visit` with the byte offset of each coefficient entry in `view`. An entry consists of a matrix (u32), a row
 * (u32), a wire (u32) and a value.
 */
function visitCoefficients({ file, ranges }: ZkeyFile, visit: (view: DataView, at: number) => void): void {
  const { offset, length } = ranges.coefficients;
  for (const chunk of readChunks(file, { offset: offset + 4, length: length - 4 }, COEFFICIENT_BYTES * 2 ** 15)) {
    const view = viewOf(chunk);
    for (let at = 0; at < chunk.length; at += COEFFICIENT_BYTES) visit(view, at);
  }
}

/** Counts the constraints. Excludes the key's trailing rows for the constant 1 and for each public signal. */
export function countConstraints(key: ZkeyFile): number {
  let lastRow = 0;
  visitCoefficients(key, (view, at) => {
    lastRow = Math.max(lastRow, view.getUint32(at + 4, true));
  });
  return Math.max(0, lastRow - key.header.publics);
}

/**
 * Throws `zkey_invalid` unless the key and `r1cs` have the same sizes and the same checksum of the matrices A
 * and B. This check detects mistakes, not forgery. Matrix C can be checked only with the powers-of-tau file.
 */
export function requireSameConstraints(key: ZkeyFile, r1cs: R1cs): void {
  requireSameSizes(key, r1cs, 'the r1cs file');
  const mix = (value: number): number => Math.imul(value ^ (value >>> 15), 0x9e3779b1);
  const weight = (matrix: number, row: number, wire: number) => BigInt(mix(mix(mix(2 * row + matrix + 1) + wire)));
  let [inR1cs, inKey] = [0n, 0n];
  visitTerms(r1cs, (matrix, row, wire, coefficient) => {
    if (matrix < 2) inR1cs += coefficient * weight(matrix, row, wire);
  });
  for (let wire = 0; wire <= r1cs.publics; wire++) inR1cs += weight(0, r1cs.constraints + wire, wire);
  visitCoefficients(key, (view, at) => {
    const word = (i: number): number => view.getUint32(at + 4 * i, true);
    inKey += readInteger(view, at + 12) * weight(word(0), word(1), word(2));
  });
  // A key stores each coefficient multiplied by 2^512.
  if (((inR1cs << 512n) - inKey) % R !== 0n) throw otherCircuit('its constraints differ from those in the r1cs file');
}

export function requireSameSizes({ header }: ZkeyFile, other: Pick<R1cs, 'wires' | 'publics'>, name: string): void {
  if (header.wires === other.wires && header.publics === other.publics) return;
  throw otherCircuit(
    `it has ${header.wires} wires and ${header.publics} public signals, but ${name} has ${other.wires} and ${other.publics}`,
  );
}

/**
 * Counts the recorded phase 2 contributions. Random beacons are excluded, because their randomness is public. Throws
 * `key_refused` if the key records only beacons.
 */
export function countContributions({ file, ranges }: ZkeyFile): number {
  if (ranges.contributions === undefined) return 0;
  const id = ZKEY_SECTION_IDS.contributions;
  const reader = new SectionReader(new Map([[id, readRange(file, ranges.contributions)]]), id, ZKEY_FORMAT);
  reader.take(HASH_BYTES);
  const recorded = reader.u32();
  let contributions = 0;
  for (let i = 0; i < recorded; i++) {
    reader.take(CONTRIBUTION_BYTES);
    if (reader.u32() !== BEACON_TYPE) contributions += 1;
    reader.take(reader.u32());
  }
  if (recorded > 0 && contributions === 0) throw uncontributed('has only a public beacon and no secret contribution');
  return contributions;
}

export const uncontributed = (problem: string): ZkraftError =>
  new ZkraftError('key_refused', `the zkey ${problem}, so anyone can forge proofs; run snarkjs zkey contribute first`, {
    field: 'zkey',
  });

/** Returns the manifest's setup fields. Pass `ptau` only if the key must also verify against that file. */
export async function describeSetup(
  { isFolded }: ZkeyFile,
  contributions: number,
  ptau: string | undefined,
  report: (fraction: number) => void,
): Promise<Pick<CircuitManifest, 'trustedSetup' | 'setupCheck' | 'contributions' | 'ptauDigest' | 'ptauFile'>> {
  // A key from zkraft's single-party setup records no phase 2 contribution, but has folded points (`isFolded`).
  const isSingleParty = contributions === 1 || (contributions === 0 && isFolded);
  if (ptau === undefined) {
    return { trustedSetup: isSingleParty ? 'single-party' : 'unknown', setupCheck: 'unverified', contributions };
  }
  const sha256 = createHash('sha256');
  const name = await recognizePtau(ptau, {
    onProgress(fraction, chunk) {
      sha256.update(chunk);
      report(fraction);
    },
  });
  return {
    trustedSetup: contributions > 1 ? 'ceremony' : 'single-party',
    setupCheck: 'verified',
    contributions,
    ptauDigest: sha256.digest('hex'),
    ptauFile: name ?? UNRECOGNIZED_PTAU,
  };
}
