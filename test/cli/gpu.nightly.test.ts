/** Runs `zkraft info --gpu-test` on each available GPU adapter. Software adapters take tens of seconds to compile the shaders. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { planSteps } from '../../bench/worker/index.ts';
import { zkraft } from '../support/cli.ts';
import { type GpuAdapter, onEachGpuAdapter } from '../support/gpu-adapters.ts';

describe('zkraft info', () => {
  const checkAdapter = async (adapter: GpuAdapter): Promise<void> => {
    const { code, stderr, json } = await zkraft(['info', '--gpu-test', '--json'], adapter.env);
    assert.equal(code, 0, stderr);
    const { adapters, chosen } = json().gpu as {
      adapters: { name: string }[];
      chosen: { software: boolean; products_per_second: number; because: string };
    };
    assert.ok(adapters.length > 0 && chosen.products_per_second > 10_000);
    if (adapter.name !== 'host') assert.equal(chosen.software, true);
    const { setups } = planSteps(json().backends as Parameters<typeof planSteps>[0], undefined, [1]);
    assert.equal(
      setups.some(({ backend }) => backend === 'webgpu'),
      !chosen.software,
      'bench worker skips a software GPU',
    );
    const part = (adapters[0]?.name ?? '').slice(0, 5).toUpperCase();
    const tested = await zkraft(['info', '--gpu-test', '--zkp-gpu-adapter', part], adapter.env);
    assert.equal(tested.code, 0, tested.stderr);
    assert.match(tested.stdout, /all \d{5} results are correct/);
  };
  onEachGpuAdapter(
    'zkraft info --gpu-test lists an adapter, whose results are correct',
    (_, adapter) => checkAdapter(adapter),
    {
      timeoutMs: 180_000,
    },
  );
});
