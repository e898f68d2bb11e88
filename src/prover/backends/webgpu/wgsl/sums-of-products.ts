/**
 * Generates WGSL for dot products in Fr with a single Montgomery reduction, which nearly halves the cost.
 *
 * - `fr_sum_of(a, b)`: starts an accumulator at a + b.
 * - `fr_sum_add`, `fr_sum_add_square`: add a product.
 * - `fr_sum_carry`: propagates carries. With 13-bit limbs, call it after every second product if more products follow.
 * - `fr_sum_reduce`: performs the Montgomery reduction.
 * - `fr_sum_settle`: with 32-bit limbs, conditionally subtracts multiples of the modulus from the result.
 *
 * Let p be the modulus. For a start value below X * p and operands below A * p and B * p, the reduced result is below
 * m * p, where m = X + 1 + (the sum of A * B / k over all products). Here k is the Montgomery factor divided by p: 84.6
 * for 13-bit limbs and 5.29 for 32-bit limbs. The caller must keep m below k.
 */
import { R } from '../../../../common/core/index.ts';
import { added, conditionalSubtract, negativeInverse } from './field.ts';
import { each, hex, LIMB_FORMS, type LimbBits, type LimbForm, limbsOf } from './limbs.ts';

export function sumsOfProductsSource(bits: LimbBits): string {
  const form = LIMB_FORMS[bits];
  const { count } = form;
  return `struct Sum { ${each(2 * count, (i) => `c${i}: u32`, ', ')} }
${bits === 13 ? smallLimbs(form) : words(form)}`;
}

/**
 * Generates the `fr_sum_*` functions for 13-bit limbs. Each product, and the reduction, adds at most
 * 20 * (2^13 - 1)^2 = 1.34e9 to a column sum, so three such contributions fit in 32 bits but four do not.
 */
function smallLimbs(form: LimbForm): string {
  const { count } = form;
  const modulus = limbsOf(form, R);
  const columns = (text: (column: number) => string): string => each(2 * count, text, ', ');
  /**
   * Returns a WGSL expression for the new value of one accumulator column: its current value plus every limb product
   * `term(i, j)` with i + j = `column`.
   */
  const terms = (column: number, term: (i: number, j: number) => string | undefined): string => {
    const all: string[] = [`s.c${column}`];
    for (let i = Math.max(0, column - count + 1); i <= Math.min(column, count - 1); i++) {
      const text = term(i, column - i);
      if (text !== undefined) all.push(text);
    }
    return all.join(' + ');
  };
  const product = (i: number, j: number): string => `x${i} * b.l${j}`;
  const square = (i: number, j: number): string | undefined => {
    if (i > j) return undefined;
    return i === j ? `x${i} * x${i}` : `x${i} * d${j}`;
  };
  // The reduction adds q * p. A column's own limb of q is not yet known when the column is summed.
  const multiple = (i: number, j: number) => (j === 0 ? undefined : `q${i} * ${hex(modulus[j] as number)}`);
  const cancelColumn = (k: number): string => `c += ${terms(k, multiple)};
  let q${k} = (c * ${hex(negativeInverse(R, 13))}) & 0x1fffu; c = (c + q${k} * ${hex(modulus[0] as number)}) >> 13u;`;
  const resultLimb = (k: number): string => `c += ${terms(count + k, multiple)};
  let r${k} = c & 0x1fffu; c >>= 13u;`;
  const maskedLimbs = each(count, (i) => `let x${i} = a.l${i} & 0x1fffu;`, ' ');
  return `fn fr_sum_of(a: F, b: F) -> Sum {
  return Sum(${each(count, () => '0u', ', ')}, ${each(count, (i) => `a.l${i} + b.l${i}`, ', ')});
}
fn fr_sum_add(s: Sum, a: F, b: F) -> Sum {
  ${maskedLimbs}
  return Sum(${columns((k) => terms(k, product))});
}
fn fr_sum_add_square(s: Sum, a: F) -> Sum {
  ${maskedLimbs} ${each(count, (i) => `let d${i} = x${i} << 1u;`, ' ')}
  return Sum(${columns((k) => terms(k, square))});
}
fn fr_sum_settle(a: F) -> F { return a; }
fn fr_sum_carry(s: Sum) -> Sum {
  return Sum(${columns((k) => (k === 0 ? 's.c0 & 0x1fffu' : `(s.c${k} & 0x1fffu) + (s.c${k - 1} >> 13u)`))});
}
fn fr_sum_reduce(s: Sum) -> F {
  var c = 0u;
  ${each(count, cancelColumn, '\n  ')}
  ${each(count, resultLimb, '\n  ')}
  return F(${each(count, (j) => `r${j}`, ', ')});
}
`;
}

/**
 * Generates the `fr_sum_*` functions for 32-bit limbs. Each `row` adds one word times a whole operand to the
 * accumulator, and the WGSL variable `over` passes that row's final carry to the next row.
 */
function words(form: LimbForm): string {
  const { count } = form;
  const modulus = limbsOf(form, R);
  const step = (k: number, factor: string, limb: string): string =>
    `x = wide(${factor}, ${limb}, t${k}, x.high); t${k} = x.low;`;
  const row = (i: number, factor: string, limb: (j: number) => string): string =>
    `x = Wide(0u, 0u); ${each(count, (j) => step(i + j, factor, limb(j)), ' ')}
  high = x.high + over; over = u32(high < over); t${i + count} += high; over += u32(t${i + count} < high);`;
  const cancelWord = (i: number): string => `q = t${i} * ${hex(negativeInverse(R, 32))};
  ${row(i, 'q', (j) => hex(modulus[j] as number))}`;
  const accumulator = each(2 * count, (k) => `var t${k} = s.c${k};`, ' ');
  const prologue = `var x = Wide(0u, 0u); var high = 0u; var over = 0u; ${accumulator}`;
  return `fn fr_sum_of(a: F, b: F) -> Sum {
  ${added(
    form,
    (i) => `a.l${i}`,
    (i) => `b.l${i}`,
  )}
  return Sum(${each(count, () => '0u', ', ')}, ${each(count, (i) => `r${i}`, ', ')});
}
fn fr_sum_add(s: Sum, a: F, b: F) -> Sum {
  ${prologue}
  ${each(count, (i) => row(i, `a.l${i}`, (j) => `b.l${j}`), '\n  ')}
  return Sum(${each(2 * count, (k) => `t${k}`, ', ')});
}
fn fr_sum_add_square(s: Sum, a: F) -> Sum { return fr_sum_add(s, a, a); }
fn fr_sum_carry(s: Sum) -> Sum { return s; }
fn fr_less_3p(a: F) -> F {
${conditionalSubtract(form, (i) => `a.l${i}`, 3n * R)}}
fn fr_less_2p(a: F) -> F {
${conditionalSubtract(form, (i) => `a.l${i}`, 2n * R)}}
fn fr_sum_settle(a: F) -> F { return fr_less_2p(fr_less_3p(a)); }
fn fr_sum_reduce(s: Sum) -> F {
  ${prologue} var q = 0u;
  ${each(count, cancelWord, '\n  ')}
  return F(${each(count, (j) => `t${count + j}`, ', ')});
}
`;
}
