import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { randomFillSync } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import type { Socket } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { setTimeout as wait } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { sha256Hex } from '../../../../src/common/index.ts';
import { GpuHost, type GpuHostOptions } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { LaneWriter } from '../../../../src/prover/backends/webgpu/host/payloads.ts';
import { SupervisedProcess } from '../../../../src/prover/backends/webgpu/host/supervised-process.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { scaled } from '../../../support/scale.ts';
import type { FakeCalls } from './fake-gpu-process.ts';

// Most of these tests need no GPU, because the child process simulates the device.
const FILE = new URL('./fake-gpu-process.js', import.meta.url);
const HOUR_MS = 3_600_000;
/**
 * Timeout used by the watchdog tests. The timeout spans several heartbeats of the GPU process, to tolerate a busy
 * machine.
 */
const SILENCE_MS = 4_000;
/** Creates a host whose `nextStart` resolves when the GPU process next reports the start of a call. */
function fakeHost(options: GpuHostOptions = {}): GpuHost<FakeCalls> & { nextStart(): Promise<unknown> } {
  const events = new EventEmitter();
  const onWarning = (line: string): unknown => line.startsWith('GPU process: started') && events.emit('start');
  const defaults = { file: FILE, backoff: { initialMs: 0, capMs: 0 }, graceMs: HOUR_MS, onWarning };
  return Object.assign(new GpuHost<FakeCalls>({ ...defaults, ...options }), { nextStart: () => once(events, 'start') });
}
const settled = (promises: readonly Promise<unknown>[]) => Promise.allSettled(promises);
const codeOf = (end: PromiseSettledResult<unknown>) => (end.status === 'rejected' ? end.reason.code : 'fulfilled');
const randomPayload = (length: number): Uint8Array =>
  randomFillSync(new Uint8Array(new SharedArrayBuffer(length + 3), 3));

describe('GpuHost calls', () => {
  let host: ReturnType<typeof fakeHost>;
  before(async () => {
    host = fakeHost({ queueMax: 2 });
    await host.run('echo', null);
  });
  after(() => host.close());

  it('byte arrays and bigints are unchanged after a round trip to the GPU process', async () => {
    const bytes = Uint8Array.from({ length: 100_000 }, (_, i) => i);
    assert.deepEqual(await host.run('echo', { bytes, count: 3n }), { bytes, count: 3n });
    assert.equal(host.device, 'fake');
  });

  it('a failing or unserializable call rejects without restarting the GPU process', async () => {
    await assert.rejects(host.run('fail', null), { code: 'zkey_invalid', field: 'zkey' });
    await assert.rejects(
      host.run('echo', () => 1),
      { code: 'internal' },
    );
    assert.equal(await host.run('echo', 'still there'), 'still there');
    assert.equal(host.incarnation, 1);
  });

  it('GPU calls run in submission order, and a call submitted to a full queue fails with the code "overloaded"', async () => {
    const ended: string[] = [];
    const calls = ['first', 'second', 'third', 'fourth', 'fifth'].map(async (name) => {
      await host.run('work', { ms: 30 });
      ended.push(name);
    });
    await assert.rejects(host.run('echo', 4), isCodedError('overloaded', /queue is full \(2 calls\)/));
    await Promise.all(calls);
    assert.deepEqual(ended, ['first', 'second', 'third', 'fourth', 'fifth']);
  });

  it('the next call and its payload are sent while a call runs, and a cancelled call does not shift later payloads', async () => {
    const [stop, cancel] = [new AbortController(), new AbortController()];
    const payloads = [3_000_001, 5, 70_000].map(randomPayload);
    const running = settled([host.run('work', { ms: HOUR_MS }, { signal: stop.signal })]);
    const cancelled = settled([host.run('hash', null, { payload: payloads[0], signal: cancel.signal })]);
    await host.nextStart();
    assert.equal(host.waiting, 0);
    const hashes = payloads.slice(1).map((payload) => host.run('hash', null, { payload }));
    cancel.abort();
    stop.abort();
    assert.deepEqual([...(await running), ...(await cancelled)].map(codeOf), ['prover_aborted', 'prover_aborted']);
    assert.deepEqual(
      await Promise.all(hashes),
      payloads.slice(1).map((payload) => sha256Hex(payload)),
    );
    assert.equal(await host.run('hash', null, { payload: payloads[0] }), sha256Hex(payloads[0] as Uint8Array));
  });

  it('queued and running GPU calls can be cancelled without restarting the process', async () => {
    const stop = new AbortController();
    const ends = settled([host.run('work', { ms: HOUR_MS }, { signal: stop.signal })]);
    await host.nextStart();
    await assert.rejects(host.run('echo', 1, { signal: AbortSignal.timeout(20) }), { code: 'prover_aborted' });
    assert.equal(host.waiting, 0);
    await assert.rejects(host.run('echo', 1, { timeoutMs: 20 }), { code: 'prover_timeout' });
    stop.abort();
    assert.deepEqual((await ends).map(codeOf), ['prover_aborted']);
    assert.equal(await host.run('echo', 'next'), 'next');
    assert.equal(host.incarnation, 1, 'the call must stop without a kill');
  });
});

describe('GpuHost payloads and overlapping calls', { timeout: 120_000 }, () => {
  it('payloads of any size arrive unchanged, and their staging buffers are reused and wiped', async () => {
    await using host = fakeHost();
    const payloads = [1, 2, 3, 65_537, 5_000_001, 4, 3_000_000].map(randomPayload);
    for (const payload of payloads) assert.equal(await host.run('hash', null, { payload }), sha256Hex(payload));
    assert.equal(await host.run('hash', null, { payload: new Uint8Array() }), 'none');
    await assert.rejects(host.run('fail', null, { payload: payloads[4] }), { code: 'zkey_invalid' });
    assert.deepEqual(await host.run('staging', null), { sizes: [2 ** 23], isZero: true });
  });

  it('a payload for which the GPU has no memory fails only its own call', async () => {
    await using host = fakeHost();
    const [before, large, after] = [300_001, 9_000_001, 700_001].map(randomPayload) as [
      Uint8Array,
      Uint8Array,
      Uint8Array,
    ];
    const hash = (payload: Uint8Array) => host.run('hash', null, { payload }).catch((error) => error.problem);
    assert.deepEqual(await Promise.all([before, large, after].map(hash)), [
      sha256Hex(before),
      'the GPU is out of memory',
      sha256Hex(after),
    ]);
  });

  onEachGpuAdapter('payloads reach a real device, also after one that it cannot allocate', async (run) => {
    assert.deepEqual(await run(new URL('./payloads-body.js', import.meta.url)), [
      'intact',
      'intact',
      'the GPU is out of memory',
      'intact',
      'intact',
    ]);
  });

  it('later calls run while two wait for their results, which keep their payloads and their order', async () => {
    await using host = fakeHost();
    const payloads = [400_001, 400_002].map(randomPayload);
    const results: unknown[] = [];
    const calls = [...payloads.map((payload) => host.run('overlap', 'ok', { payload })), host.run('resume', null)];
    await Promise.all(calls.map(async (call) => results.push(await call)));
    assert.deepEqual(results, [...payloads.map((payload) => sha256Hex(payload)), 2]);
  });

  it('the wait for a result also runs after a failed operation, and receives an abort', async () => {
    await using host = fakeHost();
    const failing = assert.rejects(host.run('overlap', 'failing operation'), /WebGPU error/);
    assert.equal(await host.run('resume', null), 1);
    await failing;
    const stop = new AbortController();
    const aborted = host.run('overlap', 'ok', { signal: stop.signal, payload: randomPayload(9) });
    await host.nextStart();
    stop.abort();
    await assert.rejects(aborted, { code: 'prover_aborted' });
    assert.deepEqual([(await host.run('staging', null)).isZero, host.incarnation], [true, 1]);
  });

  it('a call that is cancelled during its transfer rejects at once, and its handler never runs', async (t) => {
    await using host = fakeHost();
    await host.run('echo', null);
    // Without the abort message, only the lanes can tell the child, as when the payload overtakes that message.
    const { send } = SupervisedProcess.prototype;
    t.mock.method(
      SupervisedProcess.prototype,
      'send',
      function (this: SupervisedProcess, ...args: Parameters<typeof send>) {
        if (args[0].type !== 'abort') send.apply(this, args);
      },
    );
    const [payload, stop] = [randomPayload(8_000_000), new AbortController()];
    process.kill(host.pid as number, 'SIGSTOP');
    const cancelled = host.run('misbehave', 'exit', { payload, signal: stop.signal });
    await wait(50);
    stop.abort();
    await assert.rejects(cancelled, { code: 'prover_aborted' });
    randomFillSync(payload);
    process.kill(host.pid as number, 'SIGCONT');
    assert.equal(await host.run('hash', null, { payload }), sha256Hex(payload));
    assert.deepEqual([(await host.run('staging', null)).isZero, host.incarnation], [true, 1]);
  });

  it('if the GPU process is killed during a transfer, its replacement receives only later payloads', async () => {
    await using host = fakeHost();
    await host.run('echo', null);
    process.kill(host.pid as number, 'SIGSTOP');
    const ends = settled([1, 2, 3].map(() => host.run('hash', null, { payload: randomPayload(4_000_000) })));
    await wait(50);
    process.kill(host.pid as number, 'SIGKILL');
    assert.deepEqual((await ends).map(codeOf), Array(3).fill('prover_crashed'));
    const payload = randomPayload(1_000_001);
    assert.equal(await host.run('hash', null, { payload }), sha256Hex(payload));
  });

  it('the descriptor of a lane stays open until its pending write has ended', async (t) => {
    const child = spawn('sleep', ['600'], { stdio: ['pipe', 'ignore', 'ignore'] });
    t.after(() => child.kill('SIGKILL'));
    const socket = child.stdin as Socket;
    const events: string[] = [];
    const written = new LaneWriter(socket, 0).write(new Uint8Array(2 ** 24), () => true);
    void written.then(() => events.push('write ended'));
    const closed = once(socket, 'close').then(() => events.push('closed'));
    await wait(50);
    socket.destroy();
    await wait(50);
    child.kill('SIGKILL');
    await Promise.all([written, closed]);
    assert.deepEqual(events, ['write ended', 'closed']);
  });

  it("a terminal's Ctrl-C does not reach the GPU process, which leads a process group of its own", async () => {
    await using host = fakeHost();
    await host.run('echo', 1);
    assert.doesNotThrow(() => process.kill(-(host.pid ?? assert.fail()), 0));
  });

  it('the GPU process receives its settings and sends profiles', async () => {
    const profiles: unknown[] = [];
    const settings = { memoryBytesMax: 5, form: 'wide', cacheDir: '/cache' } as const;
    await using host = fakeHost({ ...settings, onProfile: (shaderMs) => profiles.push(shaderMs) });
    assert.deepEqual(await host.run('options', null), { ...settings, isProfiled: true });
    assert.deepEqual(profiles, [{ ntt: 1.5 }]);
  });
});

describe('GPU process supervision', { concurrency: 3 }, () => {
  it('a GPU process that ignores an abort is killed, and queued calls run on its replacement', async () => {
    await using host = fakeHost({ graceMs: 100 });
    const stop = new AbortController();
    const unresponsive = host.run('misbehave', 'ignore the signal', { signal: stop.signal });
    const queued = host.run('echo', 'served');
    await host.nextStart();
    stop.abort();
    await assert.rejects(unresponsive, { code: 'prover_aborted' });
    assert.equal(await queued, 'served');
    assert.equal(host.incarnation, 2);
  });

  for (const [fault, text] of [
    ['hang', /the GPU \(fake\) completed no work for 4 s; .*--backend wasm$/],
    ['block', /the GPU \(fake\) completed no work for 4 s; .*--backend wasm$/],
    ['crash', /exited with SIGSEGV/],
    ['exit', /exited with code 7/],
    ['lose the GPU', /the GPU was lost: unplugged/],
  ] as const) {
    it(`after the fault "${fault}", pending calls fail with a retryable error and the GPU process is replaced`, async () => {
      await using host = fakeHost({ silenceMsMax: fault === 'hang' || fault === 'block' ? SILENCE_MS : HOUR_MS });
      await host.run('echo', null);
      const [working, waiting] = await settled([host.run('misbehave', fault), host.run('echo', 1)]);
      assert.ok(working?.status === 'rejected' && waiting?.status === 'rejected');
      isCodedError('prover_crashed', text)(working.reason);
      isCodedError('prover_crashed', text)(waiting.reason);
      assert.equal(working.reason.retryable, true);
      assert.equal(await host.run('echo', 'again'), 'again');
      assert.equal(host.incarnation, 2);
    });
  }

  it('the watchdog does not kill a GPU process that is idle, or that sends heartbeats during a long call', async () => {
    await using host = fakeHost({ silenceMsMax: SILENCE_MS });
    assert.equal(await host.run('work', { ms: SILENCE_MS + 500 }), 'worked');
    await wait(SILENCE_MS + 500);
    assert.equal(await host.run('echo', 'idle since'), 'idle since');
    assert.equal(host.incarnation, 1);
  });

  it('GPU driver output is filtered, deduplicated and included in the crash error', async () => {
    const received: string[] = [];
    await using host = fakeHost({ onWarning: (message) => received.push(message) });
    await assert.rejects(host.run('misbehave', 'chatter'), /SIGSEGV \(fake\); last output: "the driver is old"/);
    assert.deepEqual(received, [
      'GPU process: the driver is old',
      `the GPU process died: it exited with SIGSEGV (${host.device}); last output: "the driver is old"; if this repeats, update the GPU driver, or prove on the CPU with --backend wasm`,
    ]);
  });
});

describe('GPU process restart backoff', () => {
  it('the restart delay of the GPU process doubles after consecutive crashes and resets after a successful call', async (t) => {
    let nowMs = 0;
    t.mock.method(performance, 'now', () => nowMs);
    await using host = fakeHost({ backoff: { initialMs: 400, capMs: 100_000 } });
    const crashAndWait = async (delayMs: number): Promise<void> => {
      await assert.rejects(host.run('misbehave', 'exit'), /exited with code 7 .*--backend wasm$/);
      nowMs += delayMs - 1;
      await assert.rejects(host.run('echo', 1), isCodedError('prover_crashed', /retried in 1 s/));
      nowMs += 1;
    };
    await crashAndWait(400);
    assert.match(host.failure ?? '', /exited with code 7/);
    assert.deepEqual([await host.run('echo', 1), host.failure], [1, undefined]);
    await crashAndWait(400);
    await crashAndWait(800);
    assert.equal(host.incarnation, 3);
  });

  it('if there is no GPU, GpuHost rejects without a warning, and does not start a new process for every call', async (t) => {
    t.mock.method(performance, 'now', () => 0);
    const received: string[] = [];
    const onWarning = (line: string): unknown => received.push(line);
    await using host = new GpuHost<FakeCalls>({ file: FILE, adapter: 'none', onWarning });
    await assert.rejects(host.run('echo', 1), isCodedError('backend_unavailable', /^no GPU was found$/));
    await assert.rejects(host.run('echo', 1), isCodedError('backend_unavailable', /retried in 600 s/));
    assert.equal(host.incarnation, 1);
    await using withoutBackoff = fakeHost({ adapter: 'none', onWarning });
    for (const i of [1, 2]) await assert.rejects(withoutBackoff.run('echo', i), { code: 'backend_unavailable' });
    assert.equal(withoutBackoff.incarnation, 2);
    assert.deepEqual(received, []);
  });
});

describe('GpuHost shutdown', () => {
  it('GpuHost.close() rejects pending calls and stops the GPU process', async () => {
    const host = fakeHost();
    const ends = settled([host.run('work', { ms: HOUR_MS }), host.run('echo', 1)]);
    await host.nextStart();
    const { pid } = host;
    await Promise.all([host.close(), host.close()]);
    assert.deepEqual((await ends).map(codeOf), ['shutting_down', 'shutting_down']);
    assert.equal(isAlive(pid), false);
    await assert.rejects(host.run('echo', 1), { code: 'shutting_down' });
  });

  it('GpuHost.close() completes even if the GPU process is hung or still starting', async () => {
    const hanging = fakeHost({ graceMs: 100 });
    hanging.run('misbehave', 'block').catch(() => undefined);
    await hanging.nextStart();
    const { pid } = hanging;
    const starting = fakeHost({ graceMs: 100 });
    const early = starting.run('echo', 1);
    await Promise.all([hanging.close(), starting.close(), assert.rejects(early, { code: 'shutting_down' })]);
    assert.equal(isAlive(pid), false);
  });
});

describe('GPU process lifetime', () => {
  for (const label of ['idle', 'work', 'block']) {
    it(`the GPU process exits when its parent is killed (state: ${label})`, async () => {
      const { parent, pid } = await startParent(label);
      assert.equal(isAlive(pid), true);
      parent.kill('SIGKILL');
      await waitForExit(pid);
    });
  }

  it('a parent can exit while a hung GPU process blocks the write of a payload', { timeout: 120_000 }, async () => {
    const { pid, ended } = await startParent('exit');
    assert.deepEqual(await ended, [0, null]);
    await waitForExit(pid);
  });

  it('an idle GPU process lets its parent process exit, and then exits too', async () => {
    const { parent, pid, ended } = await startParent('leave');
    assert.deepEqual(await ended, [0, null]);
    await waitForExit(pid);
    assert.equal(parent.exitCode, 0);
  });
});

async function startParent(label: string): Promise<{ parent: ChildProcess; pid: number; ended: Promise<unknown[]> }> {
  const file = fileURLToPath(new URL('./gpu-parent.js', import.meta.url));
  const parent = spawn(process.execPath, [file, label], { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(parent, 'exit');
  const [line] = (await once(parent.stdout, 'data')) as [Buffer];
  return { parent, pid: Number(line.toString()), ended };
}

async function waitForExit(pid: number, ms = 120_000): Promise<void> {
  for (const untilMs = performance.now() + ms; isAlive(pid); await wait(50)) {
    assert.ok(performance.now() < untilMs, `process ${pid} is still running after ${ms} ms`);
  }
}

function isAlive(pid: number | undefined): boolean {
  assert.ok(pid !== undefined && pid > 0);
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

const KILLS = scaled(3, 50);

it(`GpuHost recovers each of the ${KILLS} times its process is killed, rejecting only running and queued calls`, async () => {
  await using host = fakeHost();
  for (let kill = 0; kill < KILLS; kill++) {
    assert.deepEqual(await host.run('echo', kill), kill);
    const { pid } = host;
    assert.ok(pid);
    const work = [host.run('work', { ms: HOUR_MS }), ...[1, 2, 3].map((i) => host.run('echo', i))];
    await host.nextStart();
    process.kill(pid, 'SIGKILL');
    for (const end of await Promise.allSettled(work)) {
      assert.ok(end.status === 'rejected' && end.reason.code === 'prover_crashed' && end.reason.retryable);
    }
  }
  assert.equal(await host.run('echo', 'alive'), 'alive');
  assert.equal(host.incarnation, KILLS + 1);
});
