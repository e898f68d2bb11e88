/**
 * The `proving` measure: the throughput of a registered circuit through a network, compared with `proveBatch` of the
 * local library on the same inputs and cores. bench/results/README.md describes the method.
 */
import { readFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { CircuitInput } from '../../src/client/index.ts';
import { createClient } from '../../src/client/node.ts';
import { circuitFromFiles, createProver, MerkleTree } from '../../src/prover/internal.ts';
import { builtInCircuit, element, type FixtureContext, unpackCircuit } from '../circuits/fixtures.ts';
import { semaphorePathSignals } from '../circuits/semaphore.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import { type Findings, formatNumber } from '../harness/report.ts';
import { interleave, significant, timingOf } from '../harness/statistics.ts';
import { type Options, type OwnCircuit, ownCircuitOf } from '../options.ts';
import { loadIdentityCommitment } from '../prover/circomlibjs.ts';
import { withCluster } from './launch.ts';

interface Workload {
  readonly name: string;
  readonly zkey: string;
  readonly wasm: string;
  readonly inputs: readonly CircuitInput[];
}

const RUNS = 3;
const GROUP_SIZE = 100_000;
const WARM_UP_ROUNDS = 1;
const BATCH_MS_MAX = 120 * 60_000;

export async function proving(options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  const { batch, runs = RUNS, threads } = options;
  const { signal } = context;
  const own = ownCircuitOf(options);
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const onStage = (stage: string): void => context.onProgress(0, stage);
  const { name, zkey, wasm, inputs } = await (own
    ? ownWorkload(batch, own, { signal, onStage })
    : semaphoreWorkload(batch, cacheDir, { signal, onStage }));
  const circuit = await circuitFromFiles({ zkey, wasm });

  return await withCluster({ workerThreads: threads, depths: [] }, context, async (cluster) => {
    onStage('registering the circuit');
    const client = createClient({ url: cluster.gatewayUrl });
    const { circuit_id } = await client.addCircuit(
      { circuit_id: 'bench', zkey, wasm, sample_input: inputs[0] },
      { signal },
    );
    await using prover = await createProver({ threads });

    // The local prover runs first. Its public signals become the expected public signals of the network's batch.
    const expectedPublicSignals: (readonly string[])[] = [];
    const proveLocally = async (): Promise<void> => {
      for await (const item of prover.proveBatch(circuit, inputs, { signal })) {
        if ('error' in item) throw item.error;
        expectedPublicSignals[item.position] = item.result.publicSignals;
      }
    };
    const proveOnNetwork = async (): Promise<void> => {
      const { task_id: taskId } = await client.submitProof(
        { circuit_id, inputs, expected_public_signals: expectedPublicSignals, fresh: true },
        { signal },
      );
      const received: unknown[] = [];
      for await (const item of client.batchResults(taskId, { signal, timeoutMs: BATCH_MS_MAX })) {
        if (item.status !== 'completed') throw failure(`item ${item.position} did not complete: ${item.error}`);
        received.push(item.public_signals);
      }
      if (!isDeepStrictEqual(received, expectedPublicSignals))
        throw failure('the network and the local library returned different public signals');
    };

    const rounds = WARM_UP_ROUNDS + runs;
    let batchesStarted = 0;
    const operations = Object.entries({ locally: proveLocally, 'on the cluster': proveOnNetwork }).map(
      ([where, prove]) =>
        () => {
          context.onProgress(batchesStarted++ / (2 * rounds), `proving a batch ${where}`);
          return prove();
        },
    );
    const [local = [], network = []] = await interleave(operations, WARM_UP_ROUNDS, runs);
    const created = await cluster.database.count();
    if (created !== rounds * batch) throw failure(`${rounds * batch} submitted items created ${created} tasks`);
    const rateOf = (samples: typeof local): number => significant((1_000 * batch) / timingOf(samples).wall_ms);
    const rows = [
      { name: 'local library', baseline: true, figures: { proofs_per_s: rateOf(local), ...timingOf(local) } },
      { name: 'cluster', figures: { proofs_per_s: rateOf(network), ...timingOf(network, local) } },
    ];
    const percent = formatNumber((100 * rateOf(network)) / rateOf(local));
    const title = `a batch of ${name} proofs`;
    return {
      headline: { subject: title, figure: `${formatNumber(rateOf(network))} proofs/s, ${percent}% of the local rate` },
      results: [{ title, params: { batch, threads, runs }, rows }],
      notes: [],
    };
  });
}

/**
 * Returns the Semaphore circuit and the inputs of `count` members who are spread evenly over one group. Each member has
 * a different secret and message.
 */
export async function semaphoreWorkload(count: number, cacheDir: string, context: FixtureContext): Promise<Workload> {
  const name = 'semaphore-20';
  const { zkey, wasm } = await builtInCircuit(name, cacheDir, context);
  context.onStage('building the group');
  const commitmentOf = await loadIdentityCommitment();
  const members = Array.from({ length: count }, (_, i) => ({
    leafIndex: Math.floor((i * GROUP_SIZE) / count),
    secret: BigInt.asUintN(250, element(`secret ${i}`)),
  }));
  const leaves = Array.from({ length: GROUP_SIZE }, (_, i) => BigInt(i + 1));
  for (const { leafIndex, secret } of members) {
    leaves[leafIndex] = commitmentOf(secret);
    // The sibling leaf is also part of the witness, so replace its small placeholder with a full-size field element.
    leaves[leafIndex ^ 1] = element(`sibling ${leafIndex}`);
  }
  const group = await MerkleTree.build({ kind: 'lean', leaves, signal: context.signal });
  const inputs = members.map(({ leafIndex, secret }) => ({
    ...semaphorePathSignals(group.path(leafIndex)),
    secret,
    message: element(`message ${leafIndex}`),
    scope: element('scope'),
  }));
  return { name, zkey, wasm, inputs };
}

/**
 * Returns the user's circuit with the first `count` inputs of the `input` file. Rejects a file with fewer inputs,
 * because repeating an input would make proving unrealistically fast.
 */
async function ownWorkload(count: number, own: OwnCircuit, context: FixtureContext): Promise<Workload> {
  const inputs = await readInputs(own.input);
  if (inputs.length < count) {
    throw usage('input', `must contain a JSON array of at least ${count} inputs; add inputs or lower --batch`);
  }
  const { zkey, wasm } = await unpackCircuit(own, context);
  return { name: basename(own.zkey, '.zkey'), zkey, wasm, inputs: inputs.slice(0, count) };
}

/** Reads a JSON array of inputs. Returns an empty array if the file holds anything else. */
export async function readInputs(path: string): Promise<CircuitInput[]> {
  // Discard the parser's message, because that message can quote private input.
  const inputs: unknown = await readFile(path, 'utf8')
    .then(JSON.parse)
    .catch(() => undefined);
  return Array.isArray(inputs) ? inputs : [];
}
