import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { createProver } from '../../../../src/prover/index.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import type { Result } from './device-body.ts';

const PRODUCTS = new URL('../../../support/gpu-products.js', import.meta.url);
const KNOWN_ANSWERS = new URL('./known-answers-body.js', import.meta.url);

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

describe('the device', () => {
  onEachGpuAdapter('an invalid buffer does not prevent a wipe, and a waiting thread sleeps', async (run) => {
    const { wiped, pollsPerMs } = await run<Result>(new URL('./device-body.js', import.meta.url));
    assert.deepEqual([...wiped], [0, 0, 0, 0]);
    // A loaded machine only lowers this rate. A thread that never sleeps polls dozens of times in a millisecond.
    assert.ok(pollsPerMs < 6, `${pollsPerMs} polls per ms`);
  });

  onEachGpuAdapter('wide limbs give the known answers, also for extreme operands', async (run) => {
    assert.ok((await run<number>(KNOWN_ANSWERS, { form: 'wide', isBrief: true })) > 10_000);
  });

  onEachGpuAdapter(
    'the interpreter gives the known answers of MSMs and NTTs',
    async (run) => assert.ok((await run<number>(KNOWN_ANSWERS, { form: 'interpreted', isBrief: false })) > 5_000),
    { tooSlow: ['swiftshader'] },
  );

  const flag = '--no-experimental-require-module';
  it('Dawn loads where Node cannot require an ES module', async (t) => {
    const original = process.env;
    // A Node that lacks the flag also lacks the feature.
    const NODE_OPTIONS = process.allowedNodeEnvironmentFlags.has(flag) ? flag : '';
    process.env = { ...original, NODE_OPTIONS };
    t.after(() => {
      process.env = original;
    });
    await using host = new GpuHost({ dawn: ['backend=null'] });
    assert.match((await host.run('report', null)).device, /null/i);
  });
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
