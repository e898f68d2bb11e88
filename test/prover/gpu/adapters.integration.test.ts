import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createProver } from '../../../src/prover/index.ts';
import { onEachGpuAdapter, type RunOnAdapter } from '../../support/gpu-adapters.ts';

const PRODUCTS = new URL('../../support/gpu-products.js', import.meta.url);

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

interface BackendReport {
  readonly gpu: string;
  readonly backend: string;
  readonly received: readonly string[];
  readonly rejection: unknown;
}

describe('webgpu backend selection', () => {
  const checkBackends = async (run: RunOnAdapter): Promise<void> => {
    const { gpu, received, rejection, ...rest } = await run<BackendReport>(
      new URL('./webgpu-prover-body.js', import.meta.url),
    );
    assert.match(gpu, /./);
    assert.deepEqual(rest, { backend: 'wasm' });
    // The `auto` backend does not use a software adapter, and warns once that the adapter is slower than wasm.
    if (!gpu.endsWith('software')) return;
    assert.equal(rejection, 'backend_unavailable');
    assert.equal(received.length, 1, received.join('\n'));
    assert.match(received[0] as string, /software adapter .* is slower than the wasm backend/);
  };
  onEachGpuAdapter(
    'the webgpu backend opens the adapter, but the auto backend rejects it if it is a software adapter',
    checkBackends,
  );

  it('the default prover loads no GPU driver at startup', async () => {
    await using prover = await createProver({ threads: 0 });
    assert.equal(prover.gpu, undefined);
    const { sharedObjects } = process.report.getReport() as unknown as { sharedObjects: string[] };
    assert.ok(sharedObjects.length > 0);
    assert.deepEqual(
      sharedObjects.filter((path) => /dawn|vulkan/.test(path)),
      [],
    );
  });
});
