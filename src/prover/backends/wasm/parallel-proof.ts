/**
 * Computes one proof on all threads to reduce latency.
 *
 * 1. One thread writes the witness to the proof area in shared memory. Meanwhile, the other threads load the key if
 *    necessary.
 * 2. The threads compute the quotient together. For a small circuit, one thread computes the quotient during step 3
 *    instead.
 * 3. The threads compute the parts of the MSMs (see groth16/partition.ts).
 * 4. One thread blinds and verifies the proof.
 */
import { ZkraftError } from '../../../common/index.ts';
import type { Call, CallResult } from '../../threads/calls.ts';
import { allowManyListeners, type CallOptions, unlessAborted } from '../../threads/executor.ts';
import type { ProveResult, ProveStage } from '../../types.ts';
import type { ProvingThreads, TimedProveOptions } from '../backend.ts';
import type { CommonCalls } from '../common-calls.ts';
import type { ProofRequest } from '../proof-steps.ts';
import type { WasmCalls } from './calls.ts';
import { type KeyPlan, type PartResult, type PreparedCircuit, partWorkBytes } from './groth16/index.ts';
import type { WasmHost } from './host.ts';
import type { Region } from './memory-regions.ts';
import { QUOTIENT_STAGES } from './quotient/index.ts';

/** Measured cost of computing the quotient, in G1 additions per domain point. */
const QUOTIENT_COST = 7;
/**
 * The quotient uses at most ceil(domain size / `QUOTIENT_SHARE_MIN`) threads. With more threads, synchronizing the
 * stages would cost more time than the threads save.
 */
const QUOTIENT_SHARE_MIN = 8192;

export class ParallelProof {
  readonly #threads: ProvingThreads<WasmCalls>;
  readonly #host: WasmHost;
  readonly #options: TimedProveOptions;
  /** Aborts the remaining calls when the caller cancels or one call fails. */
  readonly #stop = new AbortController();
  /** For each submitted call, a promise that resolves when the call can no longer write to memory. */
  readonly #released: Promise<void>[] = [];
  readonly #regions = new Set<Region>();
  #deadlineMs: number;

  constructor(threads: ProvingThreads<WasmCalls>, host: WasmHost, options: TimedProveOptions) {
    this.#threads = threads;
    this.#host = host;
    this.#options = options;
    this.#deadlineMs = performance.now() + options.timeoutMs;
    allowManyListeners(this.#stop.signal);
  }

  /** Computes and verifies the proof. Time spent waiting for the key to load does not count toward the timeout. */
  async run(request: ProofRequest, plan: KeyPlan, loading: Promise<PreparedCircuit>): Promise<ProveResult> {
    const { signal, timeoutMs, onStage } = this.#options;
    const onAbort = (): void => this.#stop.abort();
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
    try {
      const areaAt = this.#allocate(plan.proof.work).at;
      let queueMs = 0;
      const { publicSignals, witnessMs } = await this.#submit(
        { kind: 'write-witness', ...request, areaAt },
        {
          accepted: false,
          isUrgent: false,
          onStart: (waitedMs) => {
            queueMs = waitedMs;
          },
        },
      );
      const waitingSinceMs = performance.now();
      const circuit = await unlessAborted(loading, signal);
      const provingSinceMs = performance.now();
      this.#deadlineMs += provingSinceMs - waitingSinceMs;
      onStage?.('prove');
      const parts = await this.#computeMsms(circuit, areaAt);
      const { proof, verifyMs } = await this.#submit({
        kind: 'finish',
        circuit: { ...request.circuit, prepared: circuit },
        parts,
        publicSignals,
      });
      const proveMs = performance.now() - provingSinceMs - verifyMs;
      return { proof, publicSignals, backend: 'wasm', timings: { queueMs, witnessMs, proveMs, verifyMs } };
    } catch (error) {
      this.#stop.abort();
      // A call's timeout error quotes the time that remained when the call was submitted. Replace that error with one
      // that quotes the caller's limit.
      if (ZkraftError.from(error).code !== 'prover_timeout') throw error;
      throw new ZkraftError('prover_timeout', `proving took longer than ${timeoutMs} ms`);
    } finally {
      signal?.removeEventListener('abort', onAbort);
      await Promise.all(this.#released);
      for (const region of this.#regions) this.#free(region);
    }
  }

  /** Computes the quotient and all MSMs for the witness in the proof area at address `areaAt`. */
  async #computeMsms(circuit: PreparedCircuit, areaAt: number): Promise<PartResult[]> {
    const { threads } = this.#threads;
    const step = { prepared: circuit, areaAt };

    const count = Math.min(threads, Math.ceil(circuit.domainSize / QUOTIENT_SHARE_MIN));
    const work = this.#allocate(circuit.quotient.workBytes);
    const computeQuotient = async (): Promise<void> => {
      for (const stages of count === 1 ? [QUOTIENT_STAGES] : QUOTIENT_STAGES.map((stage) => [stage])) {
        await Promise.all(
          Array.from({ length: count }, (_, index) =>
            this.#submit({ kind: 'quotient', ...step, stages, share: { index, count }, workAt: work.at }),
          ),
        );
      }
    };
    const quotient = computeQuotient();
    // Prevent an unhandled rejection. The error is thrown below, where `quotient` is awaited.
    quotient.catch(() => {});
    const initialCosts = new Array<number>(threads).fill(0);
    if (count === 1) initialCosts[0] = QUOTIENT_COST * circuit.domainSize;
    const parts = await this.#submit({ kind: 'partition', ...step, initialCosts });
    const bytes = Math.max(
      0,
      ...parts.map(({ name, from, to }) => partWorkBytes(this.#host.kernels, circuit, circuit.tables[name], to - from)),
    );
    const wanted = Math.min(threads, parts.length);
    // If a single thread computes the quotient, run the MSMs concurrently, provided that their scratch space fits.
    // `planKey` guarantees only enough memory to run one step at a time.
    let scratch = count === 1 ? this.#tryAllocate(bytes, wanted) : [];
    if (scratch.length === 0) {
      await quotient;
      this.#free(work);
      scratch = [this.#allocate(bytes), ...this.#tryAllocate(bytes, wanted - 1)];
    }

    const results: PartResult[] = [];
    const totalCost = parts.reduce((sum, { cost }) => sum + cost, 0);
    let [next, finishedCost] = [0, 0];
    const computeParts = async ({ at: workAt }: Region): Promise<void> => {
      for (let part = parts[next++]; part !== undefined; part = parts[next++]) {
        if (part.name === 'h') await quotient;
        results.push({ name: part.name, point: await this.#submit({ kind: 'msm', ...step, part, workAt }) });
        finishedCost += part.cost;
        this.#options.onProgress?.('prove', Math.min(1, finishedCost / totalCost));
      }
    };
    await Promise.all([quotient, ...scratch.map(computeParts)]);
    return results;
  }

  /** Allocates `count` regions, or as many as fit in the free memory. */
  #tryAllocate(bytes: number, count: number): Region[] {
    const regions: Region[] = [];
    while (regions.length < count) {
      const region = this.#host.tryAllocateArea(bytes);
      if (region === undefined) break;
      this.#regions.add(region);
      regions.push(region);
    }
    return regions;
  }

  #submit<C extends Call<CommonCalls & WasmCalls>>(
    call: C,
    overrides: Partial<CallOptions<ProveStage>> = {},
  ): Promise<CallResult<CommonCalls & WasmCalls, C>> {
    let onReleased = (): void => {};
    this.#released.push(new Promise((resolve) => (onReleased = resolve)));
    const timeoutMs = Math.max(1, this.#deadlineMs - performance.now());
    return this.#threads.run(call, {
      signal: this.#stop.signal,
      timeoutMs,
      accepted: true,
      isUrgent: true,
      job: this,
      onEvent: this.#options.onStage,
      onReleased,
      ...overrides,
    });
  }

  #allocate(bytes: number): Region {
    const region = this.#host.allocateArea(bytes);
    this.#regions.add(region);
    return region;
  }

  #free(region: Region): void {
    this.#regions.delete(region);
    this.#host.freeArea(region);
  }
}
