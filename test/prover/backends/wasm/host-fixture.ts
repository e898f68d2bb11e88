/** A `WasmHost` whose key preparation calls run on the test thread, where a test can record, delay or fail them. */

import {
  type HostOptions,
  type KeyUse,
  type LoadedKey,
  type PrepareCalls,
  type PrepareRunner,
  WasmHost,
  WasmThread,
} from '../../../../src/prover/backends/wasm/index.ts';
import type { BinaryFile } from '../../../../src/prover/formats/index.ts';
import { selectKernels } from '../../../../src/prover/node/index.ts';
import type { Call } from '../../../../src/prover/threads/index.ts';
import { keyRequest } from '../../../support/key-request.ts';

export interface HostFixture {
  readonly host: WasmHost;
  /** The calls that have been started, in order. */
  readonly calls: Call<PrepareCalls>[];
  /** Hook that runs after a call has been recorded and before the call is executed. */
  beforeCall: (call: Call<PrepareCalls>) => unknown;
  use(digest: string, zkey: BinaryFile, onProgress?: (fraction: number) => void): KeyUse;
  /** Loads a key and releases it. Returns false if the key was already in memory. */
  load(digest: string, zkey: BinaryFile): Promise<boolean>;
  /** Runs the full check of a loaded key. */
  check(key: LoadedKey, signal?: AbortSignal): Promise<void>;
}

const selected = await selectKernels('auto');

export async function hostFixture(options: Partial<HostOptions> = {}, concurrency = 2): Promise<HostFixture> {
  const host = await WasmHost.create({ selected, circuitsMax: 1, ...options });
  const thread = await WasmThread.create(host.threadData);
  const calls: Call<PrepareCalls>[] = [];
  const run: PrepareRunner['run'] = async (call) => {
    calls.push(call);
    await fixture.beforeCall(call);
    return await thread.runner.run(call);
  };
  const fixture: HostFixture = {
    host,
    calls,
    beforeCall: () => {},
    use: (digest, zkey, onProgress) => host.use(keyRequest(digest, zkey), { concurrency, run }, { onProgress }),
    load: async (digest, zkey) => {
      const before = calls.length;
      const { ready, release } = fixture.use(digest, zkey);
      await ready.finally(release);
      return calls.length > before;
    },
    check: (key, signal) => {
      const scratch = host.allocate(key.circuit.checkBytes);
      return key.check(scratch, { signal }).finally(() => host.free(scratch));
    },
  };
  return fixture;
}
