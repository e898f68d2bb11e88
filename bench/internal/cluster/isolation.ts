/**
 * The `isolation` measure: how much a hostile owner (hostile-owner.ts) delays another owner, and how much memory it makes
 * each process use. docs/performance.md describes the method.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../../src/client/index.ts';
import { sha256Hex } from '../../../src/common/index.ts';
import { DEFAULT_SETTINGS } from '../../../src/config/index.ts';
import { compileCircuit, singlePartySetup } from '../../../src/prover/internal.ts';
import { type BenchCluster, withCluster } from '../../cluster/launch.ts';
import { childrenOf, usageOf } from '../../cluster/usage.ts';
import { type BenchContext, failure } from '../../harness/benchmark.ts';
import { Child } from '../../harness/child.ts';
import { duration, type Findings, type Row } from '../../harness/report.ts';
import { type Sample, significant, timingOf } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { addOwner } from './control.ts';
import { LOOP_CIRCUIT } from './hostile-owner.ts';
import type { HostileMethods } from './hostile-process.ts';

const DEPTH = 10;
const TREE = 'members';
const DEFAULTS = { runs: 5, seconds: 90 } as const;
/** Loop count of the hostile owner's sample input. It takes several seconds, so the registered cost is high. */
const SLOW_SAMPLE = 20_000_000;
/** Time for the hostile owner to occupy the slots and open its connections. */
const SETTLE_MS = 10_000;
const OPERATION_MS_MAX = 60_000;
const WORKER_MEMORY_MB = 1_024;
/** Quotas that the hostile owner can reach during the run. */
const QUOTAS = { storage_bytes_max: 256 * 2 ** 20, pending_tasks_max: 2_000 };

/** Returns the memory limits that docs/guides/capacity.md states, in MiB. */
const documentedMb = (slots: number) => ({
  gateway: 1_024,
  validator: DEFAULT_SETTINGS['circuits.validation_memory_bytes_max'] / 2 ** 20,
  coordinator: 1_024,
  worker: WORKER_MEMORY_MB + 384 + 64 * slots,
});

export async function isolation(options: ClusterOptions, context: BenchContext): Promise<Findings> {
  const { runs = DEFAULTS.runs, seconds = DEFAULTS.seconds } = options;
  const { signal, onProgress } = context;
  const slots = Math.max(2, options.threads);
  onProgress(0, 'compiling the circuit');
  const { r1cs, wasm } = await compileCircuit({ text: LOOP_CIRCUIT }, { signal });
  const { zkey } = await singlePartySetup(r1cs, { signal });
  const settings = {
    gateway: {
      auth: { mode: 'keys' },
      server: QUOTAS,
      webhooks: { allowed_private_addresses: ['127.0.0.1'] },
    },
    worker: { worker: { memory_mb: WORKER_MEMORY_MB } },
  };

  return await withCluster({ workerThreads: slots, depths: [DEPTH], settings }, context, async (cluster) => {
    using memory = watchMemory(cluster, documentedMb(slots));
    const [hostile, { client }] = [await addOwner(cluster, 'hostile'), await addOwner(cluster, 'other')];
    await client.createTree({ name: TREE, depth: 20 }, { signal });
    const operations = Object.entries(operationsOf(client, { zkey, wasm }));
    const timeRounds = async (isDone: (rounds: number) => boolean): Promise<Sample[][]> => {
      const series = operations.map((): Sample[] => []);
      for (let round = 0; !isDone(round); round++) {
        for (const [i, [name, operation]] of operations.entries()) {
          // The pause lets the hostile owner take back whatever the previous operation won.
          await sleep(1_000 * Math.random(), undefined, { signal });
          const startedMs = performance.now();
          const timeout = AbortSignal.timeout(OPERATION_MS_MAX);
          await operation(AbortSignal.any([signal, timeout])).catch((error) => {
            throw timeout.aborted
              ? failure(`the other owner's ${name} took over ${duration(OPERATION_MS_MAX)}`)
              : error;
          });
          series[i]?.push({ wallMs: performance.now() - startedMs });
        }
      }
      return series;
    };

    onProgress(0.1, 'registering the circuit with a slow sample');
    const slow = { circuit_id: 'slow', zkey, wasm, sample_input: { n: SLOW_SAMPLE }, timeout: '10m' };
    await hostile.client.addCircuit(slow, { signal });
    onProgress(0.2, 'timing the idle cluster');
    await timeRounds((rounds) => rounds === 1);
    const idle = await timeRounds((rounds) => rounds === runs);

    onProgress(0.3, 'timing beside the hostile owner');
    const script = new URL('hostile-process.js', import.meta.url);
    const child = new Child<HostileMethods>({ name: 'the hostile owner', script, signal });
    const attacking = child.call('run', {
      gatewayUrl: cluster.gatewayUrl,
      apiKey: hostile.apiKey,
      circuitId: slow.circuit_id,
      files: { zkey: sha256Hex(zkey), wasm: sha256Hex(wasm) },
      depth: DEPTH,
      fillAfterMs: 500 * seconds,
    });
    const measure = async (): Promise<Sample[][]> => {
      await sleep(SETTLE_MS, undefined, { signal });
      const endMs = performance.now() + 1_000 * seconds;
      const series = await timeRounds(() => performance.now() >= endMs);
      await child.call('close');
      return series;
    };
    const [outcomes, beside] = await Promise.all([attacking, measure()]).finally(() => child.close());

    const delays = operations.map(([name], i) => {
      const [idleMs, { wall_ms, max_ms = wall_ms }] = [timingOf(idle[i] ?? []).wall_ms, timingOf(beside[i] ?? [])];
      const figures = { longest_delay_ms: significant(max_ms - idleMs), idle_ms: idleMs, wall_ms, max_ms };
      return { name, figures: { ...figures, samples: beside[i]?.length } };
    });
    const params = { slots, seconds };
    const requests = Object.entries(outcomes).flatMap(([name, counts]) =>
      Object.entries(counts).map(([outcome, requests]) => ({ name: `${name}: ${outcome}`, figures: { requests } })),
    );
    return {
      answers: [
        {
          subject: "longest delay of another owner's operation beside a hostile owner",
          figure: duration(Math.max(...delays.map(({ figures }) => figures.longest_delay_ms))),
        },
      ],
      results: [
        { title: "another owner's operations beside the hostile owner", params, rows: delays },
        { title: 'memory of each process', params, rows: memory.rows() },
        { title: "outcomes of the hostile owner's requests", params, rows: requests },
      ],
      notes: [],
    };
  });
}

/** Returns the timed operations of the other owner. Each rejects unless it succeeds. */
function operationsOf(
  client: Client,
  files: Record<'zkey' | 'wasm', Uint8Array>,
): Record<string, (signal: AbortSignal) => Promise<unknown>> {
  let serial = 0;
  const submit = (signal: AbortSignal) =>
    client.submitMerkleTask({ leaves: [1n, 2n, 3n], leaf_index: 1, depth: DEPTH, fresh: true }, { signal });
  return {
    async task(signal) {
      const { status } = await client.waitForTask((await submit(signal)).task_id, { signal });
      if (status !== 'completed') throw failure(`a task of the other owner is ${status}`);
    },
    append: (signal) => client.appendLeaves(TREE, [BigInt(++serial)], { signal }),
    // A new sample input makes the gateway validate the files again.
    registration: (signal) =>
      client.addCircuit({ circuit_id: 'small', ...files, sample_input: { n: ++serial } }, { signal }),
    async 'event stream'(signal) {
      let task: ReturnType<typeof submit> | undefined;
      const onOpen = (): void => {
        task ??= submit(signal);
        // The loop awaits the submission only when an event arrives.
        task.catch(() => {});
      };
      for await (const { data } of client.events({ signal, onOpen })) {
        if (data.task_id === (await task)?.task_id) return;
      }
    },
  };
}

/** Records the peak memory of the services and of the validators, which are the gateway's child processes. */
function watchMemory({ processes, pidOf }: BenchCluster, limits: ReturnType<typeof documentedMb>) {
  const pids = processes.map(({ name }) => pidOf(name) ?? 0);
  let validatorMb = 0;
  const timer = setInterval(() => {
    for (const pid of childrenOf(pidOf('gateway') ?? -1))
      validatorMb = Math.max(validatorMb, usageOf(pid)?.peakRssMb || 0);
  }, 250);
  const rowOf = (name: string, kind: keyof typeof limits, peakMb: number | undefined): Row => ({
    name,
    figures: { peak_rss_mb: peakMb ? significant(peakMb) : undefined, documented_mb: limits[kind] },
  });
  return {
    rows: (): Row[] => [
      ...processes.map(({ name, kind }, i) => {
        if (pidOf(name) !== pids[i]) throw failure(`${name} was restarted during the measurement`);
        return rowOf(name, kind, usageOf(pids[i] ?? 0)?.peakRssMb);
      }),
      rowOf('largest validator', 'validator', validatorMb),
    ],
    [Symbol.dispose]: () => clearInterval(timer),
  };
}
