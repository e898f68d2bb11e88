/** Creates the workers from the page, calls them, and notices when one of them fails. */
import { untilAborted, ZkraftError } from '../../common/core/index.ts';
import type { KernelModule } from '../kernels/core.ts';
import type { Call, CallResult } from '../threads/calls.ts';
import { unpackError } from '../threads/stacks.ts';
import { type Greeting, type Reply, secretsOf, VERSION } from './protocol.ts';
import type { WorkerCalls } from './worker.ts';
import { cannotStart, type WorkerScript } from './worker-scripts.ts';

interface WebWorker {
  onmessage: ((event: { readonly data: never }) => void) | null;
  onerror: ((event: { readonly message?: string; preventDefault(): void }) => void) | null;
  onmessageerror: (() => void) | null;
  postMessage(message: unknown, transfer: ArrayBuffer[]): void;
  terminate(): void;
}

declare const Worker: new (url: string, options: { name: string }) => WebWorker;
declare const navigator: { readonly locks?: { request(name: string, granted: () => void): Promise<void> } };

/** Time limit on loading the workers, and on compiling and testing the kernel. */
export const START_TIMEOUT_MS = 20_000;

export const lateStart = (): ZkraftError =>
  cannotStart(`its workers did not load within ${START_TIMEOUT_MS / 1000} s`, {
    field: 'Worker',
    remedy: 'check the connection, and try again',
  });

/** The index of the lead. The shards have the indices from 0. */
export const LEAD = -1;

interface Connection {
  /** Undefined if the browser refused to create it. */
  readonly worker: WebWorker | undefined;
  /** The receivers of the replies that are due, in order. */
  readonly waiting: ((reply: Reply) => void)[];
  /** Resolves when the worker's first message shows that it has loaded the right version of its script. */
  readonly loaded: Promise<void>;
}

/** A lead and its shards. If one of them fails, all are terminated. */
export class Workers {
  readonly #script: WorkerScript;
  readonly #connections: Connection[] = [];
  readonly #stop = new AbortController();
  #module: KernelModule | undefined;
  /** Whether the script has failed to load. The workers stop as soon as the cause is known. */
  #hasFailedToLoad = false;

  constructor(script: WorkerScript) {
    this.#script = script;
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

  /** Like `reserve`, but waits until the workers have loaded their script. Rejects with `backend_unavailable`. */
  async load(shards: number): Promise<this> {
    this.reserve(shards);
    await untilAborted(Promise.all(this.#connections.map(({ loaded }) => loaded)), this.#stop.signal);
    return this;
  }

  /** Starts the lead and the first `shards` shards, unless they are running. If one cannot start, all calls reject. */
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
      worker?.postMessage(call, secrets);
      waiting.push((reply) => ('ok' in reply ? resolve(reply.ok as never) : reject(unpackError(reply.error))));
    });
  }

  /** Terminates the workers, which frees their memory. Their unfinished calls reject with `reason`. */
  stop(reason: ZkraftError): void {
    if (this.isStopped) return;
    this.#stop.abort(reason);
    for (const { worker, waiting } of this.#connections) {
      worker?.terminate();
      for (const receive of waiting.splice(0)) receive({ error: reason.toJSON() });
    }
  }

  #start(index: number): void {
    this.call(index, { kind: 'start', module: this.module }).catch((error) => this.stop(error));
  }

  #connect(): Connection {
    const waiting: Connection['waiting'] = [];
    let worker: WebWorker | undefined;
    const loaded = new Promise<void>((resolve) => {
      try {
        worker = new Worker(this.#script.url, { name: 'zkraft' });
        this.#listen(worker, waiting, resolve);
      } catch (thrown) {
        this.#failToLoad(thrown);
      }
    });
    return { worker, waiting, loaded };
  }

  #failToLoad(thrown?: unknown): void {
    if (this.#hasFailedToLoad) return;
    this.#hasFailedToLoad = true;
    this.#script.explain(thrown).then((error) => this.stop(error));
  }

  #listen(worker: WebWorker, waiting: Connection['waiting'], onLoaded: () => void): void {
    const timer = setTimeout(() => this.stop(lateStart()), START_TIMEOUT_MS);
    this.#stop.signal.addEventListener('abort', () => clearTimeout(timer));
    const crashed = (reason: string): void =>
      this.stop(new ZkraftError('prover_crashed', `a worker of the prover ${reason}`, { remedy: 'try again' }));
    let hasLoaded = false;
    worker.onerror = (event) => {
      event.preventDefault();
      if (hasLoaded) crashed(`crashed (${event.message})`);
      else this.#failToLoad();
    };
    worker.onmessageerror = () => crashed('sent a message that the browser could not deliver');
    worker.onmessage = ({ data }) => {
      if (hasLoaded) return waiting.shift()?.(data);
      const { version, lock } = Object(data) as Greeting;
      if (version !== VERSION) {
        return this.stop(cannotStart(`${this.#script.url} is not the worker of zkraft ${VERSION}`));
      }
      hasLoaded = true;
      clearTimeout(timer);
      onLoaded();
      // No event reports that a worker has ended, but its lock is then released.
      if (lock) navigator.locks?.request(lock, () => crashed('was terminated')).catch(() => {});
    };
  }
}
