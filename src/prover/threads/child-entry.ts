/** Entry point of a `runInThread` thread. Imports the job function, runs it and posts the outcome. */
import { parentPort, type TransferListItem, workerData } from 'node:worker_threads';
import { invariant, ZkraftError } from '../../common/index.ts';
import type { JobContext, JobMessage, JobRequest } from './child.ts';

type Job = (args: unknown, context: JobContext) => Promise<unknown>;

const port = parentPort;
invariant(port, 'job-thread must run in a worker thread');
const send = (message: JobMessage, transfer: TransferListItem[] = []): void => port.postMessage(message, transfer);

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

try {
  const request = workerData as JobRequest;
  const loaded = (await import(request.moduleUrl)) as Record<string, unknown>;
  const job = loaded[request.exportName];
  invariant(typeof job === 'function', `${request.moduleUrl} must export the function ${request.exportName}`);
  const result = await (job as Job)(request.args, { progress: (report) => send({ kind: 'progress', report }) });
  send({ kind: 'done', result }, transferableBuffers(result));
} catch (error) {
  send({ kind: 'failed', error: ZkraftError.from(error).toJSON() });
}
