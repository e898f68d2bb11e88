/** Entry point of a `runInChild` thread or process. Runs one call and sends the outcome; the parent then kills it. */
import { once } from 'node:events';
import { parentPort, workerData } from 'node:worker_threads';
import { invariant } from '../../common/core/index.ts';
import type { ChildCall, ChildFunction, ChildMessage } from './child.ts';
import { packError } from './stacks.ts';

type Run = ChildFunction<unknown, unknown>;

function send(message: ChildMessage): void {
  if (parentPort) parentPort.postMessage(message, message.kind === 'done' ? transferableBuffers(message.result) : []);
  else process.send?.(message);
}

/**
 * Returns the buffers that can be transferred instead of copied. A buffer qualifies if it is not shared and a
 * `Uint8Array` property of `result` covers the whole buffer. Nested objects are not searched.
 */
function transferableBuffers(result: unknown): ArrayBuffer[] {
  if (typeof result !== 'object' || result === null) return [];
  const buffers = new Set<ArrayBuffer>();
  for (const value of Object.values(result)) {
    if (!(value instanceof Uint8Array) || !(value.buffer instanceof ArrayBuffer)) continue;
    if (value.byteLength === value.buffer.byteLength) buffers.add(value.buffer);
  }
  return [...buffers];
}

// Exit if the parent process dies.
if (!parentPort) process.on('disconnect', () => process.exit(1));

try {
  const { moduleUrl, exportName, args }: ChildCall<Run> = parentPort ? workerData : (await once(process, 'message'))[0];
  const run = ((await import(moduleUrl)) as Record<string, Run | undefined>)[exportName];
  invariant(typeof run === 'function', `${moduleUrl} must export the function ${exportName}`);
  send({ kind: 'done', result: await run(args, (progress) => send({ kind: 'progress', progress })) });
} catch (error) {
  send({ kind: 'failed', error: packError(error) });
}
