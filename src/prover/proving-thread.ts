/** Entry point of a proving thread. Adapts `TaskHandler` to the `ThreadPool` protocol. */
import { parentPort, workerData } from 'node:worker_threads';
import { ZkraftError } from '../common/index.ts';
import { WasmThread, type WasmThreadData } from './backends/wasm/index.ts';
import { builtInWitnesses } from './circuits/witnesses.ts';
import { TaskHandler } from './backends/thread-calls.ts';
import type { ProvingTask } from './threads/tasks.ts';
import type { PoolEvent, PoolRequest, PoolResponse } from './threads/thread-pool.ts';

export interface ProvingThreadData {
  readonly wasm?: WasmThreadData;
}

let handler: Promise<TaskHandler> | undefined;

async function createHandler(): Promise<TaskHandler> {
  const { wasm } = (workerData ?? {}) as ProvingThreadData;
  return new TaskHandler(wasm && (await WasmThread.create(wasm)), builtInWitnesses(wasm?.kernel));
}

export default async function handle(request: PoolRequest<ProvingTask>): Promise<PoolResponse> {
  const events: unknown[] = [];
  const onStage = (stage: unknown): void => {
    const event = { stage };
    events.push(event);
    postEvent({ taskId: request.id, event });
  };
  try {
    handler ??= createHandler();
    return { ok: await (await handler).handle(request.task, onStage), events };
  } catch (error) {
    return { error: ZkraftError.from(error).toJSON(), events };
  }
}

const postEvent = (event: PoolEvent): void => parentPort?.postMessage(event);
