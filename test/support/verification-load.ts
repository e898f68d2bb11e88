/**
 * A load generator for `ProofValidator` with a real verifier thread. The generator submits valid proofs at a fixed rate
 * or as fast as they are verified. CPU time covers the entire process, including the generator.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { toBytesBE } from '../../src/common/index.ts';
import { createMetrics } from '../../src/coordinator/metrics.ts';
import { ProofValidator } from '../../src/coordinator/service/verification.ts';
import type { TaskSpec } from '../../src/coordinator/state/index.ts';
import { Fr } from '../../src/prover/bn254/index.ts';
import { createProver, type Prover, proofToBytes } from '../../src/prover/internal.ts';
import { measureLoopDelay } from './loop-delay.ts';
import { SeededRandom } from './seeded-random.ts';
import { simulatedKey } from './simulated-proofs.ts';

export interface LoadFigures {
  readonly proofs: number;
  readonly perSecond: number;
  readonly cpuMsPerProof: number;
  readonly batchMean: number;
  /** Time from submitting a proof to receiving its verification result. */
  readonly latencyMs: { readonly p50: number; readonly p99: number; readonly max: number };
  /** Event loop delay of the main thread. In a coordinator, the scheduler runs on that thread. */
  readonly loopDelayMs: { readonly p50: number; readonly p99: number };
  /** Number of invalid proofs that were rejected. */
  readonly badRejected: number;
}

export interface LoadOptions {
  readonly seconds: number;
  /** Submission rate. If absent, the generator saturates the verifier. */
  readonly ratePerSecond?: number;
  /** Number of invalid proofs that a hostile worker keeps queued. That worker is never quarantined. */
  readonly badWaiting?: number;
}

/**
 * Interval at which the generator submits proofs. A shorter interval would add noticeable CPU time to the measurement.
 */
const SEND_EVERY_MS = 5;
const WORKERS = 8;
/** Outstanding proofs per worker when no rate is set. The total stays below the verification queue's limit. */
const IN_FLIGHT = 24;
const PROOFS = 64;
const DIGEST = 'ab'.repeat(32);

interface ProvedTask {
  readonly task: TaskSpec;
  readonly proof: Uint8Array;
  readonly signals: readonly Uint8Array[];
}

export class VerificationLoad {
  readonly #prover: Prover;
  readonly #validator: ProofValidator;
  readonly #batches: () => Promise<{ readonly sum: number; readonly count: number }>;
  readonly #tasks: readonly ProvedTask[];

  static async create(): Promise<VerificationLoad> {
    return new VerificationLoad(await createProver({ threads: 1 }));
  }

  private constructor(prover: Prover) {
    const random = new SeededRandom(200);
    const { key, prove } = simulatedKey(random, 2);
    this.#prover = prover;
    this.#tasks = Array.from({ length: PROOFS }, (_, i) => {
      const { proof, publicSignals } = prove(random, [random.bigintBelow(Fr.modulus), BigInt(i)]);
      const signals = publicSignals.map((signal) => toBytesBE(BigInt(signal)));
      const [root, externalHash] = publicSignals.map(String) as [string, string];
      const names = {
        id: `t${i}`,
        requestId: `r${i}`,
        owner: 'alice',
        inputBytes: 0,
        circuitId: 'merkle-3',
        circuitDigest: DIGEST,
      };
      return {
        task: { ...names, payload: { kind: 'merkle', root, externalHash } },
        proof: proofToBytes(proof),
        signals,
      };
    });
    const metrics = createMetrics();
    const catalog = { verifying: async () => ({ verificationKey: key, publicSignals: ['root', 'externalHash'] }) };
    this.#validator = new ProofValidator({ verifier: prover, catalog, metrics });
    this.#batches = async () => {
      const all = await metrics.registry.getSingleMetric('coordinator_verify_batch_proofs')?.get();
      const values = (all?.values ?? []) as readonly { readonly metricName?: string; readonly value: number }[];
      const of = (suffix: string): number => values.find((value) => value.metricName?.endsWith(suffix))?.value ?? 0;
      return { sum: of('_sum'), count: of('_count') };
    };
  }

  /** Submits proofs for three seconds, to warm up the JIT compiler and give each worker a history of valid proofs. */
  async warm(): Promise<void> {
    await this.measure({ seconds: 3 });
  }

  async measure({ seconds, ratePerSecond, badWaiting = 0 }: LoadOptions): Promise<LoadFigures> {
    const latencies: number[] = [];
    let sent = 0;
    let badRejected = 0;
    let finished = false;
    const submit = async (): Promise<void> => {
      const n = sent++;
      const startedMs = performance.now();
      const { task, proof, signals } = this.#tasks[n % PROOFS] as ProvedTask;
      const verdict = await this.#validator.validate(task, { workerId: `w${n % WORKERS}`, proof, signals });
      assert.equal(verdict?.ok, true);
      latencies.push(performance.now() - startedMs);
    };
    const submitInvalid = async (): Promise<void> => {
      while (!finished) {
        const { task, signals } = this.#tasks[0] as ProvedTask;
        const { proof } = this.#tasks[1] as ProvedTask;
        const isWanted = (): boolean => !finished;
        const verdict = await this.#validator.validate(task, { workerId: 'liar', proof, signals, isWanted });
        assert.ok(verdict === undefined || !verdict.ok, 'the proof of another statement must be rejected');
        if (verdict !== undefined) badRejected += 1;
      }
    };
    const before = await this.#batches();
    const loopDelay = measureLoopDelay();
    const cpuBefore = process.cpuUsage();
    const startedMs = performance.now();
    const untilMs = startedMs + 1_000 * seconds;
    const bad = Array.from({ length: badWaiting }, () => submitInvalid());
    const submissions: Promise<void>[] = [];
    if (ratePerSecond === undefined) {
      const worker = async (): Promise<void> => {
        while (performance.now() < untilMs) await submit();
      };
      for (let i = 0; i < WORKERS * IN_FLIGHT; i++) submissions.push(worker());
    } else {
      while (performance.now() < untilMs) {
        const due = Math.floor(((performance.now() - startedMs) * ratePerSecond) / 1_000);
        while (sent < due) submissions.push(submit());
        await sleep(SEND_EVERY_MS);
      }
    }
    await Promise.all(submissions);
    const elapsedMs = performance.now() - startedMs;
    const { user, system } = process.cpuUsage(cpuBefore);
    const { p50Ms, p99Ms } = loopDelay().all;
    finished = true;
    await Promise.all(bad);
    const after = await this.#batches();
    latencies.sort((a, b) => a - b);
    const at = (share: number): number => latencies[Math.floor(share * (latencies.length - 1))] ?? 0;
    return {
      proofs: latencies.length,
      perSecond: (1_000 * latencies.length) / elapsedMs,
      cpuMsPerProof: (user + system) / 1_000 / latencies.length,
      batchMean: (after.sum - before.sum) / (after.count - before.count),
      latencyMs: { p50: at(0.5), p99: at(0.99), max: at(1) },
      loopDelayMs: { p50: p50Ms, p99: p99Ms },
      badRejected,
    };
  }

  close(): Promise<void> {
    return this.#prover.close();
  }
}

export function loadText(name: string, figures: LoadFigures): string {
  const { proofs, perSecond, cpuMsPerProof, batchMean, latencyMs, loopDelayMs, badRejected } = figures;
  const ms = (value: number): string => value.toFixed(2);
  return [
    `${name}: ${proofs} proofs, ${perSecond.toFixed(0)}/s, CPU ${ms(cpuMsPerProof)} ms per proof`,
    `${batchMean.toFixed(1)} per batch, latency ${ms(latencyMs.p50)} ms (p99 ${ms(latencyMs.p99)}, max ${ms(latencyMs.max)})`,
    `event loop delay ${ms(loopDelayMs.p50)} ms (p99 ${ms(loopDelayMs.p99)})`,
    ...(badRejected > 0 ? [`${badRejected} invalid proofs rejected`] : []),
  ].join('; ');
}
