/**
 * The kernel modules: their exported functions, compilation and instantiation.
 *
 * Kernels take their operands as 16-byte-aligned memory addresses. By convention, z is the address of the result and
 * `work` is the address of scratch space. An Fq or Fr element has three forms:
 *   words  the canonical value as 32 little-endian bytes, used for witnesses and scalars
 *   pack   one element per SIMD lane in the tier's Montgomery form, used for arithmetic
 *   cell   a single element in the same Montgomery form (`cellBytes`), used in MSM tables and buckets
 * An Fq2 element is two Fq elements, real part first. A point is stored as the cells of its x and y coordinates. The
 * point at infinity cannot be represented.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { type ElementName, elementAddress } from './layout-constants.ts';

// The package's declarations name these two types, which Node's types omit. The empty interfaces let an application
// compile without TypeScript's DOM library, and merge with that library if it is present.
declare global {
  namespace WebAssembly {
    interface Memory {}
    interface Module {}
  }
}

export type KernelTier = 'fma2' | 'int2';

/** A kernel that applies a binary operation to the elements at addresses x and y and writes the result to address z. */
type Binary = (z: number, x: number, y: number) => void;
type Unary = (z: number, x: number) => void;

type Butterflies = (x: number, y: number, w: number, n: number) => void;
/**
 * A kernel that runs one NTT stage in place on `blocks` consecutive blocks of 2 * `half` packs at address x. Every
 * block uses the same `half` twiddle factors at address w.
 */
type Stage = (x: number, w: number, half: number, blocks: number) => void;

export interface KernelExports extends PairingExports {
  readonly fq_mul: Binary;
  readonly fq_sqr: Unary;
  readonly fq_add: Binary;
  readonly fq_sub: Binary;
  readonly fq_neg: Unary;
  readonly fq_mul_n: (z: number, x: number, y: number, n: number) => void;
  /**
   * Inverts each lane of the pack at address x and writes the result to address z. Zero maps to zero. `work` must point
   * to 17 scratch packs.
   */
  readonly fq_inverse: (z: number, x: number, work: number) => void;
  /**
   * Inverts the canonical 32-byte value at address `at` in place; the result is below twice the modulus. Returns 0 on
   * success, or 1 if the value is zero.
   */
  readonly fq_invert_words: (at: number) => number;
  /**
   * Inverts all lanes of the pack at address x with one field inversion, writes the result to address z and returns 0.
   * If a lane is zero, returns 1 without writing z. `work` must point to 6 scratch packs.
   */
  readonly fq_inverse_all: (z: number, x: number, work: number) => number;
  /**
   * Converts 32-byte values to the pack at address z, reading lane i from address source + i * stride. `factor` is the
   * address of the constant that converts the values to the kernels' Montgomery form (see `ELEMENTS`).
   */
  readonly fq_read: (z: number, source: number, stride: number, factor: number) => void;
  /** Writes each lane i of the pack at address x, as a canonical 32-byte value, to address target + i * stride. */
  readonly fq_write: (target: number, stride: number, x: number) => void;
  /**
   * Loads one cell into each lane of the pack at address z.
   * - `list`: the address of one 32-bit reference (an address divided by 16) per lane.
   * - `offset`: the number of bytes to add to each referenced address.
   *
   * The variant `fq_gather_signed` also negates the lanes whose reference has bit 31 set.
   */
  readonly fq_gather: (z: number, list: number, offset: number) => void;
  readonly fq_gather_signed: (z: number, list: number, offset: number) => void;
  readonly fq_scatter: (list: number, offset: number, x: number) => void;

  readonly fr_mul: Binary;
  readonly fr_sqr: Unary;
  readonly fr_add: Binary;
  readonly fr_sub: Binary;
  readonly fr_neg: Unary;
  readonly fr_mul_n: (z: number, x: number, y: number, n: number) => void;
  readonly fr_inverse: (z: number, x: number, work: number) => void;
  readonly fr_read: (z: number, source: number, stride: number, factor: number) => void;
  readonly fr_write: (target: number, stride: number, x: number) => void;
  readonly fr_gather: (z: number, list: number, offset: number) => void;
  readonly fr_gather_signed: (z: number, list: number, offset: number) => void;
  readonly fr_scatter: (list: number, offset: number, x: number) => void;

  /**
   * Computes z = Poseidon(left, right) in each lane and records the S-box values. All arguments are addresses.
   * - `trace`: POSEIDON_TRACE_PACKS packs that receive the S-box values (see poseidon-trace.ts).
   * - `parameters`: the output of `writePoseidonParameters`.
   * - `work`: 6 scratch packs.
   */
  readonly poseidon2_trace: (
    z: number,
    trace: number,
    left: number,
    right: number,
    parameters: number,
    work: number,
  ) => void;
  /**
   * Sets z[i] = base[list[i]] for each i below n. The arguments `z` and `base` are the addresses of arrays of 32-byte
   * values, and `list` is the address of n 32-bit indices.
   */
  readonly words_gather: (z: number, base: number, list: number, n: number) => void;
  readonly words_clear: (at: number, n: number) => void;
  /**
   * Computes the Poseidon hashes of n * lanes tuples of `arity` 32-byte values, with `rounds` partial rounds. The other
   * arguments are addresses.
   * - `target`: the array that receives the 32-byte hashes. It may start at `source`.
   * - `source`: the array of tuples.
   * - `parameters`: one pack for each element of `hashParameterList(arity)`.
   * - `work`: HASH_WORK_PACKS scratch packs.
   */
  readonly poseidon_words: (
    target: number,
    source: number,
    n: number,
    arity: number,
    rounds: number,
    parameters: number,
    work: number,
  ) => void;
  /**
   * Applies NTT butterflies in place, pairing the n packs at address x with the n packs at address y. All pairs use the
   * twiddle factor at address w. scripts/kernels/ntt-kernels.ts describes the variants.
   */
  readonly fr_ntt_dif_row_loose: Butterflies;
  readonly fr_ntt_dif_row_tight: Butterflies;
  readonly fr_ntt_dit_row_loose: Butterflies;
  readonly fr_ntt_dit_row_tight: Butterflies;
  /** Replaces x[i] and y[i] with x[i] + y[i] and x[i] - y[i], where x and y each point to n packs. */
  readonly fr_ntt_sum_row_loose: (x: number, y: number, n: number) => void;
  readonly fr_ntt_sum_row_tight: (x: number, y: number, n: number) => void;
  /**
   * Runs one NTT stage (see `Stage` for the parameters). The decimation-in-frequency (`dif`) variants require that
   * the first twiddle factor is 1, and may skip its product.
   */
  readonly fr_ntt_dif_stage_loose: Stage;
  readonly fr_ntt_dif_stage_tight: Stage;
  readonly fr_ntt_dit_stage_loose: Stage;
  readonly fr_ntt_dit_stage_tight: Stage;
  /**
   * Runs the NTT stage that combines the two lanes, in place on the 2 * n packs at address `x`. `w` points to 2 * n
   * twiddle factors, and `work` to two scratch packs.
   */
  readonly fr_ntt_dif_cross: (x: number, w: number, n: number, work: number) => void;
  readonly fr_ntt_dit_cross: (x: number, w: number, n: number, work: number) => void;
  /**
   * Multiplies the n packs at address x in place by a geometric progression: pack i is multiplied by start * ratio^i.
   * `t` is the address of the pack that holds start, and `r` is the address of the pack that holds ratio. The kernel
   * overwrites the pack at `t` with start * ratio^n.
   */
  readonly fr_ntt_scale_row: (x: number, t: number, r: number, n: number) => void;
  /**
   * Writes one row of a precomputed twiddle factor per lane. Such a factor has five rows, each of which is the factor
   * times a power of two.
   * - `at`, `stride`: the row for lane i is written to address at + i * stride.
   * - `x`: the address of the pack of twiddle factors.
   * - `k`: the address of the pack with this row's power of two. The `int2` tier ignores this argument.
   */
  readonly fr_ntt_row: (at: number, stride: number, x: number, k: number) => void;
  /**
   * Computes (ab[i] - c[i] * scale) * k for each i below n.
   * - `at`, `stride`: lane j of result i is written as 32 bytes to address at + 32 * i + j * stride.
   * - `ab`, `c`: the addresses of n results of `fr_mul`, and of n reduced packs.
   * - `scale`, `k`: the addresses of one pack each.
   *
   * The kernel does not convert the results out of Montgomery form, so k must include the conversion factor.
   */
  readonly fr_ntt_join_row: (
    at: number,
    stride: number,
    ab: number,
    c: number,
    scale: number,
    k: number,
    n: number,
  ) => void;
  /** Copies each lane i of the pack at address x to the cell at address z + i * FIELD_CELL_STRIDE. */
  readonly fr_spread: Unary;
  /**
   * Converts n * lanes consecutive 32-byte values to cells. The other arguments are addresses.
   * - `z`: the output cells, FIELD_CELL_STRIDE bytes apart.
   * - `source`: the input values.
   * - `factor`: the constant that converts the values to the kernels' Montgomery form (see `ELEMENTS`).
   * - `work`: one scratch pack.
   */
  readonly fr_cells_n: (z: number, source: number, factor: number, n: number, work: number) => void;
  /**
   * Multiplies a sparse matrix by a witness. All arguments except `packs` are addresses.
   * - `program`: the matrix, encoded as packs of rows (see scripts/kernels/qap-kernels.ts).
   * - `packs`: the number of packs of rows.
   * - `wires`: the cells of the witness.
   * - `coefficients`: the cells of the matrix entries.
   * - `target`: the packs that receive the row sums.
   * - `work`: 3 scratch packs.
   */
  readonly fr_qap_rows: (
    program: number,
    packs: number,
    wires: number,
    coefficients: number,
    target: number,
    work: number,
  ) => void;

  readonly fq2_mul: Binary;
  readonly fq2_sqr: Unary;
  readonly fq2_add: Binary;
  readonly fq2_sub: Binary;
  readonly fq2_neg: Unary;
  /**
   * Inverts each lane's Fq2 element at address x and writes the result to address z. `work` must point to 20 scratch
   * packs.
   */
  readonly fq2_inverse: (z: number, x: number, work: number) => void;

  /**
   * Adds each operand point to its target point in place, by batched affine addition.
   * - `targets`: the address of n distinct 32-bit references. A reference is a point's address divided by 16.
   * - `operands`: the address of n references. If bit 31 of a reference is set, its point is subtracted.
   * - `n`: the number of additions, which must be a multiple of the lane count.
   * - `work`: the address of POINT_SCRATCH_PACKS + n / lanes + 1 scratch packs. The G2 kernels need another
   *   (n / lanes + 1) packs.
   *
   * Returns 0 on success, or 1 without changing any point if a target and its operand have the same x coordinate.
   */
  readonly g1_accumulate: (targets: number, operands: number, n: number, work: number) => number;
  readonly g1_double: (targets: number, n: number, work: number) => number;
  /**
   * Copies each of n operand points to its target, negating those whose reference has bit 31 set. The parameters are
   * the same as for `g1_accumulate`.
   */
  readonly g1_copy: (targets: number, operands: number, n: number, work: number) => void;
  readonly g2_accumulate: (targets: number, operands: number, n: number, work: number) => number;
  readonly g2_double: (targets: number, n: number, work: number) => number;
  readonly g2_copy: (targets: number, operands: number, n: number, work: number) => void;

  /**
   * Reads one pass of digits from the recoded scalars `point` to `points` - 1, and appends their additions to a batch.
   * Returns the index of the first scalar that it left, because the batch or the output might not have held its digits.
   * - `recoded` to `stored`: the arrays and the digit layout of a `BucketMsm`.
   * - `stamps` to `referenceStep`: the arrays and the state of its `SlotBatch`.
   * - `output`: the address of BATCH + 1 pairs of 32-bit words. The first receives the new value of `adds` and the number
   *   of further pairs. Each of those is the slot and the operand of an addition whose slot was empty or already in the batch.
   */
  readonly msm_collect: (
    point: number,
    points: number,
    recoded: number,
    references: number,
    lastBits: number,
    bitOffset: number,
    width: number,
    spacingBits: number,
    stored: number,
    stamps: number,
    now: number,
    targets: number,
    operands: number,
    adds: number,
    firstReference: number,
    referenceStep: number,
    output: number,
  ) => number;
}

/** Number of SIMD lanes, and so of field elements in a pack. */
export const LANES = 2;

/** What a memory plan needs to know about a tier. */
export interface KernelSizes {
  /** The tier, which is also the file name without the `.wasm` extension. */
  readonly name: KernelTier;
  readonly lanes: typeof LANES;
  readonly packBytes: number;
  readonly cellBytes: number;
}

/** A compiled kernel module. Worker threads to which the module is posted share its optimized code. */
export interface KernelModule extends KernelSizes {
  readonly module: WebAssembly.Module;
}

export interface Kernels extends KernelModule {
  readonly memory: WebAssembly.Memory;
  readonly exports: KernelExports;
  /** Returns the address of the pack that holds the constant `name` in every lane. */
  element(name: ElementName): number;
}

/** Instantiates a module over `memory`. Every instance of the module writes the same constants to the first 64 KiB. */
export async function instantiateKernels(kernel: KernelModule, memory: WebAssembly.Memory): Promise<Kernels> {
  return kernelsOf(kernel, memory, await WebAssembly.instantiate(kernel.module, { env: { memory } }));
}

/** Like `instantiateKernels`. Browsers can refuse this on their main thread. */
export function instantiateKernelsSync(kernel: KernelModule, memory: WebAssembly.Memory): Kernels {
  return kernelsOf(kernel, memory, new WebAssembly.Instance(kernel.module, { env: { memory } }));
}

function kernelsOf(kernel: KernelModule, memory: WebAssembly.Memory, instance: WebAssembly.Instance): Kernels {
  // If a shared memory grew while this thread was receiving it, V8 shows the old size here until the next growth.
  memory.grow(0);
  return {
    ...kernel,
    memory,
    exports: instance.exports as unknown as KernelExports,
    element: (name) => elementAddress(name, kernel.packBytes),
  };
}

/** Creates a shared WebAssembly memory of `pages` 64 KiB pages, which can grow to 4 GiB. */
export function createKernelMemory(pages = 16): WebAssembly.Memory {
  try {
    return new WebAssembly.Memory({ initial: pages, maximum: 65_536, shared: true });
  } catch (error) {
    throw ZkraftError.from(error);
  }
}

/** Size in bytes of a pack in each tier. */
const PACK_BYTES: Readonly<Record<KernelTier, number>> = { fma2: 80, int2: 144 };

/** Size in bytes of a single field element: five f64 limbs or, in the `int2` tier, nine 32-bit words and padding. */
const CELL_BYTES = 40;

/** Compiles the kernel module `name`. `bytes` is the content of `binaries/<name>.wasm`. */
export async function compileKernelModule(
  name: KernelTier,
  bytes: ArrayBufferView | ArrayBuffer,
): Promise<KernelModule> {
  return kernelModuleOf(name, await WebAssembly.compile(bytes as ArrayBuffer));
}

export function kernelSizesOf(name: KernelTier): KernelSizes {
  return { name, lanes: LANES, packBytes: PACK_BYTES[name], cellBytes: CELL_BYTES };
}

export function kernelModuleOf(name: KernelTier, module: WebAssembly.Module): KernelModule {
  return { ...kernelSizesOf(name), module };
}

/**
 * The pairing kernels. Every argument is a memory address. An Fq2 element is one pack with the
 * real part in lane 0. An Fq12 element is a polynomial of degree at most 5 over Fq2, stored as six packs with the
 * constant term first. scripts/kernels/pairing-control.ts describes all layouts.
 */
interface PairingExports {
  readonly f2_mul: Binary;
  readonly f2_sqr: Unary;
  readonly f2_add: Binary;
  readonly f2_sub: Binary;
  readonly f2_neg: Unary;
  readonly f2_double: Unary;
  readonly f2_conjugate: Unary;
  /** Writes the Fq2 element at address x, multiplied by 9 + u (where u^2 = -1), to address z. */
  readonly f2_xi: Unary;
  /** Computes z = x * y for an Fq2 element x and an Fq element y. Both lanes of y must hold the same value. */
  readonly f2_scale: Binary;
  /** Writes the norm (real^2 + imaginary^2) of the Fq2 element at address x to both lanes of the pack at address z. */
  readonly f2_norm: Unary;

  /**
   * Computes z = x * y in Fq12. `work` must point to 14 scratch packs. Callers of the `f12_` kernels must not let z
   * alias an operand.
   */
  readonly f12_mul: (z: number, x: number, y: number, work: number) => void;
  /** Writes the square of the Fq12 element at address x to address z. `work` must point to 11 scratch packs. */
  readonly f12_sqr: (z: number, x: number, work: number) => void;
  /** Computes z = x^2 for x in the cyclotomic subgroup of Fq12. `work` must point to one scratch pack. */
  readonly f12_cyclotomic: (z: number, x: number, work: number) => void;
  readonly f12_line: (z: number, x: number, line: number) => void;
  /**
   * Evaluates a precomputed line of the Miller loop at a G1 point, and multiplies an Fq12 element by the result.
   * - `z`: receives the product.
   * - `x`: the Fq12 element.
   * - `fixed`: the precomputed line.
   * - `point`: the G1 operand of the pairing.
   * - `line`: 5 scratch packs.
   */
  readonly f12_fixed_line: (z: number, x: number, fixed: number, point: number, line: number) => void;

  /**
   * Performs a doubling step of the Miller loop.
   * - `t`: the G2 point, which is doubled in place.
   * - `point`: the G1 operand of the pairing.
   * - `line`: receives the tangent at the original t, evaluated at `point`.
   * - `threeB`: three times the constant of G2's curve equation.
   * - `work`: 5 scratch packs.
   */
  readonly g2_tangent: (t: number, point: number, line: number, threeB: number, work: number) => void;
  /**
   * Performs an addition step of the Miller loop.
   * - `t`: the G2 point that is replaced with t + q.
   * - `q`: an affine G2 point.
   * - `point`: the G1 operand of the pairing.
   * - `line`: receives the line through q and the original t, evaluated at `point`.
   * - `work`: 7 scratch packs.
   */
  readonly g2_chord: (t: number, q: number, point: number, line: number, work: number) => void;

  /** Doubles each lane's Jacobian G1 point at address t in place. `work` must point to 3 scratch packs. */
  readonly j1_double: (t: number, work: number) => void;
  /**
   * In each lane, adds the affine G1 point at address q to the Jacobian point at address t, in place. `work` must point
   * to 5 scratch packs.
   */
  readonly j1_add_affine: (t: number, q: number, work: number) => void;
  /**
   * In each lane, adds the Jacobian G1 point at address q to the Jacobian point at address t, in place. `work` must
   * point to 6 scratch packs.
   */
  readonly j1_add: (t: number, q: number, work: number) => void;
  /** Writes the pack at address x to address z with its two lanes swapped. */
  readonly j1_swap: Unary;
  /** Multiplies the Fq packs at addresses x and y lane by lane, and writes the reduced product to address z. */
  readonly j1_redmul: Binary;
}
