/**
 * Alters the keys of a ceremony, and contributes to them dishonestly. Nothing here uses zkraft's code for ceremonies:
 * the points that a hash determines come from snarkjs's curve library.
 */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { createRequire } from 'node:module';
import { snarkjsFile } from '../../../bench/prover/snarkjs-curve.ts';
import { viewOf } from '../../../src/common/index.ts';
import { Fr, G1, type G1Point, G2, type G2Point } from '../../../src/prover/bn254/index.ts';
import {
  G1_BYTES,
  g1ToMontgomery,
  g2ToMontgomery,
  parseZkey,
  readG1Montgomery,
  readG2Montgomery,
  writeZkey,
  type ZkeyHeader,
  type ZkeySections,
} from '../../../src/prover/formats/index.ts';
import type { Beacon } from '../../support/ceremonies.ts';
import { range } from '../../support/hand-built.ts';
import { loadSnarkjs } from '../../support/snarkjs-oracle.ts';

/** Returns the payload of a section of any container file, as a view. */
export function sectionOf(file: Uint8Array, id: number): Uint8Array {
  const view = viewOf(file);
  let at = 12;
  while (view.getUint32(at, true) !== id) at += 12 + view.getUint32(at + 4, true);
  return file.subarray(at + 12, at + 12 + view.getUint32(at + 4, true));
}

/** Returns a container file in which one section has another payload. `change` receives a copy. */
export function withSection(file: Uint8Array, id: number, change: (section: Uint8Array) => Uint8Array): Uint8Array {
  const section = sectionOf(file, id);
  const at = section.byteOffset - file.byteOffset;
  const changed = change(Uint8Array.from(section));
  return concat(file.subarray(0, at - 8), words(changed.length, 0), changed, file.subarray(at + section.length));
}

export const concat = (...parts: Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));
const words = (...values: number[]): Uint8Array => new Uint8Array(Uint32Array.from(values).buffer);

export const g1At = (bytes: Uint8Array, at: number): G1Point => readG1Montgomery(viewOf(bytes), at) ?? null;
export const g2At = (bytes: Uint8Array, at: number): G2Point => readG2Montgomery(viewOf(bytes), at) ?? null;

export const mapPoints = (section: Uint8Array, change: (point: G1Point, i: number) => G1Point): Uint8Array =>
  g1ToMontgomery(range(section.length / G1_BYTES).map((i) => change(g1At(section, i * G1_BYTES), i)));

export const divided = (section: Uint8Array, secret: bigint): Uint8Array =>
  mapPoints(section, (point) => G1.multiply(point, Fr.inverse(secret)));

/** A contribution with the secret x. `sp` is the G2 point that `transcript` determines. */
export interface ContributionRecord {
  deltaAfter: G1Point;
  s: G1Point;
  sx: G1Point;
  spx: G2Point;
  transcript: Uint8Array;
  type: number;
  parameters: Uint8Array;
}

type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

export interface Draft {
  header: Mutable<ZkeyHeader>;
  sections: Mutable<ZkeySections>;
  circuitHash: Uint8Array;
  records: ContributionRecord[];
}

export function draftOf(zkey: Uint8Array): Draft {
  const { header, sections } = parseZkey(Uint8Array.from(zkey), { level: 'header' });
  const bytes = sections.contributions ?? assert.fail('the key has no contributions section');
  let end = 68;
  const records = range(viewOf(bytes).getUint32(64, true)).map(() => {
    const at = end;
    end += 392 + viewOf(bytes).getUint32(at + 388, true);
    return {
      deltaAfter: g1At(bytes, at),
      s: g1At(bytes, at + 64),
      sx: g1At(bytes, at + 128),
      spx: g2At(bytes, at + 192),
      transcript: bytes.subarray(at + 320, at + 384),
      type: viewOf(bytes).getUint32(at + 384, true),
      parameters: bytes.subarray(at + 392, end),
    };
  });
  return { header, sections, circuitHash: bytes.subarray(0, 64), records };
}

/** Returns the key after `change` has modified its parts in place. */
export function altered(zkey: Uint8Array, change: (draft: Draft) => unknown): Uint8Array {
  const draft = draftOf(zkey);
  change(draft);
  const records = draft.records.flatMap(({ deltaAfter, s, sx, spx, transcript, type, parameters }) => [
    g1ToMontgomery([deltaAfter, s, sx]),
    g2ToMontgomery([spx]),
    transcript,
    words(type, parameters.length),
    parameters,
  ]);
  const contributions = concat(draft.circuitHash, words(draft.records.length), ...records);
  return writeZkey({ header: draft.header, sections: { ...draft.sections, contributions } });
}

const { ChaCha } = createRequire(snarkjsFile())('ffjavascript');
const curve = await (await loadSnarkjs()).curves.getCurveFromName('bn128');

/** Samples a point or a scalar as snarkjs does. */
const sample = (from: object, generator: unknown): Uint8Array => Reflect.get(from, 'fromRng').call(from, generator);
const generatorOf = (seed: Uint8Array) => new ChaCha(range(8).map((i) => viewOf(seed).getUint32(4 * i)));

/** Returns the secret and the point s that a beacon determines, and the fields that mark a record as that beacon. */
export function beaconValues({ hash, iterationsExp }: Beacon) {
  const generator = generatorOf(
    range(2 ** iterationsExp).reduce<Uint8Array>((last) => createHash('sha256').update(last).digest(), hash),
  );
  return {
    secret: curve.Fr.toObject(sample(curve.Fr, generator)),
    s: g1At(curve.G1.toAffine(sample(curve.G1, generator)), 0),
    type: 1,
    parameters: Uint8Array.of(2, iterationsExp, 3, hash.length, ...hash),
  };
}

/** Encodes a point for hashing. */
function hashed(point: G1Point | G2Point, length = 64): Uint8Array {
  if (point === null) return new Uint8Array(length);
  const parts = [point.x, point.y].flatMap((value) => (typeof value === 'bigint' ? value : [value.c1, value.c0]));
  return Buffer.from(parts.map((part) => part.toString(16).padStart(64, '0')).join(''), 'hex');
}

export interface Forgery extends Partial<ContributionRecord> {
  /** The factor by which the key's delta changes. */
  readonly secret?: bigint;
  /** The factor from sp to spx. The default is `secret`. */
  readonly provedInG2?: bigint;
  /** The factor from s to sx. The default is `provedInG2`. */
  readonly provedInG1?: bigint;
}

/** Adds a contribution. It is honest, except that `forgery` replaces values, from which the later ones are computed. */
export function contribute(draft: Draft, forgery: Forgery = {}): void {
  const { header, sections, circuitHash, records } = draft;
  const {
    secret = 1234567n,
    provedInG2 = secret,
    provedInG1 = provedInG2,
    s = G1.multiply(G1.generator, 89n),
  } = forgery;
  const { sx = G1.multiply(s, provedInG1) } = forgery;
  const earlier = records.flatMap((record) => [
    ...[record.deltaAfter, record.s, record.sx].map((point) => hashed(point)),
    hashed(record.spx, 128),
    record.transcript,
  ]);
  const history = concat(circuitHash, ...earlier, hashed(s), hashed(sx));
  const { transcript = createHash('blake2b512').update(history).digest() } = forgery;
  const sp = g2At(curve.G2.toAffine(sample(curve.G2, generatorOf(transcript))), 0);
  header.delta1 = G1.multiply(header.delta1, secret);
  header.delta2 = G2.multiply(header.delta2, secret);
  sections.c = divided(sections.c, secret);
  sections.h = divided(sections.h, secret);
  const spx = G2.multiply(sp, provedInG2);
  records.push({
    deltaAfter: header.delta1,
    s,
    sx,
    spx,
    transcript,
    type: 0,
    parameters: new Uint8Array(),
    ...forgery,
  });
}
