/** Runs `zkraft info --gpu-test` on each available GPU adapter. Software adapters take tens of seconds to compile the shaders. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { describe } from 'node:test';
import { planSetups } from '../../bench/worker/index.ts';
import { start, zkraft } from '../support/cli.ts';
import { type GpuAdapter, onEachGpuAdapter, withDriverFault } from '../support/gpu-adapters.ts';
import { until } from '../support/polling.ts';

/** Faults that leave the tests of field arithmetic correct, and the results that each makes incorrect. */
const FAULTS = {
  'the addition of equal points': {
    miscompile: { within: 'const SUBTRACT', from: 'marked = marked ||', to: 'marked = false &&' },
    expected: /the MSM in G1: equal points/,
  },
  'the sum of buckets in G2': {
    miscompile: { within: 'struct Coordinate', from: 'doublings = list.doublings;', to: '' },
    expected: /the MSM in G2: .*opposite buckets/,
  },
  'the NTT': {
    miscompile: { within: 'firstStep', from: 'step < numbers.endStep', to: 'step + 1u < numbers.endStep' },
    expected: /the NTT: \d+ of 512 values on a coset, \d+ of 512 values of a derivative/,
  },
};

describe('zkraft info', () => {
  const checkAdapter = async (adapter: GpuAdapter): Promise<void> => {
    const { code, stderr, json } = await zkraft(['info', '--gpu-test', '--json'], adapter.env);
    assert.equal(code, 0, stderr);
    const { adapters, chosen } = json().gpu as {
      adapters: { name: string }[];
      chosen: { software: boolean; form: string; because: string };
    };
    assert.ok(adapters.length > 0);
    if (adapter.name !== 'host') assert.deepEqual([chosen.software, chosen.form], [true, 'interpreted']);
    const script = `import { describeBackends } from '${new URL('../../src/prover/internal.js', import.meta.url)}';
      process.stdout.write(JSON.stringify(await describeBackends()));`;
    const env = { ...process.env, ...adapter.env };
    const described = execFileSync(process.execPath, ['--input-type=module', '-e', script], { env, encoding: 'utf8' });
    const { setups } = planSetups(JSON.parse(described), {}, 1, []);
    assert.equal(
      setups.some(({ backend }) => backend === 'webgpu'),
      !chosen.software,
      'bench worker skips a software GPU',
    );
    const part = (adapters[0]?.name ?? '').slice(0, 5).toUpperCase();
    const tested = await zkraft(['info', '--gpu-test', '--zkp-gpu-adapter', part], adapter.env);
    assert.equal(tested.code, 0, tested.stderr);
    assert.match(tested.stdout, /all \d{4,} results are correct/);
  };
  onEachGpuAdapter(
    'zkraft info --gpu-test lists an adapter, whose results are correct',
    (_, adapter) => checkAdapter(adapter),
    {
      timeoutMs: 600_000,
    },
  );

  for (const [name, { miscompile, expected }] of Object.entries(FAULTS)) {
    onEachGpuAdapter(
      `zkraft info --gpu-test fails if a shader has a fault in ${name}`,
      async (_, { env }) => {
        const { code, stderr } = await zkraft(['info', '--gpu-test'], { ...env, ...withDriverFault({ miscompile }) });
        assert.equal(code, 1, stderr);
        assert.match(stderr, expected);
        assert.match(stderr, /; update its driver .*--backend wasm \[self_check_failed\]/);
      },
      { tooSlow: ['swiftshader'] },
    );
  }

  onEachGpuAdapter(
    'zkraft info --gpu-test names the shader that it compiles, and can be interrupted',
    async (_, { env }) => {
      const command = start(['info', '--gpu-test'], { ...env, ...withDriverFault({ hang: 'blocking compilation' }) });
      await until(() => command.stderr.includes('stuck'), 'the compilation to block');
      assert.equal(await command.stop('SIGINT'), 130);
      await command.closed;
      assert.match(command.stderr, /^compiling the shader test-fr$.*\[prover_aborted\]/ms);
    },
  );
});
