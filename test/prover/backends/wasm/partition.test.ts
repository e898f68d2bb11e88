import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R, THREADS_MAX } from '../../../../src/common/index.ts';
import {
  estimateMsms,
  MSM_NAMES,
  type MsmName,
  type PreparedCircuit,
  partitionMsms,
  type ScheduledPart,
} from '../../../../src/prover/backends/wasm/index.ts';
import { plainShape, sampleWorkBytes } from '../../../../src/prover/msm/index.ts';
import { fc } from '../../../support/fast-check.ts';
import { TestMemory, testKernels } from '../../../support/kernels.ts';
import { allParts } from '../../../support/msm-parts.ts';

const WIRES = 20_000;
const kernels = await testKernels('int2', 1 << 20);
const memory = new TestMemory(kernels);
const indicesAt = memory.allocate(4 * WIRES);
new Uint32Array(kernels.memory.buffer, indicesAt, WIRES).set(Array.from({ length: WIRES }, (_, i) => i));

/** Allocates the beginning of a proof area, and returns its address. */
function putWitness(value: (wire: number) => bigint): number {
  const at = memory.put(Array.from({ length: WIRES }, (_, i) => value(i)));
  memory.allocate(sampleWorkBytes(WIRES));
  return at;
}
const large = (i: number): bigint => R / 3n + BigInt(i);
/**
 * Addresses of witnesses. In `skewed`, only the last quarter of the wires is nonzero. In `repeating`, the first three
 * quarters repeat 243 values, as the unused levels of a sparse tree do.
 */
const WITNESSES = {
  dense: putWitness(large),
  bits: putWitness((wire) => [0n, 1n, 0n, R - 1n][wire % 4] as bigint),
  skewed: putWitness((wire) => (wire < 0.75 * WIRES ? 0n : large(wire))),
  repeating: putWitness((wire) => large(wire < 0.75 * WIRES ? wire % 243 : wire)),
  zero: putWitness(() => 0n),
};

/** Returns the fields of a circuit that `estimateMsms` reads. A table is empty unless `points` gives its size. */
function circuitOf(points: Partial<Record<MsmName, number>>, isStreamed = false): PreparedCircuit {
  const tables = MSM_NAMES.map((name) => [
    name,
    { ...plainShape(name === 'b2' ? 'g2' : 'g1'), points: points[name] ?? 0, at: 0, indicesAt },
  ]);
  const proof = { sample: 32 * WIRES };
  return { key: { isFolded: true }, isStreamed, proof, tables: Object.fromEntries(tables) } as PreparedCircuit;
}

const FULL = circuitOf({ a: WIRES, b2: WIRES, c: WIRES, h: WIRES });
const partsOf = (circuit: PreparedCircuit, at: number, initialCosts: readonly number[]): ScheduledPart[] =>
  allParts(estimateMsms(kernels, circuit, at), initialCosts);
const idle = (threads: number): number[] => new Array<number>(threads).fill(0);

/** Gives each part to the thread that is free first, and returns the ratio of the largest load to the mean load. */
function imbalance(parts: readonly ScheduledPart[], initialCosts: readonly number[]): number {
  const loads = [...initialCosts];
  for (const { cost } of parts) loads[loads.indexOf(Math.min(...loads))] = Math.min(...loads) + cost;
  return (Math.max(...loads) * loads.length) / loads.reduce((sum, load) => sum + load);
}

describe('partitionMsms', () => {
  it('partitionMsms assigns every table entry exactly once, and makes at most two splits per thread', () => {
    const count = fc.oneof(fc.nat(3), fc.nat(WIRES));
    fc.assert(
      fc.property(
        fc.record({ a: count, b2: count, c: count, h: count }),
        fc.constantFrom(...Object.values(WITNESSES)),
        fc.nat(THREADS_MAX - 1),
        fc.nat(1e6),
        fc.boolean(),
        (points, at, others, firstCost, isStreamed) => {
          const parts = partsOf(circuitOf(points, isStreamed), at, [firstCost, ...idle(others)]);
          const reached = { a: 0, b2: 0, c: 0, h: 0 };
          for (const { name, from, to, cost } of parts) {
            assert.ok(from === reached[name] && to > from && cost >= 0);
            reached[name] = to;
          }
          assert.deepEqual(reached, { ...points });
          assert.ok(parts.length <= MSM_NAMES.length + 2 * (others + 1));
        },
      ),
    );
  });

  it('partitionMsms covers MSMs of any size and their whole cost, if the number of threads changes between parts', () => {
    const msm = fc
      .tuple(
        fc.array(fc.integer({ min: 1, max: 5e6 }), { minLength: 1 }),
        fc.integer({ min: 1, max: 2 ** 16 }),
        fc.nat(),
      )
      .map(([blocks, blockPoints, missing]) => ({
        points: blocks.length * blockPoints - (missing % blockPoints),
        blockPoints,
        cumulative: [0, ...blocks].map((_, i) => blocks.slice(0, i).reduce((sum, cost) => sum + cost, 0)),
      }));
    const threadCounts = fc.array(fc.integer({ min: 1, max: THREADS_MAX }));
    fc.assert(
      fc.property(fc.record({ a: msm, b2: msm, c: msm, h: msm }), threadCounts, (costs, counts) => {
        const started = { a: 0, b2: 0, c: 0, h: 0 };
        const spent = { ...started };
        for (const threads of [...counts, 1]) {
          const parts = partitionMsms(costs, started, idle(threads));
          for (const { name, from, to, cost } of threads === 1 ? parts : parts.slice(0, parts.length / 2)) {
            assert.ok(from === started[name] && to > from && Number.isInteger(to));
            started[name] = to;
            spent[name] += cost;
          }
        }
        for (const name of MSM_NAMES)
          assert.deepEqual(
            [started[name], Math.round(spent[name])],
            [costs[name].points, costs[name].cumulative.at(-1)],
          );
      }),
    );
  });

  it('partitionMsms does not split any MSM for a single thread', () => {
    assert.deepEqual(
      partsOf(FULL, WITNESSES.dense, [0]).map(({ name }) => name),
      MSM_NAMES,
    );
  });

  it('partitionMsms divides a large share into the nearest number of parts with 10 million additions', () => {
    const none = { points: 0, blockPoints: 1, cumulative: [0] };
    const partCounts = [14e6, 16e6, 41e6].map((cost) => {
      const h = { points: 2 ** 20, blockPoints: 2 ** 20, cumulative: [0, cost] };
      return allParts({ a: none, b2: none, c: none, h }, [0]).length;
    });
    assert.deepEqual(partCounts, [1, 2, 4]);
  });

  it('two threads begin with H only if the quotient is finished, and then need not split it', () => {
    const circuit = circuitOf({ a: WIRES / 2, c: WIRES / 2, h: WIRES });
    const namesOf = (initialCosts: number[]) => partsOf(circuit, WITNESSES.dense, initialCosts).map(({ name }) => name);
    assert.deepEqual(namesOf([0, 0]).slice(0, 2), ['h', 'a']);
    assert.equal(namesOf([0, 0]).lastIndexOf('h'), 0);
    assert.deepEqual(namesOf([1000, 0]), ['a', 'c', 'h', 'h']);
  });

  it('partitionMsms keeps the estimated load of the busiest thread within 35% of the mean', () => {
    for (const [kind, at] of Object.entries(WITNESSES)) {
      for (const threads of [2, 3, 8, 32]) {
        const ratio = imbalance(partsOf(FULL, at, idle(threads)), idle(threads));
        assert.ok(ratio < 1.35, `${kind} witness, ${threads} threads: ${ratio}`);
      }
    }
  });

  it('the MSM over H has most of the estimated cost for a witness of bits, but not for a dense witness', () => {
    const excessOfH = (at: number): number =>
      partsOf(FULL, at, idle(16)).reduce((sum, { name, cost }) => sum + (name === 'h' ? cost : -cost), 0);
    assert.ok(excessOfH(WITNESSES.bits) > 0);
    assert.ok(excessOfH(WITNESSES.dense) < 0);
  });

  it('partitionMsms splits an MSM for two threads in the middle of its nonzero scalars', () => {
    const [first] = partsOf(circuitOf({ a: WIRES }), WITNESSES.skewed, idle(2));
    assert.ok(first && Math.abs(first.to / WIRES - 0.875) < 0.03, JSON.stringify(first));
  });

  it('partitionMsms counts a repeated scalar as cheap, and splits an MSM near the middle of its distinct scalars', () => {
    const [first] = partsOf(circuitOf({ a: WIRES }), WITNESSES.repeating, idle(2));
    assert.ok(first && Math.abs(first.to / WIRES - 0.84) < 0.03, JSON.stringify(first));
  });

  it('partitionMsms gives a smaller part to a thread that has other work', () => {
    const circuit = circuitOf({ h: WIRES });
    const [{ cost }] = partsOf(circuit, WITNESSES.dense, [0]) as [ScheduledPart];
    const initialCosts = [cost / 2, 0];
    assert.ok(imbalance(partsOf(circuit, WITNESSES.dense, initialCosts), initialCosts) < 1.15);
  });
});
