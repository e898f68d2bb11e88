/**
 * Parses, validates and writes .zkey files, version 1: snarkjs's Groth16 proving keys over BN254.
 *
 * Each wire has three QAP polynomials u, v and w, which interpolate the wire's columns in the three R1CS matrices over
 * a domain of n roots of unity. U, V and W are the sums of u, v and w over all wires, weighted by the witness. The
 * setup secrets are tau, alpha, beta, gamma and delta. The point sections hold a group generator multiplied by these
 * values:
 * - IC and C: (beta * u + alpha * v + w)(tau), divided by gamma for public wires (IC) or delta for private wires (C).
 * - A and B1: u(tau) and v(tau) in G1. B2: v(tau) in G2.
 * - H: L_(2i+1)(tau) / delta for each i < n, where L is the Lagrange basis of the domain of size 2n. The prover
 *   multiplies these points by the values of U * V - W at the odd-numbered elements of that domain.
 *
 * The coefficients section holds the first two matrices. The third is omitted, because W = U * V on the domain of size
 * n. After the constraints, each public wire has an extra row whose only entry is that wire in the first matrix.
 */

import type { G1Json, VerificationKey } from '../../common/core/index.ts';
import {
  concatBytes,
  type ErrorCode,
  Q,
  R,
  readInteger,
  secureRandomBytes,
  viewOf,
  writeInteger,
  ZkraftError,
} from '../../common/core/index.ts';
import {
  areAllInG2,
  G1,
  type G1Point,
  G2,
  type G2Point,
  g1ToJson,
  g2ToJson,
  isInG2,
  pairing,
  pairingValueToJson,
  rejectField,
  TWO_ADICITY,
} from '../bn254/index.ts';
import { type BinaryFile, type ByteRange, readRange } from './binary-file.ts';
import {
  type ContainerFormat,
  locateSections,
  prefixReader,
  rejectUnknownSections,
  type SectionReader,
  writeContainer,
} from './container.ts';
import {
  COEFFICIENT_BYTES,
  G1_BYTES,
  G2_BYTES,
  g1ToMontgomery,
  g2ToMontgomery,
  isBelow,
  R_WORDS,
  readG1Montgomery,
  readG2Montgomery,
  SCALAR_BYTES,
} from './field-bytes.ts';
import { normalizeVerificationKey } from './groth16-json.ts';

/** ID of the section that holds `FoldedPoints`: "zk" in ASCII, chosen to avoid snarkjs's IDs 1 to 10. */
const FOLDED_ID = 0x6b7a;

export const ZKEY_FORMAT: ContainerFormat = {
  magic: 'zkey',
  version: 1,
  sections: {
    1: 'protocol',
    2: 'header',
    3: 'IC points',
    4: 'coefficients',
    5: 'A points',
    6: 'B1 points',
    7: 'B2 points',
    8: 'C points',
    9: 'H points',
    10: 'contributions',
    [FOLDED_ID]: 'folded points',
  },
  code: 'zkey_invalid',
};

/** Protocol ID of Groth16 in section 1. */
const GROTH16 = 1;
/** Names of snarkjs's other proof systems, by protocol ID. */
const OTHER_PROTOCOLS: Readonly<Record<number, string>> = { 2: 'PLONK', 10: 'FFLONK' };
/** Size in bytes of a base field element of BLS12-381, the only other curve that snarkjs supports. */
const BLS12_381_BYTES = 48;

/**
 * A proving key's sizes and header points. A `null` point is the point at infinity, which `checkZkeyPoints` rejects.
 */
export interface ZkeyHeader {
  readonly wires: number;
  /** Number of public signals, excluding wire 0, the constant 1. */
  readonly publics: number;
  readonly domainSize: number;
  readonly alpha1: G1Point;
  readonly beta1: G1Point;
  readonly beta2: G2Point;
  readonly gamma2: G2Point;
  readonly delta1: G1Point;
  readonly delta2: G2Point;
}

/** Section IDs by `ZkeySections` property name. */
export const ZKEY_SECTION_IDS = {
  ic: 3,
  coefficients: 4,
  a: 5,
  b1: 6,
  b2: 7,
  c: 8,
  h: 9,
  contributions: 10,
  folded: FOLDED_ID,
} as const;
export type ZkeySectionName = keyof typeof ZKEY_SECTION_IDS;
export type ZkeyPointSection = Exclude<ZkeySectionName, 'coefficients' | 'contributions'>;

function requireGroth16Protocol(reader: SectionReader): void {
  const id = reader.u32();
  const other = OTHER_PROTOCOLS[id];
  if (other !== undefined) {
    const message = `the .zkey file is a ${other} key, but zkraft supports only Groth16`;
    const remedy = 'create a key with zkraft ceremony init --r1cs FILE --ptau FILE --out FILE';
    throw new ZkraftError('zkey_invalid', message, { field: 'protocol', remedy });
  }
  if (id !== GROTH16) reader.fail(`specifies protocol ${id}; only Groth16 (1) is supported`);
  reader.end();
}

function readHeader(reader: SectionReader): ZkeyHeader {
  for (const [name, modulus] of [
    ['q', Q],
    ['r', R],
  ] as const) {
    const size = reader.u32();
    if (size === BLS12_381_BYTES)
      reader.fail('is for the BLS12-381 curve; zkraft supports only BN254 (bn128)', 'zkey_curve_unsupported');
    if (size !== SCALAR_BYTES) reader.fail(`has a modulus ${name} of ${size} bytes; BN254 requires 32`);
    if (readInteger(viewOf(reader.take(SCALAR_BYTES)), 0) !== modulus) {
      reader.fail(`has a modulus ${name} that does not match BN254`);
    }
  }
  const wires = reader.u32();
  const publics = reader.u32();
  const domainSize = reader.u32();
  const domainBits = Math.log2(domainSize);
  if (!Number.isInteger(domainBits) || domainBits < 1 || domainBits > TWO_ADICITY) {
    reader.fail(`has a domain of ${domainSize} points; the size must be a power of two from 2 to 2^${TWO_ADICITY}`);
  }
  if (publics + 1 > wires) reader.fail(`has ${publics} public signals, but only ${wires} wires`);
  if (publics + 1 > domainSize)
    reader.fail(`has ${publics} public signals, too many for its domain of ${domainSize} points`);
  const g1 = (name: string): G1Point => {
    const point = readG1Montgomery(viewOf(reader.take(G1_BYTES)), 0);
    return point === undefined
      ? reader.fail(`has an invalid point ${name}: a coordinate is not below q, the base field modulus`)
      : point;
  };
  const g2 = (name: string): G2Point => {
    const point = readG2Montgomery(viewOf(reader.take(G2_BYTES)), 0);
    return point === undefined
      ? reader.fail(`has an invalid point ${name}: a coordinate is not below q, the base field modulus`)
      : point;
  };
  const header: ZkeyHeader = {
    wires,
    publics,
    domainSize,
    alpha1: g1('alpha1'),
    beta1: g1('beta1'),
    beta2: g2('beta2'),
    gamma2: g2('gamma2'),
    delta1: g1('delta1'),
    delta2: g2('delta2'),
  };
  reader.end();
  return header;
}

/** Returns the expected number of points in a section and the byte size of each. */
function pointsOf(
  header: ZkeyHeader,
  name: Exclude<ZkeyPointSection, 'folded'>,
): { readonly count: number; readonly bytes: number } {
  switch (name) {
    case 'ic':
      return { count: header.publics + 1, bytes: G1_BYTES };
    case 'b2':
      return { count: header.wires, bytes: G2_BYTES };
    case 'c':
      return { count: header.wires - header.publics - 1, bytes: G1_BYTES };
    case 'h':
      return { count: header.domainSize, bytes: G1_BYTES };
    default:
      return { count: header.wires, bytes: G1_BYTES };
  }
}

const REQUIRED_POINT_SECTIONS = ['ic', 'a', 'b1', 'b2', 'c', 'h'] as const satisfies readonly ZkeyPointSection[];
const ZKEY_POINT_SECTIONS: readonly ZkeyPointSection[] = [...REQUIRED_POINT_SECTIONS, 'folded'];

/**
 * Throws `zkey_invalid` if a section length disagrees with the header or with the declared number of `coefficients`.
 */
function checkZkeySizes(header: ZkeyHeader, coefficients: number, bytesOf: (id: number) => number | undefined): void {
  for (const name of REQUIRED_POINT_SECTIONS) {
    const { count, bytes } = pointsOf(header, name);
    const found = bytesOf(ZKEY_SECTION_IDS[name]);
    if (found === undefined) rejectSection(name, 'is missing');
    if (found !== count * bytes) {
      rejectSection(name, `has ${found} bytes, but the header requires ${count * bytes}`);
    }
  }
  const found = (bytesOf(ZKEY_SECTION_IDS.coefficients) ?? 0) - 4;
  if (found !== coefficients * COEFFICIENT_BYTES) {
    const claim = `declares ${coefficients} entries of ${COEFFICIENT_BYTES} bytes, but has ${found} bytes`;
    rejectSection('coefficients', claim);
  }
  const folded = bytesOf(ZKEY_SECTION_IDS.folded);
  if (folded !== undefined) checkFoldedSize(header, folded);
}

/**
 * Validates coefficient entries, or throws `zkey_invalid`. `first` is the index of the first entry, for error messages.
 */
export function checkCoefficients(
  entries: Uint8Array,
  first: number,
  header: Pick<ZkeyHeader, 'domainSize' | 'wires'>,
): void {
  const view = viewOf(entries);
  let i = first;
  const fail = (reason: string): never => rejectSection('coefficients', `${reason} in entry ${i}`);
  for (let at = 0; at < entries.length; i++, at += COEFFICIENT_BYTES) {
    if (view.getUint32(at, true) > 1) fail('refers to a matrix other than A or B');
    if (view.getUint32(at + 4, true) >= header.domainSize) fail('refers to a row outside the domain');
    if (view.getUint32(at + 8, true) >= header.wires) fail('refers to a nonexistent wire');
    if (!isBelow(view, at + 12, R_WORDS)) fail('has a value that is not below r, the scalar field modulus');
  }
}

function rejectSection(name: ZkeySectionName, reason: string): never {
  const field = ZKEY_FORMAT.sections[ZKEY_SECTION_IDS[name]] ?? name;
  throw new ZkraftError('zkey_invalid', `the "${field}" section of the .zkey file ${reason}`, { field });
}

/** Raw section payloads. Points are affine and in Montgomery form (see field-bytes.ts). */
export interface ZkeySections {
  readonly ic: Uint8Array;
  readonly coefficients: Uint8Array;
  readonly a: Uint8Array;
  readonly b1: Uint8Array;
  readonly b2: Uint8Array;
  readonly c: Uint8Array;
  readonly h: Uint8Array;
  /** Optional transcript of the contributions to the circuit-specific setup ceremony (phase 2). */
  readonly contributions?: Uint8Array;
  /** Optional precomputed points that speed up proving; see `FoldedPoints`. */
  readonly folded?: Uint8Array;
}

export interface Zkey {
  readonly header: ZkeyHeader;
  readonly sections: ZkeySections;
}

export type ZkeyLevel = 'header' | 'coefficients' | 'full';

export interface ParseZkeyOptions {
  /**
   * Depth of validation:
   * - `header` checks lengths and counts.
   * - `coefficients` also checks every coefficient.
   * - `full` (the default) also checks every point, which takes about one second per 25,000 points.
   */
  readonly level?: ZkeyLevel;
}

/** A .zkey file of which only the header has been read. This object is plain data and can be posted to threads. */
export interface ZkeyFile {
  readonly file: BinaryFile;
  readonly header: ZkeyHeader;
  /** The location of each section's payload in the file. */
  readonly ranges: { readonly [Name in keyof ZkeySections]: ByteRange };
  /** Whether the file has a `FoldedPoints` section that matches the header's delta1. */
  readonly isFolded: boolean;
}

/** Reads the header of a .zkey file of any size and checks the section lengths. Throws `zkey_invalid`. */
export function openZkey(file: BinaryFile): ZkeyFile {
  const sections = locateSections(file, ZKEY_FORMAT);
  const readerOf = (id: number): SectionReader => prefixReader(file, sections, id, ZKEY_FORMAT);
  // Check the protocol first, so that a key for another proof system is not reported as having unknown sections.
  requireGroth16Protocol(readerOf(1));
  rejectUnknownSections(sections, ZKEY_FORMAT);
  const header = readHeader(readerOf(2));
  checkZkeySizes(header, readerOf(ZKEY_SECTION_IDS.coefficients).u32(), (id) => sections.get(id)?.length);
  const present = Object.entries(ZKEY_SECTION_IDS).filter(([, id]) => sections.has(id));
  const ranges = Object.fromEntries(present.map(([name, id]) => [name, sections.get(id)])) as ZkeyFile['ranges'];
  return {
    file,
    header,
    ranges,
    isFolded: sections.has(FOLDED_ID) && startsWithDelta(readerOf(FOLDED_ID).bytes, header),
  };
}

/** Parses a .zkey file in memory. The sections are views of `bytes`. Throws `zkey_invalid`. */
export function parseZkey(bytes: Uint8Array, options: ParseZkeyOptions = {}): Zkey {
  const { header, ranges } = openZkey(bytes);
  const sections = Object.entries(ranges).map(([name, range]) => [name, readRange(bytes, range)]);
  const zkey: Zkey = { header, sections: Object.fromEntries(sections) as ZkeySections };
  const level = options.level ?? 'full';
  if (level !== 'header') checkCoefficients(zkey.sections.coefficients.subarray(4), 0, header);
  if (level === 'full') checkZkeyPoints(zkey, 'zkey_invalid');
  return zkey;
}

/** Encodes the protocol and header sections of a .zkey file. */
export function zkeyHeaderSections(header: ZkeyHeader): (readonly [id: number, payload: Uint8Array])[] {
  const protocol = new Uint8Array(4);
  viewOf(protocol).setUint32(0, GROTH16, true);
  const numbers = new Uint8Array(2 * (4 + SCALAR_BYTES) + 12);
  const view = viewOf(numbers);
  view.setUint32(0, SCALAR_BYTES, true);
  writeInteger(view, 4, Q);
  view.setUint32(36, SCALAR_BYTES, true);
  writeInteger(view, 40, R);
  view.setUint32(72, header.wires, true);
  view.setUint32(76, header.publics, true);
  view.setUint32(80, header.domainSize, true);
  const headerSection = concatBytes([
    numbers,
    g1ToMontgomery([header.alpha1, header.beta1]),
    g2ToMontgomery([header.beta2, header.gamma2]),
    g1ToMontgomery([header.delta1]),
    g2ToMontgomery([header.delta2]),
  ]);
  return [
    [1, protocol],
    [2, headerSection],
  ];
}

/** Encodes a .zkey file with its sections in ID order. Does not validate the key. */
export function writeZkey({ header, sections }: Zkey): Uint8Array {
  return writeContainer(ZKEY_FORMAT, [
    ...zkeyHeaderSections(header),
    [3, sections.ic],
    [4, sections.coefficients],
    [5, sections.a],
    [6, sections.b1],
    [7, sections.b2],
    [8, sections.c],
    [9, sections.h],
    ...(sections.contributions === undefined ? [] : [[10, sections.contributions] as const]),
    ...(sections.folded === undefined ? [] : [[ZKEY_SECTION_IDS.folded, sections.folded] as const]),
  ]);
}

const POINT_SECTION_NAMES: Readonly<Record<ZkeyPointSection, string>> = {
  ic: 'IC',
  a: 'A',
  b1: 'B1',
  b2: 'B2',
  c: 'C',
  h: 'H',
  folded: 'folded points',
};

/**
 * Checks that every point of a proving key has canonical coordinates, is on its curve and is in the prime-order
 * subgroup. Throws an error with `code` otherwise.
 *
 * This is the slow BigInt implementation. The `wasm` backend makes the same checks with its WebAssembly kernels, in
 * loading a key and in its full check.
 */
export function checkZkeyPoints(zkey: Zkey, code: ErrorCode): void {
  checkHeaderPoints(zkey.header, code);
  for (const section of ZKEY_POINT_SECTIONS) {
    const bytes = zkey.sections[section];
    if (bytes === undefined) continue;
    if (section === 'b2') checkB2Points(bytes, code);
    else checkG1Points(section, bytes, code);
  }
}

/** Validates the six header points, none of which may be infinity. */
export function checkHeaderPoints(header: ZkeyHeader, code: ErrorCode): void {
  for (const name of ['alpha1', 'beta1', 'delta1'] as const) {
    const point = header[name];
    if (point === null) rejectPoint(name, 'is the point at infinity', code);
    if (!G1.isOnCurve(point)) rejectPoint(name, 'is not on the curve', code);
  }
  for (const name of ['beta2', 'gamma2', 'delta2'] as const) {
    const point = header[name];
    if (point === null) rejectPoint(name, 'is the point at infinity', code);
    if (!G2.isOnCurve(point)) rejectPoint(name, 'is not on the twisted curve', code);
    if (!isInG2(point)) rejectPoint(name, 'is outside the subgroup of order r', code);
  }
}

function checkG1Points(section: ZkeyPointSection, bytes: Uint8Array, code: ErrorCode): void {
  // Infinity is the correct point for a wire that does not occur in a matrix, but is never valid in IC or H.
  const allowsInfinity = section !== 'ic' && section !== 'h';
  const view = viewOf(bytes);
  const nameAt = (at: number): string => `${POINT_SECTION_NAMES[section]}[${at / G1_BYTES}]`;
  for (let at = 0; at < bytes.length; at += G1_BYTES) {
    const point = readG1Montgomery(view, at);
    if (point === undefined)
      rejectPoint(nameAt(at), 'has a coordinate that is not below q, the base field modulus', code);
    if (point === null && !allowsInfinity) rejectPoint(nameAt(at), 'is the point at infinity', code);
    if (point !== null && !G1.isOnCurve(point)) rejectPoint(nameAt(at), 'is not on the curve', code);
  }
}

function checkB2Points(bytes: Uint8Array, code: ErrorCode): void {
  const points: G2Point[] = [];
  const view = viewOf(bytes);
  for (let at = 0; at < bytes.length; at += G2_BYTES) {
    const point = readG2Montgomery(view, at);
    if (point === undefined)
      rejectPoint(`B2[${at / G2_BYTES}]`, 'has a coordinate that is not below q, the base field modulus', code);
    if (point === null) continue;
    if (!G2.isOnCurve(point)) rejectPoint(`B2[${at / G2_BYTES}]`, 'is not on the twisted curve', code);
    points.push(point);
  }
  // The subgroup test is batched, so it cannot identify the offending point.
  if (!areAllInG2(points, secureRandomBytes)) rejectPoint('B2', 'has points outside the subgroup of order r', code);
}

/** Throws an error with `code` that names an invalid point of a proving key. */
export function rejectPoint(name: string, reason: string, code: ErrorCode): never {
  const remedy = 'get the key again from a source that you trust, or run the circuit setup again';
  throw new ZkraftError(code, `the proving key's ${name} ${reason}`, { field: name, remedy });
}

/**
 * A zkraft-specific zkey section that lets the prover skip the H points of unused domain rows (about 40% of the rows in
 * the depth-20 Merkle circuit) and still produce the same proof. Both snarkjs and rapidsnark ignore the section. See
 * docs/design/kernels.md.
 *
 * The section holds, in order:
 * - a copy of the header's delta1
 * - a C point for each wire
 * - an H point for each used row
 *
 * A phase 2 contribution changes delta and so invalidates these points. A contribution made with snarkjs drops the
 * section. If another tool preserves the section, the copy of delta1 no longer matches the header, so the section is
 * unused.
 */
export interface FoldedPoints {
  /** One G1 point for each wire, including the constant and public wires. */
  readonly c: Uint8Array;
  /** One G1 point for each of the first `rows` rows of the domain. */
  readonly h: Uint8Array;
  readonly rows: number;
}

/** Counts the domain rows in use: one per constraint, one per public signal and one for the constant wire. */
export const usedRows = ({
  constraints,
  publics,
}: {
  readonly constraints: number;
  readonly publics: number;
}): number => constraints + publics + 1;

/** Throws `zkey_invalid` if the byte length of the `FoldedPoints` section is inconsistent with the header. */
function checkFoldedSize({ wires, publics, domainSize }: ZkeyHeader, bytes: number): void {
  const rows = bytes / G1_BYTES - 1 - wires;
  if (Number.isInteger(rows) && rows > publics && rows <= domainSize) return;
  rejectSection(
    'folded',
    `has ${bytes} bytes; expected one point for delta, one per wire (${wires}) and one per row (${publics + 1} to ${domainSize} rows)`,
  );
}

/**
 * Returns the key's `FoldedPoints` section, or undefined if the section is missing or its copy of delta1 differs from
 * delta1 in the header.
 */
export function foldedPointsOf({ header, sections: { folded } }: Zkey): FoldedPoints | undefined {
  if (folded === undefined || !startsWithDelta(folded, header)) return undefined;
  const hAt = (1 + header.wires) * G1_BYTES;
  const h = folded.subarray(hAt);
  return { c: folded.subarray(G1_BYTES, hAt), h, rows: h.length / G1_BYTES };
}

function startsWithDelta(folded: Uint8Array, { delta1 }: ZkeyHeader): boolean {
  const first = readG1Montgomery(viewOf(folded), 0);
  return !!first && first.x === delta1?.x && first.y === delta1.y;
}

/**
 * Extracts the verification key from the header and IC section of a parsed zkey. Throws `headerCode` if a point of the
 * header is invalid, and otherwise `zkey_invalid`. `vk_alphabeta_12` takes a pairing in BigInt, and no verifier needs it,
 * so it is computed when it is first read.
 */
export function verificationKeyOf(
  { header, sections }: { header: ZkeyHeader; sections: Pick<ZkeySections, 'ic'> },
  headerCode: ErrorCode = 'zkey_invalid',
): VerificationKey {
  checkHeaderPoints(header, headerCode);
  checkG1Points('ic', sections.ic, 'zkey_invalid');
  const view = viewOf(sections.ic);
  const ic: G1Json[] = [];
  for (let at = 0; at < sections.ic.length; at += G1_BYTES) {
    ic.push(g1Of(readG1Montgomery(view, at), `IC[${at / G1_BYTES}]`));
  }
  try {
    const key = normalizeVerificationKey({
      protocol: 'groth16',
      curve: 'bn128',
      nPublic: header.publics,
      vk_alpha_1: g1Of(header.alpha1, 'alpha1'),
      vk_beta_2: g2Of(header.beta2, 'beta2'),
      vk_gamma_2: g2Of(header.gamma2, 'gamma2'),
      vk_delta_2: g2Of(header.delta2, 'delta2'),
      IC: ic,
    });
    const { IC, ...rest } = key;
    let alphaBeta: unknown;
    // Use snarkjs's field order, so that both tools serialize the key identically.
    return Object.defineProperty({ ...rest, vk_alphabeta_12: alphaBeta, IC }, 'vk_alphabeta_12', {
      get: () => (alphaBeta ??= pairingValueToJson(pairing(header.alpha1, header.beta2))),
      set: (value) => (alphaBeta = value),
    });
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (error.code !== 'vkey_invalid') throw error;
    throw new ZkraftError('zkey_invalid', `the proving key's ${error.message}`, {
      ...(error.field === undefined ? {} : { field: error.field }),
      cause: error,
    });
  }
}

function finite<T>(point: T | null | undefined, field: string): T {
  if (point === undefined)
    return rejectField('zkey_invalid', field, 'has a coordinate that is not below q, the base field modulus');
  return point === null ? rejectField('zkey_invalid', field, 'is the point at infinity') : point;
}

const g1Of = (point: G1Point | undefined, field: string) => g1ToJson(finite(point, field));
const g2Of = (point: G2Point | undefined, field: string) => g2ToJson(finite(point, field));
