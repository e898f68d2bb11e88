/**
 * Runs in the child process of an `onEachGpuAdapter` test. Starts the backend several times on an adapter that it takes for
 * a card. Its driver rounds floats too coarsely for wide limbs, and cannot compile straight-line narrow formulas.
 */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { shaderCalls } from '../../../../src/prover/backends/webgpu/groth16/calls.ts';

export interface Start {
  readonly driver: string;
  /** Whether the driver also miscompiles narrow limbs. */
  readonly isBroken?: boolean;
}

export default async ({ cacheDir, starts }: { cacheDir: string; starts: readonly Start[] }) => {
  const outcomes = [];
  for (const { driver, isBroken } of starts) {
    const gpu = await openDawn();
    Object.assign(gpu.report, { software: false, description: driver });
    const compile = gpu.kernel.bind(gpu);
    gpu.kernel = (shader) => {
      let source = shader.source.replaceAll('c = i32(hi10);', 'c = i32(hi10) & -256i;');
      if (source.includes('0x1fffu') && source.includes('if (next <=')) source += 'invalid';
      if (isBroken) source = source.replaceAll('c >>= 13u;', 'c >>= 14u;');
      return compile({ ...shader, source });
    };
    const warnings: string[] = [];
    process.stderr.write = (line: string) => warnings.push(line) > 0;
    const context = { gpu, payload: undefined, signal: new AbortController().signal };
    const tuning = await shaderCalls({ cacheDir })
      .tune(null, context)
      .catch(({ code }) => code);
    outcomes.push({ tuning, warnings });
  }
  return outcomes;
};
