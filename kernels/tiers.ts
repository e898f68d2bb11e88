/** Generator options for each module in src/prover/kernels/binaries. */
import { generateModule, type ModuleOptions } from './module.ts';

export const MODULES: Readonly<Record<string, ModuleOptions>> = {
  fma2: { arithmetic: 'fma', isOrdered: true },
  // The fallback for engines without relaxed SIMD and processors without fused multiply-add. A fixed instruction
  // order does not make this module faster.
  int2: { arithmetic: 'int' },
};

export function generate(name: string): Uint8Array {
  const options = MODULES[name];
  if (options === undefined)
    throw new Error(`unknown kernel module ${name}; expected one of ${Object.keys(MODULES).join(', ')}`);
  return generateModule(options).binary;
}
