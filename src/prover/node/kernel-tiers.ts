/**
 * Selects the kernel tier for this process. A tier is a variant of the field arithmetic:
 *
 *   fma2   Two f64 lanes. Requires relaxed SIMD (enabled by a run-time flag on Node 20) with a fused multiply-add.
 *   int2   Two integer lanes. Requires only standard SIMD.
 *
 * These two are WebAssembly modules. The native tiers run only on request, and only in a prover's threads:
 *
 *   avx2   `fma2`, with its busiest kernels replaced by a native addon with four lanes (see addon.ts).
 *   avx512 The same with eight lanes.
 *
 * The choice `native` selects the widest of these that can run. The selected tier has passed the known-answer tests.
 */

import { readFile } from 'node:fs/promises';
import v8 from 'node:v8';
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import {
  compileKernelModule,
  createKernelMemory,
  fusesMultiplyAdd,
  hasRelaxedSimd,
  instantiateKernels,
  type KernelModule,
  type KernelTier,
  requireKnownAnswers,
} from '../kernels/core.ts';
import {
  addonPath,
  findFailingNativeKernel,
  isNativeKernel,
  loadAddon,
  type NativeChoice,
  type NativeTier,
  nativeUnavailable,
  withAddon,
} from './addon.ts';

const KERNEL_CHOICES = ['auto', 'native', 'avx512', 'avx2', 'fma2', 'int2'] as const;
export type KernelChoice = (typeof KERNEL_CHOICES)[number];

export interface SelectedKernels {
  readonly tier: KernelTier | NativeTier;
  /** The WebAssembly module. A native tier uses `fma2` for the kernels that the addon does not replace. */
  readonly kernel: KernelModule;
  /** What the proving threads load in a native tier. */
  readonly addon?: { readonly path: string; readonly tier: NativeTier };
  /** Human-readable log of the selection steps. */
  readonly reasons: readonly string[];
}

const selections = new Map<KernelChoice, Promise<SelectedKernels>>();

/**
 * Selects and compiles a WebAssembly module, for any work other than proving. Treats a native choice as `auto`, and
 * never loads the addon. Rejects as `selectProvingKernels` does.
 */
export const selectKernels = (choice: KernelChoice = 'auto'): Promise<SelectedKernels> =>
  selectOnce(isNativeKernel(choice) ? 'auto' : choice, select);

/**
 * Selects the tier of a prover, and caches the result for each `choice`. Rejects with `config_invalid` for an unknown
 * choice, and with `backend_unavailable` if the tier is unsupported or fails its known-answer tests.
 */
export const selectProvingKernels = (choice: KernelChoice = 'auto'): Promise<SelectedKernels> =>
  isNativeKernel(choice) ? selectOnce(choice, () => selectNative(addonPath(), choice)) : selectKernels(choice);

/** Validates `choice` and caches its selection. `make` is an argument so that the verifier's bundle omits the addon's loader. */
async function selectOnce(choice: KernelChoice, make: typeof select): Promise<SelectedKernels> {
  if (!KERNEL_CHOICES.includes(choice)) {
    const text = `kernel is "${choice}"; it must be one of ${KERNEL_CHOICES.join(', ')}`;
    throw new ZkraftError('config_invalid', text, { field: 'kernel' });
  }
  let selection = selections.get(choice);
  if (selection === undefined) {
    selection = make(choice);
    selections.set(choice, selection);
  }
  return await selection;
}

/** Selects a tier of the addon at `path`. */
export async function selectNative(path: string, choice: NativeChoice): Promise<SelectedKernels> {
  const { tier, addon } = loadAddon(path, choice);
  const { kernel, reasons } = await selectKernels();
  if (kernel.name !== 'fma2') throw nativeUnavailable(choice, `it needs fma2: ${reasons.join('; ')}`);
  const wasm = await instantiateKernels(kernel, createKernelMemory());
  const failing = findFailingNativeKernel(withAddon(wasm, addon), wasm);
  if (failing !== undefined)
    throw nativeUnavailable(choice, `the addon's ${tier} code returned a wrong result for ${failing}`);
  return { tier, kernel, addon: { path, tier }, reasons: [...reasons, `${tier}: known-answer tests passed`] };
}

async function select(choice: KernelChoice): Promise<SelectedKernels> {
  const reasons: string[] = [];
  const log = (reason: string): void => {
    reasons.push(reason);
  };
  const chosen = (kernel: KernelModule): SelectedKernels => ({ tier: kernel.name, kernel, reasons });
  if (choice === 'int2') return chosen(await probeModule('int2', log));
  if (enableRelaxedSimd(log)) {
    const found = await probeModule('fma2', log).catch((error: unknown) => {
      if (choice === 'fma2') throw error;
      log(`fma2: ${messageOf(error)}`);
      return undefined;
    });
    if (found !== undefined) return chosen(found);
  }
  if (choice === 'fma2') {
    throw new ZkraftError('backend_unavailable', `kernel fma2 cannot run here: ${reasons.join('; ')}`, {
      field: 'kernel',
      remedy: 'use auto',
    });
  }
  return chosen(await probeModule('int2', log));
}

function enableRelaxedSimd(log: (reason: string) => void): boolean {
  if (!hasRelaxedSimd()) {
    // Set the flag only if relaxed SIMD is not already available, because newer V8 versions warn about the flag.
    v8.setFlagsFromString('--experimental-wasm-relaxed-simd');
    if (!hasRelaxedSimd()) {
      log('relaxed SIMD: not supported by this JavaScript engine');
      return false;
    }
    log('relaxed SIMD: enabled with a V8 flag');
  } else {
    log('relaxed SIMD: supported');
  }
  const fused = fusesMultiplyAdd();
  log(fused ? 'multiply-add: fused' : 'multiply-add: not fused on this processor');
  return fused;
}

async function probeModule(name: KernelTier, log: (reason: string) => void): Promise<KernelModule> {
  const kernel = await loadKernelModule(name);
  requireKnownAnswers(await instantiateKernels(kernel, createKernelMemory()));
  log(`${name}: known-answer tests passed`);
  return kernel;
}

/**
 * Compiles `kernels/binaries/NAME.wasm`. Set any V8 flags first, because V8 reuses the compiled code when the same bytes are
 * compiled again.
 */
export async function loadKernelModule(name: KernelTier): Promise<KernelModule> {
  return await compileKernelModule(name, await readFile(new URL(`../kernels/binaries/${name}.wasm`, import.meta.url)));
}
