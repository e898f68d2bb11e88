/** Runs random workloads through the real scheduler, allocator and `wasm` backend, on the threads of model-threads.ts. */
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { BATCH_WINDOW } from '../../../src/prover/backends/backend.ts';
import type { SharedCircuit } from '../../../src/prover/backends/shared-circuits.ts';
import { fc } from '../../support/fast-check.ts';
import { scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { inputOf, ModelThreads, modelCircuit, needsOf } from './model-threads.ts';

const MIB = 2 ** 20;
/** Time is counted in steps, in each of which one call ends. A job that is unfinished after this many is starved. */
const STEPS_MAX = 50_000;
const INVALID = new ZkraftError('invalid_input', 'injected invalid item');

const owners = fc.constantFrom(undefined, 'a', 'b');
const workloads = fc.record({
  threads: fc.constantFrom(1, 2, 3, 8, 32),
  circuitsMax: fc.constantFrom(8, 1, 2),
  tableBytesMax: fc.constantFrom(undefined, 4 * MIB),
  /** The limits are multiples of what the largest job needs. */
  memoryFactor: fc.constantFrom(1, 1.3, 2.5, 8),
  addressFactor: fc.constantFrom(1, 1.3, 4),
  circuits: fc.array(
    fc.record({
      domainSize: fc.constantFrom(2 ** 6, 2 ** 10, 2 ** 13, 2 ** 17),
      owner: owners,
      calculatorBytes: fc.constantFrom(0, MIB, 64 * MIB),
      coefficientBytes: fc.constantFrom(0, 0, 16 * MIB),
    }),
    { minLength: 1, maxLength: 4 },
  ),
  jobs: fc.array(
    fc.record({
      kind: fc.constantFrom('proof', 'proof', 'proof', 'warm', 'batch', 'stalled', 'nested', 'abandoned', 'oversized'),
      circuit: fc.nat(3),
      items: fc.integer({ min: 1, max: 6 }),
      arrival: fc.nat(150),
      cancelAfter: fc.option(fc.nat(60), { freq: 2 }),
    }),
    { minLength: 1, maxLength: 12, size: 'max' },
  ),
  /** Clients that request small proofs without pause until all jobs have ended. */
  streams: fc.array(fc.record({ owner: owners, isBatch: fc.boolean() }), { maxLength: 3 }),
  crashPercent: fc.constantFrom(0, 0, 1, 10),
  seed: fc.noShrink(fc.nat()),
});

type Workload = typeof workloads extends fc.Arbitrary<infer Value> ? Value : never;

class WorkloadRun {
  readonly #workload: Workload;
  readonly #circuits: SharedCircuit[];
  readonly #model: ModelThreads;
  /** Counts of the situations that have occurred. */
  readonly #seen: Record<string, number>;
  readonly #failures: unknown[] = [];
  /** The consumers that wait until no other job is left. */
  readonly #stalled: (() => void)[] = [];
  #hasCrashed = false;

  constructor(workload: Workload, seen: Record<string, number>) {
    const { circuits, memoryFactor, addressFactor, tableBytesMax } = workload;
    this.#workload = workload;
    this.#seen = seen;
    this.#circuits = circuits.map((shape, i) => modelCircuit(`circuit-${i}`, shape));
    const needs = this.#circuits.map((circuit) => needsOf(circuit, tableBytesMax));
    this.#model = new ModelThreads({
      ...workload,
      memoryBytesMax: Math.ceil(memoryFactor * Math.max(...needs.map(({ totalBytes }) => totalBytes))),
      addressSpaceBytes: Math.ceil(addressFactor * Math.max(...needs.map(({ addressBytes }) => addressBytes))),
    });
  }

  async run(): Promise<void> {
    const model = this.#model;
    const { streams, crashPercent, seed } = this.#workload;
    const jobs = this.#workload.jobs.map((job) => ({ ...job, stop: new AbortController() }));
    const [random, stopStreams] = [new SeededRandom(seed), new AbortController()];
    let [jobsLeft, streamsLeft] = [jobs.length, streams.length];
    for (const stream of streams) void this.#runStream(stream, stopStreams.signal).then(() => streamsLeft--);
    for (let step = 0; jobsLeft + streamsLeft > 0; step++) {
      assert.ok(step < STEPS_MAX, `${jobsLeft} jobs are ${model.running > 0 ? 'starved' : 'deadlocked'}`);
      for (const [i, job] of jobs.entries()) {
        const { arrival, cancelAfter, stop } = job;
        if (step === arrival)
          void this.#judge(this.#runJob(`${i}`, job, stop.signal), stop.signal).then(() => jobsLeft--);
        if (step - arrival === cancelAfter) stop.abort();
      }
      if (jobsLeft === this.#stalled.length) this.#stalled.pop()?.();
      if (jobsLeft === 0) stopStreams.abort();
      if (model.running > 0) {
        const crashes = random.below(100) < crashPercent;
        this.#hasCrashed ||= crashes;
        model.calls[random.below(model.running)]?.end(crashes);
      }
      await model.settle();
      if (this.#failures.length > 0) throw this.#failures[0];
      assert.ok(model.scheduler.running <= model.threads);
      if (model.scheduler.waiting > 0 && model.scheduler.running < model.threads) this.#count('waits for memory');
    }
    await model.assertIdle();
    assert.ok(model.backend.loadedCircuits.length <= this.#workload.circuitsMax);
    for (const { stop } of jobs) assert.deepEqual(getEventListeners(stop.signal, 'abort'), []);
    if (model.memories.size > 1) this.#count('several memories');
    if (model.replacements > 0) this.#count('replacement');
  }

  #count(situation: string): void {
    this.#seen[situation] = (this.#seen[situation] ?? 0) + 1;
  }

  /** Records a failure unless the work succeeds, or fails because of its own cancellation or a crash. */
  async #judge(work: Promise<unknown>, signal: AbortSignal): Promise<void> {
    await work.catch((error) => {
      const { code } = ZkraftError.from(error);
      if ((code === 'prover_aborted' && signal.aborted) || (code === 'prover_crashed' && this.#hasCrashed))
        this.#count(code);
      else this.#failures.push(error);
    });
  }

  async #prove(circuit: SharedCircuit, id: string, signal: AbortSignal): Promise<void> {
    const { publicSignals } = await this.#model.backend.prove(circuit, inputOf(id), { signal, timeoutMs: 600_000 });
    assert.deepEqual(publicSignals, [id]);
  }

  async #runJob(id: string, job: Workload['jobs'][number], signal: AbortSignal): Promise<void> {
    const { backend, scheduler } = this.#model;
    const circuit = this.#circuits[job.circuit % this.#circuits.length] as SharedCircuit;
    if (job.kind === 'proof') await this.#prove(circuit, id, signal);
    else if (job.kind === 'warm') await backend.warm(circuit, { signal });
    else if (job.kind !== 'oversized') await this.#runBatch(circuit, id, job, signal);
    else {
      const witnessLimits = { memoryBytes: scheduler.memoryBytesMax - 64 * circuit.key.header.wires, timeoutMs: 1 };
      const proving = this.#prove({ ...circuit, witnessLimits }, id, signal);
      await assert.rejects(proving, ({ code }) => code === 'overloaded' || signal.aborted);
    }
    this.#count(job.kind);
  }

  async #runBatch(
    circuit: SharedCircuit,
    id: string,
    { kind, items }: Workload['jobs'][number],
    signal: AbortSignal,
  ): Promise<void> {
    // Invalid items need no calls, and make a batch so long that it must wait for its consumer.
    const spacing = kind === 'batch' ? 1 : BATCH_WINDOW / 2;
    const inputs = Array.from({ length: items * spacing }, (_, i) => (i % spacing ? INVALID : inputOf(`${id}.${i}`)));
    let next = 0;
    for await (const item of this.#model.backend.proveBatch(circuit, inputs, { signal })) {
      assert.equal(item.position, next);
      if ('result' in item) assert.deepEqual(item.result.publicSignals, [`${id}.${next}`]);
      else if (item.error !== inputs[next]) await this.#judge(Promise.reject(item.error), signal);
      if (next++ > 0) continue;
      if (kind === 'abandoned') return;
      if (kind === 'stalled') await new Promise<void>((resolve) => this.#stalled.push(resolve));
      if (kind === 'nested') await this.#prove(this.#circuits[0] as SharedCircuit, id, signal);
    }
    assert.equal(next, inputs.length);
  }

  async #runStream({ owner, isBatch }: Workload['streams'][number], signal: AbortSignal): Promise<void> {
    const circuit = modelCircuit(`stream-${owner}`, { domainSize: 2 ** 6, owner });
    function* endless() {
      for (;;) yield inputOf('stream');
    }
    const consume = async (): Promise<void> => {
      for await (const _ of this.#model.backend.proveBatch(circuit, endless(), { signal }));
    };
    while (!signal.aborted && this.#failures.length === 0)
      await this.#judge(isBatch ? consume() : this.#prove(circuit, 'stream', signal), signal);
  }
}

it('a warm-up in which one thread crashes ends only after its other calls', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const circuits = [{ domainSize: 2 ** 17, owner: 'a', calculatorBytes: 0, coefficientBytes: 0 }];
  const jobs = [{ kind: 'warm', circuit: 0, items: 1, arrival: 0, cancelAfter: null }];
  const limits = { threads: 32, circuitsMax: 1, tableBytesMax: 4 * MIB, memoryFactor: 1, addressFactor: 1.3 };
  for (let seed = 0; seed < 50; seed++)
    await new WorkloadRun({ ...limits, circuits, jobs, streams: [], crashPercent: 10, seed } as Workload, {}).run();
});

it('every job ends once and is not starved, and memory is never overcommitted, shared, leaked or freed with a secret [mutant:failed-area-not-wiped] [mutant:failed-scratch-not-wiped] [mutant:area-freed-before-exit] [mutant:large-job-starved]', async (t) => {
  // After a failure, the timeouts of the waiting jobs must not keep the process alive.
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const seen: Record<string, number> = {};
  await fc.assert(
    fc.asyncProperty(workloads, (workload) => new WorkloadRun(workload, seen).run()),
    { numRuns: scaled(30, 2_000), endOnFailure: true, includeErrorInReport: true },
  );
  t.diagnostic(JSON.stringify(seen));
  const ends = [
    'proof',
    'warm',
    'batch',
    'stalled',
    'nested',
    'abandoned',
    'oversized',
    'prover_aborted',
    'prover_crashed',
  ];
  for (const situation of [...ends, 'waits for memory', 'several memories', 'replacement'])
    assert.ok(seen[situation], `no workload covered "${situation}"`);
});
