/**
 * Generates the field routines that replace circom's in a witness calculator; see src/prover/witness/rewrite.ts.
 *
 * The routines work on circom's elements of 40 bytes. An element starts with a 64-bit header, and has one of three forms:
 * - *short* if bit 63 of the header is clear. The low 32 bits of the header are the value, as a signed integer.
 * - *plain* if the header starts with the bits 10. The four words that follow are the value, which is below R.
 * - *Montgomery* if the header starts with the bits 11. The four words are the value times 2^256, modulo R.
 *
 * A routine takes the address `r` of its result and the addresses `a` and `b` of its operands. It may change the form of
 * an operand, but never its value. Unlike circom's routines, these keep small values short, and use integer arithmetic
 * for as long as a result fits, because most values in a real circuit are bits, indices and limbs.
 *
 * A routine that calls itself calls circom's original instead. That is how the routines reproduce a trap, or a result
 * that is wrong because the operands overlap.
 */
import binaryen from 'binaryen';
import { R } from '../src/common/index.ts';
import { inverseModulo } from '../src/prover/bn254/prime-field.ts';
import { leb128, ModuleReader, parseModule } from '../src/prover/witness/module.ts';
import { WIRE_BUFFER } from '../src/prover/witness/rewrite.ts';
import { wordInversion } from './inversion.ts';

/** The positions of the replaced routines among a calculator's own functions. */
const POSITIONS = {
  isTrue: 35,
  toLongNormal: 39,
  toInt: 43,
  add: 44,
  sub: 45,
  eq: 48,
  neq: 49,
  gt: 50,
  geq: 51,
  lt: 52,
  leq: 53,
  mul: 54,
  idiv: 55,
  mod: 56,
  div: 58,
  pow: 59,
  shl: 68,
  shr: 69,
  band: 71,
  bor: 73,
  bxor: 75,
} as const;

/** Addresses at which every calculator has the words of 2^256, 2^512 and 2^768 modulo R. */
const [RADIX_AT, RADIX_SQUARED_AT, RADIX_CUBED_AT] = [640, 672, 704];
/** Address of a scratch element, in the space that circom's long division uses. */
const SCRATCH_AT = 160;

const PLAIN = -(1n << 63n);
const MONTGOMERY = -(1n << 62n);
const LOW_HALF = 0xffffffffn;
const FIELD_BITS = 254;

/** An expression, the name of a local, or a 64-bit constant. */
type Value = string | number | bigint;
/** A 256-bit integer, least significant word first. */
type Words = readonly [Value, Value, Value, Value];

const text = (value: Value): string => {
  if (typeof value !== 'string') return `(i64.const ${BigInt.asIntN(64, BigInt(value))})`;
  return value.startsWith('(') ? value : `(local.get $${value})`;
};
const form =
  (head: string) =>
  (...operands: Value[]): string =>
    `(${head} ${operands.map(text).join(' ')})`;
const chain =
  (head: string) =>
  (...operands: Value[]): string =>
    operands.map(text).reduce((left, right) => `(${head} ${left} ${right})`);

const [add, sub, mul, and, or] = [
  chain('i64.add'),
  chain('i64.sub'),
  chain('i64.mul'),
  chain('i64.and'),
  chain('i64.or'),
];
const [shl, shr, xor, div] = [form('i64.shl'), form('i64.shr_u'), form('i64.xor'), form('i64.div_u')];
const [eq, ne, below, isZero] = [form('i64.eq'), form('i64.ne'), form('i64.lt_u'), form('i64.eqz')];
const [both, either, not, same] = [chain('i32.and'), chain('i32.or'), form('i32.eqz'), form('i32.eq')];
const [widen, narrow] = [form('i64.extend_i32_u'), form('i32.wrap_i64')];
const isNegative = (value: Value): string => form('i64.lt_s')(value, 0);
const choose = (condition: string, yes: Value, no: Value): string => form('select')(yes, no, condition);
const i32 = (value: number): string => `(i32.const ${value})`;
const set = (local: Value, value: Value): string => `(local.set $${local} ${text(value)})`;
const call = (name: string, ...operands: Value[]): string => form(`call $${name}`)(...operands);
const when = (condition: string, ...body: string[]): string => `(if ${condition} (then ${body.join(' ')}))`;
const branch = (condition: string, yes: string, no: string): string => `(if ${condition} (then ${yes}) (else ${no}))`;
const finishIf = (condition: string, ...body: string[]): string => when(condition, ...body, '(return)');
const repeatWhile = (condition: string, ...body: string[]): string =>
  `(loop $again ${when(condition, ...body, '(br $again)')})`;

/** The parameters named `k`, and all locals, are 64-bit integers. The other parameters are 32-bit integers. */
function routine(name: string, parameters: string, body: readonly string[], result = ''): string {
  const names = parameters.split(' ');
  const code = body.join('\n');
  const locals = new Set([...code.matchAll(/local\.set \$(\w+)/g)].map(([, local]) => local as string));
  return `(func $${name} ${names.map((each) => `(param $${each} ${each === 'k' ? 'i64' : 'i32'})`).join(' ')}
    ${result && `(result ${result})`}
    ${[...locals].flatMap((local) => (names.includes(local) ? [] : `(local $${local} i64)`)).join(' ')}
    ${code})`;
}

// 256-bit integers in locals.

const mapWords = (word: (i: 0 | 1 | 2 | 3) => Value): Words => [word(0), word(1), word(2), word(3)];
const forWords = (code: (i: 0 | 1 | 2 | 3) => string): string => mapWords(code).join(' ');
const wordsOf = (value: bigint): Words => mapWords((i) => BigInt.asUintN(64, value >> BigInt(64 * i)));
const named = (name: string): Words => mapWords((i) => `${name}${i}`);
const [X, Y, Z, T] = [named('x'), named('y'), named('z'), named('t')];
const MODULUS = wordsOf(R);

const assign = (z: Words, x: Words): string => forWords((i) => set(z[i], x[i]));
const inMemory = (at: Value, offset = 8): Words => mapWords((i) => form(`i64.load offset=${offset + 8 * i}`)(at));
const store = (at: Value, x: Words, offset = 8): string =>
  forWords((i) => form(`i64.store offset=${offset + 8 * i}`)(at, x[i]));

/** z = x + y modulo 2^256. */
const addWords = (z: Words, x: Words, y: Words): string =>
  set('carry', 0) +
  forWords(
    (i) =>
      set('u', add(x[i], y[i])) +
      set('v', add('u', 'carry')) +
      set('carry', widen(either(below('u', y[i]), below('v', 'u')))) +
      set(z[i], 'v'),
  );

/** z = x - y modulo 2^256. */
const subWords = (z: Words, x: Words, y: Words): string =>
  set('carry', 0) +
  forWords(
    (i) =>
      set('u', sub(x[i], y[i])) +
      set('v', sub('u', 'carry')) +
      set('carry', widen(either(below(x[i], y[i]), below('u', 'carry')))) +
      set(z[i], 'v'),
  );

const isBelow = (x: Words, y: Words): string =>
  ([1, 2, 3] as const).reduce(
    (lower, i) => `(if (result i32) ${ne(x[i], y[i])} (then ${below(x[i], y[i])}) (else ${lower}))`,
    below(x[0], y[0]),
  );

const reduce = (z: Words): string => repeatWhile(not(isBelow(z, MODULUS)), subWords(z, z, MODULUS));

/** z = x * factor modulo 2^256, for a factor below 2^32. Leaves the higher bits in `carry`. */
const scale = (z: Words, x: Words, factor: Value): string =>
  set('carry', 0) +
  forWords(
    (i) =>
      set('u', add(mul(and(x[i], LOW_HALF), factor), 'carry')) +
      set('v', add(mul(shr(x[i], 32), factor), shr('u', 32))) +
      set(z[i], or(and('u', LOW_HALF), shl('v', 32))) +
      set('carry', shr('v', 32)),
  );

/** Shifts z in place by 0 to 255 bits. */
function shift(direction: 'left' | 'right', z: Words, bits: Value): string {
  const [forward, back] = direction === 'left' ? [shl, shr] : [shr, shl];
  const order = direction === 'left' ? z.toReversed() : [...z];
  const move = (words: number): string => order.map((word, i) => set(word, order[i + words] ?? 0)).join(' ');
  // WebAssembly takes a count modulo 64, so the bits from the neighbouring word move in two steps.
  const funnel = (word: Value, i: number): string =>
    set(word, or(forward(word, 'u'), back(back(order[i + 1] ?? 0, 1), xor('u', 63))));
  return [
    set('u', bits),
    when(narrow(and('u', 128)), move(2)),
    when(narrow(and('u', 64)), move(1)),
    ...order.map(funnel),
  ].join(' ');
}

const bitLength = (x: Words): string =>
  x.reduce<string>((lower, word, i) => choose(isZero(word), lower, sub(64 * (i + 1), form('i64.clz')(word))), text(0));

// Elements.

const header = form('i64.load');
const setHeader = form('i64.store');
const shortValue = form('i64.load32_s');
const isLong = (...elements: string[]): string => isNegative(or(...elements.map((at) => header(at))));
const isMontgomery = (at: string): string => form('i64.ge_u')(header(at), MONTGOMERY);
const isShortZero = (at: string): string => isZero(and(header(at), PLAIN | LOW_HALF));
const areShort = not(isLong('a', 'b'));
/** Whether both operands are short and not negative. */
const areNatural = isZero(and(or(header('a'), header('b')), PLAIN | (1n << 31n)));
const overlaps = either(same('r', 'a'), same('r', 'b'));
const wordsAt = (at: string): string => form('i32.add')(at, i32(8));

/** Reads the words of an element in its present form. A short value counts as plain. */
const readWords = (x: Words, at: string): string =>
  branch(
    isLong(at),
    assign(x, inMemory(at)),
    // The low word of R exceeds 2^62, so adding a negative value to it borrows nothing.
    set('u', form('i64.shr_s')(shortValue(at), 63)) +
      forWords((i) => set(x[i], add(and('u', MODULUS[i]), i === 0 ? shortValue(at) : 0))),
  );

const toPlain = (at: string): string => when(isMontgomery(at), call('fromMontgomery', at));
const readValue = (x: Words, at: string): string => toPlain(at) + readWords(x, at);
const readValues = toPlain('a') + toPlain('b') + readWords(X, 'a') + readWords(Y, 'b');

/** Writes words in the plain or Montgomery form that `flags` gives. A small plain value becomes short. */
const write = (z: Words, flags: Value = PLAIN): string =>
  branch(
    isZero(or(xor(flags, PLAIN), z[3], z[2], z[1], shr(z[0], 31))),
    setHeader('r', z[0]),
    setHeader('r', flags) + store('r', z),
  );

/** Writes an integer whose magnitude is at most 2^62. */
const writeInteger = (value: Value): string =>
  set('v', value) +
  branch(
    below(add('v', 2 ** 31), 2 ** 32),
    setHeader('r', and('v', LOW_HALF)),
    set('u', form('i64.shr_s')('v', 63)) +
      setHeader('r', PLAIN) +
      store(
        'r',
        mapWords((i) => add(and('u', MODULUS[i]), i === 0 ? 'v' : 0)),
      ),
  );

// Products.

/** Columns of products of 29-bit limbs fit in 64 bits, so carries are propagated once per column. */
const LIMB_BITS = 29;
const LIMBS = 9;
const LIMB_MASK = (1n << BigInt(LIMB_BITS)) - 1n;

/** Returns the `bits` low bits of (the concatenation of `parts`, each of `width` bits) / 2^`from`, without masking. */
function bitsFrom(parts: readonly Value[], width: number, from: number, bits: number): string {
  const overlapping = parts.flatMap((part, i) => {
    const offset = width * i - from;
    if (offset <= -width || offset >= bits) return [];
    return offset < 0 ? shr(part, -offset) : shl(part, offset);
  });
  return or(...overlapping);
}

/**
 * Z = X * Y / 2^256 modulo R, or X / 2^256 if `hasFactor` is false, by Montgomery's method in product-scanning form.
 * Nine limbs divide by 2^261, so X is first multiplied by 32.
 */
function montgomeryProduct(hasFactor: boolean): string {
  const indices = Array.from({ length: LIMBS }, (_, i) => i);
  const split = (name: string, x: Words, from: number): string[] =>
    indices.map((i) => set(`${name}${i}`, and(bitsFrom(x, 64, from + LIMB_BITS * i, LIMB_BITS), LIMB_MASK)));
  const modulus = indices.map((i) => (R >> BigInt(LIMB_BITS * i)) & LIMB_MASK);
  const inverse = LIMB_MASK + 1n - inverseModulo(R, LIMB_MASK + 1n);
  const code = [...split('f', X, 256 - LIMB_BITS * LIMBS), ...(hasFactor ? split('g', Y, 0) : []), set('sum', 0)];
  for (let column = 0; column < 2 * LIMBS - 1; column++) {
    const rows = indices.filter((i) => i <= column && column - i < LIMBS);
    const products = rows.flatMap((i) => (hasFactor ? mul(`f${i}`, `g${column - i}`) : i === column ? `f${i}` : []));
    const multiples = rows.filter((i) => i < column).map((i) => mul(`m${i}`, modulus[column - i] as bigint));
    code.push(set('sum', add(...products, ...multiples, 'sum')));
    if (column < LIMBS) {
      code.push(set(`m${column}`, and(mul('sum', inverse), LIMB_MASK)));
      code.push(set('sum', add('sum', mul(`m${column}`, modulus[0] as bigint))));
    } else code.push(set(`h${column - LIMBS}`, and('sum', LIMB_MASK)));
    code.push(set('sum', shr('sum', LIMB_BITS)));
  }
  const limbs = [...indices.slice(0, -1).map((i) => `h${i}`), 'sum'];
  return [...code, forWords((i) => set(Z[i], bitsFrom(limbs, LIMB_BITS, 64 * i, 64))), reduce(Z)].join('\n');
}

/** Z = X * Y for X and Y below 2^128. */
const integerProduct = [
  assign(Z, [0, 0, 0, 0]),
  ...[shr('y1', 32), and('y1', LOW_HALF), shr('y0', 32), and('y0', LOW_HALF)].map(
    (digit) => set('digit', digit) + shift('left', Z, 32) + scale(T, ['x0', 'x1', 0, 0], 'digit') + addWords(Z, Z, T),
  ),
].join('\n');

const products = [
  /** The arguments are addresses of words, not of elements. */
  routine('montgomery', 'r a b', [
    assign(X, inMemory('a', 0)),
    assign(Y, inMemory('b', 0)),
    montgomeryProduct(true),
    store('r', Z, 0),
  ]),

  routine('fromMontgomery', 'r', [assign(X, inMemory('r')), montgomeryProduct(false), write(Z)]),

  /** Converts an element to Montgomery form and returns its address. A short one is copied, so that it stays short. */
  routine(
    'toMontgomery',
    'a',
    [
      when(
        not(isLong('a')),
        call('timesShort', i32(SCRATCH_AT), i32(RADIX_AT - 8), i32(1), shortValue('a')),
        form('return')(i32(SCRATCH_AT)),
      ),
      call('montgomery', wordsAt('a'), wordsAt('a'), i32(RADIX_SQUARED_AT)),
      setHeader('a', MONTGOMERY),
      text('a'),
    ],
    'i32',
  ),

  /** Multiplies the words of the long element `a` by the short value `k`. */
  routine('timesShort', 'r a isMontgomery k', [
    assign(X, inMemory('a')),
    set('factor', choose(isNegative('k'), sub(0, 'k'), 'k')),
    scale(Z, X, 'factor'),
    // Estimate the quotient by R from the bits above 2^222. The estimate is at most 2 too small.
    set('factor', or(shl('carry', 34), shr('z3', 30))),
    when(
      form('i64.gt_u')('factor', R >> 222n),
      set('factor', div('factor', (R >> 222n) + 1n)),
      scale(T, MODULUS, 'factor'),
      subWords(Z, Z, T),
    ),
    reduce(Z),
    when(both(isNegative('k'), not(isZero(or(...Z)))), subWords(Z, MODULUS, Z)),
    write(Z, choose('isMontgomery', MONTGOMERY, PLAIN)),
  ]),

  routine('mul', 'r a b', [
    finishIf(areShort, writeInteger(mul(shortValue('a'), shortValue('b')))),
    finishIf(
      isNegative(xor(header('a'), header('b'))),
      set('factor', shortValue(choose(isLong('a'), 'b', 'a'))),
      set('a', choose(isLong('a'), 'a', 'b')),
      finishIf(isZero('factor'), setHeader('r', 0)),
      finishIf(eq('factor', 1), setHeader('r', header('a')), store('r', inMemory('a'))),
      call('timesShort', 'r', 'a', isMontgomery('a'), 'factor'),
    ),
    call('mulLong', 'r', 'a', 'b'),
  ]),

  routine('mulLong', 'r a b', [
    finishIf(
      either(isMontgomery('a'), isMontgomery('b')),
      setHeader('r', and(header('a'), header('b'), MONTGOMERY)),
      call('montgomery', wordsAt('r'), wordsAt('a'), wordsAt('b')),
    ),
    assign(X, inMemory('a')),
    assign(Y, inMemory('b')),
    finishIf(isZero(or('x2', 'x3', 'y2', 'y3')), integerProduct, reduce(Z), write(Z)),
    setHeader('r', MONTGOMERY),
    call('montgomery', wordsAt('r'), wordsAt('a'), wordsAt('b')),
    call('montgomery', wordsAt('r'), wordsAt('r'), i32(RADIX_CUBED_AT)),
  ]),

  routine('pow', 'r a b', [
    finishIf(either(overlaps, same('a', 'b')), call('pow', 'r', 'a', 'b')),
    finishIf(
      both(areShort, eq(shortValue('a'), 2), below(shortValue('b'), FIELD_BITS)),
      assign(Z, [1, 0, 0, 0]),
      shift('left', Z, shortValue('b')),
      write(Z),
    ),
    readValue(Y, 'b'),
    set('bits', bitLength(Y)),
    // A long chain of products is cheaper in Montgomery form.
    when(both(below(8, 'bits'), isLong('a'), not(isMontgomery('a'))), set('a', call('toMontgomery', 'a'))),
    shift('left', Y, sub(256, 'bits')),
    setHeader('r', 1),
    repeatWhile(
      ne('bits', 0),
      call('mul', 'r', 'r', 'r'),
      when(isNegative('y3'), call('mul', 'r', 'r', 'a')),
      addWords(Y, Y, Y),
      set('bits', sub('bits', 1)),
    ),
  ]),

  wordInversion('fr', R),

  /** The inverse of zero is zero, as in circom. */
  routine('div', 'r a b', [
    finishIf(overlaps, call('div', 'r', 'a', 'b')),
    readWords(Z, 'b'),
    store('r', Z),
    form('drop')(call('fr_invert_words', wordsAt('r'))),
    assign(Z, inMemory('r')),
    reduce(Z),
    store('r', Z),
    setHeader('r', choose(isMontgomery('b'), MONTGOMERY, PLAIN)),
    when(isMontgomery('b'), call('montgomery', wordsAt('r'), wordsAt('r'), i32(RADIX_CUBED_AT))),
    call('mul', 'r', 'r', 'a'),
  ]),
];

// Sums.

const sums = (['add', 'sub'] as const).flatMap((name) => [
  routine(name, 'r a b', [
    finishIf(areShort, writeInteger((name === 'add' ? add : sub)(shortValue('a'), shortValue('b')))),
    call(`${name}Long`, 'r', 'a', 'b'),
  ]),
  routine(`${name}Long`, 'r a b', [
    set('flags', choose(either(isMontgomery('a'), isMontgomery('b')), MONTGOMERY, PLAIN)),
    // A short zero has the same words in both forms.
    ...['a', 'b'].map((at) =>
      when(
        both(eq('flags', MONTGOMERY), not(isMontgomery(at)), not(isShortZero(at))),
        set(at, call('toMontgomery', at)),
      ),
    ),
    readWords(X, 'a'),
    readWords(Y, 'b'),
    name === 'add' ? addWords(Z, X, Y) + reduce(Z) : subWords(Z, X, Y) + when(narrow('carry'), addWords(Z, Z, MODULUS)),
    write(Z, 'flags'),
  ]),
]);

// Integer division, of values from 0 to R - 1.

const quotients = [
  routine('divide', 'r a b wantsRemainder', [
    readValues,
    set('divisorBits', bitLength(Y)),
    branch(
      eq(add(...Y.map((word) => form('i64.popcnt')(word))), 1),
      assign(Z, X) +
        shift('right', Z, sub('divisorBits', 1)) +
        subWords(Y, Y, [1, 0, 0, 0]) +
        forWords((i) => set(X[i], and(X[i], Y[i]))),
      [
        assign(T, Y),
        shift('left', T, sub(256, 'divisorBits')),
        set('divisor', add(shr('t3', 32), 1)),
        // Each round divides the top 63 bits of the remainder X by the top 32 bits of Y, rounded up. That gives about
        // 30 bits of the quotient Z, and never too much.
        repeatWhile(
          not(isBelow(X, Y)),
          set('bits', bitLength(X)),
          assign(T, X),
          shift('left', T, sub(256, 'bits')),
          set('digit', div(shr('t3', 1), 'divisor')),
          set('bits', sub('bits', 'divisorBits', 31)),
          when(isNegative('bits'), set('digit', shr('digit', sub(0, 'bits'))), set('bits', 0)),
          set('digit', choose(isZero('digit'), 1, 'digit')),
          scale(T, Y, 'digit'),
          shift('left', T, 'bits'),
          subWords(X, X, T),
          assign(T, ['digit', 0, 0, 0]),
          shift('left', T, 'bits'),
          addWords(Z, Z, T),
        ),
      ].join(' '),
    ),
    when(text('wantsRemainder'), assign(Z, X)),
    write(Z),
  ]),
  ...Object.entries({ idiv: 'div_u', mod: 'rem_u' }).map(([name, instruction]) =>
    routine(name, 'r a b', [
      finishIf(either(overlaps, not(call('isTrue', 'b'))), call(name, 'r', 'a', 'b')),
      finishIf(areNatural, setHeader('r', form(`i64.${instruction}`)(shortValue('a'), shortValue('b')))),
      call('divide', 'r', 'a', 'b', i32(Number(name === 'mod'))),
    ]),
  ),
];

// Comparisons, in which a value above R / 2 counts as negative.

const isUpperHalf = (x: Words): string => isBelow(wordsOf(R / 2n), x);

const comparisons = [
  routine(
    'isLess',
    'a b',
    [
      readValues,
      set('sign', widen(isUpperHalf(X))),
      choose(eq('sign', widen(isUpperHalf(Y))), isBelow(X, Y), narrow('sign')),
    ],
    'i32',
  ),
  routine(
    'isEqual',
    'a b',
    [
      // Two Montgomery forms need no conversion, and neither does a comparison with a short zero.
      when(both(not(both(isMontgomery('a'), isMontgomery('b'))), not(isShortZero('b'))), toPlain('a'), toPlain('b')),
      readWords(X, 'a'),
      readWords(Y, 'b'),
      isZero(or(...mapWords((i) => xor(X[i], Y[i])))),
    ],
    'i32',
  ),
  ...Object.entries({
    eq: ['eq', call('isEqual', 'a', 'b')],
    neq: ['ne', not(call('isEqual', 'a', 'b'))],
    lt: ['lt_s', call('isLess', 'a', 'b')],
    gt: ['gt_s', call('isLess', 'b', 'a')],
    leq: ['le_s', not(call('isLess', 'b', 'a'))],
    geq: ['ge_s', not(call('isLess', 'a', 'b'))],
  }).map(([name, [instruction, general]]) =>
    routine(name, 'r a b', [
      finishIf(areShort, setHeader('r', widen(form(`i64.${instruction}`)(shortValue('a'), shortValue('b'))))),
      setHeader('r', widen(general as string)),
    ]),
  ),
  routine(
    'isTrue',
    'a',
    [when(isLong('a'), form('return')(ne(or(...inMemory('a')), 0))), ne(shortValue('a'), 0)],
    'i32',
  ),
];

// Operations on the bits of values from 0 to R - 1.

const isCount = both(not(isLong('b')), below(shortValue('b'), FIELD_BITS), not(overlaps));

const bitwise = [
  ...Object.entries({ band: and, bor: or, bxor: xor }).flatMap(([name, operation]) => [
    routine(name, 'r a b', [
      finishIf(areNatural, setHeader('r', operation(shortValue('a'), shortValue('b')))),
      call(`${name}Long`, 'r', 'a', 'b'),
    ]),
    routine(`${name}Long`, 'r a b', [
      readValues,
      forWords((i) => set(Z[i], operation(X[i], Y[i]))),
      reduce(Z),
      write(Z),
    ]),
  ]),
  routine('shr', 'r a b', [
    finishIf(both(areNatural, below(shortValue('b'), 64)), setHeader('r', shr(shortValue('a'), shortValue('b')))),
    finishIf(not(isCount), call('shr', 'r', 'a', 'b')),
    call('shrLong', 'r', 'a', shortValue('b')),
  ]),
  routine('shrLong', 'r a k', [readValue(Z, 'a'), shift('right', Z, 'k'), write(Z)]),
  routine('shl', 'r a b', [
    finishIf(not(isCount), call('shl', 'r', 'a', 'b')),
    finishIf(both(areNatural, below(shortValue('b'), 31)), writeInteger(shl(shortValue('a'), shortValue('b')))),
    readValue(Z, 'a'),
    shift('left', Z, shortValue('b')),
    set('z3', and('z3', (1n << BigInt(FIELD_BITS - 192)) - 1n)),
    reduce(Z),
    write(Z),
  ]),
];

// Conversions.

const conversions = [
  routine('toInt', 'a', [when(isLong('a'), form('return')(call('toInt', 'a'))), narrow(header('a'))], 'i32'),

  routine('toLongNormal', 'a', [readValue(Z, 'a'), setHeader('a', PLAIN), store('a', Z)]),

  /** Copies the wires from `wire` to `end` - 1 to `WIRE_BUFFER`. `getWitness` writes each to the address `shared`. */
  routine('readWires', 'wire end shared', [
    set('to', WIRE_BUFFER.at),
    repeatWhile(
      form('i32.lt_u')('wire', 'end'),
      call('getWitness', 'wire'),
      store(narrow('to'), inMemory('shared', 0), 0),
      set('to', add('to', 32)),
      set('wire', form('i32.add')('wire', i32(1))),
    ),
  ]),
];

const CALL = 0x10;

/** Returns the number of LEB128 operands of an opcode, for the instructions that the routines use. */
function operandCount(opcode: number): number {
  if (opcode >= 0x28 && opcode <= 0x3e) return 2; // loads and stores
  // block, loop, if, br, br_if, local.get, local.set, local.tee, i32.const and i64.const
  return Number([0x02, 0x03, 0x04, 0x0c, 0x0d, 0x20, 0x21, 0x22, 0x41, 0x42].includes(opcode));
}

const base64 = (bytes: ArrayLike<number>): string => Buffer.from(Uint8Array.from(bytes)).toString('base64');

/** Replaces the operand of each call in a function with three bytes, which the rewrite fills in. */
function relocatable(body: Uint8Array): { code: string; calls: number[][] } {
  const code = new ModuleReader(new ModuleReader(body).sized());
  const locals = code.vector((declaration) => [declaration.byte(), declaration.byte()]);
  const [calls, bytes] = [[] as [number, number][], [locals.length, ...locals.flat()]];
  while (!code.isAtEnd) {
    const opcode = code.byte();
    bytes.push(opcode);
    if (opcode === CALL) calls.push([bytes.push(0, 0, 0) - 3, code.integer() - 1]);
    for (let operands = operandCount(opcode); operands > 0; operands -= Number((bytes.at(-1) as number) < 128)) {
      bytes.push(code.byte());
    }
  }
  const length = leb128(bytes.length);
  return { code: base64([...length, ...bytes]), calls: calls.map(([at, callee]) => [length.length + at, callee]) };
}

/** Returns the source of src/prover/witness/field-routines.ts. */
export function fieldRoutinesSource(): string {
  const module = binaryen.parseText(`(module
    (import "calculator" "getWitness" (func $getWitness (param i32)))
    (memory 1)
    ${[...products, ...sums, ...quotients, ...comparisons, ...bitwise, ...conversions].join('\n')}
    ${Object.keys(POSITIONS)
      .map((name) => `(export "${name}" (func $${name}))`)
      .join('\n')})`);
  // Fold the constants that the macros leave behind, which V8's baseline compiler would not do.
  module.runPasses(['precompute-propagate', 'optimize-instructions', 'simplify-locals', 'coalesce-locals', 'vacuum']);
  if (!module.validate()) throw new Error('the field routines failed Binaryen validation');
  const { signatures, bodies, exports } = parseModule(module.emitBinary());
  module.dispose();
  const positions = new Map(Object.entries(POSITIONS).map(([name, position]) => [exports.get(name), position]));
  const routines = bodies.map((body, i) => ({
    replaces: positions.get(i + 1),
    signature: base64(signatures[i] as Uint8Array),
    ...relocatable(body),
  }));
  return `/** zkraft's field routines. Generated by \`npm run gen:kernels\` from kernels/field-routines.ts; do not edit. */

interface FieldRoutine {
  /** The position in circom's library of the routine that this one replaces. */
  readonly replaces?: number;
  /** The function's type, in base64. */
  readonly signature: string;
  /** The function's length and code, in base64. */
  readonly code: string;
  /** The offset of each call's three-byte operand, and the callee: an index into this list, or -1 for getWitness. */
  readonly calls: readonly (readonly [at: number, callee: number])[];
}

/** The last routine is readWires. The code is part of the source, so that loading a calculator needs no other file. */
// biome-ignore format: generated
export const FIELD_ROUTINES: readonly FieldRoutine[] = [
${routines.map((each) => `  ${JSON.stringify(each)},`).join('\n')}
];
`;
}
