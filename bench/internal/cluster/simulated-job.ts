/**
 * A job like the README's, with a list, a stored tree and a template, and the hosts that simulate its proofs. All rows
 * have the same four public signals, so one precomputed proof is valid for each. The scenario tests use it too.
 */
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { appendFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { createClient } from '../../../src/client/index.ts';
import { circuitFromFiles, compileCircuit, createProver, singlePartySetup } from '../../../src/prover/internal.ts';
import type { BenchCluster } from '../../cluster/launch.ts';
import { type BenchContext, failure } from '../../harness/benchmark.ts';
import { Child } from '../../harness/child.ts';
import { issueWorker } from './load.ts';
import type { WorkersMethods } from './workers-process.ts';

/** A host of 64 cores. `proofMs` is about the cost of a `merkle-20` proof in a batch. */
export const HOST = { slots: 64, proofMs: 45, memoryBytes: 128 * 2 ** 30 } as const;
const DEPTH = 20;
export const JOB_ROWS_MAX = 2 ** DEPTH;
const ROWS_PER_WRITE = 10_000;
const CONNECT_MS_MAX = 120_000;
const POLL_MS = 50;

const CIRCUIT = `pragma circom 2.1.6;
template Claim() {
  signal input root, secret, index, siblings[${DEPTH}];
  signal output products[3];
  for (var i = 0; i < 3; i++) products[i] <== root * (root + i);
}
component main {public [root]} = Claim();
`;
const TEMPLATE = {
  paths: { member: { tree_id: 'members', leaf_index: '$row.#' } },
  input: { root: '$member.root', secret: '$row.secret', index: '$member.leaf_index', siblings: '$member.siblings' },
};

/** Writes the job's files to the cluster's directory, imports the tree and registers the circuit. */
export async function prepareJob(
  { dir, gatewayUrl, coordinators }: Pick<BenchCluster, 'dir' | 'gatewayUrl' | 'coordinators'>,
  rows: number,
  { main, signal }: Pick<BenchContext, 'main' | 'signal'>,
) {
  const zkraft = (line: string) =>
    promisify(execFile)(main.command, [...main.args, ...line.split(' '), '--url', gatewayUrl, '--json'], {
      cwd: dir,
      signal,
    });
  const client = createClient({ url: gatewayUrl });
  const register = async () => {
    const { r1cs, wasm } = await compileCircuit({ text: CIRCUIT }, { signal });
    const { zkey } = await singlePartySetup(r1cs, { signal });
    await client.addCircuit({ circuit_id: 'claim', zkey, wasm }, { signal });
    return await circuitFromFiles({ zkey, wasm });
  };
  await writeFile(join(dir, 'template.json'), JSON.stringify(TEMPLATE));
  await writeRows(join(dir, 'rows.csv'), rows);
  const [circuit] = await Promise.all([
    register(),
    zkraft(`trees import members --depth ${DEPTH} --leaves rows.csv --hash-columns secret`),
  ]);
  const root = String((await client.getTree('members', { signal })).root);
  const input = { root, secret: 1, index: 0, siblings: Array(DEPTH).fill(0) };
  await using prover = await createProver({ threads: 1 });
  const statements = [{ root, leaves: [], result: await prover.prove(circuit, input, { signal }) }];
  const resultsFile = join(dir, 'job', 'results.jsonl');

  return {
    resultsFile,
    /** Proves one task, for which a worker process and the leader check the circuit's keys. */
    async warmUp(): Promise<void> {
      const { task_id: taskId } = await client.submitProof({ circuit_id: 'claim', input }, { signal });
      const { status } = await client.waitForTask(taskId, { signal });
      if (status !== 'completed') throw failure(`task ${taskId} ended as ${status}`);
    },
    /** Starts or resumes the job with `zkraft submit`. The promise's `child` is the process. */
    submit: () => zkraft('submit --circuit claim --template template.json --rows rows.csv --out job'),
    /** Starts one process with a worker for each name, and waits until all have connected. A name can be used again. */
    async startHosts(names: readonly string[]): Promise<Child<WorkersMethods>> {
      const workers = await Promise.all(
        names.map(async (name) => ({ ...(await issueWorker(dir, name)), dataDir: join(dir, name) })),
      );
      const script = new URL('workers-process.js', import.meta.url);
      const hosts = new Child<WorkersMethods>({ name: 'the worker process', script, signal, showsErrors: true });
      try {
        await hosts.call('start', { dir, coordinators, workers, statements, ...HOST });
        await hosts.call('addWorkers', names.length);
        const endMs = performance.now() + CONNECT_MS_MAX;
        while ((await hosts.call('connections')).connected < names.length) {
          if (performance.now() > endMs) throw failure(`the workers did not connect within ${CONNECT_MS_MAX} ms`);
          await sleep(POLL_MS);
        }
        return hosts;
      } catch (error) {
        await hosts.close();
        throw error;
      }
    },
  };
}

async function writeRows(file: string, rows: number): Promise<void> {
  await writeFile(file, 'secret\n');
  const line = (): string => `${BigInt(`0x${randomBytes(31).toString('hex')}`)}\n`;
  for (let left = rows; left > 0; left -= ROWS_PER_WRITE)
    await appendFile(file, Array.from({ length: Math.min(left, ROWS_PER_WRITE) }, line).join(''));
}

/** Rejects with `bench_failed` unless a job's results.jsonl has exactly one completed result for each row, in order. */
export async function checkResults(file: string, rows: number): Promise<void> {
  let count = 0;
  const tasks = new Set<string>();
  for await (const line of createInterface({ input: createReadStream(file) })) {
    const { row, status, error, task_id: taskId } = JSON.parse(line);
    if (row !== count) throw failure(`the results have row ${row} in the place of row ${count}`);
    if (status !== 'completed') throw failure(`row ${row} was not proved: ${error ?? status}`);
    count += 1;
    if (tasks.add(taskId).size < count) throw failure(`row ${row} has the task of an earlier row`);
  }
  if (count !== rows) throw failure(`the job has ${count} results for ${rows} rows`);
}
