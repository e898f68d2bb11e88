/** Builds changed copies of the native addon for tests. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildAddon } from '../../../kernels/native/build.ts';
import { type Kernels, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { type Addon, addonPath, loadAddon, type NativeTier, withAddon } from '../../../src/prover/node/addon.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { type FuzzReport, fuzzKernels } from './harness.ts';

const directory = temporaryDirectory('addon');

type Change = readonly [text: string, replacement: string];

/** Builds the addon after replacing the first occurrence of each text in its C source, and returns its path. */
export function buildChanged(...changes: readonly Change[]): string {
  const path = join(mkdtempSync(join(directory, 'addon-')), 'native.node');
  buildAddon(path, (source) =>
    changes.reduce((changed, [text, replacement]) => {
      assert.ok(changed.includes(text), `addon.c does not contain ${text}`);
      return changed.replace(text, () => replacement);
    }, source),
  );
  return path;
}

/** Like `buildChanged`, but also adds the test functions of addon-probes.c to the addon. */
export function buildWithProbes(...changes: readonly Change[]): string {
  const probes = readFileSync(new URL('addon-probes.c', import.meta.url), 'utf8').replace(/\\\n$/, '');
  return buildChanged(
    ['#define EXPORTS(X)', probes],
    ['  bool inside =', '  fill_registers();\n  bool inside ='],
    ['  if (!inside)', '  SAVE_REGISTERS();\n  if (!inside)'],
    ['  const unsigned avx_', '  extended &= ~hidden_features;\n  saved &= ~hidden_registers;\n  const unsigned avx_'],
    ...changes,
  );
}

/** The names in field-cases.ts of the formulas that the addon's kernels compute, in the order of addon-probes.c. */
const KERNELS = ['fq_mul', 'fq_mulsub', 'fq_sqrsub2', 'fq_mulsubsub', 'fq2_mulsub', 'fq2_sqrsub2', 'fq2_mulsubsub'];

/** Like `fuzzKernels`, for the generated kernels of `addon`. `wasm` is an `fma2` instance. */
export function fuzzAddon(addon: Addon, wasm: Kernels, cases: number, seed: number): FuzzReport {
  const bytes = new Uint8Array(wasm.memory.buffer);
  const probes = KERNELS.map((name, i) => {
    // Successive calls use each pair of lanes in turn.
    let calls = 0;
    return [name, (z: number) => addon.probe?.(bytes, i, z, calls++)];
  });
  const { fr_mul_n } = withAddon(wasm, addon).exports;
  const { packBytes } = wasm;
  const [xs, ys] = [bytes.length - 8 * packBytes, bytes.length - 4 * packBytes];
  let products = 0;
  const fr_mul = (z: number, x: number, y: number): void => {
    const offset = (products++ % 4) * packBytes;
    bytes.copyWithin(xs + offset, x, x + packBytes);
    bytes.copyWithin(ys + offset, y, y + packBytes);
    fr_mul_n(xs, xs, ys, 4);
    bytes.copyWithin(z, xs + offset, xs + offset + packBytes);
  };
  const exports = { ...Object.fromEntries(probes), fr_mul };
  return fuzzKernels({ ...wasm, exports }, cases, seed, (name) => name in exports);
}

/**
 * Calls every function of a tier on nonzero values. Returns the names of those that leave values on the stack, and of
 * those that leave any in the vector or mask registers. `path` is a result of `buildWithProbes`.
 */
export function leavingValues(path: string, tier: NativeTier, wasm: Kernels): Record<'stack' | 'registers', string[]> {
  const { addon } = loadAddon(path, tier);
  const { buffer } = wasm.memory;
  const [bytes, words] = [new Uint8Array(buffer), new Uint32Array(buffer)];
  const at = (i: number): number => RESERVED_BYTES + 8192 * i;
  const [count, list, x, y, w] = [at(0), at(1), at(2), at(4), at(6)];
  for (let i = 0; i < 64; i++) words[list / 4 + i] = x / 16 + 10 * i;
  const leaving = { stack: [] as string[], registers: [] as string[] };
  for (const name of Object.keys(loadAddon(addonPath(), tier).addon)) {
    const limbs = new Float64Array(buffer, x, 8192);
    for (let i = 0; i < limbs.length; i++) limbs[i] = 2 ** 46 + i ** 3;
    const args = name.startsWith('g')
      ? [list, list + 128, 32, w]
      : /_sum_|_cross|_stage_/.test(name)
        ? [x, y, 5, 5]
        : [x, y, w, 5];
    addon.scan?.(bytes, count);
    addon[name]?.(bytes, ...args);
    addon.scan?.(bytes, count);
    if (words[count / 4] !== 0) leaving.stack.push(name);
    if (words[count / 4 + 1] !== 0) leaving.registers.push(name);
  }
  return leaving;
}
