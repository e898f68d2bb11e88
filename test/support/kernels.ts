/** Test instances of every kernel tier that this machine and the running JavaScript engine support. */
import { readFileSync } from 'node:fs';
import { readInteger, writeInteger } from '../../src/common/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type Kernels,
  type KernelTier,
  RESERVED_BYTES,
} from '../../src/prover/kernels/index.ts';
import { addonPath } from '../../src/prover/node/addon.ts';
import {
  canUseAddon,
  isNativeKernel,
  loadAddon,
  loadKernelModule,
  NATIVE_TIERS,
  type NativeTier,
  type SelectedKernels,
  selectKernels,
  withAddon,
} from '../../src/prover/node/index.ts';

/**
 * Messages that explain which kernel module was selected. `selectKernels` also enables relaxed SIMD on engines that
 * need a flag for it.
 */
const { reasons } = await selectKernels('auto');

/**
 * Whether this engine computes multiply-add with a single rounding, as the fma kernel modules require. If this flag
 * were derived from the selected module, a faulty fma2 module would cause a fallback to int2, and the fma2 tests would
 * be skipped instead of failing.
 */
export const IS_FUSED = reasons.includes('multiply-add: fused');

/** The reason to skip the tests of the native tiers on this machine, or false. */
export const NATIVE_SKIP = !canUseAddon() && 'they need linux-x64, a CPU with AVX2 and FMA, and a C compiler';

/**
 * Returns whether Linux reports AVX-512. The addon has its own check, but if the tests relied on that, a bug in it
 * would skip them instead of failing them.
 */
function hasAvx512(): boolean {
  const flags = readFileSync('/proc/cpuinfo', 'latin1').split(/\s/);
  return ['avx512f', 'avx512dq', 'avx512vl'].every((flag) => flags.includes(flag));
}

/** The reason to skip the tests of the `avx512` tier on this machine, or false. */
export const AVX512_SKIP = NATIVE_SKIP || (!hasAvx512() && 'they need a CPU with AVX-512 F, DQ and VL');

/** The reason to skip the tests of each native tier, or false. */
export const TIER_SKIPS: Readonly<Record<NativeTier, string | false>> = { avx512: AVX512_SKIP, avx2: NATIVE_SKIP };

/** The native tiers that can run on this machine. The first is the one that `native` selects. */
export const NATIVE_TIER_NAMES = NATIVE_TIERS.filter((tier) => !TIER_SKIPS[tier]);

/** The kernel modules that this engine can run. */
export const KERNEL_NAMES: readonly KernelTier[] = IS_FUSED ? ['fma2', 'int2'] : ['int2'];

export type TierName = SelectedKernels['tier'];

/** The tiers with which this machine can prove. */
export const TIER_NAMES: readonly TierName[] = [...KERNEL_NAMES, ...NATIVE_TIER_NAMES];

/** Loads a tier without its known-answer tests, so that a faulty kernel fails the test that uses it. */
export async function loadTier(tier: TierName): Promise<SelectedKernels> {
  if (isNativeKernel(tier)) return { ...(await loadTier('fma2')), tier, addon: { path: addonPath(), tier } };
  return { tier, kernel: await loadKernelModule(tier), reasons: [] };
}

/** Instantiates a tier with a new memory of at least `bytes` bytes. */
export async function testKernels(name: TierName, bytes: number): Promise<Kernels> {
  const { kernel, addon } = await loadTier(name);
  const kernels = await instantiateKernels(kernel, createKernelMemory(Math.ceil(bytes / 65_536)));
  return addon === undefined ? kernels : withAddon(kernels, loadAddon(addon.path, addon.tier).addon);
}

export async function allKernels(names: readonly TierName[] = KERNEL_NAMES): Promise<readonly Kernels[]> {
  return await Promise.all(names.map(async (name) => await testKernels(name, 1 << 20)));
}

/**
 * A bump allocator that grows the kernel memory and fills each allocation with garbage to expose uninitialized reads.
 */
export class TestMemory {
  #next = RESERVED_BYTES;
  readonly #kernels: Kernels;

  constructor(kernels: Kernels) {
    this.#kernels = kernels;
  }

  allocate(bytes: number): number {
    const at = this.#next;
    this.#next = Math.ceil((at + bytes) / 64) * 64;
    const { memory } = this.#kernels;
    const missing = this.#next + 65_536 - memory.buffer.byteLength;
    if (missing > 0) memory.grow(Math.ceil(missing / 65_536));
    new Uint8Array(memory.buffer, at, bytes).fill(0xa5);
    return at;
  }

  put(values: readonly bigint[], at = this.allocate(32 * values.length)): number {
    const view = new DataView(this.#kernels.memory.buffer);
    values.forEach((value, i) => {
      writeInteger(view, at + 32 * i, value);
    });
    return at;
  }

  words(at: number, count: number): bigint[] {
    const view = new DataView(this.#kernels.memory.buffer);
    return Array.from({ length: count }, (_, i) => readInteger(view, at + 32 * i));
  }
}

/** The first address after the kernel constants. */
export const FREE_AT = 65_536;

/** Instantiates the default kernel module with `pages` 64 KiB pages of new memory. */
export async function laneKernels(pages: number): Promise<Kernels> {
  const { kernel } = await selectKernels('auto');
  return instantiateKernels(kernel, createKernelMemory(pages));
}
