/** Runs `zkraft gpu` on each available GPU adapter. Software adapters take tens of seconds to compile the shaders. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { zkraft } from '../support/cli.ts';
import { type GpuAdapter, onEachGpuAdapter } from '../support/gpu-adapters.ts';

describe('zkraft gpu', () => {
  const checkAdapter = async (adapter: GpuAdapter): Promise<void> => {
    const { code, stderr, json } = await zkraft(['gpu', 'info', '--json'], adapter.env);
    assert.equal(code, 0, stderr);
    const { adapters, chosen } = json() as {
      adapters: { name: string }[];
      chosen: { software: boolean; products_per_second: number; because: string };
    };
    assert.ok(adapters.length > 0 && chosen.products_per_second > 10_000);
    if (adapter.name !== 'host') assert.equal(chosen.software, true);
    const part = (adapters[0]?.name ?? '').slice(0, 5).toUpperCase();
    const tested = await zkraft(['gpu', 'test', '--zkp-gpu-adapter', part], adapter.env);
    assert.equal(tested.code, 0, tested.stderr);
    assert.match(tested.stdout, /all \d{4} results are correct/);
  };
  onEachGpuAdapter(
    'zkraft gpu info lists an adapter, and zkraft gpu test passes on that adapter',
    (_, adapter) => checkAdapter(adapter),
    {
      timeoutMs: 180_000,
    },
  );
});
