/**
 * The native tiers: a Node-API addon that replaces the busiest kernels of an `fma2` instance with versions that have four
 * lanes (`avx2`) or eight (`avx512`). It works on the instance's memory. kernels/native has its sources, and
 * docs/design/kernels.md explains the design.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import {
  findFailingKernel,
  type KernelExports,
  type Kernels,
  RESERVED_BYTES,
  TWIDDLE_BYTES,
} from '../kernels/index.ts';

/** The tiers of the addon, the widest first. */
export const NATIVE_TIERS = ['avx512', 'avx2'] as const;
export type NativeTier = (typeof NATIVE_TIERS)[number];

/** A tier of the addon, or `native` for the widest one that the CPU and the operating system support. */
export type NativeChoice = NativeTier | 'native';

export const isNativeKernel = (name: string | undefined): name is NativeChoice =>
  name === 'native' || NATIVE_TIERS.some((tier) => tier === name);

/** A function of the addon. It throws a RangeError if it would access anything outside `memory`. */
type Native = (memory: Uint8Array, ...args: number[]) => void;

/** The functions of one tier of the addon, by name. */
export type Addon = Readonly<Record<string, Native>>;

const IS_SUPPORTED_PLATFORM = process.platform === 'linux' && process.arch === 'x64';

/** Returns the addon's path. It is not written as a relative URL, which bundlers resolve although the file may be absent. */
export const addonPath = (): string => join(fileURLToPath(import.meta.url), '../../kernels/binaries/native.node');

/** Returns whether the platform, the CPU and the installation have what `native` needs. Loads no native code. */
export function canUseAddon(): boolean {
  try {
    if (!IS_SUPPORTED_PLATFORM || !existsSync(addonPath())) return false;
    const flags = /^flags\s*:(.*)/m.exec(readFileSync('/proc/cpuinfo', 'latin1'))?.[1]?.split(' ') ?? [];
    return flags.includes('avx2') && flags.includes('fma');
  } catch {
    return false;
  }
}

export const nativeUnavailable = (choice: NativeChoice, reason: string, remedy = 'use auto'): ZkraftError =>
  new ZkraftError('backend_unavailable', `kernel ${choice} cannot run here: ${reason}`, { field: 'kernel', remedy });

/** For each tier, its functions or the name of a feature that it needs and the CPU lacks. */
type AddonExports = Readonly<Record<NativeTier, Addon | string>>;

const loaded = new Map<string, AddonExports>();

/**
 * Returns the tier that `choice` selects, and its functions. Loads the addon at `path` once on this thread. Throws
 * `backend_unavailable` if the platform, the file or the CPU is unsuitable.
 */
export function loadAddon(path: string, choice: NativeChoice): { readonly tier: NativeTier; readonly addon: Addon } {
  const exports = loaded.get(path) ?? openAddon(path, choice);
  loaded.set(path, exports);
  const widest = NATIVE_TIERS.find((tier) => typeof exports[tier] !== 'string');
  const tier = choice === 'native' ? (widest ?? 'avx2') : choice;
  const addon = exports[tier];
  if (typeof addon !== 'string') return { tier, addon };
  const remedy = widest === undefined ? 'use auto' : `use native, which selects ${widest} here`;
  throw nativeUnavailable(choice, `the CPU does not support ${addon}`, remedy);
}

function openAddon(path: string, choice: NativeChoice): AddonExports {
  if (!IS_SUPPORTED_PLATFORM)
    throw nativeUnavailable(choice, `it needs linux-x64, and this is ${process.platform}-${process.arch}`);
  if (!existsSync(path)) {
    throw nativeUnavailable(
      choice,
      `the addon ${path} is missing`,
      'use auto, or install a C compiler and run `npm run build` in a clone, or `npm pack` for a new tarball',
    );
  }
  const module = { exports: {} as AddonExports };
  try {
    // The dynamic linker maps a truncated file, and the process then dies of SIGBUS. An ELF file ends with its section
    // headers, and its own header has their offset, size and number.
    const file = readFileSync(path);
    if (file.length < 64 || file.length < file.readUInt32LE(40) + file.readUInt16LE(58) * file.readUInt16LE(60))
      throw new Error(`${path} is incomplete`);
    process.dlopen(module, path);
  } catch (error) {
    throw nativeUnavailable(
      choice,
      `the addon failed to load: ${messageOf(error)}`,
      'use auto, or install zkraft again',
    );
  }
  return module.exports;
}

/** Returns the `fma2` instance `kernels` with the addon's kernels in place of their WebAssembly versions. */
export function withAddon(kernels: Kernels, addon: Addon): Kernels {
  const { memory, exports: wasm, packBytes } = kernels;
  let { buffer } = memory;
  let view = new Uint8Array(buffer);
  /** Returns a view of the whole memory, which any thread may have grown. */
  const bytes = (): Uint8Array => {
    const current = memory.buffer;
    if (current !== buffer) {
      buffer = current;
      view = new Uint8Array(current);
    }
    return view;
  };
  const exports: Record<string, unknown> = { ...wasm };
  for (const [name, native] of Object.entries(addon)) {
    if (name in wasm) exports[name] = (a: number, b: number, c: number, d: number) => native(bytes(), a, b, c, d);
  }
  for (const group of ['g1', 'g2']) {
    const forward = addon[`${group}_forward`] as Native;
    const backward = addon[`${group}_backward`] as Native;
    exports[`${group}_accumulate`] = (targets: number, operands: number, n: number, work: number): number => {
      forward(bytes(), targets, operands, n, work);
      if (wasm.fq_inverse_all(work, work, work + packBytes) !== 0) return 1;
      backward(bytes(), targets, operands, n, work);
      return 0;
    };
  }
  return { ...kernels, exports: exports as unknown as KernelExports };
}

/**
 * Returns the name of a kernel of `native` that gives a wrong result, if any. `wasm` is the same instance without the
 * addon, and its memory must not be in use. The known-answer tests have few point additions and no NTT, so every kernel
 * of the addon is also compared with its WebAssembly version.
 */
export function findFailingNativeKernel(native: Kernels, wasm: Kernels): string | undefined {
  const { memory, packBytes, cellBytes, exports: reference } = wasm;
  const pack = (i: number): number => RESERVED_BYTES + i * packBytes;
  // This many additions fill two steps of the widest tier and a part of a third.
  const n = 34;
  // This many packs, tiles or blocks fill one step and a part of a second.
  const count = 7;
  const x = pack(0);
  const y = pack(2 * n);
  const fromOne = pack(4 * n);
  const w = fromOne + TWIDDLE_BYTES;
  const targets = pack(4 * n + 40);
  const operands = pack(4 * n + 42);
  const result = pack(4 * n + 44);
  const work = pack(4 * n + 46);
  // Any small limbs form field elements and twiddle factors. The addition formulas do not need points on a curve.
  const limbs = Float64Array.from({ length: (targets - x) / 8 }, (_, i) =>
    Number(BigInt.asIntN(48, 0x9e37_79b9n ** 2n * BigInt(i + 1) ** 5n)),
  );
  // A DIF stage requires its first twiddle factor to be 1. Row i of that factor is 2^(51 * (i + 1)). In the first four
  // rows this is a 1 in limb i + 1, and in the last it is the Montgomery form of 1.
  const one = new Float64Array(memory.buffer, wasm.element('fr_one'), packBytes / 8).filter((_, i) => i % 2 === 0);
  limbs.set([0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, ...one], (fromOne - x) / 8);
  const words = new Int32Array(memory.buffer);
  for (let i = 0; i < n; i++) {
    words[targets / 4 + i] = pack(2 * i) / 16;
    words[operands / 4 + i] = (pack(2 * (n + i)) / 16) | (i << 31);
  }
  const resultOf = ({ exports }: Kernels, name: keyof KernelExports, args: readonly number[]): string => {
    new Float64Array(memory.buffer, x).set(limbs);
    (exports[name] as (...args: number[]) => void)(...args);
    // The tiers can represent a result differently, so compare the canonical values.
    const canonical = (write: KernelExports['fq_write'], at: number): string => {
      write(result, 32, at);
      return words.subarray(result / 4, result / 4 + 16).join();
    };
    if (name.startsWith('fr'))
      return Array.from({ length: 2 * n + 3 }, (_, i) => canonical(reference.fr_write, pack(i))).join();
    return Array.from({ length: 2 * n }, (_, i) => {
      reference.fq_gather(work, targets + 8 * (i >> 2), (i % 4) * cellBytes);
      return canonical(reference.fq_write, work);
    }).join();
  };
  const calls: (readonly [keyof KernelExports, ...number[]])[] = [
    ['g1_accumulate', targets, operands, n, work],
    ['g2_accumulate', targets, operands, n, work],
    ['fr_mul_n', x, x, y, count],
    ['fr_ntt_scale_row', x, y, w, count],
    ['fr_ntt_dif_cross', x, w, count, work],
    ['fr_ntt_dit_cross', x, w, count, work],
    ...(['loose', 'tight'] as const).flatMap((form): typeof calls => [
      [`fr_ntt_sum_row_${form}`, x, y, count],
      [`fr_ntt_dif_row_${form}`, x, y, w, count],
      [`fr_ntt_dit_row_${form}`, x, y, w, count],
      [`fr_ntt_dif_stage_${form}`, x, fromOne, 5, count],
      [`fr_ntt_dit_stage_${form}`, x, w, 5, count],
    ]),
  ];
  const failing = calls.find(([name, ...args]) => resultOf(native, name, args) !== resultOf(wasm, name, args));
  return failing?.[0] ?? findFailingKernel(native);
}
