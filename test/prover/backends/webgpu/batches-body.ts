/**
 * Runs in the child process of an `onEachGpuAdapter` test. Proves batches with the MSMs computed on the GPU and
 * verifies the proofs. If `kills` is set, this module kills the GPU process in the middle of a batch.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { deviceOf, type MsmDevice } from '../../../../src/prover/backends/webgpu/gpu-proving.ts';
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { type BatchItem, type CircuitArtifacts, MerkleTree, type Prover } from '../../../../src/prover/index.ts';
import { proverOnDevice } from '../../../support/fake-accelerator.ts';
import { makeMerkleKeys } from '../../../support/merkle-circuits.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

export interface BatchesRequest {
  readonly seed: number;
  readonly depths: readonly number[];
  /** Number of proofs in each batch. Batches cycle through `depths`. */
  readonly sizes: readonly number[];
  /** Number of times to kill the GPU process, at most once per batch. */
  readonly kills?: number;
}

export interface BatchesResult {
  /** Number of proofs by backend. */
  readonly proofsByBackend: Readonly<Record<string, number>>;
  /** Descriptions of missing or invalid proofs. */
  readonly failures: readonly string[];
  /** For each kill of the GPU process, the number of proofs that the process was working on. */
  readonly killed: readonly number[];
  readonly warnings: readonly string[];
}

export class KillableGpu implements MsmDevice {
  readonly name = 'killable';
  readonly killed: number[] = [];
  readonly #gpu: GpuHost;
  readonly #random: SeededRandom;
  /** Number of times that the GPU process is still to be killed during the current batch. */
  kills = 0;
  /** Maximum random delay before the GPU process is killed, so that calls are interrupted at different stages. */
  killWithinMs = 1_500;

  constructor(gpu: GpuHost, random: SeededRandom) {
    this.#gpu = gpu;
    this.#random = random;
  }

  readonly loadKey: MsmDevice['loadKey'] = (...key) => deviceOf(this.#gpu).loadKey(...key);

  readonly computeMsms: MsmDevice['computeMsms'] = async (...work) => {
    const over = new AbortController();
    if (this.kills > 0)
      void this.#kill(
        work[2].reduce((sum, length) => sum + length),
        over.signal,
      );
    const result = await deviceOf(this.#gpu)
      .computeMsms(...work)
      .finally(() => over.abort());
    if (this.kills === 0 || result === undefined) return result;
    // On a fast machine, a call can end before its kill. Repeat it, with a kill that comes sooner.
    this.killWithinMs = Math.ceil(this.killWithinMs / 2);
    return await this.computeMsms(...work);
  };

  close(): Promise<void> {
    return this.#gpu.close();
  }

  async #kill(items: number, signal: AbortSignal): Promise<void> {
    await wait(this.#random.below(this.killWithinMs), undefined, { signal }).catch(() => undefined);
    while (this.#gpu.pid === undefined && !signal.aborted) await wait(5);
    if (signal.aborted || this.#gpu.pid === undefined || this.kills === 0) return;
    this.kills -= 1;
    this.killed.push(items);
    process.kill(this.#gpu.pid, 'SIGKILL');
  }
}

export default async ({ seed, depths, sizes, kills = 0 }: BatchesRequest): Promise<BatchesResult> => {
  const random = new SeededRandom(seed);
  const keys = await makeMerkleKeys(...depths);
  const warnings: string[] = [];
  const proofsByBackend: Record<string, number> = {};
  const failures: string[] = [];
  const gpu = new GpuHost({ backoff: { initialMs: 0, capMs: 0 } });
  const killable = new KillableGpu(gpu, random);
  const prover = await proverOnDevice(killable, 2, warnings);
  for (const [i, size] of sizes.entries()) {
    // Start the GPU process first, so that a kill interrupts proving.
    await gpu.run('report', null);
    killable.kills = killable.killed.length < kills ? 1 : 0;
    const depth = depths[i % depths.length] as number;
    const leaves = Array.from({ length: 1 + random.below(2 ** depth) }, () => random.bigintBelow(2n ** 250n) + 1n);
    const leafIndices = Array.from({ length: size }, () => random.below(leaves.length));
    const circuit = keys.circuits.get(depth) as CircuitArtifacts;
    const items: BatchItem[] = [];
    const tree = await MerkleTree.build({ leaves, depth });
    const requested = leafIndices.map((leafIndex) => ({ leafIndex, externalHash: random.bigintBelow(2n ** 250n) }));
    for await (const member of prover.proveMerkleBatch(circuit, { tree, items: requested })) {
      items.push(member);
    }
    const signals = requested.map(({ externalHash }) => [tree.root, externalHash].map(String));
    const found = await findFailures(prover, circuit, items, signals);
    if (items.length !== size) found.push(`received ${items.length} of ${size} results`);
    failures.push(...found.map((label) => `batch ${i}: ${label}`));
    for (const member of items) {
      if ('result' in member)
        proofsByBackend[member.result.backend] = (proofsByBackend[member.result.backend] ?? 0) + 1;
    }
  }
  await prover.close();
  await keys.remove();
  return { proofsByBackend, failures, killed: killable.killed, warnings };
};

/**
 * Returns a description of each proof that is missing, does not verify, or has public signals that differ from the
 * corresponding entry of `signals`.
 */
async function findFailures(
  prover: Prover,
  circuit: CircuitArtifacts,
  items: readonly BatchItem[],
  signals: readonly string[][],
): Promise<string[]> {
  const found = items.flatMap((member, at) => {
    if ('error' in member) return [`${at} has no proof: ${member.error}`];
    return String(member.result.publicSignals) === String(signals[at]) ? [] : [`${at} has the wrong public signals`];
  });
  const results = items.flatMap((member) => ('result' in member ? [member.result] : []));
  const bad = await prover.verifyBatch(circuit.verificationKey, results);
  return [...found, ...bad.map(({ index }) => `${index} does not verify`)];
}
