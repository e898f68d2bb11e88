/** A `WasmHost` whose key preparation tasks run on the test thread, where a test can record, delay or fail them. */

import {
  type HostOptions,
  type KeyUse,
  type PrepareTask,
  WasmHost,
  WasmThread,
} from '../../../src/prover/backends/wasm/index.ts';
import type { BinaryFile } from '../../../src/prover/formats/index.ts';
import { selectKernels } from '../../../src/prover/kernels/index.ts';
import { keyRequest } from '../../support/prepare-runner.ts';

export interface HostFixture {
  readonly host: WasmHost;
  /** The tasks that have been started, in order. */
  readonly tasks: PrepareTask[];
  /** Hook that runs after a task has been recorded and before the task is executed. */
  beforeTask: (task: PrepareTask) => unknown;
  use(digest: string, zkey: BinaryFile, onProgress?: (fraction: number) => void): KeyUse;
  /** Loads a key and releases it. Returns false if the key was already in memory. */
  load(digest: string, zkey: BinaryFile): Promise<boolean>;
}

const selected = await selectKernels('auto');

export async function hostFixture(options: Partial<HostOptions> = {}, concurrency = 2): Promise<HostFixture> {
  const host = await WasmHost.create({ selected, circuitsMax: 1, ...options });
  const thread = await WasmThread.create(host.threadData);
  const tasks: PrepareTask[] = [];
  const run = async (task: PrepareTask): Promise<unknown> => {
    tasks.push(task);
    await fixture.beforeTask(task);
    return await thread.prepare(task);
  };
  const fixture: HostFixture = {
    host,
    tasks,
    beforeTask: () => {},
    use: (digest, zkey, onProgress) => host.use(keyRequest(digest, zkey), { concurrency, run }, onProgress),
    load: async (digest, zkey) => {
      const before = tasks.length;
      const { ready, release } = fixture.use(digest, zkey);
      await ready.finally(release);
      return tasks.length > before;
    },
  };
  return fixture;
}
