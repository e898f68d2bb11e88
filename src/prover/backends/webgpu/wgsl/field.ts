/**
 * Generates straight-line WGSL for the two BN254 fields.
 *
 * Elements are partially reduced, to [0, 2p) for the modulus p. The Montgomery factor F exceeds 4p, so the product of
 * a and b (at most a * b / F + p) stays in that range without a final subtraction. The functions have the prefix `fr_`
 * or `fq_`:
 *
 * - `mul`, `add`, `sub`: arithmetic on partially reduced elements.
 * - `reduce`, `is_zero`: full reduction to [0, p), and comparison with zero.
 * - `enter`, `leave`: conversion from and to a zkey's Montgomery form (factor 2^256). If the limbs have 13 bits, each
 *   conversion costs a multiplication, so intermediate buffers use `pack` and `unpack`, which only change the layout.
 * - `from_plain`, `to_plain`: conversion from and to canonical integers.
 *
 * Drivers inline every call of `mul`, and compile time grows superlinearly with the number of calls: the lavapipe
 * driver takes 0.5 s for one call, 2 s for three and 16 s for nine. If a shader needs more than two multiplications,
 * loop around a single call and select its operands with a `switch`.
 */
import { Q, R } from '../../../../common/core/index.ts';
import { each, hex, LIMB_FORMS, type LimbBits, type LimbForm, limbsOf } from './limbs.ts';

export type FieldName = 'fr' | 'fq';
const MODULI: Readonly<Record<FieldName, bigint>> = { fr: R, fq: Q };

/** The Montgomery factor of the point coordinates in a zkey file. */
const STORED = 1n << 256n;

/** Generates the preamble of every shader: the element types, `pack` and `unpack`. */
export function commonSource(bits: LimbBits): string {
  const form = LIMB_FORMS[bits];
  const { count } = form;
  return `alias Words = array<u32, 8>;
struct F { ${each(count, (i) => `l${i}: u32`, ', ')} }
fn unpack(w: Words) -> F { return F(${each(count, (i) => limbFromWords(form, i), ', ')}); }
fn pack(a: F) -> Words { return Words(${each(8, (k) => wordFromLimbs(form, k), ', ')}); }
${bits === 32 ? WIDE_PRODUCT : ''}`;
}

/** Returns a WGSL literal for the canonical `value` in the shaders' Montgomery form. */
export function literal(field: FieldName, bits: LimbBits, value: bigint): string {
  const form = LIMB_FORMS[bits];
  return literalOf(form, (value * form.factor) % MODULI[field]);
}

export function fieldSource(field: FieldName, bits: LimbBits): string {
  const form = LIMB_FORMS[bits];
  const p = MODULI[field];
  const { factor } = form;
  // Each conversion is a Montgomery multiplication by a constant y, which maps x to x * y / factor.
  const constants = {
    ENTER: (factor * factor) / STORED,
    LEAVE: STORED,
    FROM_PLAIN: factor * factor,
    TO_PLAIN: 1n,
  };
  const name = (constant: string): string => `${field.toUpperCase()}_${constant}`;
  const declared = Object.entries(constants).map(([key, y]) => `const ${name(key)} = ${literalOf(form, y % p)};`);
  const converted = (value: string, constant: keyof typeof constants): string =>
    `${field}_mul(${value}, ${name(constant)})`;
  // With 32-bit limbs, shaders use the same Montgomery factor as a zkey, so `enter` and `leave` need no multiplication.
  const same = factor === STORED;
  const anyLimb = each(form.count, (i) => `r.l${i}`, ' | ');
  return `${declared.join('\n')}
${productSource(`${field}_mul`, field, bits, 1)}
${sum(field, form, p)}
${difference(field, form, p)}
${reduction(field, form, p)}
fn ${field}_is_zero(a: F) -> bool { let r = ${field}_reduce(a); return (${anyLimb}) == 0u; }
fn ${field}_enter(w: Words) -> F { return ${same ? 'unpack(w)' : converted('unpack(w)', 'ENTER')}; }
fn ${field}_leave(a: F) -> Words { return pack(${field}_reduce(${same ? 'a' : converted('a', 'LEAVE')})); }
fn ${field}_from_plain(w: Words) -> F { return ${converted('unpack(w)', 'FROM_PLAIN')}; }
fn ${field}_to_plain(a: F) -> Words { return pack(${field}_reduce(${converted('a', 'TO_PLAIN')})); }
`;
}

const literalOf = (form: LimbForm, value: bigint): string => `F(${limbsOf(form, value).map(hex).join(', ')})`;

function limbFromWords({ bits }: LimbForm, i: number): string {
  if (bits === 32) return `w[${i}]`;
  const word = (bits * i) >> 5;
  const shift = (bits * i) & 31;
  const mask = hex(2 ** bits - 1);
  if (word > 7) return '0u';
  const low = `(w[${word}] >> ${shift}u)`;
  return shift + bits <= 32 || word === 7
    ? `${low} & ${mask}`
    : `(${low} | (w[${word + 1}] << ${32 - shift}u)) & ${mask}`;
}

function wordFromLimbs({ bits, count }: LimbForm, word: number): string {
  if (bits === 32) return `a.l${word}`;
  const parts: string[] = [];
  for (let i = 0; i < count; i++) {
    const shift = bits * i - 32 * word;
    if (shift > -bits && shift < 32) parts.push(shift < 0 ? `(a.l${i} >> ${-shift}u)` : `(a.l${i} << ${shift}u)`);
  }
  return parts.join(' | ');
}

/** Computes -1 / p mod 2^bits by Newton's iteration, which doubles the number of correct bits in each step. */
export function negativeInverse(p: bigint, bits: number): number {
  const modulus = 1n << BigInt(bits);
  let x = 1n;
  for (let correctBits = 1; correctBits < bits; correctBits *= 2) x = (x * (2n - p * x)) % modulus;
  return Number(((-x % modulus) + modulus) % modulus);
}

/**
 * Generates the function `name(a0, b0, a1, b1, ...)`, which returns the sum of `terms` products a0 * b0 + a1 * b1 + ...,
 * divided by the Montgomery factor, with one reduction. The operands and the result are partially reduced. Throws a
 * `RangeError` if some operands could overflow an intermediate value.
 */
export function productSource(name: string, field: FieldName, bits: LimbBits, terms: number): string {
  const form = LIMB_FORMS[bits];
  const p = MODULI[field];
  // The reduction adds less than factor * p to the sum, and divides by the factor. With as few terms as the two
  // generators below accept, the result is below 3p, so it needs at most one subtraction of 2p.
  const resultMax = (BigInt(terms) * (2n * p - 1n) ** 2n + (form.factor - 1n) * p) / form.factor;
  const limb = (j: number): string => `r${j}`;
  return `fn ${name}(${each(terms, (k) => `a${k}: F, b${k}: F`, ', ')}) -> F {
${bits === 13 ? productOfSmallLimbs(form, p, terms) : productOfWords(form, p, terms)}
${resultMax < 2n * p ? `  return F(${each(form.count, limb, ', ')});\n` : conditionalSubtract(form, limb, 2n * p)}}`;
}

/**
 * Generates WGSL that declares the 13-bit limbs r0, r1, ... of a Montgomery sum of products. A whole column sum fits in
 * 32 bits, so each step propagates only the lowest column's carry. The column variables rotate roles from step to step,
 * so that no values have to be copied.
 */
function productOfSmallLimbs(form: LimbForm, p: bigint, terms: number): string {
  const { count } = form;
  const modulus = limbsOf(form, p);
  const mask = 0x1fff;
  // A column receives at most `count` limb products per term, one multiple of each limb of p, and one carry.
  const columnMax = terms * count * mask * mask + mask * modulus.reduce((a, b) => a + b) + (0xffffffff >>> 13);
  if (columnMax > 0xffffffff) throw new RangeError(`a column of ${terms} products can exceed 32 bits`);
  const column = (i: number, j: number): string => `t${(i + j) % count}`;
  // AMD's compiler turns `t = t + a * b + q * p` into two multiply-adds, but needs a third instruction for `t += ...`.
  const withProducts = (i: number, j: number): string =>
    `${column(i, j)} = ${column(i, j)}${each(terms, (k) => ` + a${k}.l${i} * b${k}.l${j}`)}`;
  const row = (i: number): string => `  ${withProducts(i, 0)};
  q = (${column(i, 0)} * ${hex(negativeInverse(p, 13))}) & ${hex(mask)};
  ${column(i, 1)} += (${column(i, 0)} + q * ${hex(modulus[0] as number)}) >> 13u;
  ${each(count - 1, (j) => `${withProducts(i, j + 1)} + q * ${hex(modulus[j + 1] as number)};`, ' ')}
  ${column(i, 0)} = 0u;
`;
  return `  var q = 0u; ${each(count, (j) => `var t${j} = 0u;`, ' ')}
${each(count, row)}  ${carried(form, (j) => `t${j}`)}`;
}

/** Generates WGSL that propagates carries through the sums `column(i)` and declares the 13-bit limbs r0, r1, ... */
const carried = ({ count }: LimbForm, column: (i: number) => string): string =>
  `var c = 0u; ${each(count, (j) => `c += ${column(j)}; let r${j} = c & 0x1fffu; c >>= 13u;`, ' ')}`;

/** WGSL for `wide(a, b, c, d)`, which returns a * b + c + d for 32-bit operands. The result always fits in 64 bits. */
const WIDE_PRODUCT = `struct Wide { low: u32, high: u32 }
fn wide(a: u32, b: u32, c: u32, d: u32) -> Wide {
  let a0 = a & 0xffffu; let a1 = a >> 16u; let b0 = b & 0xffffu; let b1 = b >> 16u;
  let m = a1 * b0 + ((a0 * b0) >> 16u); let n = a0 * b1 + (m & 0xffffu);
  let s = a * b + c; let t = s + d;
  return Wide(t, a1 * b1 + (m >> 16u) + (n >> 16u) + u32(s < c) + u32(t < d));
}
`;

/**
 * Generates WGSL that declares the 32-bit limbs r0, r1, ... of a Montgomery sum of products, by coarsely integrated
 * operand scanning (Koç, Acar and Kaliski, "Analyzing and Comparing Montgomery Multiplication Algorithms").
 */
function productOfWords(form: LimbForm, p: bigint, terms: number): string {
  const { count } = form;
  const modulus = limbsOf(form, p);
  // After each row, the total is below p plus one operand per term. There is no word for an overflow.
  if (p + BigInt(terms) * 2n * p > form.factor) throw new RangeError(`a sum of ${terms} products can exceed 256 bits`);
  // Each term and the reduction have their own carry: x0.high, x1.high, ... and y.high.
  const carry = (name: string, j: number): string => (j === 0 ? '0u' : `${name}.high`);
  const last = `x${terms - 1}.low`;
  const products = (i: number, j: number): string =>
    each(
      terms,
      (k) => `x${k} = wide(a${k}.l${i}, b${k}.l${j}, ${k === 0 ? `r${j}` : `x${k - 1}.low`}, ${carry(`x${k}`, j)}); `,
    );
  const multiple = (j: number): string => `y = wide(q, ${hex(modulus[j] as number)}, ${last}, ${carry('y', j)});`;
  const row = (i: number): string => `
  ${products(i, 0)}q = ${last} * ${hex(negativeInverse(p, 32))}; ${multiple(0)}
  ${each(count - 1, (j) => `${products(i, j + 1)}${multiple(j + 1)} r${j} = y.low;`, '\n  ')}
  r${count - 1} = ${each(terms, (k) => `x${k}.high + `)}y.high;`;
  return `  var q = 0u; ${each(terms, (k) => `var x${k} = Wide(0u, 0u); `)}var y = Wide(0u, 0u);
  ${each(count, (j) => `var r${j} = 0u;`, ' ')}${each(count, row)}`;
}

/**
 * Generates WGSL that declares the limbs d0, d1, ... of a - b, and sets `borrow` to 1 if b > a. `a(i)` and
 * `b(i)` return the expressions for limb i of the operands.
 */
function subtracted({ bits, count }: LimbForm, a: (i: number) => string, b: (i: number) => string): string {
  const smallLimb = (i: number) =>
    `let s${i} = ${a(i)} - ${b(i)} - borrow; let d${i} = s${i} & 0x1fffu; borrow = s${i} >> 31u;`;
  const word = (i: number) =>
    `let s${i} = ${a(i)} - ${b(i)}; let d${i} = s${i} - borrow; ` +
    `borrow = u32(${a(i)} < ${b(i)}) | u32(s${i} < borrow);`;
  return `var borrow = 0u; ${each(count, bits === 13 ? smallLimb : word, ' ')}`;
}

/**
 * Generates WGSL that declares the limbs r0, r1, ... of a + b, discarding the final carry. `a(i)` and `b(i)` return the
 * expressions for limb i of the operands.
 */
export function added(form: LimbForm, a: (i: number) => string, b: (i: number) => string): string {
  if (form.bits === 13) return carried(form, (i) => `${a(i)} + ${b(i)}`);
  const word = (i: number) =>
    `let u${i} = ${a(i)} + ${b(i)}; let r${i} = u${i} + c; c = u32(u${i} < ${b(i)}) | u32(r${i} < c);`;
  return `var c = 0u; ${each(form.count, word, ' ')}`;
}

/** Generates WGSL that returns x - limit if x >= limit, and x otherwise. `value(i)` gives limb i of x. */
export function conditionalSubtract(form: LimbForm, value: (i: number) => string, limit: bigint): string {
  const limbs = limbsOf(form, limit).map(hex);
  return `  ${subtracted(form, value, (i) => limbs[i] as string)}
  let keep = borrow != 0u;
  return F(${each(form.count, (i) => `select(d${i}, ${value(i)}, keep)`, ', ')});
`;
}

function sum(field: FieldName, form: LimbForm, p: bigint): string {
  return `fn ${field}_add(a: F, b: F) -> F {
  ${added(
    form,
    (i) => `a.l${i}`,
    (i) => `b.l${i}`,
  )}
${conditionalSubtract(form, (i) => `r${i}`, 2n * p)}}`;
}

function difference(field: FieldName, form: LimbForm, p: bigint): string {
  const twice = limbsOf(form, 2n * p).map(hex);
  return `fn ${field}_sub(a: F, b: F) -> F {
  ${subtracted(
    form,
    (i) => `a.l${i}`,
    (i) => `b.l${i}`,
  )}
  let m = 0u - borrow;
  ${added(
    form,
    (i) => `d${i}`,
    (i) => `(${twice[i]} & m)`,
  )}
  return F(${each(form.count, (i) => `r${i}`, ', ')});
}`;
}

const reduction = (field: FieldName, form: LimbForm, p: bigint): string =>
  `fn ${field}_reduce(a: F) -> F {\n${conditionalSubtract(form, (i) => `a.l${i}`, p)}}`;
