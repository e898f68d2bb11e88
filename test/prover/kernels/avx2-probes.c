/* Additional exports for testing the addon. avx2-probes.ts inserts this file into addon.c. */

/*
 * Calls one generated kernel on the slots of KernelHarness, which start at address args[1]. Each of their packs becomes
 * pack args[2] of an octet, whose other three packs are zero. args[0] is an index into KERNELS in avx2-probes.ts.
 */
INLINE bool run_kernel(Memory memory, const uint64_t *args) {
  RANGE(slots, args[1], 10 * PACK_BYTES);
  __m128d q[5][2][LIMBS][4], *packs = (__m128d *)slots;
  for (int i = 0; i < 10 * LIMBS * 4; i++) ((volatile __m128d *)q)[i] = i % 4 == args[2] ? packs[i / 4] : _mm_setzero_pd();
  if (args[0] == 0) fq_mul(q[0], q[1], q[2]);
  if (args[0] == 1) fq_mulsub(q[0], q[1], q[2], q[3]);
  if (args[0] == 2) g1_abscissa(q[0], q[1], q[2], q[3]);
  if (args[0] == 3) g1_ordinate(q[0], q[1], q[2], q[3], q[4]);
  if (args[0] == 4) g2_slope0(q[0][0], q[1], q[2], q[3]), g2_slope1(q[0][1], q[1], q[2], q[3]);
  if (args[0] == 5) g2_abscissa0(q[0][0], q[1], q[2], q[3]), g2_abscissa1(q[0][1], q[1], q[2], q[3]);
  if (args[0] == 6) g2_ordinate0(q[0][0], q[1], q[2], q[3], q[4]), g2_ordinate1(q[0][1], q[1], q[2], q[3], q[4]);
  for (int i = 0; i < 2 * LIMBS; i++) packs[i] = ((__m128d *)q)[4 * i + args[2]];
  return true;
}

/*
 * Counts the words in 64 KiB of unused stack that look like limbs or their products (floats from 2^33 to 2^112), and
 * zeroes them. Writes the count to address args[0].
 */
INLINE bool scan_stack(Memory memory, const uint64_t *args) {
  RANGE(count, args[0], sizeof(uint32_t));
  volatile uint64_t *stack = __builtin_alloca(65536);
  *(uint32_t *)count = 0;
  for (int i = 0; i < 65536 / 8; i++) {
    unsigned exponent = stack[i] >> 56 & 0x7f;
    *(uint32_t *)count += exponent >= 0x42 && exponent <= 0x46;
    stack[i] = 0;
  }
  return true;
}

#define EXPORTS(X) X(probe, 3, 0, run_kernel(memory, args)) X(scan, 1, 0, scan_stack(memory, args)) \
