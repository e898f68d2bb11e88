/**
 * Serves the calls that the GPU process receives.
 *
 * During a call, the process sends periodic heartbeats, each only after the GPU has completed the work submitted so far.
 * A timer alone would not reveal a hung dispatch, because the event loop stays responsive. A shader compilation can
 * stop the heartbeats, so the process reports when each one begins and ends.
 *
 * After a fatal error the process kills itself with SIGKILL, because a normal exit would wait for the GPU.
 */
import { Socket } from 'node:net';
import { setTimeout as wait } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { ZkraftError } from '../../../../common/core/index.ts';
import { packError } from '../../../threads/stacks.ts';
import type { Gpu } from '../device/index.ts';
import {
  type CallContext,
  type CallHandler,
  type CallHandlers,
  type CallShape,
  type CallShapes,
  type FromGpuProcess,
  PAYLOAD_FD,
  type ToGpuProcess,
} from './protocol.ts';

const HEARTBEAT_INTERVAL_MS = 500;

type CallMessage = Extract<ToGpuProcess, { readonly type: 'call' }>;
/**
 * `CallHandlers` without the call-specific types. Calls arrive untyped over IPC; their types are checked where the parent
 * calls `GpuHost.run`.
 */
type Loaders = Readonly<Record<string, (() => Promise<CallHandler<CallShape>>) | undefined>>;

/** Opens the GPU and serves calls until the parent sends `close` or exits. */
export async function serveGpuCalls<Calls extends CallShapes<Calls>>(
  handlers: CallHandlers<Calls>,
  open: () => Promise<Gpu>,
): Promise<void> {
  exitWithParent();
  // Keep the IPC channel referenced. Otherwise the event loop could become empty and the process could exit while the
  // GPU is being opened.
  process.channel?.ref();
  const loaders = handlers as unknown as Loaders;
  let gpu: Gpu;
  try {
    gpu = await open();
  } catch (thrown) {
    await send({ type: 'broken', error: packError(thrown) });
    killSelf();
    return;
  }
  gpu.onCompiling = (shader) => send({ type: 'compiling', shader });
  let closing = false;
  gpu.lost.then(async (reason) => {
    if (closing) return;
    await send({ type: 'broken', error: new ZkraftError('prover_crashed', `the GPU was lost: ${reason}`).toJSON() });
    killSelf();
  });

  const receive = payloadReceiver();
  const unfinished = new Map<number, AbortController>();
  let last: Promise<unknown> = Promise.resolve();
  process.on('message', async (message: ToGpuProcess) => {
    if (message.type === 'call') {
      const stop = new AbortController();
      unfinished.set(message.id, stop);
      const receiving = receive(message.payloadBytes);
      last = last.then(async () => {
        await runCall(loaders, message, { gpu, signal: stop.signal, payload: await receiving });
        unfinished.delete(message.id);
      });
    } else if (message.type === 'abort') {
      unfinished.get(message.id)?.abort();
    } else {
      closing = true;
      for (const stop of unfinished.values()) stop.abort();
      await last;
      await gpu.close();
      process.exit(0);
    }
  });
  await send({ type: 'ready', report: gpu.report });
}

/** Returns a function that reads the next `length` bytes from the pipe for payloads. */
function payloadReceiver(): (length: number) => Promise<Uint8Array> {
  const expected: { readonly bytes: Uint8Array; filled: number; readonly resolve: (bytes: Uint8Array) => void }[] = [];
  const pipe = new Socket({ fd: PAYLOAD_FD, writable: false }).pause().on('error', killSelf);
  pipe.on('data', (chunk: Buffer) => {
    let at = 0;
    for (let [next] = expected; next !== undefined && at < chunk.length; [next] = expected) {
      const copied = chunk.copy(next.bytes, next.filled, at);
      at += copied;
      next.filled += copied;
      if (next.filled === next.bytes.length) expected.shift()?.resolve(next.bytes);
    }
    chunk.fill(0, 0, at);
    // A payload can arrive before its call.
    if (expected.length === 0) pipe.pause().unshift(chunk.subarray(at));
  });
  return async (length) => {
    const bytes = new Uint8Array(length);
    if (length === 0) return bytes;
    pipe.resume();
    return await new Promise((resolve) => expected.push({ bytes, filled: 0, resolve }));
  };
}

async function runCall(handlers: Loaders, { id, kind, args }: CallMessage, context: CallContext): Promise<void> {
  const { gpu, signal, payload } = context;
  const finished = new AbortController();
  void sendHeartbeats(gpu, finished.signal);
  try {
    const load = handlers[kind];
    if (load === undefined) throw new ZkraftError('internal', `unknown GPU call kind: ${kind}`);
    const handler = await load();
    signal.throwIfAborted();
    const result = await gpu.operation(() => handler(args, context));
    await send({ type: 'done', id, result });
  } catch (thrown) {
    await send({ type: 'failed', id, error: packError(thrown) });
  } finally {
    payload.fill(0);
    finished.abort();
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
