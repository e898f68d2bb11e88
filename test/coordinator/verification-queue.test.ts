/**
 * Tests the batching, fairness and limits of the verification queue, with a scripted verifier and a fake clock.
 *
 * A worker earns "credit" for each valid proof and loses all credit after an invalid proof. Credit limits how many of
 * the worker's proofs may be verified in batches at a time.
 */
import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it, mock } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { VerificationQueue, type VerificationResult } from '../../src/coordinator/service/verification-queue.ts';
import {
  BATCH_SLICE,
  type BadProof,
  PACKED_MAX,
  type PackedClaim,
  type VerificationKey,
} from '../../src/prover/internal.ts';

const WAIT_MS = 30;
/**
 * Name of a dummy proof that is queued but never verified. Its arrival makes the queue appear busy, so the proofs that
 * follow wait for a batch instead of being dispatched immediately.
 */
const PRIMER = 'another.0';

// Make `performance.now` follow the mocked `Date`, because Node's fake timers do not mock it.
performance.now = () => Date.now();
beforeEach(() => {
  mock.timers.enable({ apis: ['setTimeout', 'Date'] });
});
afterEach(() => mock.reset());

async function advance(ms: number): Promise<void> {
  mock.timers.tick(ms);
  await turn();
}

/** A batch that was dispatched to the verifier and stays pending until the test settles it. */
interface DispatchedBatch {
  readonly names: readonly string[];
  readonly key: string;
  settled: boolean;
  settle(bad?: readonly BadProof[]): Promise<void>;
  fail(error: Error): Promise<void>;
}

const limitsOf = (queueMax: number) => ({ queueMax, newWorkerMax: queueMax / 4, individualMax: queueMax / 2 });

function describeResult(result: VerificationResult): string {
  if (result.kind === 'failed') return `thrown ${(result.error as ZkraftError).code}`;
  if (result.kind === 'invalid') return result.error?.code ?? 'bad';
  return result.kind === 'valid' ? 'good' : 'unwanted';
}

class QueueFixture {
  readonly batches: DispatchedBatch[] = [];
  readonly outcomes = new Map<string, string>();
  readonly queue: VerificationQueue;
  readonly unwanted = new Set<string>();

  constructor(threads = 1, queueMax = 1_000, newWorkerMax = queueMax / 4) {
    const verifyPacked = (key: VerificationKey, items: readonly PackedClaim[]): Promise<readonly BadProof[]> =>
      new Promise((resolve, reject) => {
        const batch: DispatchedBatch = {
          settled: false,
          names: items.map(({ publicSignals }) => publicSignals),
          key: (key as unknown as { name: string }).name,
          settle: async (bad = []) => {
            batch.settled = true;
            resolve(bad);
            await turn();
          },
          fail: async (error) => {
            batch.settled = true;
            reject(error);
            await turn();
          },
        };
        this.batches.push(batch);
      });
    const verifier = { threads, verifyPacked };
    this.queue = new VerificationQueue({
      verifier,
      ...limitsOf(queueMax),
      newWorkerMax,
      waitMs: WAIT_MS,
      timeoutMs: 10_000,
    });
  }

  /** Queues a proof. `name` has the form `<worker ID>.<label>`. */
  send(name: string, circuitDigest = 'c', owner = 'alice'): void {
    void this.report([name], circuitDigest, owner);
  }

  /** Queues one worker's proofs as one report. */
  report(names: readonly string[], circuitDigest = 'c', owner = 'alice'): Promise<void> {
    return this.queue.verify({
      owner,
      circuitDigest,
      verificationKey: { name: circuitDigest } as unknown as VerificationKey,
      workerId: names[0]?.split('.')[0] as string,
      claims: names.map((name) => ({ proof: '', publicSignals: name })),
      isWanted: (index) => !this.unwanted.has(names[index] as string),
      onResult: (index, result) => {
        if (names[index] !== PRIMER) this.outcomes.set(names[index] as string, describeResult(result));
      },
    });
  }

  /** Queues proofs as if under load, so that they wait for their batch to fill. */
  sendAll(names: readonly string[]): void {
    this.unwanted.add(PRIMER);
    this.send(PRIMER);
    for (const name of names) this.send(name);
  }

  get last(): DispatchedBatch {
    return this.batches.at(-1) as DispatchedBatch;
  }

  /** Verifies `proofs` valid proofs from each worker, so that the queue allows the worker's later proofs in batches. */
  async grantCredit(workers: readonly string[], proofs: number): Promise<void> {
    for (const worker of workers) {
      for (let i = 0; i < proofs; i++) {
        const before = this.batches.length;
        this.send(`${worker}.t${i}`);
        while (this.batches.length === before) await advance(5);
        await this.last.settle();
      }
    }
    this.batches.length = 0;
    this.outcomes.clear();
  }

  /** Settles batches until the queue is empty, and returns the proof names of each batch. */
  async drain(isBad: (name: string) => boolean = () => false): Promise<string[][]> {
    const pending = this.batches.findIndex(({ settled }) => !settled);
    const from = pending < 0 ? this.batches.length : pending;
    for (let i = from; ; i++) {
      for (let waited = 0; this.batches.length <= i && waited < 3 * WAIT_MS; waited += 5) await advance(5);
      const next = this.batches[i];
      if (next === undefined) return this.batches.slice(from).map(({ names }) => [...names]);
      await next.settle(next.names.flatMap((name, index) => (isBad(name) ? [{ index, confirmed: true }] : [])));
    }
  }
}

/** Verifies one proof whose public signal is the worker ID. */
const verifyOne = (queue: VerificationQueue, workerId: string): Promise<VerificationResult> =>
  new Promise((resolve) => {
    void queue.verify({
      owner: 'alice',
      circuitDigest: 'c',
      verificationKey: {} as VerificationKey,
      claims: [{ proof: '', publicSignals: workerId }],
      workerId,
      isWanted: () => true,
      onResult: (_, result) => resolve(result),
    });
  });

const numbered = (worker: string, count: number) => Array.from({ length: count }, (_, i) => `${worker}.${i}`);

describe('verification batching', () => {
  it('a backlog is verified in longer batches, unless another owner waits or a thread would be left without one', async () => {
    async function nextBatchOf(threads: number, owners: readonly string[]): Promise<number | undefined> {
      const fixture = new QueueFixture(threads, 10_000);
      await fixture.grantCredit(['a'], 2 * PACKED_MAX);
      for (const owner of owners) void fixture.report(numbered('a', PACKED_MAX / 2), 'c', owner);
      for (const batch of [...fixture.batches]) await batch.settle();
      return fixture.last.names.length;
    }
    const [one, two] = [Array(3).fill('alice'), ['alice', 'alice', 'bob']];
    const sizes = [await nextBatchOf(1, one), await nextBatchOf(1, two), await nextBatchOf(2, one)];
    assert.deepEqual(sizes, [PACKED_MAX, BATCH_SLICE, BATCH_SLICE]);
  });

  it('proofs that arrive while the verifier is busy form batches of up to 64, in arrival order', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a', 'b'], 64);
    fixture.send('a.first');
    await advance(2 * WAIT_MS);
    const [as, bs] = [numbered('a', 35), numbered('b', 35)];
    const all = as.flatMap((name, i) => [name, bs[i] as string]);
    for (const name of all) fixture.send(name);
    assert.deepEqual(fixture.batches[0]?.names, ['a.first']);
    await fixture.last.settle();
    assert.deepEqual(fixture.last.names, all.slice(0, BATCH_SLICE));
    await fixture.last.settle();
    await advance(2 * WAIT_MS);
    assert.deepEqual(fixture.last.names, all.slice(BATCH_SLICE));
    await fixture.last.settle();
    assert.equal([...fixture.outcomes.values()].filter((outcome) => outcome === 'good').length, 71);
  });

  it('a partial batch is dispatched when its first proof has waited waitMs', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 4);
    fixture.sendAll(['a.1']);
    await advance(WAIT_MS - 1);
    fixture.send('a.2');
    assert.equal(fixture.batches.length, 0, 'the batch is still filling');
    await advance(1);
    assert.deepEqual(fixture.last.names, ['a.1', 'a.2']);
    await fixture.last.settle();
  });

  it('the queue sends a proof to the verifier immediately if the previous proof arrived more than waitMs ago', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 4);
    await advance(2 * WAIT_MS);
    fixture.send('a.1');
    assert.deepEqual(fixture.batches[0]?.names, ['a.1']);
    await fixture.last.settle();
  });

  it('a full batch is dispatched immediately', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 64);
    fixture.sendAll(numbered('a', 64));
    assert.equal(fixture.batches[0]?.names.length, 64);
    await fixture.drain();
  });

  it('each batch contains proofs for a single verification key', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 8);
    fixture.sendAll([]);
    for (const [name, key] of [
      ['a.1', 'c'],
      ['a.2', 'd'],
      ['a.3', 'c'],
      ['a.4', 'd'],
    ] as const)
      fixture.send(name, key);
    assert.deepEqual(await fixture.drain(), [
      ['a.1', 'a.3'],
      ['a.2', 'a.4'],
    ]);
    assert.deepEqual(
      fixture.batches.map(({ key }) => key),
      ['c', 'd'],
    );
  });

  it('the verification queue runs at most one batch per verifier thread', async () => {
    const fixture = new QueueFixture(2);
    await fixture.grantCredit(['a'], 64);
    fixture.sendAll(numbered('a', 64));
    assert.equal(fixture.batches.length, 1);
    fixture.send('a.more');
    await advance(2 * WAIT_MS);
    // No second batch is dispatched although a thread is free, because worker `a` already has as many proofs in
    // verification as its credit (count of consecutive valid proofs) allows.
    assert.equal(fixture.batches.length, 1);
    await fixture.grantCredit(['b'], 3);
    fixture.sendAll(['b.1', 'b.2', 'b.3']);
    await advance(2 * WAIT_MS);
    assert.deepEqual(
      fixture.batches.map(({ names }) => names.length),
      [3],
    );
    fixture.send('b.4');
    await advance(2 * WAIT_MS);
    assert.equal(fixture.batches.length, 1, 'both threads are busy');
  });

  it('the verification queue skips proofs whose result is no longer needed', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 8);
    fixture.send('a.1');
    await advance(2 * WAIT_MS);
    fixture.sendAll(['a.2', 'a.3', 'a.4']);
    fixture.unwanted.add('a.2').add('a.4');
    await fixture.last.settle();
    await advance(2 * WAIT_MS);
    assert.deepEqual(fixture.last.names, ['a.3']);
    await fixture.last.settle();
    assert.deepEqual([...fixture.outcomes].sort(), [
      ['a.1', 'good'],
      ['a.2', 'unwanted'],
      ['a.3', 'good'],
      ['a.4', 'unwanted'],
    ]);
  });

  it('a proof is rejected with "overloaded" when the verification queue, or its worker\'s share of the queue, is full [mutant:worker-verifications-unbounded]', async () => {
    const fixture = new QueueFixture(1, 8);
    await fixture.grantCredit(['a', 'b', 'c', 'd', 'e'], 1);
    fixture.send('a.running');
    fixture.sendAll(['a.1', 'a.2', 'a.3']);
    await turn();
    assert.deepEqual([...fixture.outcomes], [['a.3', 'thrown overloaded']]);
    fixture.sendAll(['b.1', 'b.2', 'c.1', 'c.2', 'd.1', 'd.2', 'e.1']);
    await turn();
    assert.equal(fixture.outcomes.get('e.1'), 'thrown overloaded');
    assert.equal(fixture.queue.waiting, 8);
    // The queue makes room by dropping a proof whose result is no longer needed.
    fixture.unwanted.add('b.1');
    fixture.send('e.2');
    await turn();
    assert.equal(fixture.outcomes.get('b.1'), 'unwanted');
    assert.equal(fixture.outcomes.get('e.2'), undefined);
    await fixture.batches[0]?.settle();
    await fixture.drain();
    assert.equal(fixture.outcomes.get('e.2'), 'good');
  });
});

describe('verification of a batch that contains invalid proofs', () => {
  it('each proof in a batch gets its own verdict, which includes an error if the proof is malformed', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a', 'b'], 4);
    fixture.sendAll(['a.1', 'b.1', 'a.2', 'b.2']);
    await advance(2 * WAIT_MS);
    const error = new ZkraftError('proof_malformed', 'pi_a is malformed');
    await fixture.last.settle([
      { index: 1, confirmed: true },
      { index: 3, error, confirmed: true },
    ]);
    assert.deepEqual([...fixture.outcomes].sort(), [
      ['a.1', 'good'],
      ['a.2', 'good'],
      ['b.1', 'bad'],
      ['b.2', 'proof_malformed'],
    ]);
  });

  it('the queue verifies a proof again individually if batch verification marks the proof as possibly invalid', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 4);
    fixture.sendAll(['a.1', 'a.2', 'a.3']);
    await advance(2 * WAIT_MS);
    await fixture.last.settle([
      { index: 0, confirmed: true },
      { index: 1, confirmed: false },
      { index: 2, confirmed: false },
    ]);
    assert.deepEqual([...fixture.outcomes], [['a.1', 'bad']]);
    assert.deepEqual(await fixture.drain((name) => name === 'a.3'), [['a.2'], ['a.3']]);
    assert.deepEqual(Object.fromEntries(fixture.outcomes), { 'a.1': 'bad', 'a.2': 'good', 'a.3': 'bad' });
  });

  it('after a verifier crash, the queue retries each proof individually and fails only the proof that causes another crash', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a', 'b'], 4);
    fixture.sendAll(['a.1', 'b.1', 'a.2']);
    await advance(2 * WAIT_MS);
    const crash = new ZkraftError('prover_crashed', 'the thread died');
    await fixture.last.fail(crash);
    for (const name of ['a.1', 'b.1', 'a.2']) {
      assert.deepEqual(fixture.last.names, [name]);
      await (name === 'b.1' ? fixture.last.fail(crash) : fixture.last.settle());
    }
    assert.deepEqual(Object.fromEntries(fixture.outcomes), {
      'a.1': 'good',
      'b.1': 'thrown prover_crashed',
      'a.2': 'good',
    });
  });
});

describe('coordinator-side verification errors', () => {
  it('malformed public signals raise an internal error, and later proofs from the same worker are still verified in batches', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 4);
    fixture.sendAll(['a.1', 'a.2']);
    await advance(2 * WAIT_MS);
    const error = new ZkraftError('public_signals_malformed', 'too many public signals');
    await fixture.last.settle([{ index: 0, error, confirmed: true }]);
    assert.deepEqual(Object.fromEntries(fixture.outcomes), { 'a.1': 'thrown internal', 'a.2': 'good' });
    fixture.sendAll(['a.3', 'a.4']);
    assert.deepEqual(await fixture.drain(), [['a.3', 'a.4']]);
  });

  it('an exception in the onBatch callback fails that batch but does not block the queue', async () => {
    let calls = 0;
    const onBatch = () => {
      if (calls++ === 0) throw new RangeError('no such metric');
    };
    const queue = new VerificationQueue({
      verifier: { threads: 1, verifyPacked: async () => [] },
      ...limitsOf(8),
      waitMs: 0,
      timeoutMs: 1_000,
      onBatch,
    });
    assert.deepEqual(await verifyOne(queue, 'a'), { kind: 'failed', error: new RangeError('no such metric') });
    assert.deepEqual(await verifyOne(queue, 'b'), { kind: 'valid' });
  });
});

describe('reports of several proofs', () => {
  it('reports are divided and combined into full batches, and each resolves with its last proof', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a', 'b'], 64);
    const [as, bs] = [numbered('a', 100), numbered('b', 30)];
    const done: string[] = [];
    void fixture.report(as).then(() => done.push('a'));
    void fixture.report(bs).then(() => done.push('b'));
    await fixture.last.settle();
    assert.deepEqual([fixture.last.names, done], [[...as.slice(64), ...bs.slice(0, 28)], []]);
    await fixture.last.settle([{ index: 40, confirmed: true }]);
    assert.deepEqual(done, ['a']);
    await fixture.drain();
    assert.deepEqual(done, ['a', 'b']);
    const notGood = [...fixture.outcomes].filter(([, outcome]) => outcome !== 'good');
    assert.deepEqual([fixture.outcomes.size, notGood], [130, [['b.4', 'bad']]]);
  });

  it('an invalid proof gets its result at once, so that the rest of its report can be skipped', async () => {
    const fixture = new QueueFixture();
    const names = numbered('x', 50);
    const done = fixture.report(names);
    await fixture.last.settle([{ index: 0, confirmed: true }]);
    assert.deepEqual([...fixture.outcomes], [['x.0', 'bad']]);
    for (const name of names) fixture.unwanted.add(name);
    await fixture.last.settle([{ index: 0, confirmed: true }]);
    await done;
    assert.deepEqual([fixture.batches.length, fixture.outcomes.get('x.49'), fixture.queue.waiting], [2, 'unwanted', 0]);
  });

  it('a worker with a long record of valid proofs uses all threads', async () => {
    const fixture = new QueueFixture(4, 2_000);
    await fixture.grantCredit(['a'], 256);
    void fixture.report(numbered('a', 400));
    assert.deepEqual(
      fixture.batches.map(({ names }) => names.length),
      [64, 64, 64, 64],
    );
    await fixture.drain();
  });

  it("a worker's part of the queue grows with its credit up to a quarter, and only the excess of a report is rejected", async () => {
    const queued: number[] = [];
    for (const credit of [1, 7, 30]) {
      const fixture = new QueueFixture(1, 40, 3);
      await fixture.grantCredit(['a'], credit);
      void fixture.report(numbered('a', 20));
      await fixture.drain();
      const good = [...fixture.outcomes.values()].filter((outcome) => outcome === 'good').length;
      assert.deepEqual([fixture.outcomes.size, fixture.outcomes.get(`a.${good}`)], [20, 'thrown overloaded']);
      queued.push(good);
    }
    assert.deepEqual(queued, [3, 7, 10]);
  });
});

describe('workers without verification credit', () => {
  it('new workers may fill the entire verification queue while no worker has yet sent a valid proof', async () => {
    const fixture = new QueueFixture(1, 8);
    for (let i = 0; i < 9; i += 1) fixture.send(`new${i}.1`);
    await turn();
    assert.deepEqual([...fixture.outcomes], []);
    await fixture.drain();
  });

  it('new workers may fill only half of the verification queue once another worker has sent a valid proof', async () => {
    const fixture = new QueueFixture(1, 8);
    await fixture.grantCredit(['known'], 1);
    // The first proof is dispatched, the next four are queued, and the last two are rejected.
    for (let i = 0; i < 7; i += 1) fixture.send(`new${i}.1`);
    fixture.send('known.1');
    await turn();
    assert.deepEqual(
      [...fixture.outcomes],
      [
        ['new5.1', 'thrown overloaded'],
        ['new6.1', 'thrown overloaded'],
      ],
    );
    await fixture.drain();
    assert.equal(fixture.outcomes.get('known.1'), 'good');
  });
});

describe('verification credit', () => {
  it("the queue verifies a worker's proofs in larger batches as the number of valid proofs from that worker grows", async () => {
    const fixture = new QueueFixture();
    fixture.sendAll(numbered('a', 12));
    const sizes = (await fixture.drain()).map((names) => names.length);
    assert.deepEqual(sizes, [1, 1, 2, 4, 4]);
  });

  it("after an invalid proof, a worker's proofs are verified individually", async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 8);
    fixture.sendAll(numbered('a', 4));
    assert.deepEqual(await fixture.drain((name) => name === 'a.1'), [numbered('a', 4)]);
    fixture.batches.length = 0;
    fixture.sendAll(['a.4', 'a.5', 'a.6']);
    assert.deepEqual(await fixture.drain((name) => name === 'a.4'), [['a.4'], ['a.5'], ['a.6']]);
  });

  it("a worker's proofs are still verified in batches after thousands of other workers have sent invalid proofs", async () => {
    const bad = new Set<string>();
    const sizes: number[] = [];
    const verifyPacked = async (_key: VerificationKey, items: readonly PackedClaim[]) =>
      items.flatMap(({ publicSignals: name }, index) => (bad.has(name) ? [{ index, confirmed: true }] : []));
    const queue = new VerificationQueue({
      verifier: { threads: 1, verifyPacked },
      ...limitsOf(1_000),
      waitMs: 0,
      timeoutMs: 1_000,
      onBatch: (proofs) => sizes.push(proofs),
    });
    for (let i = 0; i < 4; i++) await verifyOne(queue, 'a');
    for (let i = 0; i < 5_000; i++) {
      bad.add(`x${i}`);
      assert.deepEqual(await verifyOne(queue, `x${i}`), { kind: 'invalid', error: undefined });
    }
    sizes.length = 0;
    // The first proof is dispatched immediately, and the other four form a batch.
    await Promise.all(Array.from({ length: 5 }, () => verifyOne(queue, 'a')));
    assert.deepEqual(sizes, [1, 4]);
  });

  it('a worker that sends only invalid proofs delays each batch of valid proofs by at most one verification', async () => {
    for (const threads of [1, 2]) {
      const fixture = new QueueFixture(threads);
      await fixture.grantCredit(['a', 'b'], 64);
      const isBad = (name: string) => name.startsWith('x');
      const honest = ['a', 'b'].flatMap((worker) => numbered(worker, 64));
      fixture.sendAll(numbered('x', 40));
      for (const name of honest) fixture.send(name);
      const batches = await fixture.drain(isBad);
      assert.ok(
        batches.every((names) => names.length === 1 || !names.some(isBad)),
        'no bad proof is in a batch',
      );
      // Both batches of valid proofs are dispatched before the third invalid proof.
      const order = batches.map((names) => (names.some(isBad) ? 'x' : String(names.length))).join(' ');
      assert.match(order, threads === 1 ? /^x 64 x 64( x){38}$/ : /^x 64 (x 64|64 x)( x){38}$/);
    }
  });

  it('a partial batch is dispatched early when a proof that must be verified on its own is also waiting', async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['a'], 4);
    fixture.sendAll(['x.1', 'x.2', 'a.1']);
    await fixture.last.settle([{ index: 0, confirmed: true }]);
    assert.deepEqual(fixture.last.names, ['a.1']);
    assert.equal(fixture.batches.length, 2);
    await fixture.last.settle();
    assert.deepEqual(fixture.last.names, ['x.2']);
    await fixture.last.settle();
  });

  it('proofs from workers that have not yet sent a valid proof occupy at most one verifier thread', async () => {
    const fixture = new QueueFixture(4);
    for (const worker of ['x', 'y', 'z']) fixture.sendAll(numbered(worker, 3));
    await advance(2 * WAIT_MS);
    assert.equal(fixture.batches.length, 1);
    await fixture.last.settle([{ index: 0, confirmed: true }]);
    await advance(2 * WAIT_MS);
    assert.equal(fixture.batches.length, 2);
  });
});

describe('owners', () => {
  it("an owner's expensive proofs get no more verification time than another's cheap ones [mutant:verifier-time-free]", async () => {
    const fixture = new QueueFixture();
    await fixture.grantCredit(['w'], 64);
    // Each proof has its own key, and so is a batch by itself.
    for (const name of numbered('w.eve', 4)) fixture.send(name, name, 'eve');
    for (const name of numbered('w.bob', 8)) fixture.send(name, name, 'bob');
    await advance(WAIT_MS);
    let order = '';
    while (!fixture.last.settled) {
      const isEve = fixture.last.key.includes('eve');
      order += isEve ? 'E' : 'b';
      await advance(isEve ? 100 : 30);
      await fixture.last.settle();
    }
    assert.match(order, /^Eb{4,5}Eb{3,4}EE$/);
  });

  it("an owner that fills its share of the queue leaves room for another's proofs [mutant:verifier-queue-unshared]", async () => {
    const fixture = new QueueFixture(1, 8);
    for (let worker = 0; worker < 30; worker++) fixture.send(`w${worker}.eve`, 'c', 'eve');
    fixture.send('w.bob', 'c', 'bob');
    await turn();
    assert.deepEqual([fixture.queue.waiting, fixture.outcomes.get('w.bob')], [9, undefined]);
    assert.equal(fixture.outcomes.get('w29.eve'), 'thrown overloaded');
  });
});
