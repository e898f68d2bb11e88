/** The GPU's measured rate with one proving key, and what follows from it. See docs/design/prover.md#sharing-the-work. */
import type { ZkeyHeader } from '../../formats/index.ts';

/** The rate is a mean over about this much of the GPU's working time. Its trial lasts for half as long. */
const WINDOW_MS = 2_000;
/** A GPU that does not go first gets a new trial if it has had no call for `ms`, and for `times` its recorded working time. */
const RETRY = { ms: 60_000, times: 100 };
/** A call or a run should end within this time, unless it has only one proof. */
const STEP_MS = 300;
/** A worker holds the work that the GPU finishes in this time. Other workers could start on the rest sooner. */
const HELD_MS = 1_000;
/** A GPU that is this many times as fast as all threads would lose more by waiting for them than their proofs add. */
const ALONE_FROM = 4;

export class GpuRate {
  readonly #threads: number;
  readonly #isForced: boolean;
  /** Time of one thread for a whole proof. It is estimated from the key's size until all threads prove at once. */
  #threadMs: number;
  #ms = 0;
  #proofs = 0;
  #retryAtMs = 0;

  constructor({ wires, domainSize }: ZkeyHeader, threads: number, isForced: boolean) {
    this.#threads = threads;
    this.#isForced = isForced;
    this.#threadMs = 10 + (wires + domainSize) / 250;
  }

  /** Records the time for which a call occupied the GPU, or the CPU time of its process if that is longer. */
  recordCall(proofs: number, ms: number, nowMs: number): void {
    const kept = this.#ms > WINDOW_MS ? 0.5 : 1;
    this.#ms = kept * this.#ms + ms;
    this.#proofs = kept * this.#proofs + proofs;
    this.#retryAtMs = nowMs + Math.max(RETRY.ms, RETRY.times * this.#ms);
  }

  recordThreadProof(ms: number): void {
    this.#threadMs += (ms - this.#threadMs) / 8;
  }

  retryIfDue(nowMs: number): void {
    if (this.goesFirst || nowMs < this.#retryAtMs) return;
    this.#ms = 0;
    this.#proofs = 0;
  }

  /** The GPU's time for one proof. Until the first call has ended, it counts as one more thread. */
  get #gpuMs(): number {
    return this.#proofs === 0 ? this.#threadMs : this.#ms / this.#proofs;
  }

  /** Whether the GPU is slower than one thread. It then gets one call at a time, and none after its trial. */
  get isSlow(): boolean {
    return !this.#isForced && this.#gpuMs >= this.#threadMs;
  }

  /** Whether the GPU is faster than all threads together. */
  get isFast(): boolean {
    return this.#isForced || this.#gpuMs * this.#threads < this.#threadMs;
  }

  /** Whether the GPU takes proofs before the threads do. Otherwise it takes those for which they have no room. */
  get goesFirst(): boolean {
    return this.isFast || this.#ms < WINDOW_MS / 2;
  }

  get isUsed(): boolean {
    return this.goesFirst || !this.isSlow;
  }

  /** Whether the threads only assist the GPU. */
  get provesAlone(): boolean {
    return this.#isForced || ALONE_FROM * this.#gpuMs * this.#threads < this.#threadMs;
  }

  get callProofsMax(): number {
    return this.#isForced ? Number.POSITIVE_INFINITY : Math.ceil(STEP_MS / this.#gpuMs);
  }

  /** Limit on the proofs that one thread takes at a time, so that the GPU's witnesses do not wait long for it. */
  get runProofsMax(): number {
    return Math.ceil(STEP_MS / this.#threadMs);
  }

  /** Number of proofs that keep the GPU supplied: at least one for each step of a call. */
  get proofsToHold(): number {
    return Math.max(4, Math.ceil(HELD_MS / this.#gpuMs));
  }
}
