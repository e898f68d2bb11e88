/** Tests `Prover.verifyBatch` with each backend, with and without worker threads. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import type { Backend, ProvingThreads } from '../../../src/prover/backends/backend.ts';
import { RECHECKS_MAX } from '../../../src/prover/backends/common-calls.ts';
import { Scheduler } from '../../../src/prover/backends/scheduler.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { BATCH_SLICE, type BackendName, createProver, PACKED_MAX, type Prover } from '../../../src/prover/internal.ts';
import { PooledProver } from '../../../src/prover/prover.ts';
import type { CallOptions } from '../../../src/prover/threads/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { type Claim, MUTATIONS, packClaim } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';

const random = new SeededRandom(61);
const { key, prove } = simulatedKey(random, 2);
const good: readonly Claim[] = Array.from({ length: 90 }, () =>
  prove(random, [random.bigintBelow(Fr.modulus), random.bigintBelow(Fr.modulus)]),
);
const at = (i: number): Claim => good[i] as Claim;
const mutated = (i: number, mutation: string): Claim => MUTATIONS[mutation]?.(at(i), random, at((i + 1) % 90)) as Claim;
const withBad = (size: number, bad: Readonly<Record<number, string>>): Claim[] =>
  good.slice(0, size).map((claim, i) => (bad[i] === undefined ? claim : mutated(i, bad[i])));

const configurations: readonly (readonly [BackendName, number])[] = [
  ['wasm', 0],
  ['wasm', 2],
  ['snarkjs', 1],
];

for (const [backend, threads] of configurations) {
  describe(`Prover.verifyBatch with backend ${backend} and ${threads} threads`, () => {
    let prover: Prover;
    const size = backend === 'snarkjs' ? 6 : 90;
    before(async () => {
      prover = await createProver({ backend, threads });
    });
    after(() => prover.close());

    it('verifyBatch returns an empty list if every proof in the batch is valid', async () => {
      for (const count of [0, 1, 2, size]) assert.deepEqual(await prover.verifyBatch(key, good.slice(0, count)), []);
    });

    it('verifyBatch returns the index of every invalid item, whether one, two or all items are invalid', async () => {
      const last = size - 1;
      for (const bad of [[0], [last], [1, last]]) {
        const items = withBad(size, Object.fromEntries(bad.map((i) => [i, 'C from another proof'])));
        assert.deepEqual(
          await prover.verifyBatch(key, items),
          bad.map((index) => ({ index, confirmed: true })),
        );
      }
      const all = withBad(3, { 0: 'A negated', 1: 'all signals zero', 2: 'B negated' });
      assert.deepEqual(
        (await prover.verifyBatch(key, all)).map(({ index }) => index),
        [0, 1, 2],
      );
      assert.deepEqual(await prover.verifyBatch(key, all.slice(0, 1)), [{ index: 0, confirmed: true }]);
    });

    it('verifyBatch reports a malformed item with the error that verify() throws, and still verifies the other items', async () => {
      const items = withBad(size, { 1: 'A.x + q', 3: 'an extra signal', 4: 'C negated' });
      const bad = await prover.verifyBatch(key, items);
      assert.deepEqual(
        bad.map(({ index, confirmed }) => [index, confirmed]),
        [
          [1, true],
          [3, true],
          [4, true],
        ],
      );
      for (const { index, error } of bad.slice(0, 2)) {
        const { proof, publicSignals } = items[index] as Claim;
        await assert.rejects(prover.verify(key, proof, publicSignals), {
          code: error?.code,
          message: error?.message,
          field: error?.field,
        });
      }
      assert.equal(bad[2]?.error, undefined);
      const single = await prover.verifyBatch(key, items.slice(1, 2));
      assert.deepEqual([single[0]?.index, single[0]?.error?.message], [0, bad[0]?.error?.message]);
    });

    it('verifyBatch rejects the entire batch if the key is malformed or allows forgery', async () => {
      const short = { ...key, IC: key.IC.slice(1) };
      const insecure = { ...key, vk_delta_2: key.vk_gamma_2 };
      for (const items of [[], good.slice(0, 1), good.slice(0, 3)]) {
        await assert.rejects(prover.verifyBatch(short, items), isCodedError('vkey_invalid'));
        await assert.rejects(prover.verifyBatch(insecure, items), isCodedError('key_refused', /delta/));
      }
      await assert.rejects(
        prover.verify(insecure, at(0).proof, at(0).publicSignals),
        isCodedError('key_refused', /delta/),
      );
    });

    it('verifyBatch fails with prover_aborted if its AbortSignal is already aborted', async () => {
      await assert.rejects(
        prover.verifyBatch(key, good.slice(0, 2), { signal: AbortSignal.abort() }),
        isCodedError('prover_aborted'),
      );
    });
  });
}

describe('Prover.verifyBatch admission', () => {
  const items = Array.from({ length: 3 * BATCH_SLICE }, (_, i) => at(i % 90));
  const proverOver = (run: (call: unknown, options: CallOptions) => Promise<[]>, threads = 2): PooledProver => {
    const pool = { threads, run } as unknown as ProvingThreads;
    const scheduler = new Scheduler(pool, { queueMax: 0, memoryBytesMax: 0 });
    return new PooledProver('unused', {} as Backend, { threads: pool, scheduler });
  };

  it('when verifyBatch splits a batch into several calls, the queue limit applies only to the first call', async () => {
    const accepted: (boolean | undefined)[] = [];
    const prover = proverOver(async (_call, options) => {
      accepted.push(options.accepted);
      return [];
    });
    assert.deepEqual(await prover.verifyBatch(key, items), []);
    assert.deepEqual(accepted, [false, true, true]);
  });

  it('verifyBatch fails with overloaded and verifies nothing if the queue has no room for the first part of the batch', async () => {
    for (const threads of [1, 2, 8]) {
      let started = 0;
      const prover = proverOver(async (_call, { accepted }) => {
        if (!accepted) throw new ZkraftError('overloaded', 'full');
        started += 1;
        return [];
      }, threads);
      await assert.rejects(prover.verifyBatch(key, items), isCodedError('overloaded'));
      assert.equal(started, 0);
    }
  });
});

describe('rechecks', () => {
  it('only verifyPacked confirms the first four invalid items with a second verification, and reports the rest as unconfirmed', async () => {
    const prover = await createProver({ backend: 'wasm', threads: 0 });
    try {
      const items = withBad(8, Object.fromEntries([0, 1, 2, 3, 5, 6].map((i) => [i, 'C from another proof'])));
      assert.deepEqual(
        await prover.verifyPacked(key, items.map(packClaim)),
        [0, 1, 2, 3, 5, 6].map((index, i) => ({ index, confirmed: i < RECHECKS_MAX })),
      );
      assert.deepEqual(
        await prover.verifyBatch(key, items),
        [0, 1, 2, 3, 5, 6].map((index) => ({ index, confirmed: true })),
      );
      const tooMany = Array.from({ length: PACKED_MAX + 1 }, () => packClaim(at(0)));
      await assert.rejects(prover.verifyPacked(key, tooMany), isCodedError('internal', /one call/));
    } finally {
      await prover.close();
    }
  });
});
