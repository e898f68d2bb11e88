/**
 * `zkraft bench cluster`: the cost of a million proofs on a new local cluster, or on the network at `--url`. It acts as an
 * ordinary client of either. bench/results/README.md describes the method.
 */

import { basename, join } from 'node:path';
import { type Client, createClient, type TaskOrBatch } from '../../src/client/node.ts';
import { shellFlag } from '../../src/common/core/index.ts';
import { plural, ZkraftError } from '../../src/common/index.ts';
import { createProver, merkleCircuitId, openDirectoryArtifacts, setUpCircuit } from '../../src/prover/internal.ts';
import { unpackCircuit } from '../circuits/fixtures.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { CORE_HOURS_NOTE, costFigures, costText } from '../harness/cost.ts';
import { usage } from '../harness/flags.ts';
import { peakOtherLoad, watchOtherLoad } from '../harness/machine.ts';
import { type Findings, figuresOf, formatEstimate } from '../harness/report.ts';
import { estimateOf, interleave, significant, sum } from '../harness/statistics.ts';
import { type Options, ownCircuitOf } from '../options.ts';
import { Backlogs } from './backlogs.ts';
import { readFleet } from './fleet.ts';
import { type BenchCluster, type DiskBytes, withCluster } from './launch.ts';
import { BACKLOG_MAX, nextBacklog } from './steady-rate.ts';
import { readInputs, registeredSubject, type Subject, type Workload, withTree } from './workloads.ts';

interface Network {
  readonly client: Client;
  readonly isAdmin: boolean;
  /** Undefined with `--url`. */
  readonly local?: BenchCluster;
}

const DEPTH = 20;
const FIRST_BACKLOG = 8;
const SINGLE_TASKS = 5;
const REASON_DELAY_MS = 5_000;
/** The time for the rounds. With the start of a cluster and the warm-up, a default run stays below two minutes. */
const BUDGET_MS = 70_000;
/** The API does not give the size of a network's database, so these figures come from docs/guides/capacity.md. */
const DOCUMENTED_STORAGE = 'not measured; Merkle batches typically need 6 GB of tables and 10 GB of WAL';

export async function cluster(options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  if (options.url !== undefined) return await measureDeployed(await context.connect(options.url), options, context);
  if (options.circuit !== undefined) throw usage('circuit', 'requires --url');
  return await measureLocal(options, context);
}

async function measureLocal(options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  const { signal } = context;
  const onStage = (stage: string): void => context.onProgress(0, stage);
  const networkOf = (local: BenchCluster) => ({
    client: createClient({ url: local.gatewayUrl, apiKey: local.apiKey }),
    isAdmin: true,
    local,
  });
  // With 0, the worker chooses its threads.
  const workerThreads = options.threads ?? 0;
  const own = ownCircuitOf(options);
  if (own) {
    const inputs = await readInputs(own.input);
    const { zkey, wasm } = await unpackCircuit(own, { signal, onStage });
    return await withCluster({ workerThreads, depths: [] }, context, async (local) => {
      const network = networkOf(local);
      onStage('registering the circuit');
      await network.client.addCircuit({ circuit_id: 'bench', zkey, wasm, sample_input: inputs[0] }, { signal });
      const subject = { ...registeredSubject(network.client, 'bench', inputs), circuit: basename(own.zkey, '.zkey') };
      return await measure(network, subject, options, context);
    });
  }
  const circuit = merkleCircuitId(DEPTH);
  const reusedKeysDir = join(options['cache-dir'] ?? join(context.dataDir, 'bench'), 'artifacts');
  onStage(`preparing the keys of ${circuit}`);
  await setUpCircuit({ circuitId: circuit, artifacts: await openDirectoryArtifacts(reusedKeysDir), signal });
  return await withCluster({ workerThreads, depths: [DEPTH], reusedKeysDir }, context, (local) => {
    const network = networkOf(local);
    return withTree(network.client, { circuit, depth: DEPTH }, context, (tree) =>
      measure(network, tree, options, context),
    );
  });
}

async function measureDeployed(client: Client, options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  const { signal } = context;
  const { owner, scopes, is_admin: isAdmin } = await client.identity({ signal });
  // Without the scope `cancel`, an interrupted run would leave its tasks behind.
  const needed = ['submit', 'read', 'cancel', ...(options.input === undefined ? ['trees'] : [])];
  const missing = needed.filter((scope) => !isAdmin && !scopes.some((granted) => granted === scope));
  if (missing.length > 0) {
    const remedy = `use a key that an administrator creates with zkraft admin keys create ${shellFlag('owner', owner)} --scopes ${needed}`;
    throw new ZkraftError('forbidden', `this API key lacks scopes that the benchmark needs: ${missing}`, { remedy });
  }
  const found =
    options.circuit === undefined
      ? (await client.circuits({ signal }))
          .filter(({ circuit_type, status }) => circuit_type === 'merkle' && status === 'ready')
          .sort((a, b) => Math.abs((a.depth ?? 0) - DEPTH) - Math.abs((b.depth ?? 0) - DEPTH))[0]
      : await client.getCircuit(options.circuit, undefined, { signal });
  const run = (subject: Subject) => measure({ client, isAdmin }, subject, options, context);
  if (found?.circuit_type === 'custom')
    return await run(registeredSubject(client, found.circuit_id, await readInputs(options.input)));
  if (found?.circuit_type !== 'merkle')
    throw usage('circuit', 'must name a registered circuit or a Merkle membership circuit; see zkraft circuits ls');
  if (options.input !== undefined) throw usage('input', 'requires --circuit with the ID of a registered circuit');
  return await withTree(client, { circuit: found.circuit_id, depth: found.depth ?? DEPTH }, context, run);
}

async function measure(
  { client, isAdmin, local }: Network,
  { circuit, facts, workloads, note }: Subject,
  { runs, seconds }: Options<'cluster'>,
  { signal, onProgress }: BenchContext,
): Promise<Findings> {
  const targetMs = 1_000 * seconds;
  await using verifier = await createProver();
  await using backlogs = new Backlogs(client, verifier, signal);
  const clusterCpuMs = (): number => sum([...(local?.usage().values() ?? [])].map(({ cpuMs }) => cpuMs));

  /** Proves backlogs of growing size, until one is steady and lasts `leastMs`. */
  async function proveSteadily(workload: Workload, firstSize: number, leastMs = 0) {
    for (let size = firstSize; ; ) {
      const [otherLoad, cpuBeforeMs] = [watchOtherLoad(), clusterCpuMs()];
      const pace = await backlogs.prove(workload, size);
      // Without the CPU time of the cluster, its work would count as other load.
      const otherLoadPercent = cpuBeforeMs > 0 ? otherLoad(clusterCpuMs() - cpuBeforeMs) : undefined;
      if ((pace.isSteady && pace.elapsedMs >= leastMs) || size === BACKLOG_MAX) return { ...pace, otherLoadPercent };
      size = nextBacklog(pace, targetMs);
    }
  }

  onProgress(0, 'warming up');
  // If the first task waits long, its reason tells why the network cannot prove. Later waits are the benchmark's own doing.
  let reason: string | undefined;
  const timer = setInterval(() => onProgress(0, reason ?? 'warming up'), REASON_DELAY_MS);
  const keepReason = (task: TaskOrBatch): void => {
    reason = task.waiting_reason;
  };
  await backlogs.single(workloads[0], keepReason).finally(() => clearInterval(timer));
  // The warm-up lets every worker load the key, and the scheduler learn its speed.
  const warmUp = await proveSteadily(workloads[0], FIRST_BACKLOG, targetMs / 3);
  const before = { bytes: await local?.diskBytes(), proofs: backlogs.verified };
  const turns = workloads.map((workload) => {
    let last = warmUp;
    return async () => {
      last = await proveSteadily(workload, nextBacklog(last, targetMs));
      return last;
    };
  });
  const samples = await interleave(turns, 0, runs ?? { budgetMs: BUDGET_MS }, (fraction, i) =>
    onProgress(fraction, `proving ${workloads[i]?.name}`),
  );
  const storage = perMillion(before.bytes, await local?.diskBytes(), backlogs.verified - before.proofs);
  const rounds = samples.map((series) => series.map(({ value }) => value));

  const singlesMs: number[] = [];
  while (singlesMs.length < SINGLE_TASKS) singlesMs.push(await backlogs.single(workloads[0]));
  const latency = estimateOf(singlesMs);
  const workerIds = rounds.flat().flatMap((round) => round.workerIds);
  const fleet = await readFleet(client, workerIds, isAdmin, signal);

  const rows = workloads.map(({ name }, i) => {
    const rates = rounds[i]?.map(({ perSecond }) => perSecond) ?? [];
    return { name, figures: costFigures(rates, fleet.threads) };
  });
  const backlogRows = workloads.flatMap(({ name }, i) =>
    (rounds[i] ?? []).map(({ perSecond, tasks, elapsedMs, steadyMs }, round) => ({
      name: `${name}, round ${round + 1}`,
      figures: { proofs_per_s: significant(perSecond), tasks, elapsed_ms: elapsedMs, steady_ms: steadyMs },
    })),
  );
  const storageText = storage && `${storage.tables_bytes / 1e9} GB of tables and ${storage.wal_bytes / 1e9} GB of WAL`;
  const wasFull = rounds.flat().every(({ isSteady }) => isSteady);
  return {
    isRemote: local === undefined,
    answers: [
      ...rows.map(({ name, figures }) => ({ subject: name, figure: costText(figures, 'network') })),
      { subject: 'measured', figure: fleet.text },
      { subject: 'storage per million', figure: storageText ?? DOCUMENTED_STORAGE },
      { subject: 'a single task, from submission to proof', figure: formatEstimate('wall_ms', latency) },
    ],
    results: [
      { title: `cost of ${circuit} proofs`, params: { circuit, ...facts, runs: samples[0]?.length ?? 0 }, rows },
      { title: 'workers that proved the rounds', params: {}, rows: fleet.rows },
      { title: 'backlogs', params: { seconds }, rows: backlogRows },
      {
        title: 'a single task',
        params: {},
        rows: [{ name: 'submission to proof', figures: figuresOf('wall_ms', latency) }],
      },
      ...(storage ? [{ title: 'storage', params: {}, rows: [{ name: 'a million proofs', figures: storage }] }] : []),
    ],
    notes: [
      `The client verified all ${plural(backlogs.verified, 'proof')}.`,
      local
        ? 'The gateway, PostgreSQL and three coordinators shared the CPUs of the worker.'
        : 'Other tasks on the network lower the rate.',
      note,
      'Steady: the part of a backlog in which every slot had work. The rate is that of this part, as in a long job.',
      ...(fleet.threads === undefined ? [] : [CORE_HOURS_NOTE]),
    ],
    warnings: wasFull ? [] : [`${plural(BACKLOG_MAX, 'task')} did not keep the workers busy, so the rate is too low.`],
    otherLoadPercent: peakOtherLoad(rounds.flat()),
  };
}

/** Scales the growth of the database to a million proofs. */
function perMillion(before: DiskBytes | undefined, after: DiskBytes | undefined, proofs: number) {
  if (!before || !after) return undefined;
  const scaled = (key: keyof DiskBytes): number => significant((1e6 * (after[key] - before[key])) / proofs, 2);
  return { tables_bytes: scaled('tables'), wal_bytes: scaled('wal') };
}
