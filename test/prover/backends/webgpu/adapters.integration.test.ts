import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createProver } from '../../../../src/prover/index.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';

const PRODUCTS = new URL('../../../support/gpu-products.js', import.meta.url);

const EXPECTED: Readonly<Record<string, RegExp>> = { lavapipe: /llvmpipe/, swiftshader: /swiftshader/ };

describe('GPU test adapters', () => {
  onEachGpuAdapter('a minimal compute shader squares numbers modulo 2^32', async (run) => {
    const numbers = Uint32Array.from({ length: 1000 }, (_, i) => i * 99_991);
    const { squares } = await run<{ squares: Uint32Array }>(PRODUCTS, numbers);
    assert.deepEqual(
      squares,
      numbers.map((n) => Math.imul(n, n)),
    );
  });

  onEachGpuAdapter(
    'the environment variables of a test adapter select the expected GPU driver',
    async (run, { name }) => {
      const { adapter } = await run<{ adapter: string }>(PRODUCTS, new Uint32Array(1));
      assert.match(adapter.toLowerCase(), EXPECTED[name] ?? /./);
    },
  );
});

describe('webgpu backend selection', () => {
  onEachGpuAdapter('the webgpu backend opens the adapter, and the auto backend does not', async (run) => {
    assert.deepEqual(await run(new URL('./webgpu-prover-body.js', import.meta.url)), {
      provers: [
        { backend: 'webgpu', hasDevice: true },
        { backend: 'wasm', hasDevice: false },
      ],
      warnings: [],
    });
  });

  it('the default prover loads no GPU driver at startup', async () => {
    await using prover = await createProver({ threads: 0 });
    assert.equal(prover.device, undefined);
    const { sharedObjects } = process.report.getReport() as unknown as { sharedObjects: string[] };
    assert.ok(sharedObjects.length > 0);
    assert.deepEqual(
      sharedObjects.filter((path) => /dawn|vulkan/.test(path)),
      [],
    );
  });
});
