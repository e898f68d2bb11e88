/**
 * Parses and formats field elements and points in snarkjs's JSON encoding.
 *
 * A field element is a decimal string, a 0x-prefixed hexadecimal string, a bigint or a safe integer, and must be below
 * the modulus. A point is [x, y] or the Jacobian triple [x, y, z]; infinity is rejected. Formatting produces the
 * canonical encoding: decimal strings and z = 1.
 */
import { byteOrderHint, type ErrorCode, ZkraftError } from '../../common/core/index.ts';
import { G1, type G1Point, G2, type G2Point, isInG2 } from './bn254.ts';
import { type Field, Fq, type PrimeField } from './prime-field.ts';
import { Fq2, type Fq2Element } from './tower.ts';

const INTEGER = /^(?:[0-9]{1,256}|0x[0-9a-fA-F]{1,256})$/;

export function rejectField(code: ErrorCode, field: string, reason: string): never {
  throw new ZkraftError(code, `${field} ${reason}`, { field });
}

/** Describes an invalid value briefly for an error message. A string's content is included, so do not pass secrets. */
export function describeValue(value: unknown): string {
  if (typeof value === 'string') return `"${value.length > 40 ? `${value.slice(0, 37)}...` : value}"`;
  if (value === null || value === undefined) return String(value);
  return Array.isArray(value)
    ? `a list of ${value.length}`
    : typeof value === 'object'
      ? 'an object'
      : `a ${typeof value}`;
}

export function readFieldElement(json: unknown, F: PrimeField, field: string, code: ErrorCode): bigint {
  const isInteger =
    typeof json === 'string' ? INTEGER.test(json) : typeof json === 'bigint' || Number.isSafeInteger(json);
  if (!isInteger) {
    const allowed = 'an unsigned decimal or 0x string, a bigint or a safe integer';
    return rejectField(code, field, `is ${describeValue(json)}; it must be ${allowed}`);
  }
  const value = BigInt(json as string | number | bigint);
  if (value < 0n) return rejectField(code, field, 'is negative');
  if (F.isCanonical(value)) return value;
  const hint = byteOrderHint(value, F.modulus);
  const remedy = hint && `${hint}check the program that wrote it`;
  throw new ZkraftError(code, `${field} is not below the field's modulus, ${F.modulus}`, { field, remedy });
}

/** Returns `json` if it is an array of exactly `length` entries, and otherwise throws an error with `code`. */
export function readList(json: unknown, length: number, field: string, code: ErrorCode): readonly unknown[] {
  if (!Array.isArray(json) || json.length !== length) {
    return rejectField(code, field, `is ${describeValue(json)}; it must be a list of ${length} elements`);
  }
  return json;
}

function readFq2(json: unknown, field: string, code: ErrorCode): Fq2Element {
  const [c0, c1] = readList(json, 2, field, code);
  return { c0: readFieldElement(c0, Fq, `${field}[0]`, code), c1: readFieldElement(c1, Fq, `${field}[1]`, code) };
}

/** Parses a point over the field `F`, and converts Jacobian coordinates to affine ones. */
function readAffine<T>(
  json: unknown,
  F: Field<T>,
  read: (json: unknown, field: string) => T,
  field: string,
  code: ErrorCode,
): { x: T; y: T } {
  if (!Array.isArray(json) || (json.length !== 2 && json.length !== 3)) {
    return rejectField(code, field, `is ${describeValue(json)}; it must be a list of 2 or 3 coordinates`);
  }
  const [x, y, z = F.one] = Array.from(json, (c, i) => read(c, `${field}[${i}]`)) as [T, T, T?];
  if (F.equals(z, F.one)) return { x, y };
  if (F.isZero(z)) return rejectField(code, `${field}[2]`, 'is zero; the point at infinity is not allowed');
  const inverse = F.inverse(z);
  const squared = F.mul(inverse, inverse);
  return { x: F.mul(x, squared), y: F.mul(y, F.mul(squared, inverse)) };
}

/** Parses a G1 point without checking that the point is on the curve. */
export const readG1Unchecked = (json: unknown, field: string, code: ErrorCode): NonNullable<G1Point> =>
  readAffine(json, Fq, (c, name) => readFieldElement(c, Fq, name, code), field, code);

/** Parses a G2 point without checking that the point is on the curve or in the subgroup. */
export const readG2Unchecked = (json: unknown, field: string, code: ErrorCode): NonNullable<G2Point> =>
  readAffine(json, Fq2, (c, name) => readFq2(c, name, code), field, code);

export function readG1(json: unknown, field: string, code: ErrorCode): NonNullable<G1Point> {
  const point = readG1Unchecked(json, field, code);
  if (!G1.isOnCurve(point)) return rejectField(code, field, 'is not a point of the curve');
  return point;
}

export function readG2(json: unknown, field: string, code: ErrorCode): NonNullable<G2Point> {
  const point = readG2Unchecked(json, field, code);
  if (!G2.isOnCurve(point)) return rejectField(code, field, 'is not a point of the twisted curve');
  if (!isInG2(point)) return rejectField(code, field, 'is on the twisted curve but outside the subgroup of order r');
  return point;
}

export function g1ToJson(p: NonNullable<G1Point>): readonly [string, string, string] {
  return [p.x.toString(), p.y.toString(), '1'];
}

export function g2ToJson(
  p: NonNullable<G2Point>,
): readonly [readonly [string, string], readonly [string, string], readonly [string, string]] {
  return [
    [p.x.c0.toString(), p.x.c1.toString()],
    [p.y.c0.toString(), p.y.c1.toString()],
    ['1', '0'],
  ];
}
