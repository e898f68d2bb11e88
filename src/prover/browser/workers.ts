/** Starts the workers from the page, calls them, and notices when one of them fails. */
import { messageOf, withTimeout, ZkraftError } from '../../common/core/index.ts';
import type { KernelModule } from '../kernels/core.ts';
import type { Call, CallResult } from '../threads/calls.ts';
import { unpackError } from '../threads/stacks.ts';
import { fetchKernel } from '../verifier/kernel-files.ts';
import { selectKernel } from '../verifier/select-kernel.ts';
import { type Greeting, type Reply, secretsOf, VERSION } from './protocol.ts';
import type { WorkerCalls } from './worker.ts';

interface WebWorker {
  onmessage: ((event: { readonly data: never }) => void) | null;
  onerror: ((event: { readonly message?: string; preventDefault(): void }) => void) | null;
  onmessageerror: (() => void) | null;
  postMessage(message: unknown, transfer: ArrayBuffer[]): void;
  terminate(): void;
}

declare const Worker: new (url: string | URL) => WebWorker;
declare const location: { readonly origin: string };
declare const navigator: { readonly locks?: { request(name: string, granted: () => void): Promise<void> } };

/** Time limit on downloading, compiling and testing the prover's own files, which have about 300 kB. */
const START_TIMEOUT_MS = 20_000;

/** Each URL is a literal `new URL(..., import.meta.url)` expression, because bundlers use that pattern to find assets. */
const ASSETS = {
  'prover-worker.js': () => new URL('./prover-worker.js', import.meta.url),
  'fma2.wasm': () => new URL('./fma2.wasm', import.meta.url),
  'int2.wasm': () => new URL('./int2.wasm', import.meta.url),
};

const ADVICE = {
  field: 'assetsUrl',
  remedy:
    "serve a copy of this version's dist/bundles/browser directory from the page's origin, set assetsUrl to its URL, " +
    "and allow script-src 'self' 'wasm-unsafe-eval'",
};

const cannotStart = (reason: string, advice = ADVICE): ZkraftError =>
  new ZkraftError('backend_unavailable', `the prover cannot start: ${reason}`, advice);

const lateStart = (): ZkraftError => cannotStart(`its files did not load within ${START_TIMEOUT_MS / 1000} s`);

/** Starts the lead and `shards` shards with the fastest kernel. Rejects with `backend_unavailable`. */
export async function startWorkers(directory: URL | undefined, shards: number): Promise<Workers> {
  if (typeof Worker === 'undefined' || typeof WebAssembly === 'undefined') {
    const remedy = 'create the prover in a page or a dedicated worker, or import zkraft/prover in Node';
    throw cannotStart('this context has no Web Workers or no WebAssembly', { field: 'Worker', remedy });
  }
  const urlOf = (name: keyof typeof ASSETS): URL => (directory ? new URL(name, directory) : ASSETS[name]());
  let workers: Workers | undefined;
  try {
    const started = new Workers(urlOf('prover-worker.js'));
    workers = started;
    started.reserve(shards);
    const selecting = selectKernel(
      'auto',
      (tier) => fetchKernel(urlOf(`${tier}.wasm`), ADVICE),
      (module) => started.call(LEAD, { kind: 'test', module }),
    );
    started.use((await withTimeout(Promise.race([selecting, started.stopped]), START_TIMEOUT_MS, lateStart)).module);
    return started;
  } catch (thrown) {
    const error = thrown instanceof ZkraftError ? thrown : cannotStart(messageOf(thrown));
    workers?.stop(error);
    throw error;
  }
}

/** The index of the lead. The shards have the indices from 0. */
export const LEAD = -1;

interface Connection {
  readonly worker: WebWorker;
  /** The receivers of the replies that are due, in order. */
  readonly waiting: ((reply: Reply) => void)[];
}

/** A lead and its shards. If one of them fails, all are terminated. */
export class Workers {
  /** Rejects with the reason for which the workers were terminated. */
  readonly stopped: Promise<never>;
  readonly #script: URL;
  readonly #connections: Connection[] = [];
  readonly #stop = new AbortController();
  #module: KernelModule | undefined;

  constructor(script: URL) {
    this.#script = script;
    const { signal } = this.#stop;
    this.stopped = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
    this.stopped.catch(() => {});
  }

  get isStopped(): boolean {
    return this.#stop.signal.aborted;
  }

  get module(): KernelModule {
    return this.#module as KernelModule;
  }

  /** Gives the kernel module to the present and future workers. */
  use(module: KernelModule): void {
    this.#module = module;
    for (let index = LEAD; index < this.#connections.length - 1; index++) this.#start(index);
  }

  /** Returns a new set of workers with the same kernel module, which start when they are reserved. */
  successor(): Workers {
    const workers = new Workers(this.#script);
    workers.use(this.module);
    return workers;
  }

  /** Starts the lead and the first `shards` shards, unless they are running. Throws `backend_unavailable`. */
  reserve(shards: number): void {
    while (this.#connections.length <= shards && !this.isStopped) {
      this.#connections.push(this.#connect());
      if (this.#module) this.#start(this.#connections.length - 2);
    }
  }

  /** Sends a call, and moves its secrets to the worker. Rejects with the call's error, or with the reason of `stop`. */
  call<C extends Call<WorkerCalls>>(index: number, call: C): Promise<CallResult<WorkerCalls, C>> {
    return new Promise((resolve, reject) => {
      const { signal } = this.#stop;
      const secrets = secretsOf(call);
      if (signal.aborted) {
        for (const buffer of secrets) new Uint8Array(buffer).fill(0);
        throw signal.reason;
      }
      const { worker, waiting } = this.#connections[index - LEAD] as Connection;
      worker.postMessage(call, secrets);
      waiting.push((reply) => ('ok' in reply ? resolve(reply.ok as never) : reject(unpackError(reply.error))));
    });
  }

  /** Terminates the workers, which frees their memory. Their unfinished calls reject with `reason`. */
  stop(reason: ZkraftError): void {
    if (this.isStopped) return;
    this.#stop.abort(reason);
    for (const { worker, waiting } of this.#connections) {
      worker.terminate();
      for (const receive of waiting.splice(0)) receive({ error: reason.toJSON() });
    }
  }

  #start(index: number): void {
    this.call(index, { kind: 'start', module: this.module }).catch((error) => this.stop(error));
  }

  #connect(): Connection {
    const { href } = this.#script;
    const worker = createWorker(this.#script);
    const waiting: Connection['waiting'] = [];
    const timer = setTimeout(() => this.stop(lateStart()), START_TIMEOUT_MS);
    this.stopped.catch(() => clearTimeout(timer));
    const crashed = (reason: string): void =>
      this.stop(new ZkraftError('prover_crashed', `a worker of the prover ${reason}`, { remedy: 'try again' }));
    let hasStarted = false;
    worker.onerror = (event) => {
      event.preventDefault();
      if (hasStarted) crashed(`crashed (${event.message})`);
      else this.stop(cannotStart(`its worker ${href} is missing or blocked`));
    };
    worker.onmessageerror = () => crashed('sent a message that the browser could not deliver');
    worker.onmessage = ({ data }) => {
      if (hasStarted) return waiting.shift()?.(data);
      const { version, lock } = Object(data) as Greeting;
      if (version !== VERSION) return this.stop(cannotStart(`${href} is not the worker of zkraft ${VERSION}`));
      hasStarted = true;
      clearTimeout(timer);
      // No event reports that a worker has ended, but its lock is then released.
      if (lock) navigator.locks?.request(lock, () => crashed('was terminated')).catch(() => {});
    };
    return { worker, waiting };
  }
}

function createWorker(script: URL): WebWorker {
  // A worker must have the page's origin, but it may import a script from another one, such as a CDN.
  const isForeign = script.protocol.startsWith('http') && script.origin !== location.origin;
  const loader = `importScripts(${JSON.stringify(script.href)})`;
  const url = isForeign ? URL.createObjectURL(new Blob([loader], { type: 'text/javascript' })) : script.href;
  try {
    return new Worker(url);
  } catch (error) {
    throw cannotStart(`its worker ${script.href} is blocked (${messageOf(error)})`);
  } finally {
    if (isForeign) setTimeout(() => URL.revokeObjectURL(url), START_TIMEOUT_MS);
  }
}
