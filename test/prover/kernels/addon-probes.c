/* Additional exports for testing the addon. addon-probes.ts inserts this file into addon.c. */

/*
 * Calls one generated kernel on the slots of KernelHarness, which start at address args[1]. Each of their packs becomes
 * pack args[2] of a group, whose other packs are zero. args[0] is an index into KERNELS in addon-probes.ts.
 */
INLINE bool run_kernel(Memory memory, const uint64_t *args) {
  RANGE(slots, args[1], 10 * PACK_BYTES);
  Group q[5][2];
  __m128d *packs = (__m128d *)slots;
  int width = GROUP / 2, chosen = args[2] % width;
  for (int i = 0; i < 10 * LIMBS * width; i++)
    ((volatile __m128d *)q)[i] = i % width == chosen ? packs[i / width] : _mm_setzero_pd();
  if (args[0] == 0) fq_mul(q[0], q[1], q[2]);
  if (args[0] == 1) fq_mulsub(q[0], q[1], q[2], q[3]);
  if (args[0] == 2) g1_abscissa(q[0], q[1], q[2], q[3]);
  if (args[0] == 3) g1_ordinate(q[0], q[1], q[2], q[3], q[4]);
  if (args[0] == 4) g2_slope0(q[0][0], q[1], q[2], q[3]), g2_slope1(q[0][1], q[1], q[2], q[3]);
  if (args[0] == 5) g2_abscissa0(q[0][0], q[1], q[2], q[3]), g2_abscissa1(q[0][1], q[1], q[2], q[3]);
  if (args[0] == 6) g2_ordinate0(q[0][0], q[1], q[2], q[3], q[4]), g2_ordinate1(q[0][1], q[1], q[2], q[3], q[4]);
  for (int i = 0; i < 2 * LIMBS; i++) packs[i] = ((__m128d *)q)[width * i + chosen];
  return true;
}

/* Sets every bit of the tier's registers. `call` runs this before a function. */
LOOP void fill_registers(void) {
#if LANES == 4
  __asm__ volatile(".irp n, 0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15; vpcmpeqd %ymm0, %ymm0, %ymm\\n; .endr");
#else
  __asm__ volatile(".irp n, 0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31;"
                   "vpternlogd $255, %zmm0, %zmm0, %zmm\\n; .endr");
  __asm__ volatile(".irp n, 0,1,2,3,4,5,6,7; kxnorw %k0, %k0, %k\\n; .endr");
#endif
}

/* The tier's registers at the end of the last call, in the format of XSAVE. */
static unsigned char registers[4096] __attribute__((aligned(64)));
#define SAVE_REGISTERS() __asm__ volatile("xsave %0" : "+m"(registers) : "a"(LANES == 4 ? 0x06 : 0xe6), "d"(0))

/*
 * Counts the words in 64 KiB of unused stack that look like limbs or their products (floats from 2^33 to 2^112), and
 * zeroes them. Also counts the nonzero bytes in `registers`. Writes both counts to address args[0].
 */
INLINE bool find_remains(Memory memory, const uint64_t *args) {
  RANGE(at, args[0], 2 * sizeof(uint32_t));
  uint32_t *counts = (uint32_t *)at;
  volatile uint64_t *stack = __builtin_alloca(65536);
  counts[0] = counts[1] = 0;
  for (int i = 0; i < 65536 / 8; i++) {
    unsigned exponent = stack[i] >> 56 & 0x7f;
    counts[0] += exponent >= 0x42 && exponent <= 0x46;
    stack[i] = 0;
  }
  // XMM0 to XMM15 are at bytes 160 to 415. All other parts of the registers follow the header, which ends at byte 576.
  for (int i = 160; i < sizeof registers; i++) counts[1] += (i < 416 || i >= 576) && registers[i] != 0;
  return true;
}

/* Bits that `missing_feature` does not see: in EBX of CPUID leaf 7, and in XCR0. */
static unsigned hidden_features, hidden_registers;
static const char *missing_feature(void);

/* Fails if the tier cannot run without the bits args[0] and args[1]. */
INLINE bool runs_without(const uint64_t *args) {
  hidden_features = args[0];
  hidden_registers = args[1];
  bool runs = missing_feature() == NULL;
  hidden_features = hidden_registers = 0;
  return runs;
}

#define EXPORTS(X)                             \
  X(probe, 3, 0, run_kernel(memory, args))     \
  X(scan, 1, 0, find_remains(memory, args))    \
  X(require_without, 2, 0, runs_without(args)) \
