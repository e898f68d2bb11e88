/**
 * `zkraft bench transfer`: measures the CPU time of moving a key through a local cluster, as a multiple of hashing it.
 *
 * The key is a file of random bytes, which no step parses. Each size has a new cluster, and each step a new process at
 * its far end, so that peak memory can be compared between sizes.
 */
import { createHash, randomBytes } from 'node:crypto';
import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { formatBytes } from '../../src/common/core/index.ts';
import { s3OptionsOf } from '../../src/launch/s3.ts';
import { builtInCircuit, encodeManifest, type ManifestFile } from '../../src/prover/internal.ts';
import { openStore } from '../../src/store/index.ts';
import { type BenchCluster, settledLeader, withCluster } from '../cluster/launch.ts';
import { issueWorker } from '../cluster/load.ts';
import { usageOf } from '../cluster/usage.ts';
import { type BenchContext, failure, partOf } from '../harness/benchmark.ts';
import { Child } from '../harness/child.ts';
import { type Findings, formatNumber, type Result, type Row } from '../harness/report.ts';
import type { Options } from '../options.ts';
import type { MoverMethods, Transfer } from './mover-process.ts';

const MIB = 2 ** 20;
const CIRCUIT_ID = 'merkle-1';
/** A step fails if it is slower than this, because a worker that cannot download a key only logs a warning. */
const MS_PER_MIB_MAX = 1_000;
const STEPS = {
  upload: 'upload',
  copy: 'copy to the validator',
  download: 'download by a worker',
  export: 'export',
} as const;

export async function transfer({ sizes }: Options<'transfer'>, context: BenchContext): Promise<Findings> {
  const s3 = s3OptionsOf(context.config);
  const shared = { s3: { bucket: context.config.get('s3.bucket'), endpoint: context.config.get('s3.endpoint') } };
  const settings = { gateway: { ...shared, server: { storage_bytes_max: 2 ** 40 } }, coordinator: shared };
  const storage = s3 ? 'S3' : 'PostgreSQL';
  const results: Result[] = [];
  for (const [i, size] of sizes.entries()) {
    const part = partOf(context, i, sizes.length);
    const source = join(context.workDir, 'key');
    part.onProgress(0, 'writing a random file');
    const { file, hashMs } = await writeRandomFile(source, size, context.signal);
    const rows = await withCluster({ depths: [], settings }, part, async (cluster) => {
      const given: Transfer = {
        file,
        source,
        target: join(context.workDir, 'copy'),
        circuitId: CIRCUIT_ID,
        gateway: { url: cluster.gatewayUrl },
        store: { connectionString: cluster.databaseUrl, s3 },
        coordinators: cluster.coordinators,
        worker: await issueWorker(cluster.dir, 'bench'),
      };
      return await measureSteps(cluster, given, hashMs, part);
    });
    const hash = { name: 'SHA-256', baseline: true, figures: { cpu_ms: hashMs } };
    results.push({ title: `a key of ${formatBytes(file.bytes)} in ${storage}`, params: {}, rows: [hash, ...rows] });
  }
  const { title, rows } = results.at(-1) as Result;
  const ratio = rows.find(({ name }) => name === STEPS.download)?.figures.ratio_cpu ?? Number.NaN;
  return {
    headline: {
      subject: `${STEPS.download} of ${title}`,
      figure: `${formatNumber(ratio)} times the CPU time of SHA-256`,
    },
    results,
    notes: [
      'CPU time is that of all processes together, including PostgreSQL and the idle coordinators. That overhead raises the ratios of a small key.',
      'Peak memory is that of the client, validating process or worker. The server is the leader for a download, and otherwise the gateway.',
      ...(s3 ? ["The S3 server's CPU time is not included. The benchmark leaves its objects in the bucket."] : []),
    ],
  };
}

/** Returns the file's digest and size, and the CPU time that hashing it took. */
async function writeRandomFile(path: string, sizeMib: number, signal: AbortSignal) {
  const handle = await open(path, 'w');
  const hash = createHash('sha256');
  let hashMs = 0;
  try {
    for (let i = 0; i < sizeMib; i++) {
      signal.throwIfAborted();
      const block = randomBytes(MIB);
      const before = process.cpuUsage();
      hash.update(block);
      const { user, system } = process.cpuUsage(before);
      hashMs += (user + system) / 1_000;
      await handle.writeFile(block);
    }
  } finally {
    await handle.close();
  }
  return { file: { digest: hash.digest('hex'), bytes: sizeMib * MIB }, hashMs };
}

async function measureSteps(cluster: BenchCluster, given: Transfer, hashMs: number, context: BenchContext) {
  const leader = await settledLeader(cluster, context.signal);
  const steps = Object.keys(STEPS) as (keyof typeof STEPS)[];
  const rows: Row[] = [];
  for (const [i, step] of steps.entries()) {
    context.onProgress(i / steps.length, STEPS[step]);
    if (step === 'download') await pinCircuit(given);
    const script = new URL('./mover-process.js', import.meta.url);
    const child = new Child<MoverMethods>({ name: `the process for the ${step}`, script, signal: context.signal });
    const cpuMs = () =>
      [usageOf(child.pid), ...cluster.usage().values()].reduce((sum, usage) => sum + (usage?.cpuMs ?? Number.NaN), 0);
    let timer: NodeJS.Timeout | undefined;
    try {
      await child.call('ready');
      const [cpuBeforeMs, startMs] = [cpuMs(), performance.now()];
      await new Promise((resolve, reject) => {
        const limitMs = 60_000 + (given.file.bytes / MIB) * MS_PER_MIB_MAX;
        timer = setTimeout(reject, limitMs, failure(`the ${step} did not finish within ${limitMs} ms`));
        child.call(step, given).then(resolve, reject);
      });
      const [cpu_ms, elapsed_ms] = [cpuMs() - cpuBeforeMs, performance.now() - startMs];
      const server = step === 'copy' ? undefined : cluster.usage().get(step === 'download' ? leader : 'gateway');
      const memory = { peak_rss_mb: usageOf(child.pid)?.peakRssMb, server_peak_mb: server?.peakRssMb };
      rows.push({ name: STEPS[step], figures: { cpu_ms, ratio_cpu: cpu_ms / hashMs, elapsed_ms, ...memory } });
    } finally {
      clearTimeout(timer);
      await child.close();
      await rm(given.target, { recursive: true, force: true });
    }
  }
  return rows;
}

/** Makes the file the key of a built-in circuit, which a worker may download without a task. */
async function pinCircuit({ store: options, file, circuitId }: Transfer): Promise<void> {
  const store = await openStore(options);
  try {
    const { blobs, circuits } = store.artifacts;
    const other: ManifestFile = { digest: await blobs.put(Buffer.from('{}')), bytes: 2 };
    const manifest = encodeManifest({
      version: 1,
      circuitId,
      circuitType: 'merkle',
      depth: 1,
      proofSystem: 'groth16',
      curve: 'bn254',
      trustedSetup: 'single-party',
      setupCheck: 'unverified',
      publicSignals: builtInCircuit(circuitId)?.publicSignals ?? [],
      constraints: 1,
      wires: 4,
      files: { zkey: file, vkey: other, wasm: other },
    });
    await circuits.pin(circuitId, await blobs.put(manifest));
  } finally {
    await store.close();
  }
}
