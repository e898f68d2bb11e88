/** The script of every worker. The calls that a worker receives make it the lead or a shard. */
import { ZkraftError } from '../../common/core/index.ts';
import { type KernelModule, requireKnownAnswers } from '../kernels/core.ts';
import { packError } from '../threads/stacks.ts';
import { readBlobsAsFiles } from './blob-files.ts';
import { leadCalls } from './lead.ts';
import { type Greeting, type Reply, secretsOf, VERSION } from './protocol.ts';
import { instantiate, shardCalls, workerKernels } from './shard.ts';

interface WorkerScope {
  readonly navigator: { readonly locks?: { request(name: string, held: () => Promise<never>): Promise<void> } };
  onmessage(event: { readonly data: { readonly kind: keyof WorkerCalls } }): void;
  onmessageerror(): void;
  postMessage(message: Greeting | Reply, transfer?: ArrayBuffer[]): void;
}

const startCalls = {
  /** Runs the known-answer tests of a kernel module. Throws `backend_unavailable`. */
  test: ({ module }: { readonly module: KernelModule }): void => requireKnownAnswers(instantiate(module)),

  start({ module }: { readonly module: KernelModule }): void {
    const arithmetic = workerKernels(module);
    Object.assign(handlers, leadCalls(arithmetic), shardCalls(arithmetic));
  },
};

export type WorkerCalls = typeof startCalls & ReturnType<typeof leadCalls> & ReturnType<typeof shardCalls>;

const scope = globalThis as unknown as WorkerScope;
const handlers = { ...startCalls } as WorkerCalls;

/** Replaces the advice for servers in an error about memory. */
function forBrowsers(error: ZkraftError): ZkraftError {
  if (error.code !== 'out_of_memory' && error.code !== 'overloaded') return error;
  return new ZkraftError('out_of_memory', 'the browser did not give the prover enough memory for this circuit', {
    field: 'zkey',
    remedy: 'close other tabs, use a device with more memory, or set more threads, each of which can use 1 GiB',
  });
}

async function answer(call: { readonly kind: keyof WorkerCalls }): Promise<void> {
  try {
    const ok = await handlers[call.kind](call as never);
    scope.postMessage({ ok }, secretsOf(ok));
  } catch (thrown) {
    scope.postMessage({ error: packError(forBrowsers(ZkraftError.from(thrown))) });
  }
}

function greet(): Promise<void> {
  const lock = `zkraft-worker-${Math.random()}`;
  return new Promise<string | undefined>((resolve) => {
    const hold = () => new Promise<never>(() => resolve(lock));
    (scope.navigator.locks?.request(lock, hold) ?? Promise.reject()).catch(() => resolve(undefined));
  }).then((held) => scope.postMessage({ version: VERSION, lock: held }));
}

readBlobsAsFiles();
let last = greet();
scope.onmessage = ({ data }) => {
  last = last.then(() => answer(data));
};
scope.onmessageerror = () => {
  throw new Error('it could not receive a call');
};
