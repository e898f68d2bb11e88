/**
 * The intermediate representation (IR) of the kernels: straight-line vector code in which every value has bounds.
 * Generation fails if an operation could round, wrap around or leave its binade (the range between two consecutive
 * powers of two). Each operation's bounds are justified once here, so kernels need no separate overflow analysis.
 *
 * A value represents one number per lane, and a digit has 51 bits. The kinds of values are:
 *   Float  an integer-valued f64 that is a multiple of `step` (a power of two) with magnitude at most `max`.
 *          The value is exact while max <= 2^53 * step, which every operation checks.
 *   Bits   an i64 equal to `bias + payload` modulo 2^64, with a known bias and a signed payload in [lo, hi].
 *          Reinterpreting an f64 is free: in [2^52, 2^53) the bit pattern of 2^52 + n is a constant bias plus n.
 *   High   the f64 C1 + 2^51 * H to which a fused a * b + C1 rounds; the integer H is the high part of a * b.
 *          C1 = 1.5 * 2^103 has an ulp (distance to the next f64) of 2^51.
 *   Low    the f64 1.5 * 2^52 + e, where e = a * b - 2^51 * H is the exact remainder. This f64 has an ulp of 1.
 */
export const DIGIT_BITS = 51n;
export const DIGIT = 1n << DIGIT_BITS;
export const HALF_DIGIT = DIGIT / 2n;
/** The limit up to which an f64 represents every integer exactly. */
export const EXACT_MAX = 1n << 53n;
export const WORD = 1n << 64n;

/** The bit pattern of C1 = 1.5 * 2^103, the midpoint of [2^103, 2^104), where consecutive f64 values differ by 2^51. */
const C1_BITS = 0x4668_0000_0000_0000n;
/** The distance from C1 = 1.5 * 2^103 to either end of the range [2^103, 2^104). */
export const HIGH_MAX = 1n << 102n;
/** 1.5 * 2^52, the midpoint of [2^52, 2^53), where consecutive f64 values differ by 1. */
const CENTER = 3n << 51n;
const CENTER_BITS = 0x4338_0000_0000_0000n;
/** 2^52, the start of the range where consecutive f64 values differ by 1. The mantissa bits of 2^52 + n are n. */
export const ORIGIN = 1n << 52n;
const ORIGIN_BITS = 0x4330_0000_0000_0000n;

export interface Value {
  readonly node: number;
}
export interface Float extends Value {
  readonly kind: 'float';
  readonly max: bigint;
  readonly step: bigint;
}
export interface High extends Value {
  readonly kind: 'high';
  /** Bound on the accumulated products, including their rounding error. */
  readonly max: bigint;
}
export interface Low extends Value {
  readonly kind: 'low';
  readonly max: bigint;
}
export interface Bits extends Value {
  readonly kind: 'bits';
  readonly bias: bigint;
  readonly lo: bigint;
  readonly hi: bigint;
}

/** The low 32 bits of both lanes, packed as an operand of a 32 x 32-bit multiplication. */
export interface Narrow extends Value {
  readonly kind: 'narrow';
  readonly max: bigint;
}

/** An instruction on vectors of two 64-bit lanes. */
export type Instruction =
  | { readonly op: 'constant'; readonly bits: bigint }
  /** `load` reads a vector, and `splat` reads one f64 into all lanes. */
  | { readonly op: 'load' | 'splat'; readonly pointer: string; readonly offset: number }
  | { readonly op: 'store'; readonly pointer: string; readonly offset: number; readonly args: readonly number[] }
  | {
      readonly op: 'shift';
      readonly code: 'i64x2.shl' | 'i64x2.shr_u';
      readonly by: number;
      readonly args: readonly number[];
    }
  | { readonly op: 'apply'; readonly code: string; readonly args: readonly number[] }
  /** A WebAssembly text template. `{0}` and `{1}` expand to `args`. */
  | { readonly op: 'text'; readonly text: string; readonly args: readonly number[]; readonly effect: boolean };

export const operandsOf = (instruction: Instruction): readonly number[] =>
  'args' in instruction ? instruction.args : [];

/** Returns the indices of the instructions that have side effects, and of all instructions that they depend on. */
export function liveness(instructions: readonly Instruction[]): Set<number> {
  const live = new Set<number>();
  const pending = instructions.flatMap((instruction, node) =>
    instruction.op === 'store' || (instruction.op === 'text' && instruction.effect) ? [node] : [],
  );
  for (let node = pending.pop(); node !== undefined; node = pending.pop()) {
    if (live.has(node)) continue;
    live.add(node);
    pending.push(...operandsOf(instructions[node] as Instruction));
  }
  return live;
}

const abs = (x: bigint): bigint => (x < 0n ? -x : x);
const floorShift = (x: bigint, by: bigint): bigint => x >> by;

const float64 = new DataView(new ArrayBuffer(8));
export function bitsOf(value: number): bigint {
  float64.setFloat64(0, value);
  return float64.getBigUint64(0);
}

export class InexactError extends Error {}

/** A builder that records instructions in order and computes the bounds of each result. */
export class IrBuilder {
  readonly instructions: Instruction[] = [];
  readonly #constants = new Map<bigint, number>();

  #push(instruction: Instruction): number {
    this.instructions.push(instruction);
    return this.instructions.length - 1;
  }

  #apply(code: string, ...args: readonly Value[]): number {
    return this.#push({ op: 'apply', code, args: args.map(({ node }) => node) });
  }

  #constantNode(bits: bigint): number {
    const key = BigInt.asUintN(64, bits);
    let node = this.#constants.get(key);
    if (node === undefined) {
      node = this.#push({ op: 'constant', bits: key });
      this.#constants.set(key, node);
    }
    return node;
  }

  #float(node: number, max: bigint, step: bigint): Float {
    if (max > EXACT_MAX * step) {
      throw new InexactError(`a float of up to ${max} in steps of ${step} may not be exactly representable`);
    }
    return { kind: 'float', node, max, step };
  }

  #bits(node: number, bias: bigint, lo: bigint, hi: bigint): Bits {
    return { kind: 'bits', node, bias: BigInt.asUintN(64, bias), lo, hi };
  }

  // ---- Floats

  constant(value: bigint): Float {
    const float = Number(value);
    if (BigInt(float) !== value) throw new InexactError(`${value} is not exactly representable as an f64`);
    return this.#float(this.#constantNode(bitsOf(float)), abs(value), 1n);
  }

  /** Returns `value` as an f64 constant without tracked bounds, for use as a non-integer factor. */
  #factor(value: number): Value {
    return { node: this.#constantNode(bitsOf(value)) };
  }

  /** Loads a limb of the pack at address `pointer`. The limb's magnitude must be at most `max`. */
  load(pointer: string, offset: number, max: bigint): Float {
    return this.#float(this.#push({ op: 'load', pointer, offset }), max, 1n);
  }

  /**
   * Loads the f64 at address `pointer` + `offset` bytes into all lanes. The value's magnitude must be at most `max`.
   */
  loadSplat(pointer: string, offset: number, max: bigint): Float {
    return this.#float(this.#push({ op: 'splat', pointer, offset }), max, 1n);
  }

  /**
   * Loads lane i with the f64 at address pointer + offset + i * stride. The magnitude of each value must be at most
   * `max`.
   */
  loadStrided(pointer: string, offset: number, stride: number, max: bigint): Float {
    const address = (side: 0 | 1): string => `(i32.add (local.get $${pointer}) (i32.const ${side * stride}))`;
    const first = `(v128.load64_zero offset=${offset} ${address(0)})`;
    const text = `(v128.load64_lane offset=${offset} 1 ${address(1)} ${first})`;
    return this.#float(this.#push({ op: 'text', text, args: [], effect: false }), max, 1n);
  }

  store(pointer: string, offset: number, value: Float): void {
    this.#push({ op: 'store', pointer, offset, args: [value.node] });
  }

  add(a: Float, b: Float): Float {
    return this.#float(this.#apply('f64x2.add', a, b), a.max + b.max, a.step < b.step ? a.step : b.step);
  }

  sub(a: Float, b: Float): Float {
    return this.#float(this.#apply('f64x2.sub', a, b), a.max + b.max, a.step < b.step ? a.step : b.step);
  }

  neg(a: Float): Float {
    return this.#float(this.#apply('f64x2.neg', a), a.max, a.step);
  }

  /** Computes a + k * b exactly. Throws InexactError if the magnitude of the result could exceed 2^53. */
  addProduct(a: Float, k: Float, b: Float): Float {
    return this.#float(this.#apply('f64x2.relaxed_madd', k, b, a), a.max + k.max * b.max, 1n);
  }

  /**
   * Rounds `a` to the nearest multiple of 2^51 by adding and subtracting 1.5 * 2^103, near which every f64 is such a
   * multiple.
   */
  roundToDigit(a: Float): Float {
    if (a.max > HIGH_MAX) throw new InexactError('cannot round a value above 2^102 to a multiple of 2^51');
    const center: Value = { node: this.#constantNode(C1_BITS) };
    const raised: Value = { node: this.#apply('f64x2.add', a, center) };
    return this.#float(this.#apply('f64x2.sub', raised, center), a.max + HALF_DIGIT, DIGIT);
  }

  /** Computes a - rounded, where `rounded` is `roundToDigit(a)`. The result has magnitude at most 2^50. */
  roundingRemainder(a: Float, rounded: Float): Float {
    return this.#float(this.#apply('f64x2.sub', a, rounded), HALF_DIGIT, 1n);
  }

  /** Computes a + multiple / 2^51. `multiple` must be a multiple of 2^51. */
  addCarry(a: Float, multiple: Float): Float {
    if (multiple.step !== DIGIT) throw new InexactError('a carry must be a multiple of 2^51');
    const node = this.#apply('f64x2.relaxed_madd', multiple, this.#factor(2 ** -51), a);
    return this.#float(node, a.max + multiple.max / DIGIT, 1n);
  }

  /**
   * Returns a / divisor rounded to an integer. One fused multiply-add computes the quotient plus a constant, so that
   * the sum lies in [2^52, 2^53), where every f64 is an integer. The constant is then subtracted. The factor
   * 1 / divisor has a relative error of at most 2^-53, so the error of the result is below
   * 1/2 + 2^-52 * |a / divisor|.
   */
  nearestQuotient(a: Float, divisor: number): Float {
    const floorDivisor = BigInt(Math.floor(divisor));
    const max = (2n * a.max + (a.max >> 40n) + floorDivisor + 1n) / (2n * floorDivisor);
    if (max > 1n << 40n) throw new InexactError('cannot round a quotient above 2^40 accurately');
    const center: Value = { node: this.#constantNode(CENTER_BITS) };
    const raised: Value = { node: this.#apply('f64x2.relaxed_madd', a, this.#factor(1 / divisor), center) };
    return this.#float(this.#apply('f64x2.sub', raised, center), max, 1n);
  }

  /** Returns `a` with its magnitude bound set to `max`, unchecked. The caller justifies the bound in `_because`. */
  assumeBound(a: Float, max: bigint, _because: string): Float {
    return { ...a, max };
  }

  // ---- Products split into a high part H and a low part e: a * b = 2^51 * H + e (Niall Emmart's method)

  /**
   * Returns the high part of a * b: the product rounded to a multiple of 2^51. If `before`, the high part of another
   * product, is given, the result is the sum of both high parts.
   */
  high(a: Float, b: Float, before?: High): High {
    const max = (before?.max ?? 0n) + a.max * b.max + HALF_DIGIT;
    // Within this bound, C1 plus the sum stays in [2^103, 2^104), where the ulp is 2^51.
    if (max > HIGH_MAX)
      throw new InexactError(`the high parts of limb products may sum to ${max}, but only sums up to 2^102 are exact`);
    const base: Value = before ?? { node: this.#constantNode(C1_BITS) };
    return { kind: 'high', node: this.#apply('f64x2.relaxed_madd', a, b, base), max };
  }

  /** Returns whether the high part of a * b can be added to `before` without leaving the range [2^103, 2^104). */
  highFits(a: Float, b: Float, before: High): boolean {
    return before.max + a.max * b.max + HALF_DIGIT <= HIGH_MAX;
  }

  /** Computes 1.5 * 2^52 + e, where e is a * b minus its high part and |e| <= 2^50. */
  low(a: Float, b: Float, high: High): Low {
    // Both steps are exact: `rest` is a multiple of 2^51 below 2^104, and a * b + rest is an integer below 2^53.
    const shifted: Value = { node: this.#constantNode(C1_BITS + CENTER / DIGIT) };
    const rest: Value = { node: this.#apply('f64x2.sub', shifted, high) };
    return { kind: 'low', node: this.#apply('f64x2.relaxed_madd', a, b, rest), max: HALF_DIGIT };
  }

  /**
   * Returns a * b minus its high part, without the offset 1.5 * 2^52 that `low` adds. `high` must be the result of
   * `this.high(a, b, before)`.
   */
  chainedLow(a: Float, b: Float, before: High, high: High): Float {
    const rest: Value = { node: this.#apply('f64x2.sub', before, high) };
    return this.#float(this.#apply('f64x2.relaxed_madd', a, b, rest), HALF_DIGIT, 1n);
  }

  lowPlus(low: Low, rest: Float): Low {
    const max = low.max + rest.max;
    // The sum may equal 2^53, because f64 bit patterns count in steps of 1 from 2^52 up to and including 2^53.
    if (max > HALF_DIGIT * 2n)
      throw new InexactError('the low parts of limb products may sum to more than 2^51, which would be inexact');
    return { kind: 'low', node: this.#apply('f64x2.add', low, rest), max };
  }

  // ---- Bits

  highBits(high: High): Bits {
    const h = high.max / DIGIT + 1n;
    return this.#bits(high.node, C1_BITS, -h, h);
  }

  lowBits(low: Low): Bits {
    return this.#bits(low.node, CENTER_BITS, -low.max, low.max);
  }

  addBits(a: Bits, b: Bits): Bits {
    return this.#bits(this.#apply('i64x2.add', a, b), a.bias + b.bias, a.lo + b.lo, a.hi + b.hi);
  }

  /** Adds the constant n to the payload of `a`, and leaves its bias unchanged. */
  addToPayload(a: Bits, n: bigint): Bits {
    return this.rebias(a, a.bias, n);
  }

  /** Returns `a` with its bias changed to `bias` and n added to its payload, using one constant addition. */
  rebias(a: Bits, bias: bigint, n = 0n): Bits {
    const constant: Value = { node: this.#constantNode(bias - a.bias + n) };
    return this.#bits(this.#apply('i64x2.add', a, constant), bias, a.lo + n, a.hi + n);
  }

  /**
   * Prepares `a`, a sum of limb products, for `digit` and `carry`. Adds `plus` to the payload, and makes the bias a
   * multiple of 2^51 for which bias + payload fits in an unsigned 64-bit integer.
   */
  settle(a: Bits, plus = 0n): Bits {
    const settled = plus === 0n && a.bias % DIGIT === 0n && a.bias + a.lo >= 0n && a.bias + a.hi < WORD;
    if (settled) return a;
    const result = this.rebias(a, 1n << 62n, plus);
    if (result.bias + result.lo < 0n || result.bias + result.hi >= WORD)
      throw new InexactError('the sum of limb products may overflow 64 bits');
    return result;
  }

  /** Returns the payload of `a` modulo 2^51. `a` must be a result of `settle`. */
  digit(a: Bits): Bits {
    if (a.bias % DIGIT !== 0n) throw new InexactError('the operand of digit() must be a result of settle()');
    const mask: Value = { node: this.#constantNode(DIGIT - 1n) };
    return this.#bits(this.#apply('v128.and', a, mask), 0n, 0n, DIGIT - 1n);
  }

  /**
   * Returns the payload of `a` divided by 2^51, rounded down. `a` must be a result of `settle`. The bias keeps the
   * value non-negative, which avoids a 64-bit arithmetic shift that x86 would have to emulate.
   */
  carry(a: Bits): Bits {
    if (a.bias % DIGIT !== 0n || a.bias + a.lo < 0n || a.bias + a.hi >= WORD) {
      throw new InexactError('the operand of carry() must be a result of settle()');
    }
    const node = this.#push({ op: 'shift', code: 'i64x2.shr_u', by: 51, args: [a.node] });
    return this.#bits(node, a.bias / DIGIT, floorShift(a.lo, DIGIT_BITS), floorShift(a.hi, DIGIT_BITS));
  }

  /**
   * Returns the payload of `a` minus `subtrahend` as a float. The code changes the bias so that `a` is the bit pattern
   * of an f64 in [2^52, 2^53), then subtracts a constant from that f64.
   */
  toFloat(a: Bits, subtrahend = 0n): Float {
    const shift = a.lo >= 0n ? 0n : a.lo >= -HALF_DIGIT ? HALF_DIGIT : DIGIT;
    if (a.lo + shift < 0n || a.hi + shift >= ORIGIN)
      throw new InexactError('cannot convert an integer to a float: it may not fit in 52 bits');
    const raised = this.rebias(a, ORIGIN_BITS + shift);
    const base: Value = { node: this.#constantNode(bitsOf(Number(ORIGIN + shift + subtrahend))) };
    const [lo, hi] = [a.lo - subtrahend, a.hi - subtrahend];
    return this.#float(this.#apply('f64x2.sub', raised, base), abs(lo) > abs(hi) ? abs(lo) : abs(hi), 1n);
  }

  /**
   * Converts the 51-bit digit `a` to the float 2^52 + a, which is congruent to `a` modulo 2^51. The conversion needs
   * one subtraction fewer than `toFloat`.
   */
  digitAboveOrigin(a: Bits): Value & { readonly lo: bigint; readonly hi: bigint } {
    if (a.bias !== 0n || a.lo < 0n || a.hi >= DIGIT)
      throw new InexactError('the operand must be an unbiased 51-bit digit');
    const origin: Value = { node: this.#constantNode(ORIGIN_BITS) };
    return { node: this.#apply('v128.or', a, origin), lo: ORIGIN + a.lo, hi: ORIGIN + a.hi };
  }

  /**
   * Returns digit * factor modulo 2^51, in [-2^50, 2^50]. The result is the product minus its nearest multiple of 2^51.
   *
   * Adding the constant `base` rounds the product to that multiple, provided that the sum is in [2^103, 2^104). `base`
   * is therefore at the lower end of this range for a positive factor, and near the upper end for a negative factor.
   */
  productModuloDigit(digit: Bits, factor: bigint): Float {
    const raised = this.digitAboveOrigin(digit);
    const largest = raised.hi * abs(factor) + HALF_DIGIT;
    const base = factor > 0n ? 1n << 103n : (1n << 104n) - 4n * DIGIT;
    const end = factor > 0n ? base + largest : base - largest;
    if (end < 1n << 103n || end >= 1n << 104n)
      throw new InexactError(
        'cannot compute the Montgomery quotient exactly: an intermediate sum may leave [2^103, 2^104)',
      );
    const start: Value = { node: this.#constantNode(bitsOf(Number(base))) };
    const by: Value = this.constant(factor);
    const high: Value = { node: this.#apply('f64x2.relaxed_madd', raised, by, start) };
    const rest: Value = { node: this.#apply('f64x2.sub', start, high) };
    return this.#float(this.#apply('f64x2.relaxed_madd', raised, by, rest), HALF_DIGIT, 1n);
  }

  // ---- Unsigned integers: Bits without a bias

  constantBits(n: bigint): Bits {
    return this.#bits(this.#constantNode(n), 0n, n, n);
  }

  loadBits(pointer: string, offset: number, max: bigint): Bits {
    return this.#bits(this.#push({ op: 'load', pointer, offset }), 0n, 0n, max);
  }

  /**
   * Computes the unsigned difference a - b. The argument `spare` is a known lower bound on a, and the method throws
   * InexactError if b can exceed `spare`. A caller that has proved a >= b passes 0 to skip that check.
   */
  subtractBits(a: Bits, b: Bits, spare: bigint): Bits {
    if (spare > 0n && b.hi > spare) throw new InexactError('an unsigned difference may be negative');
    return this.#bits(this.#apply('i64x2.sub', a, b), 0n, 0n, a.hi);
  }

  /** Returns the low `count` bits of an unsigned value. */
  mask(a: Bits, count: number): Bits {
    this.#requireUnsigned(a);
    const all = (1n << BigInt(count)) - 1n;
    return this.#bits(this.#apply('v128.and', a, { node: this.#constantNode(all) }), 0n, 0n, all);
  }

  narrow(a: Bits): Narrow {
    this.#requireUnsigned(a);
    if (a.hi >= 1n << 32n) throw new InexactError(`a factor of up to ${a.hi} has more than 32 bits`);
    const both = '0 1 2 3 8 9 10 11 0 1 2 3 8 9 10 11';
    const node = this.#push({ op: 'text', text: `(i8x16.shuffle ${both} {0} {0})`, args: [a.node], effect: false });
    return { kind: 'narrow', node, max: a.hi };
  }

  /** Loads the 32-bit value at address `pointer` + `offset` bytes into all lanes. The value must be at most `max`. */
  narrowSplat(pointer: string, offset: number, max: bigint): Narrow {
    const text = `(v128.load32_splat offset=${offset} (local.get $${pointer}))`;
    return { kind: 'narrow', node: this.#push({ op: 'text', text, args: [], effect: false }), max };
  }

  /** Loads lane i with the 32-bit value at address pointer + offset + i * stride. Each value must be at most `max`. */
  narrowStrided(pointer: string, offset: number, stride: number, max: bigint): Narrow {
    const address = (side: 0 | 1): string => `(i32.add (local.get $${pointer}) (i32.const ${side * stride}))`;
    const first = `(v128.load32_zero offset=${offset} ${address(0)})`;
    const text = `(v128.load32_lane offset=${offset} 1 ${address(1)} ${first})`;
    return { kind: 'narrow', node: this.#push({ op: 'text', text, args: [], effect: false }), max };
  }

  constantNarrow(n: bigint): Narrow {
    if (n < 0n || n >= 1n << 32n) throw new InexactError(`${n} has more than 32 bits`);
    return { kind: 'narrow', node: this.#constantNode((n << 32n) | n), max: n };
  }

  multiply(a: Narrow, b: Narrow): Bits {
    return this.#bits(this.#apply('i64x2.extmul_low_i32x4_u', a, b), 0n, 0n, a.max * b.max);
  }

  /** Computes a * factor modulo 2^count, for count <= 32. */
  narrowProduct(a: Narrow, factor: bigint, count: number): Narrow {
    const product: Value = { node: this.#apply('i32x4.mul', a, this.constantNarrow(factor)) };
    const all = (1n << BigInt(count)) - 1n;
    return { kind: 'narrow', node: this.#apply('v128.and', product, this.constantNarrow(all)), max: all };
  }

  /** Returns `a` with its bounds set to [0, max], unchecked. The caller justifies the bounds in `_because`. */
  assumeBitsBound(a: Bits, max: bigint, _because: string): Bits {
    this.#requireUnsigned(a);
    return { ...a, lo: 0n, hi: max };
  }

  /** Returns a mask that is all ones in the lanes where bit number `at` of `a` is 1, and zero elsewhere. */
  onesWhereBit(a: Bits, at: number): Value {
    const bit = this.shiftRight(a, at);
    return { node: this.#apply('i64x2.sub', { node: this.#constantNode(0n) }, this.mask(bit, 1)) };
  }

  #requireUnsigned(a: Bits): void {
    if (a.bias !== 0n || a.lo < 0n || a.hi >= WORD)
      throw new InexactError('the operand must be an unbiased unsigned 64-bit integer');
  }

  // ---- Lane shuffles: the bounds of the result cover both operands

  #shuffle([first, second]: readonly [number, number], a: Value, b: Value): number {
    const bytes = [first, second].flatMap((lane) => Array.from({ length: 8 }, (_, i) => 8 * lane + i)).join(' ');
    return this.#push({ op: 'text', text: `(i8x16.shuffle ${bytes} {0} {1})`, args: [a.node, b.node], effect: false });
  }

  shuffleFloats(lanes: readonly [number, number], a: Float, b: Float): Float {
    const [max, step] = [a.max > b.max ? a.max : b.max, a.step < b.step ? a.step : b.step];
    return this.#float(this.#shuffle(lanes, a, b), max, step);
  }

  shuffleBits(lanes: readonly [number, number], a: Bits, b: Bits): Bits {
    if (a.bias !== b.bias) throw new InexactError('cannot shuffle values with different biases');
    const [lo, hi] = [a.lo < b.lo ? a.lo : b.lo, a.hi > b.hi ? a.hi : b.hi];
    return this.#bits(this.#shuffle(lanes, a, b), a.bias, lo, hi);
  }

  // ---- Raw 64-bit words, for conversion to and from the limb representation

  /** Records the template `text` (see `Instruction`) applied to `args`. The result may be any 64-bit word. */
  word(text: string, ...args: readonly Value[]): Bits {
    const node = this.#push({ op: 'text', text, args: args.map((arg) => arg.node), effect: false });
    return this.#bits(node, 0n, 0n, WORD - 1n);
  }

  /** Reinterprets the word `a` as an f64 limb. The limb's magnitude must be at most `max`. */
  limb(a: Bits, max: bigint): Float {
    return this.#float(a.node, max, 1n);
  }

  /** Loads a limb as an opaque word, for copying without arithmetic. */
  loadWord(pointer: string, offset: number): Bits {
    return this.#bits(this.#push({ op: 'load', pointer, offset }), 0n, 0n, WORD - 1n);
  }

  storeWord(pointer: string, offset: number, word: Bits): void {
    this.#push({ op: 'store', pointer, offset, args: [word.node] });
  }

  effect(text: string, ...args: readonly Value[]): void {
    this.#push({ op: 'text', text, args: args.map((arg) => arg.node), effect: true });
  }

  /** Extracts `count` bits starting at bit `from` of a little-endian sequence of words. */
  field(words: readonly Bits[], from: number, count: number): Bits {
    const [word, bit] = [Math.floor(from / 64), from % 64];
    const low = words[word] as Bits;
    let node = bit === 0 ? low.node : this.#push({ op: 'shift', code: 'i64x2.shr_u', by: bit, args: [low.node] });
    const next = words[word + 1];
    if (bit + count > 64 && next !== undefined) {
      const upper = this.#push({ op: 'shift', code: 'i64x2.shl', by: 64 - bit, args: [next.node] });
      node = this.#apply('v128.or', { node }, { node: upper });
    }
    const mask: Value = { node: this.#constantNode((1n << BigInt(count)) - 1n) };
    return this.#bits(this.#apply('v128.and', { node }, mask), 0n, 0n, (1n << BigInt(count)) - 1n);
  }

  shiftLeft(a: Bits, by: number): Bits {
    if (by === 0) return a;
    return this.#bits(this.#push({ op: 'shift', code: 'i64x2.shl', by, args: [a.node] }), 0n, 0n, WORD - 1n);
  }

  shiftRight(a: Bits, by: number): Bits {
    this.#requireUnsigned(a);
    return this.#bits(
      this.#push({ op: 'shift', code: 'i64x2.shr_u', by, args: [a.node] }),
      0n,
      a.lo >> BigInt(by),
      a.hi >> BigInt(by),
    );
  }

  or(a: Bits, b: Bits): Bits {
    return this.#bits(this.#apply('v128.or', a, b), 0n, 0n, WORD - 1n);
  }

  /** Selects a in the lanes where `mask` is all ones, and b where `mask` is zero. */
  select(a: Bits, b: Bits, mask: Value): Bits {
    const [lo, hi] = [a.lo < b.lo ? a.lo : b.lo, a.hi > b.hi ? a.hi : b.hi];
    if (a.bias !== b.bias) throw new InexactError('cannot select between values with different biases');
    return this.#bits(this.#apply('v128.bitselect', a, b, mask), a.bias, lo, hi);
  }

  /** Returns a mask that is all ones in the lanes where `a` is negative. `a` must have no bias. */
  negativeMask(a: Bits): Value {
    if (a.bias !== 0n) throw new InexactError('cannot test the sign of a biased value');
    return { node: this.#apply('i64x2.lt_s', a, { node: this.#constantNode(0n) }) };
  }
}
