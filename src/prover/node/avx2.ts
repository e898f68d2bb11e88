/**
 * The `avx2` tier: a Node-API addon that replaces the busiest kernels of an `fma2` instance with four-lane versions. It
 * works on the instance's memory. scripts/kernels/avx2 has its sources, and docs/design/kernels.md explains the design.
 */
import { existsSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import type { KernelExports, Kernels } from '../kernels/core.ts';

/** A function of the addon. It throws a RangeError if it would access anything outside `memory`. */
type Native = (memory: Uint8Array, ...args: number[]) => void;

/** The exports of the addon by name. */
export type Addon = Readonly<Record<string, Native>>;

const IS_SUPPORTED_PLATFORM = process.platform === 'linux' && process.arch === 'x64';

export const addonPath = (): string => fileURLToPath(new URL('../kernels/binaries/avx2.node', import.meta.url));

/** Returns whether the platform, the CPU and the installation have what the tier needs. Loads no native code. */
export function canUseAvx2(): boolean {
  try {
    if (!IS_SUPPORTED_PLATFORM || !existsSync(addonPath())) return false;
    const flags = /^flags\s*:(.*)/m.exec(readFileSync('/proc/cpuinfo', 'latin1'))?.[1]?.split(' ') ?? [];
    return flags.includes('avx2') && flags.includes('fma');
  } catch {
    return false;
  }
}

export const avx2Unavailable = (reason: string, remedy = 'use auto'): ZkraftError =>
  new ZkraftError('backend_unavailable', `kernel avx2 cannot run here: ${reason}`, { field: 'kernel', remedy });

/** Loads the addon on this thread. Throws `backend_unavailable` if the platform, the file or the CPU is unsuitable. */
export function loadAddon(path: string): Addon {
  if (!IS_SUPPORTED_PLATFORM)
    throw avx2Unavailable(`it needs linux-x64, and this is ${process.platform}-${process.arch}`);
  if (!existsSync(path)) {
    throw avx2Unavailable(
      `the addon ${path} is missing`,
      'use auto, or in a clone install a C compiler and run `npm run build`',
    );
  }
  const module = { exports: {} as Addon & { missing?: string } };
  try {
    process.dlopen(module, path);
  } catch (error) {
    throw avx2Unavailable(`the addon failed to load: ${messageOf(error)}`);
  }
  if (module.exports.missing !== undefined) throw avx2Unavailable(`the CPU does not support ${module.exports.missing}`);
  return module.exports;
}

/** Returns the `fma2` instance `kernels` with the addon's kernels in place of their WebAssembly versions. */
export function withAddon(kernels: Kernels, addon: Addon): Kernels {
  const { memory, exports: wasm, packBytes } = kernels;
  let view = new Uint8Array(memory.buffer);
  const bytes = (): Uint8Array => {
    const { buffer } = memory;
    if (view.buffer !== buffer) view = new Uint8Array(buffer);
    return view;
  };
  const exports: Record<string, unknown> = { ...wasm };
  for (const [name, native] of Object.entries(addon)) {
    const fallback = wasm[name as keyof KernelExports] as ((...args: number[]) => void) | undefined;
    if (fallback === undefined) continue;
    // The addon takes two packs at a time. Odd counts occur only in tiny domains and at the ends of a thread's share.
    const [isStage, isThird] = [/_stage_/.test(name), /_sum_|_cross/.test(name)];
    exports[name] = (a: number, b: number, c: number, d: number): void =>
      (isStage ? c * d : isThird ? c : d) % 2 === 0 ? native(bytes(), a, b, c, d) : fallback(a, b, c, d);
  }
  for (const group of ['g1', 'g2']) {
    const [forward, backward] = [addon[`${group}_forward`], addon[`${group}_backward`]] as [Native, Native];
    exports[`${group}_accumulate`] = (targets: number, operands: number, n: number, work: number): number => {
      forward(bytes(), targets, operands, n, work);
      if (wasm.fq_inverse_all(work, work, work + packBytes) !== 0) return 1;
      backward(bytes(), targets, operands, n, work);
      return 0;
    };
  }
  return { ...kernels, exports: exports as unknown as KernelExports };
}
