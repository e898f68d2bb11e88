import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { describe, it } from 'node:test';
import { callCli, zkraft } from '../support/cli.ts';
import { withDriverFault } from '../support/gpu-adapters.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const UNKNOWN_ADAPTER = ['--zkp-gpu-adapter', 'missing-gpu'];

describe('zkraft info', () => {
  it('zkraft info creates nothing in the working directory', async () => {
    const cwd = temporaryDirectory('info');
    const { code, json } = await callCli(['info', '--json', ...UNKNOWN_ADAPTER], {}, cwd);
    assert.deepEqual([code, json().circuits, readdirSync(cwd)], [0, [], []]);
  });

  it('zkraft info --gpu-test reports backend_unavailable and exits with code 4 if the requested GPU does not exist', async () => {
    const text = await callCli(['info', '--gpu-test', ...UNKNOWN_ADAPTER]);
    assert.equal(text.code, 4, text.stderr);
    assert.equal(text.stdout, '');
    // A machine without any GPU reports "no GPU is usable" instead of saying that no GPU has the requested name.
    assert.match(text.stderr, /no GPU (is usable: |has "missing-gpu" in its name; ).*\[backend_unavailable\]/);
    const { code, json } = await callCli(['info', '--gpu-test', '--json', ...UNKNOWN_ADAPTER]);
    assert.equal(code, 4);
    assert.equal((json().error as { code: string }).code, 'backend_unavailable');
  });

  for (const compiler of ['rejects', 'crashes'] as const) {
    it(`zkraft info --gpu-test names the adapter, the shader and a remedy once if the compiler ${compiler}`, async () => {
      const { code, stderr } = await zkraft(['info', '--gpu-test'], withDriverFault({ pretend: 'hardware', compiler }));
      assert.notEqual(code, 0);
      assert.equal(stderr.match(/stand-in.* the shader msm-accumulate-g1.*update .* driver/g)?.length, 1, stderr);
    });
  }

  it('zkraft info succeeds and reports webgpu as unavailable if the GPU does not exist', async () => {
    const { code, json } = await callCli(['info', '--json', ...UNKNOWN_ADAPTER]);
    assert.equal(code, 0);
    const backends = json().backends as { name: string; available: boolean; detail: string }[];
    const webgpu = backends.find(({ name }) => name === 'webgpu');
    assert.equal(webgpu?.available, false);
    assert.match(webgpu?.detail ?? '', /no GPU has "missing-gpu" in its name/);
  });
});
