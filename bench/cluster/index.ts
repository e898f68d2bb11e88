/**
 * `zkraft bench cluster`: the cost of a million proofs, or the latency at a rate, on a new local cluster or on the network
 * at `--url`. It acts as an ordinary client of either. docs/performance.md describes the method.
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
import { type CircuitIdentity, type Findings, figuresOf, formatEstimate } from '../harness/report.ts';
import { estimateOf, interleave, median, roundsOf, significant, sum } from '../harness/statistics.ts';
import { type Options, ownCircuitOf } from '../options.ts';
import { Backlogs } from './backlogs.ts';
import { readFleet } from './fleet.ts';
import { measureRates } from './latency.ts';
import { latencyFindings } from './latency-report.ts';
import { type BenchCluster, type DiskBytes, withCluster } from './launch.ts';
import { BACKLOG_MAX, nextBacklog } from './steady-rate.ts';
import { readInputs, readRows, registeredSubject, type Subject, type Workload, withTree } from './workloads.ts';

interface Network {
  readonly client: Client;
  readonly isAdmin: boolean;
  /** Undefined with `--url`. */
  readonly local?: BenchCluster;
}

const DEPTH = 20;
const TURN_SECONDS = 6;
const FIRST_BACKLOG = 8;
const SINGLE_TASKS = 5;
const REASON_DELAY_MS = 5_000;
/** The time for the rounds. With the start of a cluster and the warm-up, a default run stays below two minutes. */
const BUDGET_MS = 70_000;
/** The API does not give the size of a network's database, so these figures come from docs/guides/capacity.md. */
const DOCUMENTED_STORAGE = 'not measured; Merkle batches typically need 6 GB of tables and 10 GB of WAL';

export async function cluster(options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  const { url, circuit, template, rows } = options;
  if (rows !== undefined && template === undefined) throw usage('rows', 'requires --template');
  if (template !== undefined && (url === undefined || circuit === undefined || rows === undefined))
    throw usage('template', 'requires --url, --circuit and --rows');
  if (url !== undefined) return await measureDeployed(await context.connect(url), options, context);
  if (circuit !== undefined) throw usage('circuit', 'requires --url');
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
      await network.client.addCircuit(
        { circuit_id: 'bench', zkey, wasm, sample_input: inputs.items[0].input },
        { signal },
      );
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
  const { input, template, rows } = options;
  const { owner, scopes, is_admin: isAdmin } = await client.identity({ signal });
  // Without the scope `cancel`, an interrupted run would leave its tasks behind.
  const needed = ['submit', 'read', 'cancel', ...((input ?? template) === undefined ? ['trees'] : [])];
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
  if (found?.circuit_type === 'custom') {
    const requests = await (template && rows ? readRows(template, rows, signal) : readInputs(input));
    return await run(registeredSubject(client, found.circuit_id, requests));
  }
  if (found?.circuit_type !== 'merkle')
    throw usage('circuit', 'must name a registered circuit or a Merkle membership circuit; see zkraft circuits ls');
  if ((input ?? template) !== undefined)
    throw usage(input ? 'input' : 'template', 'requires --circuit with the ID of a registered circuit');
  return await withTree(client, { circuit: found.circuit_id, depth: found.depth ?? DEPTH }, context, run);
}

async function measure(
  { client, isAdmin, local }: Network,
  { circuit, inputDigest, facts, workloads, note }: Subject,
  options: Options<'cluster'>,
  { signal, onProgress }: BenchContext,
): Promise<Findings> {
  const { runs, rate, p95 } = options;
  const isLatency = (rate ?? p95) !== undefined;
  const seconds = isLatency ? TURN_SECONDS : (options.seconds ?? TURN_SECONDS);
  const targetMs = 1_000 * seconds;
  await using verifier = await createProver();
  await using backlogs = new Backlogs(client, verifier, signal);
  const clusterCpuMs = (): number => sum([...(local?.usage().values() ?? [])].map(({ cpuMs }) => cpuMs));

  function watchLoad(): () => number | undefined {
    const [otherLoad, cpuBeforeMs] = [watchOtherLoad(), clusterCpuMs()];
    // Without the CPU time of the cluster, its work would count as other load.
    return () => (cpuBeforeMs > 0 ? otherLoad(clusterCpuMs() - cpuBeforeMs) : undefined);
  }

  async function timeSingles(): Promise<number[]> {
    const singlesMs: number[] = [];
    while (singlesMs.length < SINGLE_TASKS) singlesMs.push((await backlogs.single(workloads[0])).elapsedMs);
    return singlesMs;
  }

  /** Proves backlogs of growing size, until one is steady and lasts `leastMs`. */
  async function proveSteadily(workload: Workload, firstSize: number, leastMs = 0) {
    for (let size = firstSize; ; ) {
      const [otherLoad, cpuBeforeMs] = [watchLoad(), clusterCpuMs()];
      const pace = await backlogs.prove(workload, size);
      const cost = { otherLoadPercent: otherLoad(), cpuMs: (clusterCpuMs() - cpuBeforeMs) / size || undefined };
      if ((pace.isSteady && pace.elapsedMs >= leastMs) || size === BACKLOG_MAX) return { ...pace, ...cost };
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
  const { task: first } = await backlogs.single(workloads[0], keepReason).finally(() => clearInterval(timer));
  const circuits = [{ name: circuit, ...(await digestsOf(client, first, signal)), input_sha256: inputDigest }];
  // The warm-up lets every worker load the key, and the scheduler learn its speed.
  const warmUp = await proveSteadily(workloads[0], FIRST_BACKLOG, targetMs / 3);
  const common = { isRemote: local === undefined, circuits };
  const commonNotes = (): string[] => [
    `The client verified all ${plural(backlogs.verified, 'proof')}.`,
    local
      ? 'The gateway, PostgreSQL and three coordinators shared the CPUs of the worker.'
      : 'Other tasks on the network slow these down.',
    note,
  ];
  if (isLatency) {
    // The search stays below this rate, so it must not be that of cold workers.
    const warm = await proveSteadily(workloads[0], nextBacklog(warmUp, targetMs));
    const baseline = { idleMs: median(await timeSingles()), capacity: Math.max(warmUp.perSecond, warm.perSecond) };
    const rateRuns = await measureRates(backlogs, workloads[0], options, baseline, watchLoad, { signal, onProgress });
    const fleet = await readFleet(client, [...warm.workerIds, ...backlogs.arrivalWorkerIds], isAdmin, signal);
    const request = { rates: rate ?? [], targetMs: p95, params: { circuit, ...facts } };
    const findings = latencyFindings({ ...baseline, ...request, runs: rateRuns, workers: fleet.rows.length });
    return {
      ...common,
      ...findings,
      answers: [...findings.answers, { subject: 'measured', figure: `${circuit} on ${fleet.text}` }],
      results: [...findings.results, { title: 'workers that proved the tasks', params: {}, rows: fleet.rows }],
      notes: [...findings.notes, ...commonNotes()],
      otherLoadPercent: peakOtherLoad(rateRuns),
    };
  }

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

  const singlesMs = await timeSingles();
  const latency = estimateOf(singlesMs);
  const workerIds = rounds.flat().flatMap((round) => round.workerIds);
  const fleet = await readFleet(client, workerIds, isAdmin, signal);

  const rows = workloads.map(({ name }, i) => {
    const rates = rounds[i]?.map(({ perSecond }) => perSecond) ?? [];
    const times = (rounds[i] ?? []).map(({ perSecond, cpuMs }) => ({ wallMs: 1_000 / perSecond, cpuMs }));
    return { name, figures: costFigures(rates, fleet.threads), rounds: roundsOf(times) };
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
    ...common,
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
        rows: [
          {
            name: 'submission to proof',
            figures: figuresOf('wall_ms', latency),
            rounds: roundsOf(singlesMs.map((wallMs) => ({ wallMs }))),
          },
        ],
      },
      ...(storage ? [{ title: 'storage', params: {}, rows: [{ name: 'a million proofs', figures: storage }] }] : []),
    ],
    notes: [
      ...commonNotes(),
      'Steady: the part of a backlog in which every slot had work. The rate is that of this part, as in a long job.',
      ...(fleet.threads === undefined ? [] : [CORE_HOURS_NOTE]),
    ],
    warnings: wasFull ? [] : [`${plural(BACKLOG_MAX, 'task')} did not keep the workers busy, so the rate is too low.`],
    otherLoadPercent: peakOtherLoad(rounds.flat()),
  };
}

/** Identifies the circuit version that proved a task. */
async function digestsOf(
  client: Client,
  task: TaskOrBatch,
  signal: AbortSignal,
): Promise<Omit<CircuitIdentity, 'name'>> {
  const { constraints, files } = await client.getCircuit(task.circuit_id, task.circuit_version, { signal });
  return { constraints, zkey_bytes: files.zkey.bytes, zkey_sha256: files.zkey.digest, wasm_sha256: files.wasm?.digest };
}

/** Scales the growth of the database to a million proofs. */
function perMillion(before: DiskBytes | undefined, after: DiskBytes | undefined, proofs: number) {
  if (!before || !after) return undefined;
  const scaled = (key: keyof DiskBytes): number => significant((1e6 * (after[key] - before[key])) / proofs, 2);
  return { tables_bytes: scaled('tables'), wal_bytes: scaled('wal') };
}
