/**
 * Streams a large synthetic proving key and its witness to disk. The large key is derived from a small key, and both
 * have the same verification key.
 *
 * Repeating the constraint rows t times substitutes X^t for X in every polynomial, so the values that the prover
 * multiplies by the H points also repeat t times. The large key repeats the H points and divides the coefficients of
 * matrix A by t, which leaves the MSM over H unchanged.
 *
 * Extra wires come in pairs. Both wires of a pair have the same 253-bit value, and their points are P and -P, so their
 * terms cancel. The two wires of a pair are far apart, so a prover that skips or misreads part of a section computes an
 * invalid proof. The extra wires cycle through the points of the small key, so use a key with many wires to obtain many
 * distinct points.
 */
import assert from 'node:assert/strict';
import { createCipheriv } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { Q, readInteger, viewOf, writeInteger } from '../../src/common/index.ts';
import { Fr } from '../../src/prover/bn254/index.ts';
import { COEFFICIENT_BYTES, G1_BYTES, G2_BYTES, SCALAR_BYTES } from '../../src/prover/formats/index.ts';

export interface Tiling {
  /** Factor by which the evaluation domain grows. The factor must be a power of two. */
  readonly tiles: number;
  /** Number of pairs of extra wires. Each pair adds 640 bytes to the key. */
  readonly wirePairs: number;
}

/** The payload of an output section. Its length is known before its chunks are generated. */
interface Payload {
  readonly bytes: number;
  readonly chunks: Iterable<Uint8Array>;
}

/** Functions that compute an output section from a copy of the input section, by section ID. */
type Transforms = Readonly<Record<number, (section: Buffer) => Payload>>;

/** Size of the file header, and also of each section header. */
const HEADER_BYTES = 12;
// Offsets in the header sections.
const ZKEY_WIRES_AT = 72;
const ZKEY_DOMAIN_AT = 80;
const WTNS_WIRES_AT = 36;
const VALUES_PER_CHUNK = 2 ** 15;

/** Writes a standard .zkey file and a .wtns file to `paths`. Memory use depends only on the size of the small key. */
export async function writeTiledKey(
  small: { readonly zkey: Uint8Array; readonly wtns: Uint8Array },
  { tiles, wirePairs }: Tiling,
  paths: { readonly zkey: string; readonly wtns: string },
): Promise<void> {
  assert.ok(Number.isInteger(Math.log2(tiles)), 'tiles must be a power of two');
  const addWires = (header: Buffer, at: number): Payload => {
    header.writeUInt32LE(header.readUInt32LE(at) + 2 * wirePairs, at);
    return unchanged(header);
  };
  const addPoints =
    (size: number) =>
    (points: Buffer): Payload => ({
      bytes: points.length + 2 * wirePairs * size,
      chunks: withPointPairs(points, size, wirePairs),
    });
  let domainSize = 0;
  await writeFile(
    paths.zkey,
    transformSections(small.zkey, {
      1: unchanged,
      2: (header) => {
        domainSize = header.readUInt32LE(ZKEY_DOMAIN_AT);
        header.writeUInt32LE(domainSize * tiles, ZKEY_DOMAIN_AT);
        return addWires(header, ZKEY_WIRES_AT);
      },
      3: unchanged,
      4: (section) => ({
        bytes: 4 + (section.length - 4) * tiles,
        chunks: tiledCoefficients(section, domainSize, tiles),
      }),
      5: addPoints(G1_BYTES),
      6: addPoints(G1_BYTES),
      7: addPoints(G2_BYTES),
      8: addPoints(G1_BYTES),
      9: (points) => ({ bytes: points.length * tiles, chunks: cycle(points, points.length * tiles) }),
      10: unchanged,
    }),
  );
  await writeFile(
    paths.wtns,
    transformSections(small.wtns, {
      1: (header) => addWires(header, WTNS_WIRES_AT),
      2: (values) => ({
        bytes: values.length + 2 * wirePairs * SCALAR_BYTES,
        chunks: withValuePairs(values, wirePairs),
      }),
    }),
  );
}

const unchanged = (section: Buffer): Payload => ({ bytes: section.length, chunks: [section] });

/** Generates a copy of a .zkey or .wtns file with transformed sections. Omits the sections that have no transform. */
function* transformSections(file: Uint8Array, transforms: Transforms): Generator<Uint8Array> {
  const fileHeader = Buffer.from(file.subarray(0, HEADER_BYTES));
  fileHeader.writeUInt32LE(Object.keys(transforms).length, 8);
  yield fileHeader;
  for (let at = HEADER_BYTES; at < file.length; ) {
    const start = at + HEADER_BYTES;
    const header = Buffer.from(file.subarray(at, start));
    at = start + Number(header.readBigUInt64LE(4));
    const payload = transforms[header.readUInt32LE(0)]?.(Buffer.from(file.subarray(start, at)));
    if (payload === undefined) continue;
    header.writeBigUInt64LE(BigInt(payload.bytes), 4);
    yield header;
    yield* payload.chunks;
  }
}

function* cycle(pattern: Uint8Array, bytes: number): Generator<Uint8Array> {
  for (let left = bytes; left > 0; left -= pattern.length) yield pattern.subarray(0, left);
}

function* tiledCoefficients(section: Buffer, domainSize: number, tiles: number): Generator<Uint8Array> {
  section.writeUInt32LE(section.readUInt32LE(0) * tiles, 0);
  yield section.subarray(0, 4);
  const entries = section.subarray(4);
  const view = viewOf(entries);
  const inverse = Fr.inverse(BigInt(tiles));
  for (let at = 0; at < entries.length; at += COEFFICIENT_BYTES) {
    const isMatrixA = view.getUint32(at, true) === 0;
    if (isMatrixA) writeInteger(view, at + 12, Fr.mul(readInteger(view, at + 12), inverse));
  }
  for (let tile = 0; tile < tiles; tile++) {
    // The buffer can be reused, because `writeFile` writes each chunk before it requests the next one.
    yield entries;
    for (let rowAt = 4; rowAt < entries.length; rowAt += COEFFICIENT_BYTES)
      view.setUint32(rowAt, view.getUint32(rowAt, true) + domainSize, true);
  }
}

function* withPointPairs(points: Buffer, size: number, pairs: number): Generator<Uint8Array> {
  yield points;
  yield* cycle(points, pairs * size);
  const negated = Buffer.from(points);
  const view = viewOf(negated);
  for (let at = 0; at < negated.length; at += SCALAR_BYTES) {
    const isY = at % size >= size / 2;
    if (isY) writeInteger(view, at, (Q - readInteger(view, at)) % Q);
  }
  yield* cycle(negated, pairs * size);
}

/**
 * Yields `values`, then two copies of one sequence of pseudorandom values below 2^253. The length of the sequence is
 * `pairs`.
 */
function* withValuePairs(values: Buffer, pairs: number): Generator<Uint8Array> {
  yield values;
  for (let half = 0; half < 2; half++) {
    const cipher = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16));
    for (const zeros of cycle(Buffer.alloc(VALUES_PER_CHUNK * SCALAR_BYTES), pairs * SCALAR_BYTES)) {
      const chunk = cipher.update(zeros);
      for (let at = SCALAR_BYTES - 1; at < chunk.length; at += SCALAR_BYTES) chunk[at] = chunk.readUInt8(at) & 0x1f;
      yield chunk;
    }
  }
}
