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

/* Four field elements, one vector per limb. The prover's memory is aligned only to 16 bytes. */
typedef __m256d_u Quad[LIMBS];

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

/* Sets vector i of `to` to the i-th doubles of the four arrays, for each i below the even number `count`. */
INLINE void gather(__m256d_u *to, char *const from[4], int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    __m256d even = _mm256_loadu2_m128d((double *)from[2] + i, (double *)from[0] + i);
    __m256d odd = _mm256_loadu2_m128d((double *)from[3] + i, (double *)from[1] + i);
    to[i] = _mm256_unpacklo_pd(even, odd);
    to[i + 1] = _mm256_unpackhi_pd(even, odd);
  }
}

/* The inverse of `gather`. */
INLINE void scatter(char *const to[4], const __m256d_u *from, int count) {
  UNROLLED for (int i = 0; i < count; i += 2) {
    _mm256_storeu2_m128d((double *)to[2] + i, (double *)to[0] + i, _mm256_unpacklo_pd(from[i], from[i + 1]));
    _mm256_storeu2_m128d((double *)to[3] + i, (double *)to[1] + i, _mm256_unpackhi_pd(from[i], from[i + 1]));
  }
}

INLINE void join_packs(Quad to, const char *low, const char *high) {
  UNROLLED for (int i = 0; i < LIMBS; i++) to[i] = _mm256_loadu2_m128d((double *)high + 2 * i, (double *)low + 2 * i);
}

INLINE void swap_packs(Quad to, const Quad from) {
  UNROLLED for (int i = 0; i < LIMBS; i++) to[i] = _mm256_permute2f128_pd(from[i], from[i], 1);
}

INLINE void store_low_pack(char *to, const Quad from) {
  UNROLLED for (int i = 0; i < LIMBS; i++) _mm_storeu_pd((double *)to + 2 * i, _mm256_castpd256_pd128(from[i]));
}

/*
 * Batched affine addition, as in scripts/kernels/point-batches.ts. `parts` is 1 in G1 and 2 in G2.
 *
 * `forward` multiplies the denominators and leaves their product in the first pack of `work`. The caller inverts that
 * pack with `fq_inverse_all`, and `backward` then adds the points. Even and odd quads of additions form separate chains
 * of products, so that consecutive multiplications do not wait for each other.
 */
enum {
  /* `backward` runs each step for this many quads in turn, so that consecutive kernels are independent. */
  GROUP = 4,
  /* Both passes ask the CPU for the points this many quads before they use them. */
  PREFETCH = 4,
};

typedef struct {
  const volatile uint32_t *targets, *operands;
  uint64_t additions;
  int64_t quads;
  char *product;
  /* prefix[i] is the product of the denominators of the quads i - 2, i - 4 and so on. */
  Quad *prefix;
  /* In G2, the denominator of an addition is the norm of x2 - x1. */
  Quad *norms;
} Batch;

INLINE bool open_batch(Batch *batch, Memory memory, const uint64_t *args, int parts) {
  uint64_t additions = args[2] & ~1, quads = (additions + 3) / 4;
  RANGE(targets, args[0], 4 * additions);
  RANGE(operands, args[1], 4 * additions);
  RANGE(work, args[3], (POINT_SCRATCH_PACKS + parts * additions / 2) * PACK_BYTES);
  // The inversion uses 7 packs. Alignment, the two final products and an incomplete quad need at most 7 more.
  _Static_assert(POINT_SCRATCH_PACKS >= 8 + 7, "the products must fit in the scratch space");
  Quad *prefix = (Quad *)((uintptr_t)(work + 8 * PACK_BYTES) & ~(uintptr_t)31);
  *batch = (Batch){(uint32_t *)targets, (uint32_t *)operands, additions, quads, work, prefix, prefix + quads + 2};
  return true;
}

/*
 * Reads the references of quad i from `list`, and sets `points` to their addresses and `signs` to their sign bits. An
 * incomplete quad repeats its two additions.
 */
INLINE bool find_points(char *points[4], __m256d *signs, Memory memory, const Batch *batch,
                        const volatile uint32_t *list, int64_t i, int parts) {
  uint64_t second = 4 * i + 2 < batch->additions ? 4 * i + 2 : 4 * i;
  uint32_t references[4] = {list[4 * i], list[4 * i + 1], list[second], list[second + 1]};
  UNROLLED for (int lane = 0; lane < 4; lane++) {
    RANGE(point, (uint32_t)(references[lane] << 4), parts * PACK_BYTES);
    points[lane] = point;
  }
  __m128i all = _mm_setr_epi32(references[0], references[1], references[2], references[3]);
  *signs = (__m256d)_mm256_slli_epi64(_mm256_cvtepu32_epi64(_mm_srli_epi32(all, 31)), 63);
  return true;
}

/* Prefetches the points of quad i, if it is complete. A prefetch cannot fault, so its address needs no check. */
INLINE void prefetch(Memory memory, const Batch *batch, int64_t i, int parts) {
  if (i < 0 || 4 * (uint64_t)i + 4 > batch->additions) return;
  UNROLLED for (int k = 0; k < 8; k++) {
    uintptr_t point = (uintptr_t)memory.base + (uint32_t)((k < 4 ? batch->targets : batch->operands)[4 * i + k % 4] << 4);
    UNROLLED for (int line = 0; line < 2 * parts; line++) __builtin_prefetch((void *)(point + 64 * line));
  }
}

/* Sets `total` to the product of both chains, and `swapped` to the same with its two packs exchanged. */
INLINE void multiply_chains(Quad total, Quad swapped, const Batch *batch) {
  fq_mul(total, batch->prefix[batch->quads], batch->prefix[batch->quads + 1]);
  swap_packs(swapped, total);
}

INLINE bool forward(Memory memory, const uint64_t *args, int parts) {
  static const uint64_t one[LIMBS] = {FQ_ONE};
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  Quad *prefix = batch.prefix;
  UNROLLED for (int i = 0; i < LIMBS; i++) prefix[0][i] = prefix[1][i] = (__m256d)_mm256_set1_epi64x(one[i]);
  __m256d x1[2 * LIMBS], x2[2 * LIMBS], signs;
  for (int64_t i = 0; i < batch.quads; i++) {
    prefetch(memory, &batch, i + PREFETCH, parts);
    char *points[4];
    if (!find_points(points, &signs, memory, &batch, batch.targets, i, parts)) return false;
    gather(x1, points, parts == 1 ? LIMBS + 1 : 2 * LIMBS);
    if (!find_points(points, &signs, memory, &batch, batch.operands, i, parts)) return false;
    gather(x2, points, parts == 1 ? LIMBS + 1 : 2 * LIMBS);
    if (parts == 1) {
      fq_mulsub(prefix[i + 2], prefix[i], x2, x1);
    } else {
      g2_norm(batch.norms[i], x2, x1);
      fq_mul(prefix[i + 2], prefix[i], batch.norms[i]);
    }
  }
  multiply_chains(x1, x2, &batch);
  fq_mul(x1, x1, x2);
  store_low_pack(batch.product, x1);
  return true;
}

/* The values of one quad of additions. Each pair of coordinates is contiguous, in G1 in the first two quads. */
typedef struct {
  Quad target[4], operand[4], sum[4], slope[2], inverse[2];
  char *targets[4];
} __attribute__((aligned(32))) Addition;

INLINE bool backward(Memory memory, const uint64_t *args, int parts) {
  Batch batch;
  if (!open_batch(&batch, memory, args, parts)) return false;
  Quad *prefix = batch.prefix;
  // The inverses of the two chains' products. Each step removes one quad's denominators from its chain.
  Quad chains[2] __attribute__((aligned(32))), total, swapped;
  multiply_chains(total, swapped, &batch);
  join_packs(total, batch.product, batch.product);
  fq_mul(total, total, swapped);
  fq_mul(chains[batch.quads % 2], total, prefix[batch.quads + 1]);
  fq_mul(chains[1 - batch.quads % 2], total, prefix[batch.quads]);

  Addition group[GROUP], *a;
#define EACH for (int64_t i = end - 1; a = &group[i & (GROUP - 1)], i >= 0 && i >= end - GROUP; i--)
  for (int64_t end = batch.quads; end > 0; end -= GROUP) {
    EACH {
      prefetch(memory, &batch, i - PREFETCH, parts);
      char *operands[4];
      __m256d signs;
      if (!find_points(a->targets, &signs, memory, &batch, batch.targets, i, parts)) return false;
      if (!find_points(operands, &signs, memory, &batch, batch.operands, i, parts)) return false;
      gather(*a->target, a->targets, 2 * parts * LIMBS);
      gather(*a->operand, operands, 2 * parts * LIMBS);
      __m256d_u *y2 = a->operand[parts];
      UNROLLED for (int limb = 0; limb < parts * LIMBS; limb++) y2[limb] = _mm256_xor_pd(y2[limb], signs);
      fq_mul(a->inverse[parts - 1], chains[i & 1], prefix[i]);
      if (parts == 1) fq_mulsub(chains[i & 1], chains[i & 1], a->operand[0], a->target[0]);
      else fq_mul(chains[i & 1], chains[i & 1], batch.norms[i]);
    }
    if (parts == 1) {
      EACH fq_mulsub(a->slope, a->inverse, a->operand[1], a->target[1]);
      EACH g1_abscissa(a->sum[0], a->slope, a->target[0], a->operand[0]);
      EACH g1_ordinate(a->sum[1], a->slope, a->target[0], a->sum[0], a->target[1]);
    } else {
      // 1 / (x2 - x1) is the conjugate of x2 - x1, divided by the norm.
      EACH fq_mulsub(a->inverse[0], a->inverse[1], a->operand[0], a->target[0]);
      EACH fq_mulsub(a->inverse[1], a->inverse[1], a->target[1], a->operand[1]);
      EACH g2_slope0(a->slope[0], a->inverse, a->operand[2], a->target[2]);
      EACH g2_slope1(a->slope[1], a->inverse, a->operand[2], a->target[2]);
      EACH g2_abscissa0(a->sum[0], a->slope, a->target, a->operand);
      EACH g2_abscissa1(a->sum[1], a->slope, a->target, a->operand);
      EACH g2_ordinate0(a->sum[2], a->slope, a->target, a->sum, a->target[2]);
      EACH g2_ordinate1(a->sum[3], a->slope, a->target, a->sum, a->target[2]);
    }
    EACH scatter(a->targets, *a->sum, 2 * parts * LIMBS);
  }
  return true;
}

/*
 * NTT stages, as in scripts/kernels/ntt-kernels.ts. A step processes two packs. If only one is left, `next` is 0, and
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
    gather(factors, (char *[]){w, w, second, second}, TWIDDLE_LIMBS);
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
    gather(factors, (char *[]){w, w + TWIDDLE_BYTES, second, second + TWIDDLE_BYTES}, TWIDDLE_LIMBS);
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
  Quad terms, step, second;
  join_packs(terms, start, ratio);
  join_packs(step, ratio, ratio);
  fr_step(second, terms, step);
  UNROLLED for (int i = 0; i < LIMBS; i++) {
    terms[i] = _mm256_permute2f128_pd(terms[i], second[i], 0x20);
    step[i] = _mm256_permute2f128_pd(second[i], second[i], 0x11);
  }
  for (; packs >= 2; packs -= 2, x += QUAD_BYTES) {
    fr_scale(x, x + PACK_BYTES, terms);
    fr_step(terms, terms, step);
  }
  if (packs == 1) {
    fr_scale(x, second, terms);
    swap_packs(terms, terms);
  }
  store_low_pack(start, terms);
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
  X(g1_forward, 4, 1024, forward(memory, args, 1))                            \
  X(g2_forward, 4, 1024, forward(memory, args, 2))                            \
  X(g1_backward, 4, 1024 + sizeof(Addition[GROUP]), backward(memory, args, 1)) \
  X(g2_backward, 4, 1024 + sizeof(Addition[GROUP]), backward(memory, args, 2)) \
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
