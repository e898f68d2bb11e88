/** Builds changed copies of the `avx2` addon for tests. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildAddon } from '../../../kernels/avx2/build.ts';
import { type Kernels, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { type Addon, addonPath, loadAddon, withAddon } from '../../../src/prover/node/avx2.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { type FuzzReport, fuzzKernels } from './harness.ts';

const directory = temporaryDirectory('avx2');

type Change = readonly [text: string, replacement: string];

/** Builds the addon after replacing the first occurrence of each text in its C source, and returns its path. */
export function buildChanged(...changes: readonly Change[]): string {
  const path = join(mkdtempSync(join(directory, 'addon-')), 'avx2.node');
  buildAddon(path, (source) =>
    changes.reduce((changed, [text, replacement]) => {
      assert.ok(changed.includes(text), `addon.c does not contain ${text}`);
      return changed.replace(text, () => replacement);
    }, source),
  );
  return path;
}

/** Loads a copy of the addon that has the exports of avx2-probes.c, and the further `changes`. */
export function loadWithProbes(...changes: readonly Change[]): Addon {
  const probes = readFileSync(new URL('avx2-probes.c', import.meta.url), 'utf8').replace(/\\\n$/, '');
  return loadAddon(buildChanged(['#define EXPORTS(X)', probes], ...changes));
}

/** The names in field-cases.ts of the formulas that the addon's kernels compute, in the order of avx2-probes.c. */
const KERNELS = ['fq_mul', 'fq_mulsub', 'fq_sqrsub2', 'fq_mulsubsub', 'fq2_mulsub', 'fq2_sqrsub2', 'fq2_mulsubsub'];

/** Like `fuzzKernels`, for the generated kernels of `addon`. `wasm` is an `fma2` instance. */
export function fuzzAddon(addon: Addon, wasm: Kernels, cases: number, seed: number): FuzzReport {
  const bytes = new Uint8Array(wasm.memory.buffer);
  const probes = KERNELS.map((name, i) => {
    // Successive calls use each pair of lanes in turn.
    let calls = 0;
    return [name, (z: number) => addon.probe?.(bytes, i, z, calls++ % 4)];
  });
  const { fr_mul_n } = withAddon(wasm, addon).exports;
  const exports = { ...Object.fromEntries(probes), fr_mul: (z: number, x: number, y: number) => fr_mul_n(z, x, y, 1) };
  return fuzzKernels({ ...wasm, exports }, cases, seed, (name) => name in exports);
}

/** Calls every function of `addon` on nonzero values, and returns the names of those that leave some on the stack. */
export function leavingValues(addon: Addon, wasm: Kernels): string[] {
  const { buffer } = wasm.memory;
  const [bytes, words] = [new Uint8Array(buffer), new Uint32Array(buffer)];
  const at = (i: number): number => RESERVED_BYTES + 8192 * i;
  const [count, list, x, y, w] = [at(0), at(1), at(2), at(4), at(6)];
  for (let i = 0; i < 64; i++) words[list / 4 + i] = x / 16 + 10 * i;
  return Object.keys(loadAddon(addonPath())).filter((name) => {
    const limbs = new Float64Array(buffer, x, 8192);
    for (let i = 0; i < limbs.length; i++) limbs[i] = 2 ** 46 + i ** 3;
    const args = name.startsWith('g')
      ? [list, list + 128, 32, w]
      : /_sum_|_cross|_stage_/.test(name)
        ? [x, y, 3, 3]
        : [x, y, w, 3];
    addon.scan?.(bytes, count);
    addon[name]?.(bytes, ...args);
    addon.scan?.(bytes, count);
    return words[count / 4] !== 0;
  });
}
