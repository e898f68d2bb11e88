/**
 * Selects the kernel tier for this process. A tier is a variant of the WebAssembly field arithmetic:
 *
 *   fma2   Two f64 lanes. Requires relaxed SIMD (enabled by a run-time flag on Node 20) with a fused multiply-add.
 *   fma4   Four f64 lanes. Sets an experimental process-wide V8 flag, so fma4 is used only on request.
 *   int2   Two integer lanes. Requires only standard SIMD.
 *
 * The selected module has passed the known-answer tests.
 */

import { readFile } from 'node:fs/promises';
import v8 from 'node:v8';
import { messageOf, ZkraftError } from '../../common/index.ts';
import {
  compileKernelModule,
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type KernelTier,
} from './kernels.ts';
import { findFailingKernel, fusesMultiplyAdd, hasRelaxedSimd, requireKnownAnswers } from './known-answers.ts';

export const KERNEL_CHOICES = ['auto', 'fma2', 'fma4', 'int2'] as const;
export type KernelChoice = (typeof KERNEL_CHOICES)[number];

export interface SelectedKernels {
  readonly kernel: KernelModule;
  /** The two-lane module used for verification. This is the same module as `kernel`, unless `kernel` has four lanes. */
  readonly verifying: KernelModule;
  /** Human-readable log of the selection steps. */
  readonly reasons: readonly string[];
}

/** The first V8 major version (Node 24) that can merge these kernels' 128-bit SIMD operations into 256-bit ones. */
const FOUR_LANES_V8_MIN = 13;
/**
 * Number of times that the known-answer tests are repeated for fma4, so that they also test V8's optimized code. With
 * V8 13.6, a miscompiled Fq2 product appeared only in the 14th repetition (see scripts/kernels/field-kernels.ts).
 */
const OPTIMIZING_ROUNDS = 60;

const selections = new Map<KernelChoice, Promise<SelectedKernels>>();

/**
 * Selects and compiles the kernels, and caches the result for each `choice`. Rejects with `config_invalid` for an
 * unknown choice, and with `backend_unavailable` if the tier is unsupported or fails its known-answer tests.
 */
export async function selectKernels(choice: KernelChoice = 'auto'): Promise<SelectedKernels> {
  if (!KERNEL_CHOICES.includes(choice)) {
    const text = `kernel is "${choice}"; it must be one of ${KERNEL_CHOICES.join(', ')}`;
    throw new ZkraftError('config_invalid', text, { field: 'kernel' });
  }
  let selection = selections.get(choice);
  if (selection === undefined) {
    selection = select(choice);
    selections.set(choice, selection);
  }
  return await selection;
}

async function select(choice: KernelChoice): Promise<SelectedKernels> {
  const reasons: string[] = [];
  const log = (reason: string): void => {
    reasons.push(reason);
  };
  const chosen = (kernel: KernelModule, verifying = kernel): SelectedKernels => ({ kernel, verifying, reasons });
  if (choice === 'int2') return chosen(await probeModule('int2', log));
  const relaxed = enableRelaxedSimd(log);
  if (choice === 'fma4') {
    if (!relaxed) throw unavailable(choice, reasons);
    const two = await probeModule('fma2', log);
    return chosen(await probeFourLanes(log, reasons), two);
  }
  if (relaxed) {
    const found = await probeModule('fma2', log).catch((error: unknown) => {
      if (choice === 'fma2') throw error;
      log(`fma2: ${messageOf(error)}`);
      return undefined;
    });
    if (found !== undefined) return chosen(found);
  }
  if (choice === 'fma2') throw unavailable(choice, reasons);
  return chosen(await probeModule('int2', log));
}

const unavailable = (choice: KernelChoice, reasons: readonly string[]): ZkraftError =>
  new ZkraftError('backend_unavailable', `kernel ${choice} cannot run here: ${reasons.join('; ')}; use auto`, {
    field: 'kernel',
  });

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

async function probeFourLanes(log: (reason: string) => void, reasons: readonly string[]): Promise<KernelModule> {
  if (process.arch !== 'x64' || Number(process.versions.v8.split('.')[0]) < FOUR_LANES_V8_MIN) {
    log(`fma4: needs V8 ${FOUR_LANES_V8_MIN} (Node 24) or newer on x64`);
    throw unavailable('fma4', reasons);
  }
  v8.setFlagsFromString('--experimental-wasm-revectorize');
  const four = await probeModule('fma4', log);
  const failingKernel = await findFailureAfterOptimization(four);
  if (failingKernel !== undefined) {
    log(`fma4: ${failingKernel} returns wrong results after V8 optimizes it`);
    throw unavailable('fma4', reasons);
  }
  return four;
}

/**
 * Repeats the known-answer tests and returns the name of the first failing kernel, if any. Pauses between
 * repetitions so that V8 can install optimized code, because only that code uses 256-bit SIMD.
 */
async function findFailureAfterOptimization(kernel: KernelModule): Promise<string | undefined> {
  const kernels = await instantiateKernels(kernel, createKernelMemory());
  for (let round = 0; round < OPTIMIZING_ROUNDS; round++) {
    const failingKernel = findFailingKernel(kernels);
    if (failingKernel !== undefined) return failingKernel;
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  return undefined;
}

/**
 * Compiles `binaries/NAME.wasm`. Set any V8 flags first, because V8 reuses the compiled code when the same bytes are
 * compiled again.
 */
export async function loadKernelModule(name: KernelTier): Promise<KernelModule> {
  return await compileKernelModule(name, await readFile(new URL(`./binaries/${name}.wasm`, import.meta.url)));
}
