/**
 * Loads keys before their first task, so that it does not wait for a download or a key check.
 *
 * A starting worker loads its usual circuits: those that it downloaded last, followed by the built-in Merkle circuits.
 * Afterwards it loads the new versions that the leader requests, in the background. Preloading is only an optimization:
 * after an error, the first task of that circuit loads the key.
 */
import { AbortScope, type Logger, toHex, untilAborted, ZkraftError } from '../../common/index.ts';
import type { CircuitRef, Preload, PreloadResult } from '../../common/rpc/index.ts';
import {
  builtInCircuit,
  estimateCost,
  isCacheSpaceCode,
  merkleCircuitDepth,
  witnessBytesMax,
} from '../../prover/internal.ts';
import type { Prover } from '../../prover/types.ts';
import { type Clock, sleep } from '../clock.ts';
import { readWitnessLimits } from '../link/assignment.ts';
import type { Connection } from '../link/connection.ts';
import { shortened } from '../link/connection-faults.ts';
import type { StartSteps } from '../start-steps.ts';
import type { TaskRunner } from '../tasks/task-runner.ts';
import type { Circuits } from './circuits.ts';

/** Time limit for validating a witness calculator. Without an assignment, the circuit's own limit is unknown. */
const WITNESS_TIMEOUT_MS = 10_000;
/**
 * While tasks run, each step of a background load is followed by a pause of up to this many times its duration. A load
 * that waited for the tasks to end would never finish on a busy worker.
 */
const PAUSE_FACTOR = 4;
/** Interval at which a pause checks whether the tasks have ended. */
const PAUSE_POLL_MS = 10;
/** After a background load, its owner's next one waits this many times its duration without the pauses. */
const REST_FACTOR = 2;
/** Delay before a background load starts again: after a task has stopped it, and after its first failure. The latter doubles. */
const RETRY_MS = { stopped: 1_000, failed: 10_000 };

export interface PreloadOptions {
  readonly circuitsMax: number;
  /** Limit on the estimated memory of all preloaded keys. */
  readonly bytesMax: number;
  readonly circuits: Circuits;
  readonly prover: Prover;
  readonly leader: Pick<Connection, 'listCircuits'>;
  readonly logger: Logger;
  readonly steps?: StartSteps | undefined;
}

/** Loads the keys one at a time, until `signal` is aborted. Never rejects. */
export async function preloadKeys(options: PreloadOptions, signal: AbortSignal): Promise<void> {
  const { circuits, prover, logger } = options;
  let { bytesMax: freeBytes } = options;
  for (const { circuitId, manifestDigest } of await usualCircuits(options)) {
    const name = { circuitId, manifestDigest: toHex(manifestDigest) };
    const inUse = new AbortController();
    try {
      const manifest = await circuits.manifest(name.manifestDigest, signal);
      const cost = estimateCost(manifest);
      if (cost.keyBytes > freeBytes) continue;
      freeBytes -= cost.keyBytes;
      signal.throwIfAborted();
      options.steps?.begin(`loading the key of ${shortened(circuitId)}`);
      const circuit = await untilAborted(circuits.get(name, inUse.signal), signal);
      const memoryBytes = witnessBytesMax(manifest, cost);
      const witnessLimits = memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: WITNESS_TIMEOUT_MS };
      await untilAborted(prover.warm(circuit, { signal, witnessLimits, precompute: false }), signal);
      logger.info({ circuit: circuitId }, 'preloaded a proving key');
    } catch (thrown) {
      if (signal.aborted) return;
      warnOfFailure(logger, { circuit: circuitId }, ZkraftError.from(thrown));
    } finally {
      inUse.abort();
    }
  }
}

async function usualCircuits({ circuitsMax, circuits, leader }: PreloadOptions): Promise<CircuitRef[]> {
  const builtIn = await leader.listCircuits().catch(() => []);
  const defaults = new Set(builtIn.map(({ manifestDigest }) => toHex(manifestDigest)));
  // The cache can hold built-in keys of another network that used the same data directory, or from before a rotation.
  const cached = circuits
    .cachedCircuits()
    .filter(({ circuitId, manifestDigest }) => !builtInCircuit(circuitId) || defaults.has(toHex(manifestDigest)));
  const all = [...cached, ...builtIn.filter(({ circuitId }) => merkleCircuitDepth(circuitId) !== undefined)];
  return [...new Map(all.map((circuit) => [toHex(circuit.manifestDigest), circuit])).values()].slice(0, circuitsMax);
}

function warnOfFailure(logger: Logger, fields: object, { code, message }: ZkraftError): void {
  logger.warn({ ...fields, code }, `could not preload a proving key, so its first task will load it: ${message}`);
}

export interface PreloaderOptions {
  readonly circuits: Pick<Circuits, 'preload' | 'usedCircuits'>;
  readonly prover: Pick<Prover, 'loadedCircuits' | 'warm'>;
  readonly tasks: Pick<TaskRunner, 'awaitedCircuits' | 'busyMs' | 'running'>;
  /** Called when `results` has changed. */
  readonly onResult: () => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Request {
  readonly circuit: CircuitRef;
  preload: Preload;
  isDone: boolean;
  failures: number;
  retryAtMs: number;
}

/** Loads the versions that the leader requests, one at a time. Each request is fulfilled at most once. */
export class Preloader {
  readonly #options: PreloaderOptions;
  /** By manifest digest. */
  #requests = new Map<string, Request>();
  /** The time at which each resting owner may preload again. */
  readonly #restEndsMs = new Map<string, number>();
  #running: { readonly digest: string; readonly stop: AbortScope } | undefined;
  #cancelTimer: (() => void) | undefined;
  #state: 'waiting' | 'started' | 'closed' = 'waiting';

  constructor(options: PreloaderOptions) {
    this.#options = options;
  }

  start(): void {
    if (this.#state === 'waiting') this.#state = 'started';
    this.#startNext();
  }

  close(): void {
    this.#state = 'closed';
    this.follow([]);
  }

  /** Replaces the requests with the leader's current list, and stops the running load unless it is still requested. */
  follow(preloads: readonly Preload[]): void {
    const requests = new Map<string, Request>();
    for (const preload of preloads) {
      const { circuit } = preload;
      if (circuit === undefined) continue;
      const digest = toHex(circuit.manifestDigest);
      const fresh = { circuit, preload, isDone: false, failures: 0, retryAtMs: 0 };
      const known = this.#requests.get(digest) ?? fresh;
      // The running load keeps its object, so that it also fulfils a repeated request.
      requests.set(digest, Object.assign(known, known.preload.request === preload.request ? { preload } : fresh));
    }
    this.#requests = requests;
    const running = this.#running;
    if (running && !requests.has(running.digest))
      running.stop.abort(new ZkraftError('cancelled', 'the leader no longer requests the version'));
    this.#startNext();
  }

  results(): PreloadResult[] {
    return [...this.#requests.values()]
      .filter(({ isDone, failures }) => isDone || failures > 0)
      .map(({ circuit, preload, isDone }) => ({
        manifestDigest: circuit.manifestDigest,
        request: preload.request,
        hasFailed: !isDone,
      }));
  }

  /** Starts the request that is due first, or sets a timer for it. */
  #startNext(): void {
    const { clock } = this.#options;
    this.#cancelTimer?.();
    if (this.#state !== 'started' || this.#running) return;
    const nowMs = clock.nowMs();
    for (const [owner, endMs] of this.#restEndsMs) if (endMs <= nowMs) this.#restEndsMs.delete(owner);
    const dueMs = ({ preload, retryAtMs }: Request): number =>
      Math.max(retryAtMs, this.#restEndsMs.get(preload.owner) ?? 0);
    const [next] = [...this.#requests.values()].filter(({ isDone }) => !isDone).sort((a, b) => dueMs(a) - dueMs(b));
    if (next === undefined) return;
    if (dueMs(next) > nowMs) this.#cancelTimer = clock.after(dueMs(next) - nowMs, () => this.#startNext());
    else void this.#run(next);
  }

  async #run(request: Request): Promise<void> {
    const { clock, tasks, logger, onResult } = this.#options;
    const digest = toHex(request.circuit.manifestDigest);
    const fields = { circuit: request.circuit.circuitId, version: digest };
    const stop = new AbortScope(undefined);
    const [startMs, busyBeforeMs] = [clock.nowMs(), tasks.busyMs];
    this.#running = { digest, stop };
    const error = await this.#load(digest, request.preload, stop).then(
      () => undefined,
      (thrown) => ZkraftError.from(stop.signal.aborted ? stop.signal.reason : thrown),
    );
    stop.abort();
    this.#running = undefined;
    const endMs = clock.nowMs();
    const pausedMs = ((tasks.busyMs - busyBeforeMs) * PAUSE_FACTOR) / (PAUSE_FACTOR + 1);
    this.#restEndsMs.set(request.preload.owner, endMs + REST_FACTOR * (endMs - startMs - pausedMs));
    if (error === undefined) {
      request.isDone = true;
      logger.info(fields, 'preloaded a proving key');
    } else if (error.code === 'cancelled') {
      request.retryAtMs = endMs + RETRY_MS.stopped;
    } else if (['overloaded', 'circuit_too_large'].includes(error.code) || isCacheSpaceCode(error.code)) {
      request.isDone = true;
      logger.info(fields, `no room to preload a proving key, so its first task will load it: ${error.message}`);
    } else {
      request.retryAtMs = endMs + RETRY_MS.failed * 2 ** request.failures;
      request.failures += 1;
      warnOfFailure(logger, fields, error);
    }
    if (error?.code !== 'cancelled') onResult();
    this.#startNext();
  }

  /** Downloads and loads a version. Rejects with `overloaded` if there is no room for it beside the circuits in use. */
  async #load(digest: string, preload: Preload, stop: AbortScope): Promise<void> {
    const { circuits, prover } = this.#options;
    const { signal } = stop;
    const giveWay = (workedMs: number) => this.#giveWay(digest, workedMs, signal);
    const circuit = await circuits.preload(digest, { kept: this.#keptFor(preload.owner), giveWay }, stop);
    if (circuit === undefined)
      throw new ZkraftError('overloaded', 'the circuits in use leave too little of worker.cache_bytes_max');
    if (prover.loadedCircuits?.includes(digest) !== false) return;
    const onShortage = (): void => stop.abort(new ZkraftError('overloaded', 'a task needs the memory'));
    const background = { kept: this.#keptFor(preload.owner), giveWay, onShortage };
    const witnessLimits = readWitnessLimits(preload.witnessLimits);
    await untilAborted(prover.warm(circuit, { signal, witnessLimits, background }), signal);
  }

  /**
   * Returns the circuits that an owner's preload must not evict: those in use, and its requested versions with their
   * defaults. If other owners' requests counted too, one owner could fill the worker with versions that nobody uses.
   */
  #keptFor(owner: string): Set<string> {
    const kept = new Set(this.#options.circuits.usedCircuits());
    for (const [digest, { preload }] of this.#requests)
      if (preload.owner === owner) kept.add(digest).add(toHex(preload.defaultDigest));
    return kept;
  }

  /** Pauses while tasks run, unless one of them waits for the version `digest`. */
  async #giveWay(digest: string, workedMs: number, signal: AbortSignal): Promise<void> {
    const { clock, tasks } = this.#options;
    const endMs = clock.nowMs() + PAUSE_FACTOR * workedMs;
    const isInTheWay = (): boolean => tasks.running > 0 && !tasks.awaitedCircuits().includes(digest);
    while (!signal.aborted && clock.nowMs() < endMs && isInTheWay())
      await sleep(clock, Math.min(PAUSE_POLL_MS, endMs - clock.nowMs()), signal);
  }
}
