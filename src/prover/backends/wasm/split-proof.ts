/**
 * Computes one proof in steps, each on as many threads as the proof may use at that moment.
 *
 * 1. One thread writes the witness to the proof area. Meanwhile, other threads load the key if necessary.
 * 2. Some threads compute the quotient. The others start the MSMs over the witness, which do not need it.
 * 3. All threads compute the remaining parts of the MSMs (see groth16/partition.ts).
 * 4. One thread blinds and verifies the proof, while others wipe the area.
 */
import { ZkraftError } from '../../../common/core/index.ts';
import { MemoryRegions, type Region } from '../../kernels/memory-regions.ts';
import type { Call, CallResult } from '../../threads/calls.ts';
import { timeoutError } from '../../threads/errors.ts';
import { allowManyListeners, runUntilReleased, unlessAborted } from '../../threads/executor.ts';
import type { ProveResult } from '../../types.ts';
import type { ProvingThreads, TimedProveOptions } from '../backend.ts';
import type { CommonCalls } from '../common-calls.ts';
import { usefulThreads } from '../policy.ts';
import type { ProofRequest } from '../proof-steps.ts';
import type { Job, Reservation, Scheduler } from '../scheduler.ts';
import type { WasmCalls } from './calls.ts';
import {
  MSM_NAMES,
  type PartResult,
  type PreparedCircuit,
  partitionMsms,
  partWorkBytes,
  type ScheduledPart,
} from './groth16/index.ts';
import type { KernelMemories, Space } from './memories.ts';
import { QUOTIENT_STAGES, SHARES_MAX } from './quotient.ts';

/**
 * Largest domain of a small circuit. One thread proves it in about a second at most, so a proof that starts with one
 * thread is a single call. A larger proof is always split, so that it can gain threads when other jobs end.
 */
export const SMALL_DOMAIN_MAX = 2 ** 16;
/** Measured cost of computing the quotient, in G1 additions per domain point. */
const QUOTIENT_COST = 7;

/** Returns the number of threads beyond which the calls of the quotient's stages cost more time than they save. */
const quotientThreadsMax = (domainSize: number): number =>
  Math.ceil(Math.min(SHARES_MAX, domainSize / 8192, Math.sqrt(domainSize) / 24));

export interface ProvingContext {
  readonly threads: ProvingThreads<WasmCalls>;
  readonly scheduler: Scheduler;
  readonly memories: KernelMemories;
}

export interface SplitOptions extends TimedProveOptions {
  /** Receives the number of threads that the next steps could use. */
  readonly onDemand?: (threads: number) => void;
}

export class SplitProof {
  readonly #context: ProvingContext;
  readonly #job: Job;
  readonly #space: Space;
  readonly #options: SplitOptions;
  /** Aborts the remaining calls when the caller cancels or one call fails. */
  readonly #stop = new AbortController();
  /** Work that can write to memory until it settles. */
  readonly #started: Promise<unknown>[] = [];
  #failure: unknown;
  #deadlineMs: number;
  /** Number of threads that the quotient is using, or will use for its next stage. */
  #quotientThreads = 0;
  /** Estimated work that each of those threads has left, in G1 additions. */
  #quotientCost = 0;
  #msmThreads = 0;

  constructor(context: ProvingContext, { job, space }: Reservation<Space>, options: SplitOptions) {
    this.#context = context;
    this.#job = job;
    this.#space = space;
    this.#options = options;
    this.#deadlineMs = performance.now() + options.timeoutMs;
    allowManyListeners(this.#stop.signal);
  }

  /**
   * Computes and verifies the proof. Settles only when no thread can write to the area any more. Time spent waiting for
   * the key does not count toward the timeout.
   */
  async run(request: ProofRequest, loading: Promise<PreparedCircuit>): Promise<ProveResult> {
    const { signal, timeoutMs, onStage, onDemand } = this.#options;
    const space = this.#space;
    const { memory, area } = space;
    const onAbort = (): void => this.#stop.abort();
    allowManyListeners(signal);
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
    try {
      onDemand?.(1);
      space.isDirty = true;
      const witnessCall = { kind: 'write-witness', ...request, memory, areaAt: area.at } as const;
      const { publicSignals, witnessMs } = await this.#submit(witnessCall);
      const waitingSinceMs = performance.now();
      const prepared = await unlessAborted(loading, signal);
      const provingSinceMs = performance.now();
      this.#deadlineMs += provingSinceMs - waitingSinceMs;
      onStage?.('prove');
      onDemand?.(usefulThreads(prepared.domainSize));
      this.#inBackground(this.#computeQuotient(prepared));
      const parts = await this.#computeMsms(prepared);
      const finishing = this.#submit({
        kind: 'finish',
        circuit: { ...request.circuit, prepared },
        parts,
        publicSignals,
      });
      await this.#context.memories.wipe(space, area, Math.max(1, this.#threads - 1));
      space.isDirty = false;
      const { proof, verifyMs } = await finishing;
      const proveMs = performance.now() - provingSinceMs - verifyMs;
      return { proof, publicSignals, backend: 'wasm', timings: { queueMs: 0, witnessMs, proveMs, verifyMs } };
    } catch (error) {
      this.#fail(error);
      // A call's timeout error quotes the time that remained when the call was submitted, not the caller's limit.
      throw ZkraftError.from(this.#failure).code === 'prover_timeout' ? timeoutError(timeoutMs) : this.#failure;
    } finally {
      signal?.removeEventListener('abort', onAbort);
      await Promise.all(this.#started);
    }
  }

  /** Number of threads that this proof may use now. The proofs of a batch have equal parts of its threads. */
  get #threads(): number {
    return Math.max(1, Math.floor(this.#job.threads / this.#job.reservations));
  }

  async #computeQuotient(prepared: PreparedCircuit): Promise<void> {
    const { memory, area } = this.#space;
    const threadsMax = quotientThreadsMax(prepared.domainSize);
    const steps = threadsMax === 1 ? [QUOTIENT_STAGES] : QUOTIENT_STAGES.map((stage) => [stage]);
    for (const [step, stages] of steps.entries()) {
      const count = Math.max(1, Math.min(threadsMax, this.#threads - this.#msmThreads));
      this.#quotientThreads = count;
      this.#quotientCost = (QUOTIENT_COST * prepared.domainSize * (1 - step / steps.length)) / count;
      const computeShare = async (_: unknown, index: number): Promise<void> => {
        await this.#submit({ kind: 'quotient', memory, prepared, areaAt: area.at, stages, share: { index, count } });
        const isLastStep = step === steps.length - 1;
        if (!isLastStep) return;
        this.#quotientThreads -= 1;
        this.#quotientCost = 0;
        this.#job.notify();
      };
      await Promise.all(Array.from({ length: count }, computeShare));
    }
  }

  /** Starts a part of an MSM whenever a thread, its scalars and scratch space are available. */
  async #computeMsms(prepared: PreparedCircuit): Promise<PartResult[]> {
    const { host, memory, area } = this.#space;
    const step = { memory, prepared, areaAt: area.at };
    const costs = await this.#submit({ kind: 'estimate-msms', ...step });
    const totalCost = MSM_NAMES.reduce((sum, name) => sum + (costs[name].cumulative.at(-1) as number), 0);
    // After the quotient, the parts share its scratch space, which has room for at least one. Other memory is optional.
    const inArea = new MemoryRegions(
      host.kernels.memory,
      area.at + prepared.proof.work,
      area.bytes - prepared.proof.work,
    );
    const results: PartResult[] = [];
    let finishedCost = 0;
    const compute = async (part: ScheduledPart, work: Region, isInArea: boolean): Promise<void> => {
      this.#msmThreads += 1;
      try {
        const call = { kind: 'msm', ...step, part, workAt: work.at, wipeBytes: isInArea ? 0 : work.bytes } as const;
        const point = await this.#submit(call);
        results.push({ name: part.name, point });
      } catch (error) {
        if (!isInArea) await this.#context.memories.wipe(this.#space, work);
        throw error;
      } finally {
        if (isInArea) inArea.free(work, { wipe: false });
        else host.free(work);
      }
      finishedCost += part.cost;
      this.#options.onProgress?.('prove', Math.min(1, finishedCost / totalCost));
      this.#msmThreads -= 1;
      this.#job.notify();
    };

    /** For each MSM, the number of entries whose parts have started. */
    const started = { b2: 0, a: 0, c: 0, h: 0 };
    let planned: ScheduledPart[] = [];
    let plannedThreads = 0;
    for (;;) {
      if (this.#failure) throw this.#failure;
      const name = planned[0]?.name ?? MSM_NAMES.find((each) => started[each] < costs[each].points);
      const threads = this.#threads;
      const hasQuotient = this.#quotientThreads === 0;
      const isFinished = name === undefined && hasQuotient && this.#msmThreads === 0;
      if (isFinished) return results;
      // The scalars of H are the result of the quotient. The other MSMs need only the witness.
      const hasScalars = name !== 'h' || hasQuotient;
      const hasFreeThread = this.#quotientThreads + this.#msmThreads < threads;
      if (name !== undefined && hasScalars && hasFreeThread) {
        const needsNewPlan = planned.length === 0 || threads > plannedThreads;
        if (needsNewPlan) {
          const loads = Array.from({ length: threads }, (_, i) => (i < this.#quotientThreads ? this.#quotientCost : 0));
          planned = partitionMsms(costs, started, loads);
          plannedThreads = threads;
          continue;
        }
        const part = planned[0] as ScheduledPart;
        const bytes = partWorkBytes(host.kernels, prepared, prepared.tables[name], part.to - part.from);
        const isInArea = hasQuotient && inArea.endOfNext(bytes) <= area.at + area.bytes;
        const work = isInArea ? inArea.allocate(bytes) : host.tryAllocate(bytes);
        if (work !== undefined) {
          planned.shift();
          started[name] = part.to;
          this.#inBackground(compute(part, work, isInArea));
          continue;
        }
      }
      // Wait until a part or the quotient ends, a call fails, or the scheduler gives the job more threads.
      await this.#job.changed();
    }
  }

  /** Runs a step in a thread, where `call.kind` selects a handler of `wasmCalls` in src/prover/backends/wasm/calls.ts. */
  #submit<C extends Call<CommonCalls & WasmCalls>>(call: C): Promise<CallResult<CommonCalls & WasmCalls, C>> {
    const running = runUntilReleased(this.#context.threads, call, {
      signal: this.#stop.signal,
      timeoutMs: Math.max(1, this.#deadlineMs - performance.now()),
      accepted: true,
      isUrgent: true,
      job: this.#job,
      onEvent: this.#options.onStage,
    });
    this.#inBackground(running);
    return running;
  }

  /** Makes the proof wait for `work` before it ends, and fail if `work` fails. */
  #inBackground(work: Promise<unknown>): void {
    this.#started.push(work.catch((error) => this.#fail(error)));
  }

  #fail(error: unknown): void {
    this.#failure ??= error ?? ZkraftError.from(error);
    this.#stop.abort();
    this.#job.notify();
  }
}
