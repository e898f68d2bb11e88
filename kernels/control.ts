/**
 * Generates WebAssembly text for helper kernels, such as loops, memory copies and field inversion.
 *
 * This code depends only on the sizes in `Sizes`, not on how elements are represented, so the floating-point and
 * integer modules share these kernels.
 */

export interface Sizes {
  /** Size in bytes of a pack, which holds one prime-field element per lane. */
  readonly packBytes: number;
  /** Size in bytes of a cell, which holds a single prime-field element. */
  readonly cellBytes: number;
  readonly lanes: number;
}

export const get = (name: string): string => `(local.get $${name})`;
export const plus = (x: string, n: number | string): string =>
  n === 0 ? x : `(i32.add ${x} ${typeof n === 'number' ? `(i32.const ${n})` : n})`;
export const step = (name: string, n: number): string => `(local.set $${name} ${plus(get(name), n)})`;

/** An expression, the name of a variable, or a constant. */
type Operand = string | number;
export const text = (x: Operand): string =>
  typeof x === 'number' ? `(i32.const ${x})` : x.startsWith('(') ? x : get(x);
export const i32 = (code: string, ...operands: Operand[]): string => `(i32.${code} ${operands.map(text).join(' ')})`;
export const set = (name: string, value: Operand): string => `(local.set $${name} ${text(value)})`;
export const element = (array: string, index: Operand, bytes = 4): string =>
  i32('add', array, i32('mul', index, bytes));

export const declare = (kind: string, names: readonly string[], type = 'i32'): string =>
  names.map((name) => `(${kind} $${name} ${type})`).join(' ');

/** Returns a constant with one 64-bit word of `value`. */
export const wordOf = (value: bigint, word: number): string =>
  `(i64.const ${BigInt.asIntN(64, value >> BigInt(64 * word))})`;

/**
 * Generates `NAME_n(...operands, n)`, which calls the kernel NAME n times. The operands are addresses, and each
 * advances by `bytes` after every call.
 */
export function loopOver(name: string, operands: readonly string[], bytes: number): string {
  const parameters = [...operands, 'n'];
  return `(func $${name}_n (export "${name}_n") ${parameters.map((p) => `(param $${p} i32)`).join(' ')}
  (block $done (loop $next
    (br_if $done (i32.eqz ${get('n')}))
    (call $${name} ${operands.map(get).join(' ')})
    ${operands.map((p) => step(p, bytes)).join(' ')}
    ${step('n', -1)}
    (br $next))))`;
}

export function copyFunction(name: string, bytes: number): string {
  return `(func $${name}_copy (param $z i32) (param $x i32) (memory.copy ${get('z')} ${get('x')} (i32.const ${bytes})))`;
}

/** Generates the Fq2 gather and scatter kernels from those of Fq. The imaginary part follows the real part. */
export function quadraticCells(name: string, base: string, sizes: Sizes): string {
  const { packBytes, cellBytes } = sizes;
  const into = (
    suffix: string,
  ): string => `(func $${name}_${suffix} (param $z i32) (param $list i32) (param $offset i32)
  (call $${base}_${suffix} ${get('z')} ${get('list')} ${get('offset')})
  (call $${base}_${suffix} ${plus(get('z'), packBytes)} ${get('list')} ${plus(get('offset'), cellBytes)}))`;
  return [
    into('gather'),
    into('gather_signed'),
    `(func $${name}_scatter (param $list i32) (param $offset i32) (param $x i32)
  (call $${base}_scatter ${get('list')} ${get('offset')} ${get('x')})
  (call $${base}_scatter ${get('list')} ${plus(get('offset'), cellBytes)} ${plus(get('x'), packBytes)}))`,
  ].join('\n');
}

/**
 * Generates `NAME_inverse(z, x, work)`, which inverts every lane of a pack. The kernel raises each element to the power
 * p - 2, where p is the field modulus, so zero maps to zero. The kernel's parameters are addresses:
 * - `z`: the result pack.
 * - `x`: the input pack.
 * - `work`: 17 scratch packs.
 *
 * The generator's argument `nibbles` points to the exponent's 64 hex digits, one per byte, most significant first.
 */
export function fermatInverse(name: string, nibbles: number, { packBytes }: Sizes): string {
  const entry = (index: string): string => `(i32.add ${get('work')} (i32.mul ${index} (i32.const ${packBytes})))`;
  return `(func $${name}_inverse (export "${name}_inverse") (param $z i32) (param $x i32) (param $work i32)
  (local $i i32) (local $digit i32) (local $acc i32)
  (local.set $acc ${plus(get('work'), 16 * packBytes)})
  (call $${name}_copy ${entry('(i32.const 1)')} ${get('x')})
  (local.set $i (i32.const 2))
  (loop $table
    (call $${name}_mul ${entry(get('i'))} ${entry(plus(get('i'), -1))} ${entry('(i32.const 1)')})
    ${step('i', 1)}
    (br_if $table (i32.lt_u ${get('i')} (i32.const 16))))
  (call $${name}_copy ${get('acc')} ${entry(`(i32.load8_u offset=${nibbles} (i32.const 0))`)})
  (local.set $i (i32.const 1))
  (loop $digits
    ${`(call $${name}_sqr ${get('acc')} ${get('acc')})\n    `.repeat(4)}
    (local.set $digit (i32.load8_u offset=${nibbles} ${get('i')}))
    (if ${get('digit')} (then (call $${name}_mul ${get('acc')} ${get('acc')} ${entry(get('digit'))})))
    ${step('i', 1)}
    (br_if $digits (i32.lt_u ${get('i')} (i32.const 64))))
  (call $${name}_copy ${get('z')} ${get('acc')}))`;
}

/**
 * Generates `NAME_inverse(z, x, work)` for Fq2. For each lane's element a + b * u at address x, where u^2 = -1, the
 * kernel writes the inverse (a - b * u) / (a^2 + b^2) to address z. Zero maps to zero. `work` must point to 20 scratch
 * packs.
 */
export function quadraticInverse(name: string, base: string, { packBytes }: Sizes): string {
  const imaginary = plus(get('x'), packBytes);
  const norm = plus(get('work'), 17 * packBytes);
  const square = plus(get('work'), 18 * packBytes);
  const normOf = `(call $${base}_sqr ${norm} ${get('x')})
  (call $${base}_sqr ${square} ${imaginary})
  (call $${base}_add ${norm} ${norm} ${square})`;
  const divide = `(call $${base}_mul ${get('z')} ${get('x')} ${norm})
  (call $${base}_mul ${square} ${imaginary} ${norm})
  (call $${base}_neg ${plus(get('z'), packBytes)} ${square})
  (call $${base}_reduce ${get('z')} ${get('z')})
  (call $${base}_reduce ${plus(get('z'), packBytes)} ${plus(get('z'), packBytes)})`;
  return `(func $${name}_inverse (export "${name}_inverse") (param $z i32) (param $x i32) (param $work i32)
  ${normOf}
  (call $${base}_inverse ${norm} ${norm} ${get('work')})
  ${divide})`;
}

const WORDS_BYTES = 32;

/**
 * Generates two kernels for arrays of 32-byte values. All parameters except the count n are addresses.
 * - `words_gather(z, base, list, n)` sets z[i] = base[list[i]] for each i below n. `list` holds 32-bit indices.
 * - `words_clear(at, n)` zeroes the n values that start at address `at`.
 */
export function wordKernels(): string[] {
  const half = (offset: number): string =>
    `(v128.store offset=${offset} ${get('z')} (v128.load offset=${offset} ${get('from')}))`;
  return [
    `(func $words_gather (export "words_gather") (param $z i32) (param $base i32) (param $list i32) (param $n i32)
  (local $from i32)
  (block $done (loop $next
    (br_if $done (i32.eqz ${get('n')}))
    (local.set $from ${plus(get('base'), `(i32.shl (i32.load ${get('list')}) (i32.const ${Math.log2(WORDS_BYTES)}))`)})
    ${half(0)}
    ${half(16)}
    ${step('z', WORDS_BYTES)} ${step('list', 4)} ${step('n', -1)}
    (br $next))))`,
    `(func $words_clear (export "words_clear") (param $at i32) (param $n i32)
  (memory.fill ${get('at')} (i32.const 0) (i32.shl ${get('n')} (i32.const ${Math.log2(WORDS_BYTES)}))))`,
  ];
}
