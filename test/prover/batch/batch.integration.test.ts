/**
 * Tests result order, cancellation and fault handling of the batch API. A slice is a group of batch items that a thread
 * proves in one call.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { R, ZkraftError } from '../../../src/common/index.ts';
import { batchAreaBytes, IncrementalState } from '../../../src/prover/backends/wasm/index.ts';
import type { SliceItem } from '../../../src/prover/backends/wasm/slice.ts';
import { poseidon2Reference } from '../../../src/prover/bn254/index.ts';
import { merkleInput } from '../../../src/prover/circuits/merkle/index.ts';
import {
  type BatchItem,
  type BatchResult,
  type CircuitArtifacts,
  type CircuitInput,
  createProver,
  type MerkleBatch,
  type MerkleItem,
  MerkleTree,
  type Prover,
} from '../../../src/prover/internal.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { type MerkleKeys, makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { SmallMerkleTree } from '../../support/small-tree.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { watchedProver } from '../../support/watched-prover.ts';

const DEPTH = 2;
const LEAVES = [5n, 6n, 7n, 8n];

let keys: MerkleKeys;
let circuit: CircuitArtifacts;
let prover: Prover;
before(async () => {
  keys = await makeMerkleKeys(DEPTH);
  circuit = keys.circuits.get(DEPTH) as CircuitArtifacts;
  prover = await createProver({ threads: 2 });
  await prover.warm(circuit);
});
after(async () => {
  await prover.close();
  await keys.remove();
  await closeSnarkjs();
});

const batchOf = (leafIndices: readonly number[]): MerkleBatch => ({
  leaves: LEAVES,
  leafIndices,
  depth: DEPTH,
  externalHash: 9n,
});

async function all(items: AsyncIterable<BatchItem>): Promise<BatchItem[]> {
  const found: BatchItem[] = [];
  for await (const item of items) found.push(item);
  return found;
}

/** Asserts that there are `count` items in request order, each with a valid proof. */
async function assertProved(items: readonly BatchItem[], count: number): Promise<BatchResult[]> {
  assert.deepEqual(
    items.map(({ position }) => position),
    Array.from({ length: count }, (_, i) => i),
  );
  const results = items.map((item) => {
    if ('error' in item) throw item.error;
    return item.result;
  });
  assert.deepEqual(await prover.verifyBatch(circuit.verificationKey, results), [], 'every proof must verify');
  return results;
}

async function inputsOf(leafIndices: readonly number[]): Promise<CircuitInput[]> {
  const tree = new SmallMerkleTree(poseidon2Reference, LEAVES, DEPTH);
  return leafIndices.map((leafIndex) =>
    merkleInput({ leaf: LEAVES[leafIndex] as bigint, leafIndex, externalHash: 0n, path: tree.path(leafIndex) }),
  );
}

describe('batch proving', () => {
  it('proveMerkleBatch yields one proof per requested leaf in request order, including duplicates', async () => {
    for (const leafIndices of [
      [],
      [2],
      [3, 0],
      [3, 2, 1, 0],
      Array.from({ length: 36 }, (_, i) => (i * 5) % LEAVES.length),
    ]) {
      const results = await assertProved(
        await all(prover.proveMerkleBatch(circuit, batchOf(leafIndices))),
        leafIndices.length,
      );
      assert.equal(
        new Set(results.map(({ proof }) => proof.pi_a[0])).size,
        leafIndices.length,
        'all proofs must be distinct',
      );
    }
  });

  it('proveMerkleBatch produces proofs that snarkjs verifies', async () => {
    const [first, second] = await assertProved(await all(prover.proveMerkleBatch(circuit, batchOf([1, 2]))), 2);
    for (const { proof, publicSignals } of [first, second] as BatchResult[]) {
      assert.equal(publicSignals[1], '9');
      assert.ok(await snarkjsVerify(circuit.verificationKey, publicSignals, proof));
    }
  });

  it('proveMerkleBatch reports how much work was saved by proving neighbouring leaves incrementally', async () => {
    const results = await assertProved(await all(prover.proveMerkleBatch(circuit, batchOf([0, 1, 2, 3]))), 4);
    const shared = results.map(({ sharing }) => sharing);
    assert.ok(shared.every((one) => one && one.cpuMs > 0 && one.wiresChanged <= one.wires));
    assert.ok(shared.some((one) => one && one.wiresChanged < one.wires / 2 && one.additions < one.additionsAlone));
  });

  it('a batch with a streamed key keeps no state between its proofs', async () => {
    await using streaming = await createProver({ threads: 0, tableBytesMax: 0 });
    const results = await assertProved(await all(streaming.proveBatch(circuit, await inputsOf([0, 1]))), 2);
    assert.ok(results.every(({ sharing }) => sharing === undefined));
  });

  it('proveMerkleBatch reports an error for each invalid path and still proves the other paths', async () => {
    const tree = new SmallMerkleTree(poseidon2Reference, [5n, 0n, 7n], DEPTH);
    const cases = [
      [{}, 'proved'],
      [tree.path(1), 'invalid_leaf'],
      [{ leaf: 6n }, 'wrong_path'],
      [{ leafIndex: 4 }, 'invalid_leaf_index'],
      [{ siblings: [1n] }, 'invalid_depth'],
      [{ siblings: [1n, R] }, 'invalid_input'],
      [tree.path(2), 'proved'],
    ] as const;
    const paths = cases.map(([change]) => ({ path: { ...tree.path(0), ...change }, externalHash: 1n }));
    const items = await all(prover.proveMerkleBatch(circuit, { paths }));
    assert.deepEqual(
      items.map((item) => ('error' in item ? item.error.code : 'proved')),
      cases.map(([, outcome]) => outcome),
    );
  });

  it('proveMerkleBatch reads items lazily, continues after 600 invalid items, and closes the iterator', async () => {
    let [read, isClosed] = [0, false];
    function* endless(): Generator<MerkleItem> {
      try {
        for (;;) yield { leafIndex: read < 600 ? -1 : 0, externalHash: BigInt(read++) };
      } finally {
        isClosed = true;
      }
    }
    let signals: readonly string[] = [];
    for await (const item of prover.proveMerkleBatch(circuit, { leaves: LEAVES, depth: DEPTH, items: endless() })) {
      if ('error' in item) continue;
      signals = item.result.publicSignals;
      break;
    }
    assert.deepEqual([signals[1], isClosed], ['600', true]);
    assert.ok(read <= 600 + 512, `${read} items were read`);
  });

  it('proveMerkleBatch fails an item that is read after the tree has changed', async () => {
    const tree = await MerkleTree.build({ leaves: LEAVES, depth: DEPTH });
    const items = Array.from({ length: 600 }, (_, i) => ({ leafIndex: i < 599 ? -1 : 0, externalHash: 0n }));
    const results = prover.proveMerkleBatch(circuit, { tree, items });
    await results.next();
    await tree.update(1, 9n);
    const last = (await all(results)).at(-1);
    assert.match(last && 'error' in last ? last.error.message : 'proved', /the tree changed/);
  });

  it('proveBatch reads inputs lazily from an unbounded iterable', async () => {
    const inputs = await inputsOf([0, 1, 2, 3]);
    let read = 0;
    function* endless(): Generator<CircuitInput> {
      for (;;) yield inputs[read++ % LEAVES.length] as CircuitInput;
    }
    let count = 0;
    for await (const item of prover.proveBatch(circuit, endless())) {
      assert.ok('result' in item);
      if (++count === 20) break;
    }
    assert.ok(read <= 512, `${read} inputs were read for 20 proofs`);
  });

  it('proveMerkleBatch rejects the entire batch for an invalid index, leaf, root or depth', async () => {
    for (const [batch, code] of [
      [batchOf([0, 4]), 'invalid_leaf_index'],
      [{ ...batchOf([0, 1]), leaves: [5n, 0n] }, 'invalid_leaf'],
      [{ ...batchOf([0, 1]), root: 1n }, 'wrong_path'],
      [{ ...batchOf([0, 1]), depth: DEPTH + 1 }, 'invalid_depth'],
    ] as const) {
      await assert.rejects(all(prover.proveMerkleBatch(circuit, batch)), isCodedError(code));
    }
  });

  it('proveBatch reports an error for an invalid item and still proves the other items', async () => {
    const inputs = await inputsOf([0, 1, 2, 3]);
    const items = await all(prover.proveBatch(circuit, inputs.toSpliced(2, 0, { ...inputs[2], leaf: '1' })));
    assert.deepEqual(
      items.map((item) => ('error' in item ? item.error.code : 'proved')),
      ['proved', 'proved', 'wrong_path', 'proved', 'proved'],
    );
  });

  it('a batch stops when the caller stops iterating or aborts, and the prover remains usable', async () => {
    const many = batchOf(Array.from({ length: 500 }, (_, i) => i % LEAVES.length));
    for await (const _ of prover.proveMerkleBatch(circuit, many)) break;
    const stop = new AbortController();
    const items = all(prover.proveMerkleBatch(circuit, many, { signal: stop.signal }));
    setTimeout(() => stop.abort(), 50);
    await assert.rejects(items, isCodedError('prover_aborted'));
    await assert.rejects(
      all(prover.proveMerkleBatch(circuit, many, { signal: stop.signal })),
      isCodedError('prover_aborted'),
    );
    await assertProved(await all(prover.proveMerkleBatch(circuit, batchOf([0, 1, 2]))), 3);
  });
});

const signalsOf = (item: SliceItem | undefined): CircuitInput =>
  item && 'signals' in item.input ? item.input.signals : assert.fail('the item has no input signals');

describe('batch proving with injected faults', () => {
  it('a batch fails if a thread swaps the results of two items', async () => {
    const swapping = await watchedProver({
      after: (_, response) => {
        const [first, second, ...rest] = response;
        return first && second ? [second, first, ...rest] : response;
      },
    });
    await assert.rejects(all(swapping.proveMerkleBatch(circuit, batchOf([0, 1, 2]))), /different batch item/);
    await swapping.close();
  });

  it('a batch fails if a thread swaps the results of two items that differ only in their external hashes', async () => {
    await using swapping = await watchedProver({ after: (_, response) => response.toReversed() });
    const items = [1n, 2n].map((externalHash) => ({ leafIndex: 0, externalHash }));
    await assert.rejects(
      all(swapping.proveMerkleBatch(circuit, { leaves: LEAVES, depth: DEPTH, items })),
      /different batch item/,
    );
  });

  it('the prover recomputes a proof from scratch if an MSM result kept from the previous proof is corrupt', async () => {
    let slices = 0;
    const damaged = await watchedProver({
      before: ({ circuit: { prepared }, stateAt, isNew }, memory) => {
        if (++slices !== 2) return;
        assert.equal(isNew, false, 'the second slice must continue from the existing state');
        const state = new IncrementalState({ memory } as never, prepared, stateAt);
        const sum = state.read('c');
        // Replace the saved result of the C MSM with another valid curve point, (1, 2).
        assert.ok(sum);
        state.write('c', { x: [1n], y: [2n] });
      },
    });
    const leafIndices = Array.from({ length: 40 }, (_, i) => i % LEAVES.length);
    const results = await assertProved(await all(damaged.proveMerkleBatch(circuit, batchOf(leafIndices))), 40);
    const fullCost = results.flatMap(({ sharing }, i) => (sharing?.wiresChanged === sharing?.wires ? [i] : []));
    assert.equal(
      fullCost.length,
      2,
      `expected two full-cost proofs (the first, and one after the corruption); found ${fullCost}`,
    );
    await damaged.close();
  });

  it('the prover retries each item separately after a thread crashes while proving a group of items', async () => {
    const sizes: number[] = [];
    const crashing = await watchedProver({
      before: ({ items }) => {
        sizes.push(items.length);
        // Crash on every slice that contains leaf 2.
        if (items.some((item) => String(signalsOf(item).leaf) === String(LEAVES[2])))
          throw new ZkraftError('prover_crashed', 'injected thread crash');
      },
    });
    const items = await all(crashing.proveMerkleBatch(circuit, batchOf([0, 1, 1, 2, 3])));
    assert.deepEqual(
      items.map((item) => ('error' in item ? item.error.code : 'proved')),
      ['proved', 'proved', 'proved', 'prover_crashed', 'proved'],
    );
    assert.deepEqual(sizes, [5, 1, 1, 1, 1, 1]);
    await crashing.close();
  });
});

describe('concurrent batches', () => {
  it('the prover proves a second batch sequentially if the first batch already occupies all threads', async () => {
    /** For each batch, its slices that are in progress, and the most that have been at one time. */
    const [first, second] = [
      { slices: 0, peak: 0 },
      { slices: 0, peak: 0 },
    ];
    const countsOf = ([item]: readonly SliceItem[]) => (Number(signalsOf(item).externalHash) === 1 ? first : second);
    let onOccupied = (): void => {};
    const occupied = new Promise<void>((resolve) => {
      onOccupied = resolve;
    });
    const watched = await watchedProver({
      threads: 2,
      before: ({ items }) => {
        const counts = countsOf(items);
        counts.peak = Math.max(counts.peak, ++counts.slices);
        if (first.slices === 2) onOccupied();
      },
      after: ({ items }, outcomes) => {
        countsOf(items).slices -= 1;
        return outcomes;
      },
    });
    const many = (externalHash: bigint, count: number): Promise<BatchItem[]> =>
      all(
        watched.proveMerkleBatch(circuit, {
          ...batchOf(Array.from({ length: count }, (_, i) => i % LEAVES.length)),
          externalHash,
        }),
      );
    const long = many(1n, 96);
    await Promise.race([occupied, long]);
    const short = many(2n, 32);
    await assertProved(await short, 32);
    await assertProved(await long, 96);
    assert.equal(first.peak, 2, 'the first batch must use both threads');
    assert.equal(second.peak, 1, 'the second batch must use one thread');
    await watched.close();
  });
});

describe('batch isolation', () => {
  it('the prover starts each batch with new incremental proving state, and wipes that state when the batch ends', async () => {
    const states: { readonly isNew: boolean; readonly state: Uint8Array }[] = [];
    const watched = await watchedProver({
      threads: 2,
      before: ({ circuit: { prepared }, stateAt, isNew }, memory) => {
        states.push({ isNew, state: new Uint8Array(memory.buffer, stateAt, batchAreaBytes(prepared)) });
      },
    });
    // Precompute the key's MSM tables now. Otherwise, that computation could reuse the memory of a finished batch.
    await watched.warm(circuit);
    for (let batch = 0; batch < 2; batch++) {
      await all(watched.proveMerkleBatch(circuit, batchOf([0, 1, 2, 3])));
      const seen = states.splice(0).map(({ isNew, state }) => ({ isNew, isWiped: state.every((byte) => byte === 0) }));
      assert.deepEqual(seen, Array(2).fill({ isNew: true, isWiped: true }));
    }
    await watched.close();
  });

  it('the prover draws at least two fresh random values per proof in a batch, as blinding requires', async (t) => {
    const drawn = new Set<string>();
    const getRandomValues = crypto.getRandomValues.bind(crypto);
    const independent = await createProver({ threads: 0 });
    t.mock.method(crypto, 'getRandomValues', (bytes: Uint8Array) => {
      getRandomValues(bytes);
      for (let end = 32; end <= bytes.length; end += 32) drawn.add(bytes.subarray(end - 32, end).join());
      return bytes;
    });
    try {
      const items = await all(independent.proveMerkleBatch(circuit, batchOf([2, 2, 2, 2, 2, 2])));
      await assertProved(items, 6);
      assert.ok(drawn.size >= 12, `${drawn.size} draws for six proofs`);
      // For one witness, A depends only on r, and C only on s.
      for (const point of ['pi_a', 'pi_c'] as const)
        assert.equal(new Set(items.map((item) => 'result' in item && item.result?.proof[point].join())).size, 6);
    } finally {
      await independent.close();
    }
  });
});
