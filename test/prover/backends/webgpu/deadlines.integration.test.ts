/** Runs the real GPU process on a stand-in for a driver, with the production limits and a simulated clock in the parent. */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { describe, it, type TestContext } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { runTestProof } from '../../../../src/worker/tasks/test-proof.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import type { DriverFault } from '../../../support/faulty-driver.ts';
import { withDriverFault } from '../../../support/gpu-adapters.ts';

const NOT_COMPILED =
  /the GPU \(stand-in\) did not compile the shader msm-accumulate-g1 within 300 s; .*--backend wasm$/;
const realSetTimeout = setTimeout;
/** Waits for longer than the interval of the GPU process's heartbeats. */
const letHeartbeatArrive = () => new Promise((resolve) => realSetTimeout(resolve, 700));

function useDriver(t: TestContext, fault: DriverFault) {
  const { env } = process;
  process.env = { ...env, ...withDriverFault({ pretend: 'hardware', ...fault }) };
  t.after(() => {
    process.env = env;
  });
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });
  const warnings = new EventEmitter();
  return {
    onWarning: (line: string) => warnings.emit(line),
    // Messages that the process sent before this line arrive in the same turn of the event loop at the latest.
    stuck: once(warnings, 'GPU process: stuck').then(() => nextTurn()),
    pass(seconds: number): void {
      for (let i = 0; i < seconds; i++) t.mock.timers.tick(1_000);
    },
  };
}

describe('deadlines of the GPU process', () => {
  it('a test proof can be cancelled while the GPU does not open', { timeout: 50_000 }, async (t) => {
    useDriver(t, { hang: 'opening' });
    const stop = new AbortController();
    const proving = runTestProof({ backend: 'webgpu' }, stop.signal);
    await letHeartbeatArrive();
    stop.abort(new Error('interrupted'));
    await assert.rejects(proving, /^Error: interrupted$/);
  });

  for (const hang of ['compilation', 'blocking compilation', 'first dispatch'] as const) {
    it(`a ${hang} that never ends fails at the deadline of its shader, and is not tried again`, async (t) => {
      const { onWarning, stuck, pass } = useDriver(t, { hang });
      const host = new GpuHost({ onWarning, form: 'interpreted' });
      t.after(() => t.mock.timers.reset());
      t.after(() => host.close());
      const call = host.run('tune', null);
      await stuck;
      pass(299);
      assert.equal(host.failure, undefined);
      if (hang === 'compilation') await letHeartbeatArrive();
      pass(1);
      assert.ok(host.failure);
      await assert.rejects(call, isCodedError('backend_unavailable', NOT_COMPILED));
      t.mock.method(performance, 'now', () => Number.MAX_SAFE_INTEGER);
      await assert.rejects(host.run('report', null), NOT_COMPILED);
    });
  }

  it('if the compiler crashes, the call continues with the interpreter, and a second crash fails it', async (t) => {
    useDriver(t, { compiler: 'crashes' });
    const warnings: string[] = [];
    await using host = new GpuHost({ onWarning: (line) => warnings.push(line) });
    await assert.rejects(host.run('tune', null), { code: 'prover_crashed' });
    assert.match(`${warnings[0]}`, /^using the form interpreted, because .* compiling the shader msm-accumulate-g1/);
    assert.equal(host.incarnation, 2);
  });

  it('slow compilations are reported as steps, and together may exceed the time limit of their call', async (t) => {
    const { pass } = useDriver(t, {});
    const steps: string[] = [];
    const onStep = (step: string): void => {
      steps.push(step);
      pass(299);
    };
    await using host = new GpuHost({ onStep });
    // The stand-in computes nothing, so every form fails its test.
    await assert.rejects(host.run('tune', null), { code: 'self_check_failed' });
    assert.ok(steps.length > 2 && steps.includes('compiling the shader test-g2'), steps.join());
  });

  for (const [pretend, seconds] of [
    ['hardware', 30],
    ['software', 300],
  ] as const) {
    it(`after its compilation, a dispatch has ${seconds} s on a ${pretend} adapter`, async (t) => {
      const { onWarning, stuck, pass } = useDriver(t, { pretend, hang: 'second dispatch' });
      await using host = new GpuHost({ onWarning });
      const call = host.run('tune', null);
      await stuck;
      pass(300);
      await assert.rejects(call, isCodedError('prover_crashed', new RegExp(`completed no work for ${seconds} s`)));
    });
  }

  it("a worker's test proof waits for a compilation until its deadline, and fails with its message", async (t) => {
    const { onWarning, stuck, pass } = useDriver(t, { hang: 'compilation' });
    const proving = runTestProof({ backend: 'webgpu', gpuForm: 'interpreted', onWarning }, t.signal);
    await stuck;
    pass(300);
    t.mock.timers.reset();
    await assert.rejects(proving, isCodedError('backend_unavailable', NOT_COMPILED));
  });
});
