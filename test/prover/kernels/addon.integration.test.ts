/** Tests what only native code can get wrong. The tests of the MSM, the NTT and the proofs run on every tier. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createProverOn, startThreads } from '../../../src/prover/create-prover.ts';
import { circuitFromFiles, createProver } from '../../../src/prover/index.ts';
import { type Kernels, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { addonPath, loadAddon, NATIVE_TIERS, type NativeTier } from '../../../src/prover/node/addon.ts';
import { selectNative } from '../../../src/prover/node/kernel-tiers.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { AVX512_SKIP, NATIVE_SKIP, NATIVE_TIER_NAMES, TIER_SKIPS, testKernels } from '../../support/kernels.ts';
import { scaled } from '../../support/scale.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { writeWtns } from '../../support/wtns.ts';
import { buildChanged, buildWithProbes, fuzzAddon, leavingValues } from './addon-probes.ts';

const HOSTILE_CALLS = 1_000_000;
const SOURCE = readFileSync(new URL('../../../kernels/native/addon.c', import.meta.url), 'utf8');

function hostileCalls(addon: string, tier: NativeTier, calls: number) {
  const script = fileURLToPath(new URL('../scripts/hostile-calls.js', import.meta.url));
  // The shell turns off core dumps, which would contain gigabytes of reserved pages.
  const args = ['-c', 'ulimit -c 0 && exec "$@"', 'sh', process.execPath, script, addon, tier, `${calls}`];
  return spawnSync('sh', args, { encoding: 'utf8', timeout: 600_000 });
}

/** Changes to addon.c, each of which removes or weakens one check. */
const WEAKENINGS: readonly (readonly [string, string, string])[] = [
  ...[...SOURCE.matchAll(/^ +(RANGE\((\w+), ([^,]+), .*;)$/gm)].map((match) => {
    // The text up to the check makes it unique.
    const [from, line] = [SOURCE.slice(0, match.index), match[0]];
    const title = `the check in line ${from.split('\n').length}, ${match[1]?.slice(0, -1)},`;
    return [title, from + line, `${from}char *${match[2]} = memory.base + ${match[3]};`] as const;
  }),
  ['the end of a list when prefetching', ' || GROUP * (uint64_t)(i + 1) > batch->additions', ''],
  ['the end of a list in an incomplete step', 'index < batch->additions ?', 'true ?'],
  ['the end of the packs in an incomplete call', ' && k < count ?', ' ?'],
  ['the end of the tiles when transposing', ' && k < tiles;', ';'],
  ['the check of the last byte', 'at + bytes <= memory.bytes', 'at + bytes <= memory.bytes + 1'],
  ['the single reading of a reference', 'lane] = point;', 'lane] = memory.base + (list[GROUP * i] << 4);'],
];

let wasm: Kernels;
/** The path of an addon with the exports of addon-probes.c. */
let probed: string;
/** The path of an addon that adds the points that it should subtract. */
let wrong: string;
before(async () => {
  if (NATIVE_SKIP) return;
  wasm = await testKernels('fma2', 1 << 20);
  probed = buildWithProbes();
  wrong = buildChanged(['if (!is_signed) continue;', 'continue;']);
});

describe('the selection of a native tier', { skip: NATIVE_SKIP }, () => {
  it('a prover that requests native reports the widest tier of this machine', async () => {
    await using prover = await createProver({ kernel: 'native', threads: 1 });
    assert.equal(prover.kernel, AVX512_SKIP ? 'avx2' : 'avx512');
  });

  it('avx512 needs F, DQ and VL, and an operating system that saves its registers', { skip: AVX512_SKIP }, () => {
    const runs =
      (tier: NativeTier, ...hidden: number[]) =>
      () =>
        loadAddon(probed, tier).addon.require_without?.(new Uint8Array(1), ...hidden);
    assert.doesNotThrow(runs('avx512', 0, 0));
    const features = [16, 17, 31].map((bit) => [2 ** bit, 0]);
    const registers = [5, 6, 7].map((bit) => [0, 2 ** bit]);
    for (const hidden of [...features, ...registers]) {
      assert.throws(runs('avx512', ...hidden), RangeError);
      assert.doesNotThrow(runs('avx2', ...hidden));
    }
  });

  it('native fails with the reason if a kernel is wrong or the file is damaged', async () => {
    const error = { code: 'backend_unavailable', field: 'kernel' };
    const message = new RegExp(`${NATIVE_TIER_NAMES[0]} code returned a wrong result for g1_accumulate`);
    await assert.rejects(selectNative(wrong, 'native'), { ...error, message });
    // Only the last blocks of a stage use this kernel.
    const wrongStage = buildChanged(['dif_##form##_per_lane))', 'dit_##form##_per_lane))']);
    await assert.rejects(selectNative(wrongStage, 'native'), { ...error, message: /fr_ntt_dif_stage_loose/ });
    const [damaged, bytes] = [join(temporaryDirectory('damaged-addon'), 'native.node'), readFileSync(addonPath())];
    for (const contents of [Buffer.alloc(4096), bytes.subarray(0, 10), bytes.subarray(0, bytes.length >> 1)]) {
      writeFileSync(damaged, contents);
      await assert.rejects(selectNative(damaged, 'native'), {
        ...error,
        message: /the addon failed to load: .*native\.node/,
      });
    }
  });
});

for (const tier of NATIVE_TIERS) {
  describe(`the addon's ${tier} tier`, { skip: TIER_SKIPS[tier] }, () => {
    it('every generated field kernel matches BigInt in every lane when the limbs have extreme values', () => {
      const { checked, failures } = fuzzAddon(loadAddon(probed, tier).addon, wasm, 2000, 1);
      assert.deepEqual(failures.slice(0, 5), []);
      assert.equal(Object.keys(checked).length, 8);
    });

    it('hostile addresses and lengths touch nothing outside the memory, even while another thread changes them', () => {
      const calls = scaled(HOSTILE_CALLS / 10, HOSTILE_CALLS);
      const { status, signal, stdout, stderr } = hostileCalls(addonPath(), tier, calls);
      assert.deepEqual([status, signal], [0, null], stderr);
      const functions = JSON.parse(stdout) as { name: string; completed: number; refused: number }[];
      for (const { name, completed, refused } of functions)
        assert.ok(Math.min(completed, refused) > calls / functions.length / 20, `${name}: ${completed}, ${refused}`);
    });

    for (const [title, text, replacement] of scaled(WEAKENINGS.slice(-2, -1), WEAKENINGS)) {
      it(`without ${title} the hostile calls hit a guard page`, () => {
        // One mutant faults only if it loses a race with the other thread, which can take millions of calls on a busy
        // machine. The higher limit costs nothing otherwise, because the first fault ends the process.
        assert.equal(hostileCalls(buildChanged([text, replacement]), tier, 30 * HOSTILE_CALLS).signal, 'SIGSEGV');
      });
    }

    it('no function leaves values on the stack, or in the vector and mask registers', () => {
      assert.deepEqual(leavingValues(probed, tier, wasm), { stack: [], registers: [] });
    });

    it('the kernels work on a memory that has grown, up to its last byte at 4 GiB', async () => {
      const { memory, exports, packBytes, element } = await testKernels(tier, 1 << 20);
      exports.fr_mul_n(RESERVED_BYTES, element('fr_one'), element('fr_one'), 1);
      memory.grow(65_536 - 16);
      const last = 2 ** 32 - packBytes;
      exports.fr_mul_n(last, element('fr_one'), element('fr_one'), 1);
      exports.fr_write(RESERVED_BYTES, 32, last);
      assert.deepEqual([...new BigUint64Array(memory.buffer, RESERVED_BYTES, 8)], [1n, 0n, 0n, 0n, 1n, 0n, 0n, 0n]);
      assert.throws(() => exports.fr_mul_n(last, last, last, 2), RangeError);
    });

    it('the threads compute with the addon, and WebAssembly rejects the proof if the addon is wrong', async () => {
      const chain = chainCircuit(10);
      const circuit = await circuitFromFiles({ zkey: (await cachedSetup(chain.r1cs)).zkey });
      const prove = async (path: string) => {
        const start: typeof startThreads = (threads, queueMax, getData) =>
          startThreads(threads, queueMax, async () => {
            const { kernels } = await getData();
            return { kernels: kernels && { ...kernels, addon: { path, tier } } };
          });
        await using prover = await createProverOn(start, { kernel: tier, threads: 1 });
        return await prover.proveWitness(circuit, writeWtns(chain.witness(3n, 5n)));
      };
      assert.equal((await prove(addonPath())).publicSignals[1], '5');
      // If the caller supplies the witness, a failed self-check is attributed to it.
      await assert.rejects(prove(wrong), { code: 'wtns_invalid' });
    });
  });
}
