/**
 * A workload of random changes to a tree with `prove_transitions`, and its audit. The audit shares no code with the
 * network: the reference contract runs in an EVM, and @zk-kit/imt computes the expected root with poseidon-lite.
 */

import assert from 'node:assert/strict';
import { IMT } from '@zk-kit/imt';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import type { BatchResult, Client, Tree } from '../../src/client/index.ts';
import { R } from '../../src/common/index.ts';
import { Anvil } from '../support/anvil.ts';
import type { SeededRandom } from '../support/seeded-random.ts';

/** Everything that `auditTransitions` needs, so that the audit can run after the network has stopped. */
export interface TransitionRecord {
  readonly depth: number;
  /** The leaves that the tree must hold, according to the requests that the workload sent. */
  readonly leaves: readonly bigint[];
  /** Number of appended leaves and updates in those requests. */
  readonly sequence: number;
  /** The links of all chains, in order. */
  readonly links: readonly BatchResult[];
  /** The Solidity verifier of each circuit that a link uses. */
  readonly verifiers: Readonly<Record<string, string>>;
}

/** Call one method at a time. The client's retries must outlast any outage of the gateway or the database. */
export class TransitionLoad {
  readonly #client: Client;
  readonly #random: SeededRandom;
  readonly #tree: Tree;
  readonly #leaves: bigint[] = [];
  readonly #taskIds: string[] = [];
  #sequence = 0;

  private constructor(client: Client, random: SeededRandom, tree: Tree) {
    this.#client = client;
    this.#random = random;
    this.#tree = tree;
  }

  /** Creates the tree. The network must have keys for appends and updates at this depth. */
  static async create(client: Client, random: SeededRandom, depth: number): Promise<TransitionLoad> {
    return new TransitionLoad(client, random, await client.createTree({ depth, prove_transitions: true }));
  }

  get size(): number {
    return this.#leaves.length;
  }

  /** Appends random leaves as one version. */
  async append(count: number): Promise<void> {
    const leaves = Array.from({ length: count }, () => this.#randomLeaf());
    this.#record(await this.#client.appendLeaves(this.#tree.tree_id, leaves), count);
    this.#leaves.push(...leaves);
  }

  /** Changes random positions as one version. Every second leaf change of the tree is a removal. */
  async update(count: number): Promise<void> {
    const updates = Array.from({ length: count }, (_, i) => ({
      leaf_index: this.#random.below(this.size),
      leaf: (this.#sequence + i) % 2 === 0 ? 0n : this.#randomLeaf(),
    }));
    this.#record(await this.#client.updateLeaves(this.#tree.tree_id, updates), count);
    for (const { leaf_index: leafIndex, leaf } of updates) this.#leaves[leafIndex] = leaf;
  }

  /** Waits for the chain of every change. */
  async collect(timeoutMs: number): Promise<TransitionRecord> {
    const links: BatchResult[] = [];
    for (const taskId of this.#taskIds) {
      for await (const result of this.#client.batchResults(taskId, { timeoutMs })) links.push(result);
    }
    const verifiers: Record<string, string> = {};
    for (const { link, circuit_version: circuitVersion } of links) {
      assert.ok(link, 'a result of a chain has no link');
      verifiers[link.circuit_id] ??= await this.#client.solidityVerifier(link.circuit_id, circuitVersion);
    }
    return { depth: this.#tree.depth, leaves: this.#leaves, sequence: this.#sequence, links, verifiers };
  }

  #randomLeaf(): bigint {
    return 1n + this.#random.bigintBelow(R - 1n);
  }

  #record({ version, transition_task_id: transitionTaskId }: Tree, count: number): void {
    assert.ok(transitionTaskId, `version ${version} has no transition chain`);
    assert.equal(version, this.#taskIds.push(transitionTaskId), 'a change was lost or applied twice');
    this.#sequence += count;
  }
}

/**
 * Sends the calldata of every link to the reference contract, and asserts that the contract ends in the expected state.
 * Returns the total gas. This function blocks the event loop for seconds, so call it after the network has stopped.
 */
export async function auditTransitions({
  depth,
  leaves,
  sequence,
  links,
  verifiers,
}: TransitionRecord): Promise<bigint> {
  const { deployTransitionTree } = await import('../../examples/transitions/contract.ts');
  const anvil = await Anvil.start();
  try {
    const contract = await deployTransitionTree(anvil, verifiers);
    let gas = 0n;
    for (const { task_id: taskId, status, error, calldata } of links) {
      assert.ok(calldata, `link ${taskId} is ${status}: ${error}`);
      gas += (await anvil.transact({ to: contract.address, data: calldata })).gas;
    }
    const { root } = new IMT(poseidon2, depth, 0n, 2, [...leaves]);
    assert.deepEqual(
      [await contract.call('root'), await contract.call('size'), await contract.call('sequence')],
      [root, BigInt(leaves.length), BigInt(sequence)],
    );
    return gas;
  } finally {
    await anvil.stop();
  }
}
