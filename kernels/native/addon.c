/*
 * The Node-API addon of the native tiers: loops around the generated kernels. This file is compiled once for `avx2` and
 * once for `avx512`, each time after a header from kernels.ts that defines LANES and declares that tier's kernels.
 *
 * Every function takes a Uint8Array over the prover's memory, followed by the arguments of the WebAssembly kernel that
 * it replaces (see src/prover/kernels/kernels.ts). It keeps no state between calls.
 *
 * Native code does not trap, so these rules keep it inside that memory:
 * - Only `range` turns an address into a pointer. Sizes have 64 bits, and cannot overflow for 32-bit arguments.
 * - Other threads can change the memory at any time. An address that is stored there is therefore read into a
 *   variable, checked and used, in this order. It is read and checked again for a later use.
 * - The generated kernels compute addresses only from their arguments, never from the values that they read.
 */
#include <cpuid.h>
#include <immintrin.h>
#include <node_api.h>

/* Only these functions may contain AVX instructions, because the addon must load on any x86-64 CPU. */
#define LOOP static __attribute__((target(FEATURES), noinline))
#define INLINE static inline __attribute__((target(FEATURES), always_inline))
#define UNROLLED _Pragma("GCC unroll 32")

/*
 * What differs between the tiers. `load_pairs` fills a vector with the i-th 16 bytes of at[0], at[2], at[4] and so on,
 * and `store_pairs` is its inverse. `missing_feature` must check every instruction set in FEATURES.
 */
#if LANES == 4
#define FEATURES "avx2"
#define INTRINSIC(name) _mm256_##name
typedef __m256d Vector;

INLINE Vector load_pairs(char *const at[], int i) {
  return _mm256_loadu2_m128d((double *)at[2] + 2 * i, (double *)at[0] + 2 * i);
}

INLINE void store_pairs(char *const at[], int i, Vector x) {
  _mm256_storeu2_m128d((double *)at[2] + 2 * i, (double *)at[0] + 2 * i, x);
}

LOOP void wipe_registers(void) { _mm256_zeroall(); }
#else
#define FEATURES "avx512f,avx512dq,avx512vl"
#define INTRINSIC(name) _mm512_##name
typedef __m512d Vector;

INLINE Vector load_pairs(char *const at[], int i) {
  Vector x = _mm512_castpd128_pd512(((__m128d_u *)at[0])[i]);
  x = _mm512_insertf64x2(x, ((__m128d_u *)at[2])[i], 1);
  x = _mm512_insertf64x2(x, ((__m128d_u *)at[4])[i], 2);
  return _mm512_insertf64x2(x, ((__m128d_u *)at[6])[i], 3);
}

INLINE void store_pairs(char *const at[], int i, Vector x) {
  ((__m128d_u *)at[0])[i] = _mm512_castpd512_pd128(x);
  ((__m128d_u *)at[2])[i] = _mm512_extractf64x2_pd(x, 1);
  ((__m128d_u *)at[4])[i] = _mm512_extractf64x2_pd(x, 2);
  ((__m128d_u *)at[6])[i] = _mm512_extractf64x2_pd(x, 3);
}

/* VZEROALL clears only the first 16 vector registers. It leaves the other 16, and the mask registers. */
LOOP void wipe_registers(void) {
  _mm256_zeroall();
  __asm__ volatile(".irp n, 16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31; vpxord %xmm\\n, %xmm\\n, %xmm\\n; .endr");
  __asm__ volatile(".irp n, 0,1,2,3,4,5,6,7; kxorw %k\\n, %k\\n, %k\\n; .endr");
}
#endif

/*
 * A vector holds one limb of PACKS packs. The point kernels work on two vectors per limb (`interleaved` in kernels.ts
 * gives the reason), and thus on a group of GROUP field elements.
 */
enum { LIMBS = 5, PACKS = LANES / 2, GROUP = 2 * LANES, ARGUMENTS_MAX = 4 };

typedef Vector Group[LIMBS][2];
typedef uint32_t References __attribute__((vector_size(4 * LANES)));
typedef uint64_t Bits __attribute__((vector_size(8 * LANES)));

typedef struct {
  char *base;
  uint64_t bytes;
} Memory;

/* Returns a pointer to `bytes` bytes at address `at`, or NULL if any of them is outside the memory. */
INLINE char *range(Memory memory, uint64_t at, uint64_t bytes) {
  return at + bytes <= memory.bytes ? memory.base + at : NULL;
}

/* Declares the pointer `name` to a range. If the range is outside the memory, the calling function returns false. */
#define RANGE(name, at, bytes)           \
  char *name = range(memory, at, bytes); \
  if (name == NULL) return false

/* Sets vector i * `stride` of `to` to the i-th doubles of the arrays, for each i below the even number `count`. */
INLINE void gather(Vector *to, int stride, char *const from[LANES], int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    Vector even = load_pairs(from, i / 2), odd = load_pairs(from + 1, i / 2);
    to[i * stride] = INTRINSIC(unpacklo_pd)(even, odd);
    to[(i + 1) * stride] = INTRINSIC(unpackhi_pd)(even, odd);
  }
}

/* The inverse of `gather`. */
INLINE void scatter(char *const to[LANES], const Vector *from, int stride, int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    Vector first = from[i * stride], second = from[(i + 1) * stride];
    store_pairs(to, i / 2, INTRINSIC(unpacklo_pd)(first, second));
    store_pairs(to + 1, i / 2, INTRINSIC(unpackhi_pd)(first, second));
  }
}

/* Returns a vector in which every pack is limb i of the pack at `pack`. */
INLINE Vector load_limb(char *pack, int i) { return load_pairs((char *[]){[0 ... LANES - 1] = pack}, i); }

/* Stores pack k of `x` as limb i of the pack at `pack`. */
INLINE void store_limb(char *pack, int i, const Vector *x, int k) { ((__m128d_u *)pack)[i] = ((__m128d *)x)[k]; }

/*
 * Batched affine addition, as in kernels/point-addition-batches.ts, with a group of additions in each step. `parts` is 1 in
 * G1 and 2 in G2.
 *
 * `forward` multiplies the denominators and leaves their product in the first pack of `work`. The caller inverts that
 * pack with `fq_inverse_all`, and `backward` then adds the points.
 */
typedef struct {
  const volatile uint32_t *targets, *operands;
  uint64_t additions;
  int64_t steps;
  char *product;
  /*
   * prefix[i] is the product of the denominators of the steps before step i. `forward` ends by replacing each pack of
   * prefix[steps] with the product of the other packs.
   */
  Group *prefix;
  /* In G2, the denominator of an addition is the norm of x2 - x1. */
  Group *norms;
} Batch;

INLINE bool open_batch(Batch *batch, Memory memory, const uint64_t *args, int parts) {
  uint64_t additions = args[2] & ~1, steps = (additions + GROUP - 1) / GROUP;
  RANGE(targets, args[0], 4 * additions);
  RANGE(operands, args[1], 4 * additions);
  RANGE(work, args[3], (POINT_SCRATCH_PACKS + parts * additions / 2) * PACK_BYTES);
  // The inversion and the alignment take 8 packs, and prefix[steps] one group. Rounding up to whole steps adds less
  // than one group to `prefix`, and as much to `norms`.
  _Static_assert(POINT_SCRATCH_PACKS >= 8 + 3 * GROUP / 2, "the products must fit in the scratch space");
  Group *prefix = (Group *)((uintptr_t)(work + 8 * PACK_BYTES) & -sizeof(Vector));
  *batch = (Batch){(uint32_t *)targets, (uint32_t *)operands, additions, steps, work, prefix, prefix + steps + 1};
  return true;
}

/* The points of one step. The coordinates are x and y in G1, and their real and imaginary parts in G2. */
typedef struct {
  Group coordinates[4];
  char *at[GROUP];
} Points;

/*
 * Loads the first `limbs` limbs of the points of step i in `list`. With `is_signed`, negates the points whose references
 * have the sign bit. An incomplete step repeats its last two additions.
 */
INLINE bool load_points(Points *points, Memory memory, const Batch *batch, const volatile uint32_t *list, int64_t i,
                        int parts, int limbs, bool is_signed) {
  UNROLLED for (int half = 0; half < 2; half++) {
    References references;
    UNROLLED for (int lane = 0; lane < LANES; lane++) {
      uint64_t index = GROUP * i + LANES * half + lane;
      uint32_t reference = list[index < batch->additions ? index : batch->additions - 2 + lane % 2];
      RANGE(point, (uint32_t)(reference << 4), parts * PACK_BYTES);
      points->at[LANES * half + lane] = point;
      references[lane] = reference;
    }
    Vector *vectors = &points->coordinates[0][0][half];
    gather(vectors, 2, points->at + LANES * half, limbs);
    if (!is_signed) continue;
    Bits signs = __builtin_convertvector(references >> 31, Bits) << 63;
    UNROLLED for (int y = parts * LIMBS; y < limbs; y++) vectors[2 * y] = (Vector)((Bits)vectors[2 * y] ^ signs);
  }
  return true;
}

/* The passes ask the CPU for the points 16 additions before they use them, which is this many steps. */
enum { PREFETCH = 16 / GROUP };

/* Prefetches the points of step i, if it is complete. A prefetch cannot fault, so its address needs no check. */
INLINE void prefetch(Memory memory, const Batch *batch, int64_t i, int parts) {
  if (i < 0 || GROUP * (uint64_t)(i + 1) > batch->additions) return;
  UNROLLED for (int k = 0; k < 2 * GROUP; k++) {
    uint32_t at = (k < GROUP ? batch->targets : batch->operands)[GROUP * i + k % GROUP] << 4;
    UNROLLED for (int line = 0; line < 2 * parts; line++) __builtin_prefetch(memory.base + at + 64 * line);
  }
}

/* Sets pack k of `to` to pack k XOR `distance` of `from`. With a distance of 0, this is a copy. */
INLINE void exchange_packs(Group to, Group from, int distance) {
  for (int i = 0; i < LIMBS * GROUP / 2; i++) ((__m128d *)to)[i] = ((__m128d *)from)[i ^ distance];
}

/*
 * Sets each pack of `all` to the product of all packs of `x`, and replaces each pack of `x` with the product of the other
 * packs. The products first cover pairs of packs, and each round doubles the number of packs that they cover.
 */
INLINE void multiply_packs(Group all, Group x) {
  Group partner;
  exchange_packs(partner, x, 1);
  fq_mul(all, x, partner);
  exchange_packs(x, partner, 0);
  for (int distance = 2; distance < GROUP / 2; distance *= 2) {
    exchange_packs(partner, all, distance);
    fq_mul(all, all, partner);
    fq_mul(x, x, partner);
  }
}

INLINE bool forward(Memory memory, const uint64_t *args, int parts) {
  static const uint64_t one[LIMBS] = {FQ_ONE};
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  Group *prefix = batch.prefix;
  UNROLLED for (int i = 0; i < LIMBS; i++) prefix[0][i][0] = prefix[0][i][1] = (Vector)((Bits){0} + one[i]);
  Points targets, operands;
  Group *x1 = targets.coordinates, *x2 = operands.coordinates;
  // `gather` needs an even number of limbs.
  int limbs = parts == 1 ? LIMBS + 1 : 2 * LIMBS;
  for (int64_t i = 0; i < batch.steps; i++) {
    prefetch(memory, &batch, i + PREFETCH, parts);
    if (!load_points(&targets, memory, &batch, batch.targets, i, parts, limbs, false)) return false;
    if (!load_points(&operands, memory, &batch, batch.operands, i, parts, limbs, false)) return false;
    if (parts == 1) {
      fq_mulsub(prefix[i + 1], prefix[i], x2, x1);
    } else {
      g2_norm(batch.norms[i], x2, x1);
      fq_mul(prefix[i + 1], prefix[i], batch.norms[i]);
    }
  }
  Group product;
  multiply_packs(product, prefix[batch.steps]);
  UNROLLED for (int i = 0; i < LIMBS; i++) store_limb(batch.product, i, product[i], 0);
  return true;
}

INLINE bool backward(Memory memory, const uint64_t *args, int parts) {
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  // `rest` is the inverse of the product of the denominators that remain.
  Group rest, inverse[2], slope[2], sum[4];
  UNROLLED for (int i = 0; i < LIMBS; i++) inverse[0][i][0] = inverse[0][i][1] = load_limb(batch.product, i);
  fq_mul(rest, batch.prefix[batch.steps], inverse);

  Points targets, operands;
  Group *x1 = targets.coordinates, *x2 = operands.coordinates, *y1 = x1 + parts, *y2 = x2 + parts;
  int limbs = 2 * parts * LIMBS;
  for (int64_t i = batch.steps - 1; i >= 0; i--) {
    prefetch(memory, &batch, i - PREFETCH, parts);
    if (!load_points(&targets, memory, &batch, batch.targets, i, parts, limbs, false)) return false;
    if (!load_points(&operands, memory, &batch, batch.operands, i, parts, limbs, true)) return false;
    fq_mul(inverse[1], rest, batch.prefix[i]);
    if (parts == 1) {
      fq_mulsub(rest, rest, x2, x1);
      fq_mulsub(slope, inverse[1], y2, y1);
      g1_abscissa(sum[0], slope, x1, x2);
      g1_ordinate(sum[1], slope, x1, sum[0], y1);
    } else {
      fq_mul(rest, rest, batch.norms[i]);
      // 1 / (x2 - x1) is the conjugate of x2 - x1, divided by the norm.
      fq_mulsub(inverse[0], inverse[1], x2[0], x1[0]);
      fq_mulsub(inverse[1], inverse[1], x1[1], x2[1]);
      g2_slope0(slope[0], inverse, y2, y1);
      g2_slope1(slope[1], inverse, y2, y1);
      g2_abscissa0(sum[0], slope, x1, x2);
      g2_abscissa1(sum[1], slope, x1, x2);
      g2_ordinate0(sum[2], slope, x1, sum, y1);
      g2_ordinate1(sum[3], slope, x1, sum, y1);
    }
    UNROLLED for (int half = 0; half < 2; half++) scatter(targets.at + LANES * half, &sum[0][0][half], 2, limbs);
  }
  return true;
}

/*
 * NTT stages, as in kernels/ntt-kernels.ts. A call of a kernel processes PACKS packs, or fewer at the end of a loop.
 */
typedef void Butterfly(const void *x, const void *y, const void *w, uint64_t, uint64_t, uint64_t);

enum { TWIDDLE_LIMBS = TWIDDLE_BYTES / sizeof(double), TILE_BYTES = 2 * PACK_BYTES };

/*
 * Returns the offset of item k of a call, if `count` items are left and they are `stride` bytes apart. The last call of a
 * loop can have fewer than PACKS items. A missing item gets offset 0, so its lanes read item 0, and are discarded.
 */
INLINE uint64_t offset_of(uint64_t k, uint64_t count, uint64_t stride) { return k < PACKS && k < count ? k * stride : 0; }

/* The last arguments of a kernel that works on packs (see assembly.ts). */
#define OFFSETS(count, stride) offset_of(1, count, stride), offset_of(2, count, stride), offset_of(3, count, stride)

/* Gathers the twiddle factors for the next of `count` packs, from `w`. Each pack has `per_pack` factors: 1 or 2. */
INLINE void gather_factors(Vector factors[TWIDDLE_LIMBS], char *w, uint64_t count, int per_pack) {
  char *at[LANES];
  UNROLLED for (int lane = 0; lane < LANES; lane++)
    at[lane] = w + (offset_of(lane / 2, count, per_pack) + lane % per_pack) * TWIDDLE_BYTES;
  gather(factors, 1, at, TWIDDLE_LIMBS);
}

INLINE bool row(Memory memory, Butterfly *butterfly, uint64_t xAt, uint64_t yAt, uint64_t wAt, uint64_t packs) {
  RANGE(x, xAt, packs * PACK_BYTES);
  RANGE(y, yAt, packs * PACK_BYTES);
  RANGE(w, wAt, TWIDDLE_BYTES);
  for (uint64_t i = 0; i < packs; i += PACKS)
    butterfly(x + i * PACK_BYTES, y + i * PACK_BYTES, w, OFFSETS(packs - i, PACK_BYTES));
  return true;
}

/* `first` is the butterfly for the first twiddle factor. */
INLINE bool stage(Memory memory, const uint64_t *args, Butterfly *first, Butterfly *shared, Butterfly *per_lane) {
  uint64_t half = args[2], blocks = args[3], distance = half * PACK_BYTES;
  // With these limits the size cannot overflow, and the memory's size bounds the number of iterations.
  if (half == 0 || half * blocks > UINT32_MAX) return false;
  RANGE(x, args[0], 2 * blocks * distance);
  RANGE(w, args[1], half * TWIDDLE_BYTES);
  // A call takes one pack from each of PACKS blocks, and these packs share their twiddle factor.
  for (; blocks >= PACKS; blocks -= PACKS, x += (2 * PACKS - 1) * distance) {
    for (uint64_t j = 0; j < half; j++, x += PACK_BYTES)
      (j == 0 ? first : shared)(x, x + distance, w + j * TWIDDLE_BYTES, OFFSETS(PACKS, 2 * distance));
  }
  // In the remaining blocks, a call takes consecutive packs, which have different factors.
  for (uint64_t j = 0; blocks > 0 && j < half; j += PACKS) {
    Vector factors[TWIDDLE_LIMBS];
    gather_factors(factors, w + j * TWIDDLE_BYTES, half - j, 1);
    for (uint64_t block = 0; block < blocks; block++) {
      char *at = x + 2 * block * distance + j * PACK_BYTES;
      per_lane(at, at + distance, factors, OFFSETS(half - j, PACK_BYTES));
    }
  }
  return true;
}

/* Exchanges lane 1 of the pack at `tile` with lane 0 of the next pack. */
INLINE void transpose(char *tile) {
  __m128d_u *x = (__m128d_u *)tile, *y = x + LIMBS;
  UNROLLED for (int i = 0; i < LIMBS; i++) {
    __m128d a = x[i], b = y[i];
    x[i] = _mm_unpacklo_pd(a, b);
    y[i] = _mm_unpackhi_pd(a, b);
  }
}

INLINE bool cross(Memory memory, const uint64_t *args, Butterfly *per_lane) {
  int64_t tiles = args[2];
  RANGE(x, args[0], tiles * TILE_BYTES);
  RANGE(w, args[1], tiles * 2 * TWIDDLE_BYTES);
  for (; tiles > 0; tiles -= PACKS, x += PACKS * TILE_BYTES, w += LANES * TWIDDLE_BYTES) {
    Vector factors[TWIDDLE_LIMBS];
    gather_factors(factors, w, tiles, 2);
    for (int k = 0; k < PACKS && k < tiles; k++) transpose(x + k * TILE_BYTES);
    per_lane(x, x + PACK_BYTES, factors, OFFSETS(tiles, TILE_BYTES));
    for (int k = 0; k < PACKS && k < tiles; k++) transpose(x + k * TILE_BYTES);
  }
  return true;
}

INLINE bool scale_row(Memory memory, const uint64_t *args) {
  uint64_t packs = args[3];
  RANGE(x, args[0], packs * PACK_BYTES);
  RANGE(start, args[1], PACK_BYTES);
  RANGE(ratio, args[2], PACK_BYTES);
  Vector terms[LIMBS], step[LIMBS], next[LIMBS];
  UNROLLED for (int i = 0; i < LIMBS; i++) {
    terms[i] = load_limb(start, i);
    step[i] = load_limb(ratio, i);
  }
  // Square and multiply, so that pack k of `terms` becomes start * ratio^k, and `step` becomes ratio^PACKS.
  for (int bit = 1; bit < PACKS; bit *= 2) {
    fr_step(next, terms, step);
    fr_step(step, step, step);
    for (int i = 0; i < LIMBS * PACKS; i++)
      if (i & bit) ((__m128d *)terms)[i] = ((__m128d *)next)[i];
  }
  for (; packs >= PACKS; packs -= PACKS, x += PACKS * PACK_BYTES) {
    fr_scale(x, terms, OFFSETS(PACKS, PACK_BYTES));
    fr_step(terms, terms, step);
  }
  if (packs > 0) fr_scale(x, terms, OFFSETS(packs, PACK_BYTES));
  UNROLLED for (int i = 0; i < LIMBS; i++) store_limb(start, i, &terms[i], packs);
  return true;
}

INLINE bool products(Memory memory, const uint64_t *args) {
  uint64_t packs = args[3], bytes = packs * PACK_BYTES;
  RANGE(z, args[0], bytes);
  RANGE(x, args[1], bytes);
  RANGE(y, args[2], bytes);
  for (uint64_t i = 0, at = 0; i < packs; i += PACKS, at += PACKS * PACK_BYTES)
    fr_mul(z + at, x + at, y + at, OFFSETS(packs - i, PACK_BYTES));
  return true;
}

/*
 * The exports. Each has a name, a number of arguments, an upper bound on its local arrays in vectors, and a body. The
 * bound determines how much stack is wiped. A `Group` has 10 vectors, and `factors` has 26.
 */
#define NTT_EXPORTS(X, form)                                                                            \
  X(fr_ntt_sum_row_##form, 3, 0, row(memory, sum_##form, args[0], args[1], 0, args[2]))                 \
  X(fr_ntt_dif_row_##form, 4, 0, row(memory, dif_##form, args[0], args[1], args[2], args[3]))           \
  X(fr_ntt_dit_row_##form, 4, 0, row(memory, dit_##form, args[0], args[1], args[2], args[3]))           \
  X(fr_ntt_dif_stage_##form, 4, 32, stage(memory, args, sum_##form, dif_##form, dif_##form##_per_lane)) \
  X(fr_ntt_dit_stage_##form, 4, 32, stage(memory, args, dit_##form, dit_##form, dit_##form##_per_lane))
#define EXPORTS(X)                                                    \
  X(g1_forward, 4, 200, forward(memory, args, 1))                     \
  X(g2_forward, 4, 200, forward(memory, args, 2))                     \
  X(g1_backward, 4, 240, backward(memory, args, 1))                   \
  X(g2_backward, 4, 240, backward(memory, args, 2))                   \
  NTT_EXPORTS(X, loose)                                               \
  NTT_EXPORTS(X, tight)                                               \
  X(fr_ntt_dif_cross, 3, 32, cross(memory, args, dif_tight_per_lane)) \
  X(fr_ntt_dit_cross, 3, 32, cross(memory, args, dit_tight_per_lane)) \
  X(fr_ntt_scale_row, 4, 32, scale_row(memory, args))                 \
  X(fr_mul_n, 4, 0, products(memory, args))

#define DEFINE(name, count, locals, body) \
  LOOP bool name(Memory memory, const uint64_t *args) { return body; }
EXPORTS(DEFINE)

typedef struct {
  const char *name;
  size_t count, stackBytes;
  bool (*run)(Memory memory, const uint64_t *args);
} Export;

/* The size of 16 vectors covers a loop's small variables and saved registers. */
#define DESCRIBE(name, count, locals, body) {#name, count, (locals + 16) * sizeof(Vector) + KERNEL_STACK_BYTES, name},
static const Export exported[] = {EXPORTS(DESCRIBE)};

/*
 * The frame of a loop that has returned is directly below the stack pointer. This function zeroes `bytes` bytes there.
 * A local array would miss the top of that range, because the compiler aligns it. The caller must not be a leaf function,
 * which may keep its own variables below the stack pointer.
 */
static inline __attribute__((always_inline)) void wipe_stack(size_t bytes) {
  __asm__ volatile("sub %0, %%rsp; mov %%rsp, %%rdi; rep stosb; mov %%rdi, %%rsp" : "+c"(bytes) : "a"(0) : "rdi", "memory");
}

static napi_value call(napi_env env, napi_callback_info info) {
  napi_value values[1 + ARGUMENTS_MAX];
  size_t count = 1 + ARGUMENTS_MAX, length;
  const Export *export;
  void *base;
  uint64_t args[ARGUMENTS_MAX];
  bool valid = napi_get_cb_info(env, info, &count, values, NULL, (void **)&export) == napi_ok &&
               napi_get_typedarray_info(env, values[0], NULL, &length, &base, NULL, NULL) == napi_ok;
  for (size_t i = 0; valid && i < export->count; i++) {
    uint32_t value = 0;
    valid = napi_get_value_uint32(env, values[1 + i], &value) == napi_ok;
    args[i] = value;
  }
  if (!valid) {
    napi_throw_type_error(env, NULL, "a native kernel takes a Uint8Array and numbers");
    return NULL;
  }
  bool inside = export->run((Memory){base, length}, args);
  // The loop has left values of the witness in the registers and on the stack.
  wipe_registers();
  wipe_stack(export->stackBytes);
  if (!inside) napi_throw_range_error(env, NULL, "memory access out of bounds");
  return NULL;
}

/* Returns the name of a feature that the tier needs and that the CPU or the operating system lacks, or NULL. */
static const char *missing_feature(void) {
  unsigned a, b, c, d, basic = 0, extended = 0, saved = 0;
  __get_cpuid(1, &a, &b, &basic, &d);
  __get_cpuid_count(7, 0, &a, &extended, &c, &d);
  // XCR0 has a bit for each set of registers that the operating system saves when it switches threads.
  if (basic & bit_OSXSAVE) __asm__ volatile("xgetbv" : "=a"(saved), "=d"(d) : "c"(0));
  const unsigned avx_registers = 0x06, avx512_registers = 0xe0, avx512 = bit_AVX512F | bit_AVX512DQ | bit_AVX512VL;
  if ((saved & avx_registers) != avx_registers || !(extended & bit_AVX2)) return "AVX2";
  if (!(basic & bit_FMA)) return "FMA";
  bool has_avx512 = (saved & avx512_registers) == avx512_registers && (extended & avx512) == avx512;
  return LANES == 8 && !has_avx512 ? "AVX-512 (F, DQ and VL)" : NULL;
}

/* Exports the tier under its name: an object with its functions, or the name of a missing feature if it cannot run. */
bool EXPORT_TIER(napi_env env, napi_value exports) {
  napi_value tier, function;
  const char *missing = missing_feature();
  if (missing != NULL) {
    return napi_create_string_utf8(env, missing, NAPI_AUTO_LENGTH, &tier) == napi_ok &&
           napi_set_named_property(env, exports, TIER, tier) == napi_ok;
  }
  if (napi_create_object(env, &tier) != napi_ok) return false;
  for (const Export *export = exported; export < exported + sizeof exported / sizeof *exported; export++) {
    if (napi_create_function(env, export->name, NAPI_AUTO_LENGTH, call, (void *)export, &function) != napi_ok) return false;
    napi_set_named_property(env, tier, export->name, function);
  }
  return napi_set_named_property(env, exports, TIER, tier) == napi_ok;
}

/* The addon has one entry point, so only one of the two compilations defines it. */
#if LANES == 4
bool export_avx512(napi_env env, napi_value exports);
NAPI_MODULE_INIT() { return export_avx2(env, exports) && export_avx512(env, exports) ? exports : NULL; }
#endif
