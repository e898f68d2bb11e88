/**
 * Divides the MSMs of one proof among threads, according to the sizes and repeats of the scalars. In a circuit whose
 * wires are mostly 0 or 1, such as SHA-256, nearly all of the work is in the MSM over H.
 *
 * Each part of a split MSM needs its own bucket reduction, so an MSM is split only where a thread's share of the work is
 * full. All costs in this file are in units of one G1 addition.
 */
import type { Kernels } from '../../../kernels/index.ts';
import { estimateMsm, plannedCost, SCAN_COST } from '../../../msm/index.ts';
import { MSM_NAMES, type MsmName, type PreparedCircuit, scalarsOffset } from './circuit.ts';
import type { MsmPart } from './prove.ts';

/** Measured cost of a G2 addition. */
const G2_COST = 2.4;
/** Cost of reading and validating one G1 point of a streamed key. */
const READ_COST = 1.2;
/** Maximum number of blocks of a table whose costs are estimated separately. */
const BLOCKS = 128;
/**
 * Fraction by which a thread's work may exceed its share, so that the thread can finish an MSM instead of splitting it.
 * The additional bucket reduction of a split would cost about the same fraction.
 */
const OVERHANG = 0.07;
/** A smaller part would spend most of its time in the call and the bucket reduction. */
const PART_COST_MIN = 10_000;
/**
 * A thread can move to another proof only between parts. Its share is therefore divided into parts of about this many
 * additions (those of 2^19 scalars), and at most half as many again. Parts of half the size would add 5% to the work.
 */
const PART_ADDITIONS = 10_000_000;

export interface MsmCost {
  readonly points: number;
  readonly blockPoints: number;
  /** Element i is the cost of the first i blocks. The elements are strictly increasing. */
  readonly cumulative: readonly number[];
}

export type MsmCosts = Readonly<Record<MsmName, MsmCost>>;

export interface ScheduledPart extends MsmPart {
  /** Estimated cost in G1 additions. */
  readonly cost: number;
}

const additionCost = (name: MsmName): number => (name === 'b2' ? G2_COST : 1);

/** Estimates the costs of the MSMs for the witness in the proof area at address `at`. */
export function estimateMsms(kernels: Kernels, circuit: PreparedCircuit, at: number): MsmCosts {
  const estimate = (name: MsmName): MsmCost => {
    const table = circuit.tables[name];
    const blockPoints = Math.ceil(table.points / BLOCKS);
    const sizes: number[] = [];
    for (let from = 0; from < table.points; from += blockPoints) sizes.push(Math.min(blockPoints, table.points - from));
    const scalarsAt = at + scalarsOffset(circuit, name);
    // The H scalars may not have been computed yet. Assume that they are full-size, as they are in practice.
    const work =
      name === 'h'
        ? { table, scalars: table.points, blocks: sizes }
        : estimateMsm(kernels, table, scalarsAt, at + circuit.proof.sample, blockPoints);
    const scalars = Math.max(1, work.scalars);
    const scalarCost = (additionCost(name) * plannedCost(work.table, scalars)) / scalars;
    const pointCost = SCAN_COST + (circuit.isStreamed ? additionCost(name) * READ_COST : 0);
    const cumulative = [0];
    for (const [i, size] of sizes.entries())
      cumulative.push((cumulative[i] as number) + (work.blocks[i] as number) * scalarCost + size * pointCost);
    return { points: table.points, blockPoints, cumulative };
  };
  return { b2: estimate('b2'), a: estimate('a'), c: estimate('c'), h: estimate('h') };
}

/**
 * Returns the next parts of the MSMs, after the first `started` entries of each. The threads finish at about the same
 * time if each takes the next part whenever it is free. `initialCosts` has one entry per thread: the cost of the work on
 * the quotient that the thread does first.
 *
 * The parts follow the order of `MSM_NAMES`, except that two threads begin with H if the quotient is finished or about to
 * finish. H is usually the largest MSM, so one thread can often compute all of it while the other computes the rest.
 *
 * For more than two threads, the parts of H are left to a later call, so that every thread gets a part of H and of the
 * other MSMs. Otherwise, some threads would only wait for the quotient, and a poor estimate would delay the whole proof.
 */
export function partitionMsms(
  costs: MsmCosts,
  started: Readonly<Record<MsmName, number>>,
  initialCosts: readonly number[],
): ScheduledPart[] {
  let names = MSM_NAMES.filter((name) => started[name] < costs[name].points);
  if (initialCosts.length > 2 && names.length > 1) names = names.filter((name) => name !== 'h');
  const beginsWithH = initialCosts.length === 2 && sum(initialCosts) === 0 && names.includes('h');
  if (beginsWithH) names = ['h', ...names.slice(0, -1)];
  const costFrom = (name: MsmName, from: number): number =>
    (costs[name].cumulative.at(-1) as number) - costBefore(costs[name], from);
  const loads = initialCosts.toSorted((a, b) => a - b);
  // Find the load at which the threads finish. A thread whose other work exceeds that load gets no part.
  let work = sum(names.map((name) => costFrom(name, started[name])));
  let level = Number.POSITIVE_INFINITY;
  for (const [i, load] of loads.entries()) {
    work += load;
    level = Math.min(level, work / (i + 1));
  }
  const parts: ScheduledPart[] = [];
  for (const name of names) {
    const msm = costs[name];
    for (let from = started[name]; from < msm.points; ) {
      const load = Math.min(...loads);
      const remaining = costFrom(name, from);
      const room = Math.max(PART_COST_MIN, level - load);
      const share = remaining <= room + Math.max(OVERHANG * level, PART_COST_MIN / 2) ? remaining : room;
      const cost = share / Math.max(1, Math.round(share / (PART_ADDITIONS * additionCost(name))));
      const to = cost === remaining ? msm.points : Math.max(from + 1, entryAt(msm, costBefore(msm, from) + cost));
      parts.push({ name, from, to, cost: remaining - costFrom(name, to) });
      loads[loads.indexOf(load)] = load + cost;
      from = to;
    }
  }
  return parts;
}

/** Returns the start of a block, the cost of the entries before it, and the cost of each of its entries. */
function blockOf({ points, blockPoints, cumulative }: MsmCost, block: number) {
  const from = block * blockPoints;
  const before = cumulative[block] as number;
  return {
    from,
    before,
    entryCost: ((cumulative[block + 1] as number) - before) / Math.min(blockPoints, points - from),
  };
}

/** Returns the cost of the first `entries` entries. */
function costBefore(msm: MsmCost, entries: number): number {
  if (entries === msm.points) return msm.cumulative.at(-1) as number;
  const { from, before, entryCost } = blockOf(msm, Math.floor(entries / msm.blockPoints));
  return before + (entries - from) * entryCost;
}

/** The inverse of `costBefore`, for less than the cost of the whole MSM. */
function entryAt(msm: MsmCost, cost: number): number {
  const { from, before, entryCost } = blockOf(
    msm,
    msm.cumulative.findLastIndex((each) => each <= cost),
  );
  return from + Math.round((cost - before) / entryCost);
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
