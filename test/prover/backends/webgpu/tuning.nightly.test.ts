import assert from 'node:assert/strict';
import { describe } from 'node:test';
import type { Tuning } from '../../../../src/prover/backends/webgpu/groth16/tuning.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import type { Start } from './tuning-body.ts';

describe('the choice of a form', () => {
  onEachGpuAdapter(
    'a card that fails with wide limbs uses integers, remembers that for its driver, and is tested at every start',
    async (run) => {
      const starts: Start[] = [{ driver: '1' }, { driver: '1' }, { driver: '2' }, { driver: '1', isBroken: true }];
      const [first, again, updated, broken] = await run<{ tuning: Tuning; warnings: string[] }[]>(
        new URL('./tuning-body.js', import.meta.url),
        { cacheDir: temporaryDirectory('gpu-tuning'), starts },
      );
      assert.equal(first?.tuning.form, 'interpreted');
      assert.match(`${first?.warnings}`, /instead of narrow: .*cannot compile/);
      assert.match(`${first?.warnings}`, /instead of wide: .*incorrect results in field arithmetic/);
      assert.deepEqual(again, { tuning: first?.tuning, warnings: [] });
      assert.equal(updated?.warnings.length, 2);
      assert.equal(broken?.tuning, 'self_check_failed');
    },
    { tooSlow: ['swiftshader'] },
  );
});
