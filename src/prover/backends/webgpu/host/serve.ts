/**
 * Serves the calls that the GPU process receives.
 *
 * During a call, the process sends periodic heartbeats, each only after the GPU has completed the work submitted so far.
 * A timer alone would not reveal a hung dispatch, because the event loop stays responsive. A shader compilation can
 * stop the heartbeats, so the process reports when each one begins and ends.
 *
 * After a fatal error the process kills itself with SIGKILL, because a normal exit would wait for the GPU.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { ZkraftError } from '../../../../common/core/index.ts';
import { packError } from '../../../threads/stacks.ts';
import type { Gpu } from '../device/index.ts';
import { StagingPool } from '../device/staging.ts';
import { receivePayload, wipeInBackground } from './payloads.ts';
import type {
  CallHandler,
  CallHandlers,
  CallShape,
  CallShapes,
  FromGpuProcess,
  Payload,
  ToGpuProcess,
} from './protocol.ts';

const HEARTBEAT_INTERVAL_MS = 500;

type CallMessage = Extract<ToGpuProcess, { readonly type: 'call' }>;
/**
 * `CallHandlers` without the call-specific types. Calls arrive untyped over IPC; their types are checked where the parent
 * calls `GpuHost.run`.
 */
type Handlers = Readonly<Record<string, CallHandler<CallShape> | undefined>>;

/** Opens the GPU and serves calls until the parent sends `close` or exits. */
export async function serveGpuCalls<Calls extends CallShapes<Calls>>(
  handlers: CallHandlers<Calls>,
  open: () => Promise<Gpu>,
): Promise<void> {
  exitWithParent();
  // Keep the IPC channel referenced. Otherwise the event loop could become empty and the process could exit while the
  // GPU is being opened.
  process.channel?.ref();
  let gpu: Gpu;
  try {
    gpu = await open();
  } catch (thrown) {
    await send({ type: 'broken', error: packError(thrown) });
    killSelf();
    return;
  }
  gpu.onCompiling = (shader) => send({ type: 'compiling', shader });
  gpu.onProfile = (shaderMs) => {
    const { user, system } = process.cpuUsage();
    void send({ type: 'profile', shaderMs, cpuMs: (user + system) / 1_000 });
  };
  let closing = false;
  gpu.lost.then(async (reason) => {
    if (closing) return;
    await send({ type: 'broken', error: new ZkraftError('prover_crashed', `the GPU was lost: ${reason}`).toJSON() });
    killSelf();
  });

  const calls = new CallPipeline(gpu, handlers as unknown as Handlers);
  process.on('message', async (message: ToGpuProcess) => {
    if (message.type === 'call') void calls.serve(message);
    else if (message.type === 'abort') calls.abort(message.id);
    else {
      closing = true;
      await calls.close();
      await gpu.close();
      process.exit(0);
    }
  });
  await send({ type: 'ready', report: gpu.report });
}

/** Returns a function that runs its arguments one at a time, in order. */
function inTurn(): <T>(work: () => Promise<T>) => Promise<T> {
  let last: Promise<unknown> = Promise.resolve();
  return (work) => {
    const result = last.then(work);
    last = result.catch(() => undefined);
    return result;
  };
}

/** Takes calls through three stages, each of which holds one call at a time: receiving, submitting and responding. */
class CallPipeline {
  readonly #gpu: Gpu;
  readonly #handlers: Handlers;
  readonly #pool: StagingPool;
  readonly #unfinished = new Map<number, AbortController>();
  readonly #receive = inTurn();
  readonly #submit = inTurn();
  readonly #respond = inTurn();
  #idle = new AbortController();

  constructor(gpu: Gpu, handlers: Handlers) {
    this.#gpu = gpu;
    this.#handlers = handlers;
    this.#pool = new StagingPool(gpu.device, wipeInBackground);
  }

  async serve({ id, kind, args, payloadBytes }: CallMessage): Promise<void> {
    const gpu = this.#gpu;
    const stop = new AbortController();
    if (this.#unfinished.size === 0) {
      this.#idle = new AbortController();
      void sendHeartbeats(gpu, this.#idle.signal);
    }
    this.#unfinished.set(id, stop);
    let payload: Payload | undefined;
    let outcome: unknown;
    const received = this.#receive(async () => {
      if (payloadBytes > 0) payload = await receivePayload(this.#pool, payloadBytes, killSelf);
    });
    const submitted = this.#submit(async () => {
      await received;
      const handler = this.#handlers[kind];
      if (handler === undefined) throw new ZkraftError('internal', `unknown GPU call kind: ${kind}`);
      stop.signal.throwIfAborted();
      await gpu.operation(async () => {
        outcome = await handler(args, { gpu, signal: stop.signal, payload });
      });
    });
    const finish = async (): Promise<unknown> => (typeof outcome === 'function' ? await outcome() : outcome);
    const finished = submitted.then(finish, finish);
    const ended = Promise.allSettled([finished]);
    await this.#respond(async () => {
      await ended;
      if (payload !== undefined) this.#pool.release(payload.buffer, payload.bytes);
      try {
        await submitted;
        await send({ type: 'done', id, result: await finished });
      } catch (thrown) {
        await send({ type: 'failed', id, error: packError(thrown) });
      }
      this.#unfinished.delete(id);
      if (this.#unfinished.size === 0) this.#idle.abort();
    });
  }

  abort(id: number): void {
    this.#unfinished.get(id)?.abort();
  }

  /** Aborts all calls, and resolves when they have ended and their payloads are wiped. */
  async close(): Promise<void> {
    for (const stop of this.#unfinished.values()) stop.abort();
    await this.#respond(() => this.#pool.clear());
  }
}

async function sendHeartbeats(gpu: Gpu, finished: AbortSignal): Promise<void> {
  while (!finished.aborted) {
    // The wait rejects if the device is lost. Ignore the rejection, because the `gpu.lost` handler reports the loss.
    await gpu.device.queue.onSubmittedWorkDone().catch(() => undefined);
    if (!finished.aborted) await send({ type: 'alive' });
    await wait(HEARTBEAT_INTERVAL_MS, undefined, { signal: finished }).catch(() => undefined);
  }
}

/**
 * Sends a message to the parent. Resolves once the message has been written, so that this process can exit without
 * losing it.
 */
const send = (message: FromGpuProcess): Promise<void> =>
  new Promise((resolve) => {
    if (process.send === undefined) resolve();
    else process.send(message, undefined, {}, () => resolve());
  });

const killSelf = (): void => void process.kill(process.pid, 'SIGKILL');

/**
 * Source code of a thread that kills this process once the parent has exited. Unix changes an orphan's parent process
 * ID but Windows does not, so the thread also probes the parent with signal 0. EPERM means that the parent exists but
 * belongs to another user.
 */
const WATCH = `
const { workerData: parent } = require('node:worker_threads');
const isAlive = () => {
  try { return process.kill(parent, 0); } catch (error) { return error.code === 'EPERM'; }
};
setInterval(() => {
  if (process.ppid !== parent || !isAlive()) process.kill(process.pid, 'SIGKILL');
}, 1000);
`;

/**
 * Kills this process when its parent dies. A separate thread also watches the parent, because a driver can block the
 * main thread.
 */
function exitWithParent(): void {
  process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
  new Worker(WATCH, { eval: true, workerData: process.ppid, execArgv: [] }).unref();
}
