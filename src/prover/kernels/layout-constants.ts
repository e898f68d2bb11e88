/** Memory layout constants shared by the kernel generator and the code that calls the kernels. */

/** Size in bytes of a canonical little-endian field element. */
export const WORDS_BYTES = 32;
/** Size in bytes of the region at address 0 that holds a module's constants. */
export const RESERVED_BYTES = 65_536;
/**
 * Address of the first constant in `ELEMENTS`. Two packs are reserved for every constant, because the largest,
 * `fq2_one`, needs two.
 */
export const ELEMENTS_AT = 49_152;
/**
 * Address of the inversion exponents (modulus - 2) of Fq and then Fr. Each exponent is stored as 64 hex digits, one
 * digit per byte.
 */
export const NIBBLES_AT = 57_344;

/**
 * Names of the field constants in a module's memory:
 * - `*_zero`, `*_one`: the field elements 0 and 1.
 * - `*_plain`: the factor with which `fq_read` or `fr_read` converts canonical values to the kernels' Montgomery form.
 * - `*_snarkjs`: the corresponding factor for values in snarkjs's Montgomery form (radix 2^256).
 */
export const ELEMENTS = [
  'fq_one',
  'fq2_one',
  'fq_plain',
  'fq_snarkjs',
  'fr_one',
  'fr_plain',
  'fr_snarkjs',
  'fr_zero',
] as const;
export type ElementName = (typeof ELEMENTS)[number];

export const elementAddress = (name: ElementName, packBytes: number): number =>
  ELEMENTS_AT + 2 * ELEMENTS.indexOf(name) * packBytes;

/**
 * Fixed part of the scratch space for a batched point addition, in packs (one field element per SIMD lane). The prefix
 * products for batch inversion follow this part, and their number depends on the batch size.
 */
export const POINT_SCRATCH_PACKS = 40;

/**
 * Maximum number of point additions that share one field inversion. Larger batches gain little, and their data no
 * longer fits in the fast CPU caches.
 */
export const BATCH = 1024;

/** Maximum number of additions that wait for a later batch. */
export const QUEUE_MAX = 4096;

/**
 * The 32-bit words in which a `SlotBatch` and its `SlotQueue` share their state with the kernels: the number of the
 * pending batch, the lengths of the three lists, the addresses of the arrays, and the references of the slots.
 */
export const SLOT_STATE = [
  'now',
  'adds',
  'copies',
  'queued',
  'stamps',
  'targets',
  'operands',
  'copyTargets',
  'copyOperands',
  'queuedSlots',
  'queuedOperands',
  'firstReference',
  'referenceStep',
] as const;

/** Number of 32-bit words in a recoded scalar. The ninth word allows the top window to extend beyond bit 255. */
export const RECODED_WORDS = 9;
/** The value of `RecodedScalars.lastBits` for a scalar whose digits can all be nonzero. */
export const LAST_BIT_MAX = 255;

/**
 * Bytes reserved for a precomputed NTT twiddle factor: five multiples of the factor, 40 bytes each, plus padding to a
 * 16-byte boundary. The `int2` tier reads only the first 40 bytes.
 */
export const TWIDDLE_BYTES = 208;
export const TWIDDLE_ROWS = 5;
/**
 * Distance in bytes between consecutive Fr cells (elements that are not interleaved across SIMD lanes). Kernels address
 * cells in units of 16 bytes, so the element size of 40 bytes is rounded up.
 */
export const FIELD_CELL_STRIDE = 48;
