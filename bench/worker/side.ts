/** The process of one setup of `zkraft bench worker`, which stays loaded between its turns if the memory allows. */
import { checkProofs } from '../circuits/measure.ts';
import { Child } from '../harness/child.ts';
import type { ProverMethods, ProverRequest, Turn } from './prover-process.ts';
import type { Setup } from './report.ts';

export interface SideOptions extends Omit<ProverRequest, 'forceGpu'> {
  readonly durationMs: number;
  /** A process that needs more memory than this ends after each turn, to make room for the others. */
  readonly residentMbMax: number;
  readonly signal: AbortSignal;
  readonly onWarning: (message: string) => void;
}

export class Side {
  readonly setup: Setup;
  readonly #options: SideOptions;
  #child: Child<ProverMethods> | undefined;

  constructor(setup: Setup, options: SideOptions) {
    this.setup = setup;
    this.#options = options;
  }

  /** Starts the process, loads the key and warms up. Rejects if the prover or its GPU fails. */
  async load(): Promise<void> {
    if ((await this.#start()) > this.#options.residentMbMax) await this.close();
  }

  /** Measures a workload. Rejects if the prover or its GPU fails, or if snarkjs rejects a proof. */
  async turn(workload: string): Promise<Turn> {
    const { tasks, durationMs, residentMbMax } = this.#options;
    if (this.#child === undefined) await this.#start();
    const { proofs, ...turn } = await (this.#child as Child<ProverMethods>).call('turn', { workload, durationMs });
    if (turn.peakRssMb > residentMbMax) await this.close();
    for (const proof of proofs) await checkProofs(tasks, [{ name: `backend ${proof.backend}`, ...proof }]);
    return turn;
  }

  /** Returns the peak memory of the new process, in MiB. */
  #start(): Promise<number> {
    const { backend, threads, kernel, forceGpu = false } = this.setup;
    const { tasks, signal, onWarning } = this.#options;
    const varied = { 'zkp-backend': backend, 'worker-concurrency': threads, ...(kernel && { 'zkp-kernel': kernel }) };
    const script = new URL('./prover-process.js', import.meta.url);
    const onNotification = (message: unknown): void => onWarning(String(message));
    this.#child = new Child<ProverMethods>({ name: "the prover's process", script, signal, onNotification });
    return this.#child.call('start', { flags: { ...this.#options.flags, ...varied }, tasks, forceGpu });
  }

  async close(): Promise<void> {
    await this.#child?.close();
    this.#child = undefined;
  }
}
