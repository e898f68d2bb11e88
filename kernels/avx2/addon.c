/*
 * The Node-API addon of the `avx2` tier: loops around the generated four-lane kernels (see kernels.ts).
 *
 * Every function takes a Uint8Array over the prover's memory, followed by the arguments of the WebAssembly kernel that
 * it replaces (see src/prover/kernels/kernels.ts). It keeps no state between calls.
 *
 * Native code does not trap, so these rules keep it inside that memory:
 * - Only `range` turns an address into a pointer. Sizes have 64 bits, and cannot overflow for 32-bit arguments.
 * - Other threads can change the memory at any time. An address that is stored there is therefore read into a
 *   variable, checked and used, in this order. It is read and checked again for a later use.
 * - The generated kernels read and write at fixed offsets from their arguments, and no value affects an address.
 */
#include <cpuid.h>
#include <immintrin.h>
#include <node_api.h>

#include "kernels.h"

/* Only these functions may contain AVX instructions, because the addon must load on any x86-64 CPU. */
#define LOOP static __attribute__((target("avx2"), noinline))
#define INLINE static inline __attribute__((target("avx2"), always_inline))
#define UNROLLED _Pragma("GCC unroll 16")

enum { LIMBS = 5, ARGUMENTS_MAX = 4 };

/* Four field elements with one vector per limb, and eight with two. */
typedef __m256d Quad[LIMBS], Octet[LIMBS][2];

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

/* Sets vector i * `stride` of `to` to the i-th doubles of the four arrays, for each i below the even number `count`. */
INLINE void gather(__m256d *to, int stride, char *const from[4], int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    __m256d even = _mm256_loadu2_m128d((double *)from[2] + i, (double *)from[0] + i);
    __m256d odd = _mm256_loadu2_m128d((double *)from[3] + i, (double *)from[1] + i);
    to[i * stride] = _mm256_unpacklo_pd(even, odd);
    to[(i + 1) * stride] = _mm256_unpackhi_pd(even, odd);
  }
}

/* The inverse of `gather`. */
INLINE void scatter(char *const to[4], const __m256d *from, int stride, int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    __m256d first = from[i * stride], second = from[(i + 1) * stride];
    _mm256_storeu2_m128d((double *)to[2] + i, (double *)to[0] + i, _mm256_unpacklo_pd(first, second));
    _mm256_storeu2_m128d((double *)to[3] + i, (double *)to[1] + i, _mm256_unpackhi_pd(first, second));
  }
}

INLINE __m256d swap_halves(__m256d x) { return _mm256_permute2f128_pd(x, x, 1); }

/* Returns limb i of the pack at `pack` in both halves of a vector. */
INLINE __m256d load_limb(const char *pack, int i) { return _mm256_broadcast_pd((const __m128d *)pack + i); }

/* Stores the low half of `x` as limb i of the pack at `pack`. */
INLINE void store_limb(char *pack, int i, __m256d x) { ((__m128d_u *)pack)[i] = _mm256_castpd256_pd128(x); }

/*
 * Batched affine addition, as in kernels/point-addition-batches.ts, with eight additions in each step. `parts` is 1 in G1
 * and 2 in G2.
 *
 * `forward` multiplies the denominators and leaves their product in the first pack of `work`. The caller inverts that
 * pack with `fq_inverse_all`, and `backward` then adds the points.
 */
typedef struct {
  const volatile uint32_t *targets, *operands;
  uint64_t additions;
  int64_t steps;
  char *product;
  /* prefix[i] is the product of the denominators of the steps before step i. */
  Octet *prefix;
  /* In G2, the denominator of an addition is the norm of x2 - x1. */
  Octet *norms;
} Batch;

INLINE bool open_batch(Batch *batch, Memory memory, const uint64_t *args, int parts) {
  uint64_t additions = args[2] & ~1, steps = (additions + 7) / 8;
  RANGE(targets, args[0], 4 * additions);
  RANGE(operands, args[1], 4 * additions);
  RANGE(work, args[3], (POINT_SCRATCH_PACKS + parts * additions / 2) * PACK_BYTES);
  // The inversion and the alignment take 8 packs, the final product 4, and an incomplete step at most 6.
  _Static_assert(POINT_SCRATCH_PACKS >= 8 + 4 + 6, "the products must fit in the scratch space");
  Octet *prefix = (Octet *)((uintptr_t)(work + 8 * PACK_BYTES) & ~(uintptr_t)31);
  *batch = (Batch){(uint32_t *)targets, (uint32_t *)operands, additions, steps, work, prefix, prefix + steps + 1};
  return true;
}

/* Eight points. The coordinates are x and y in G1, and their real and imaginary parts in G2. */
typedef struct {
  Octet coordinates[4];
  char *at[8];
} Points;

/*
 * Loads the first `limbs` limbs of the points of step i in `list`. With `is_signed`, negates the points whose references
 * have the sign bit. An incomplete step repeats its last two additions.
 */
INLINE bool load_points(Points *points, Memory memory, const Batch *batch, const volatile uint32_t *list, int64_t i,
                        int parts, int limbs, bool is_signed) {
  UNROLLED for (int half = 0; half < 2; half++) {
    uint32_t references[4];
    UNROLLED for (int lane = 0; lane < 4; lane++) {
      uint64_t index = 8 * i + 4 * half + lane;
      references[lane] = list[index < batch->additions ? index : batch->additions - 2 + lane % 2];
      RANGE(point, (uint32_t)(references[lane] << 4), parts * PACK_BYTES);
      points->at[4 * half + lane] = point;
    }
    __m256d *vectors = &points->coordinates[0][0][half];
    gather(vectors, 2, points->at + 4 * half, limbs);
    if (!is_signed) continue;
    __m128i all = _mm_setr_epi32(references[0], references[1], references[2], references[3]);
    __m256d signs = (__m256d)_mm256_slli_epi64(_mm256_cvtepu32_epi64(_mm_srli_epi32(all, 31)), 63);
    UNROLLED for (int y = parts * LIMBS; y < limbs; y++) vectors[2 * y] = _mm256_xor_pd(vectors[2 * y], signs);
  }
  return true;
}

/* The passes ask the CPU for the points this many steps before they use them. */
enum { PREFETCH = 2 };

/* Prefetches the points of step i, if it is complete. A prefetch cannot fault, so its address needs no check. */
INLINE void prefetch(Memory memory, const Batch *batch, int64_t i, int parts) {
  if (i < 0 || 8 * (uint64_t)i + 8 > batch->additions) return;
  UNROLLED for (int k = 0; k < 16; k++) {
    uint32_t at = (k < 8 ? batch->targets : batch->operands)[8 * i + k % 8] << 4;
    UNROLLED for (int line = 0; line < 2 * parts; line++) __builtin_prefetch(memory.base + at + 64 * line);
  }
}

/* Sets each pack of `others` to the product of the other three packs of `x`. */
INLINE void multiply_others(Octet others, const Octet x) {
  Octet quads, packs, both;
  UNROLLED for (int i = 0; i < 2 * LIMBS; i++) {
    quads[i / 2][i % 2] = x[i / 2][1 - i % 2];
    packs[i / 2][i % 2] = swap_halves(x[i / 2][i % 2]);
    both[i / 2][i % 2] = swap_halves(x[i / 2][1 - i % 2]);
  }
  fq_mul(others, quads, packs);
  fq_mul(others, others, both);
}

INLINE bool forward(Memory memory, const uint64_t *args, int parts) {
  static const uint64_t one[LIMBS] = {FQ_ONE};
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  Octet *prefix = batch.prefix;
  UNROLLED for (int i = 0; i < LIMBS; i++) prefix[0][i][0] = prefix[0][i][1] = (__m256d)_mm256_set1_epi64x(one[i]);
  Points targets, operands;
  Octet *x1 = targets.coordinates, *x2 = operands.coordinates;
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
  Octet product;
  multiply_others(product, prefix[batch.steps]);
  fq_mul(product, product, prefix[batch.steps]);
  UNROLLED for (int i = 0; i < LIMBS; i++) store_limb(batch.product, i, product[i][0]);
  return true;
}

INLINE bool backward(Memory memory, const uint64_t *args, int parts) {
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  // `rest` is the inverse of the product of the denominators that remain.
  Octet rest, inverse[2], slope[2], sum[4];
  UNROLLED for (int i = 0; i < LIMBS; i++) inverse[0][i][0] = inverse[0][i][1] = load_limb(batch.product, i);
  multiply_others(rest, batch.prefix[batch.steps]);
  fq_mul(rest, rest, inverse);

  Points targets, operands;
  Octet *x1 = targets.coordinates, *x2 = operands.coordinates, *y1 = x1 + parts, *y2 = x2 + parts;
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
    UNROLLED for (int half = 0; half < 2; half++) scatter(targets.at + 4 * half, &sum[0][0][half], 2, limbs);
  }
  return true;
}

/*
 * NTT stages, as in kernels/ntt-kernels.ts. A step processes two packs. If only one is left, `next` is 0, and
 * both halves of the vectors compute the same result.
 */
typedef void Butterfly(const void *x0, const void *x1, const void *y0, const void *y1, const void *w);

enum { TWIDDLE_LIMBS = TWIDDLE_BYTES / sizeof(double), QUAD_BYTES = 2 * PACK_BYTES };

INLINE bool row(Memory memory, Butterfly *butterfly, uint64_t xAt, uint64_t yAt, uint64_t wAt, uint64_t packs) {
  RANGE(x, xAt, packs * PACK_BYTES);
  RANGE(y, yAt, packs * PACK_BYTES);
  RANGE(w, wAt, TWIDDLE_BYTES);
  for (uint64_t i = 0; i < packs; i += 2, x += QUAD_BYTES, y += QUAD_BYTES) {
    uint64_t next = i + 1 < packs ? PACK_BYTES : 0;
    butterfly(x, x + next, y, y + next, w);
  }
  return true;
}

/* `first` is the butterfly for the first twiddle factor. */
INLINE bool stage(Memory memory, const uint64_t *args, Butterfly *first, Butterfly *shared, Butterfly *per_lane) {
  uint64_t half = args[2], blocks = args[3], distance = half * PACK_BYTES;
  // With these limits the size cannot overflow, and the memory's size bounds the number of iterations.
  if (half == 0 || half * blocks > UINT32_MAX) return false;
  RANGE(x, args[0], 2 * blocks * distance);
  RANGE(w, args[1], half * TWIDDLE_BYTES);
  // Two blocks share each twiddle factor.
  for (; blocks >= 2; blocks -= 2, x += 3 * distance) {
    for (uint64_t j = 0; j < half; j++, x += PACK_BYTES)
      (j == 0 ? first : shared)(x, x + 2 * distance, x + distance, x + 3 * distance, w + j * TWIDDLE_BYTES);
  }
  // A remaining block takes two factors at a time.
  for (uint64_t j = 0; blocks == 1 && j < half; j += 2, x += QUAD_BYTES, w += 2 * TWIDDLE_BYTES) {
    uint64_t next = j + 1 < half ? PACK_BYTES : 0;
    char *second = next ? w + TWIDDLE_BYTES : w;
    __m256d factors[TWIDDLE_LIMBS];
    gather(factors, 1, (char *[]){w, w, second, second}, TWIDDLE_LIMBS);
    per_lane(x, x + next, x + distance, x + distance + next, factors);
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
  uint64_t tiles = args[2];
  RANGE(x, args[0], tiles * QUAD_BYTES);
  RANGE(w, args[1], tiles * 2 * TWIDDLE_BYTES);
  for (uint64_t i = 0; i < tiles; i += 2, x += 2 * QUAD_BYTES, w += 4 * TWIDDLE_BYTES) {
    uint64_t next = i + 1 < tiles ? QUAD_BYTES : 0;
    char *second = next ? w + 2 * TWIDDLE_BYTES : w;
    __m256d factors[TWIDDLE_LIMBS];
    gather(factors, 1, (char *[]){w, w + TWIDDLE_BYTES, second, second + TWIDDLE_BYTES}, TWIDDLE_LIMBS);
    transpose(x);
    if (next) transpose(x + next);
    per_lane(x, x + next, x + PACK_BYTES, x + PACK_BYTES + next, factors);
    transpose(x);
    if (next) transpose(x + next);
  }
  return true;
}

INLINE bool scale_row(Memory memory, const uint64_t *args) {
  uint64_t packs = args[3];
  RANGE(x, args[0], packs * PACK_BYTES);
  RANGE(start, args[1], PACK_BYTES);
  RANGE(ratio, args[2], PACK_BYTES);
  // Two consecutive terms of the progression advance by the square of the ratio. One product gives both new values.
  Quad terms, step, next;
  UNROLLED for (int i = 0; i < LIMBS; i++) {
    step[i] = load_limb(ratio, i);
    terms[i] = _mm256_permute2f128_pd(load_limb(start, i), step[i], 0x20);
  }
  fr_step(next, terms, step);
  UNROLLED for (int i = 0; i < LIMBS; i++) {
    terms[i] = _mm256_permute2f128_pd(terms[i], next[i], 0x20);
    step[i] = _mm256_permute2f128_pd(next[i], next[i], 0x11);
  }
  for (; packs >= 2; packs -= 2, x += QUAD_BYTES) {
    fr_scale(x, x + PACK_BYTES, terms);
    fr_step(terms, terms, step);
  }
  // A remaining pack is paired with scratch space.
  if (packs == 1) fr_scale(x, next, terms);
  UNROLLED for (int i = 0; i < LIMBS; i++) store_limb(start, i, packs == 1 ? swap_halves(terms[i]) : terms[i]);
  return true;
}

INLINE bool products(Memory memory, const uint64_t *args) {
  uint64_t bytes = args[3] * PACK_BYTES;
  RANGE(z, args[0], bytes);
  RANGE(x, args[1], bytes);
  RANGE(y, args[2], bytes);
  for (uint64_t i = 0; i < bytes; i += QUAD_BYTES) {
    uint64_t next = i + PACK_BYTES < bytes ? PACK_BYTES : 0;
    fr_mul(z + i, z + i + next, x + i, x + i + next, y + i, y + i + next);
  }
  return true;
}

/* The exports: each has a name, a number of arguments, the size of its large local variables, and a body. */
#define NTT_EXPORTS(X, form)                                                                              \
  X(fr_ntt_sum_row_##form, 3, 0, row(memory, sum_##form, args[0], args[1], 0, args[2]))                   \
  X(fr_ntt_dif_row_##form, 4, 0, row(memory, dif_##form, args[0], args[1], args[2], args[3]))             \
  X(fr_ntt_dit_row_##form, 4, 0, row(memory, dit_##form, args[0], args[1], args[2], args[3]))             \
  X(fr_ntt_dif_stage_##form, 4, 1024, stage(memory, args, sum_##form, dif_##form, dif_##form##_per_lane)) \
  X(fr_ntt_dit_stage_##form, 4, 1024, stage(memory, args, dit_##form, dit_##form, dit_##form##_per_lane))
#define EXPORTS(X)                                                            \
  X(g1_forward, 4, 20 * sizeof(Octet), forward(memory, args, 1))        \
  X(g2_forward, 4, 20 * sizeof(Octet), forward(memory, args, 2))        \
  X(g1_backward, 4, 24 * sizeof(Octet), backward(memory, args, 1))      \
  X(g2_backward, 4, 24 * sizeof(Octet), backward(memory, args, 2))      \
  NTT_EXPORTS(X, loose)                                                       \
  NTT_EXPORTS(X, tight)                                                       \
  X(fr_ntt_dif_cross, 3, 1024, cross(memory, args, dif_tight_per_lane))       \
  X(fr_ntt_dit_cross, 3, 1024, cross(memory, args, dit_tight_per_lane))       \
  X(fr_ntt_scale_row, 4, 1024, scale_row(memory, args))                       \
  X(fr_mul_n, 4, 0, products(memory, args))

#define DEFINE(name, count, locals, body) \
  LOOP bool name(Memory memory, const uint64_t *args) { return body; }
EXPORTS(DEFINE)

typedef struct {
  const char *name;
  size_t count, stackBytes;
  bool (*run)(Memory memory, const uint64_t *args);
} Export;

/* 512 bytes cover a loop's small variables and saved registers. */
#define DESCRIBE(name, count, locals, body) {#name, count, locals + 512 + KERNEL_STACK_BYTES, name},
static const Export exported[] = {EXPORTS(DESCRIBE)};

/* Zeroes the vector registers and the stack below the caller's frame, where a loop has left values of the witness. */
LOOP void wipe(size_t bytes) {
  volatile __m256d_u *stack = __builtin_alloca(bytes);
  for (size_t i = 0; i < bytes / sizeof *stack; i++) stack[i] = _mm256_setzero_pd();
  _mm256_zeroall();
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
    napi_throw_type_error(env, NULL, "an avx2 kernel takes a Uint8Array and numbers");
    return NULL;
  }
  bool inside = export->run((Memory){base, length}, args);
  wipe(export->stackBytes);
  if (!inside) napi_throw_range_error(env, NULL, "memory access out of bounds");
  return NULL;
}

/* Returns the name of a feature that the CPU or the operating system lacks, or NULL. */
static const char *missing_feature(void) {
  unsigned a, b, c = 0, d, enabled = 0;
  __get_cpuid(1, &a, &b, &c, &d);
  bool fma = c & bit_FMA;
  if (c & bit_OSXSAVE) __asm__ volatile("xgetbv" : "=a"(enabled), "=d"(d) : "c"(0));
  // Bits 1 and 2 say that the operating system saves both halves of the vector registers.
  if ((enabled & 6) != 6 || !__get_cpuid_count(7, 0, &a, &b, &c, &d) || !(b & bit_AVX2)) return "AVX2";
  return fma ? NULL : "FMA";
}

/* Exports the kernels, or only the string `missing` if the CPU cannot run them. */
NAPI_MODULE_INIT() {
  napi_value value;
  const char *missing = missing_feature();
  if (missing != NULL) {
    if (napi_create_string_utf8(env, missing, NAPI_AUTO_LENGTH, &value) != napi_ok) return NULL;
    napi_set_named_property(env, exports, "missing", value);
    return exports;
  }
  for (const Export *export = exported; export < exported + sizeof exported / sizeof *exported; export++) {
    if (napi_create_function(env, export->name, NAPI_AUTO_LENGTH, call, (void *)export, &value) != napi_ok) return NULL;
    napi_set_named_property(env, exports, export->name, value);
  }
  return exports;
}
