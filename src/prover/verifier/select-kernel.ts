/** Selects and compiles a kernel module for unshared memory. The verifier and the browser prover use it. */
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import {
  compileKernelModule,
  fusesMultiplyAdd,
  hasRelaxedSimd,
  type KernelModule,
  withoutSharing,
} from '../kernels/core.ts';
import type { VerifierKernel, VerifierTier } from './types.ts';

/**
 * Returns the fastest module that `choice` allows and that passes `test`, which runs the known-answer tests, with a log
 * of the selection. `get` returns the bytes of a module. Rejects with `backend_unavailable`.
 */
export async function selectKernel(
  choice: VerifierKernel,
  get: (tier: VerifierTier) => Promise<Uint8Array>,
  test: (module: KernelModule) => Promise<void>,
): Promise<{ readonly module: KernelModule; readonly reasons: string[] }> {
  const reasons: string[] = [];
  for (const tier of tiersFor(choice, reasons)) {
    try {
      const module = await compileKernel(tier, await get(tier));
      await test(module);
      reasons.push(`${tier}: known-answer tests passed`);
      return { module, reasons };
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      // Fall back to the integer kernel, `int2`, only if the choice is `auto`. If `int2` fails, no other kernel is
      // left.
      if (choice !== 'auto' || tier === 'int2') throw error;
      reasons.push(`${tier}: ${error.message}`);
    }
  }
  throw new ZkraftError('backend_unavailable', `kernel ${choice} cannot run here: ${reasons.join('; ')}`, {
    field: 'kernel',
    remedy: 'use auto',
  });
}

/**
 * Returns the kernel variants to try, fastest first. If `fma2` is allowed by `choice` but cannot run here, appends the
 * cause to `reasons`.
 */
function tiersFor(choice: VerifierKernel, reasons: string[]): VerifierTier[] {
  if (choice === 'int2') return ['int2'];
  const last: VerifierTier[] = choice === 'auto' ? ['int2'] : [];
  if (!hasRelaxedSimd()) {
    reasons.push('relaxed SIMD: not supported by this JavaScript engine');
    return last;
  }
  if (!fusesMultiplyAdd()) {
    reasons.push('multiply-add: not fused on this processor');
    return last;
  }
  return ['fma2', ...last];
}

async function compileKernel(tier: VerifierTier, bytes: Uint8Array): Promise<KernelModule> {
  try {
    return await compileKernelModule(tier, withoutSharing(bytes));
  } catch (thrown) {
    if (thrown instanceof ZkraftError) throw thrown;
    throw new ZkraftError('backend_unavailable', `failed to compile kernel module ${tier}: ${messageOf(thrown)}`, {
      field: 'kernel',
      cause: thrown,
      remedy: "use a browser with WebAssembly SIMD, and allow 'wasm-unsafe-eval' in the content security policy",
    });
  }
}
