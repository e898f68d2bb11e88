/**
 * Divides the MSMs of one proof among threads, according to the actual sizes of the scalars. In a circuit whose wires
 * are mostly 0 or 1, such as SHA-256, nearly all of the work is in the MSM over H.
 *
 * Each part of a split MSM needs its own bucket reduction, so an MSM is split only if assigning the whole MSM to one
 * thread would exceed that thread's share of the total work.
 */
import type { Kernels } from '../../../kernels/index.ts';
import { costOf, countFullScalars, planMsm, sliceTable } from '../msm/index.ts';
import { MSM_NAMES, type PreparedCircuit, scalarsOffset } from './circuit.ts';
import type { MsmPart } from './prove.ts';

/** Measured cost of a G2 addition. All costs in this file are in units of one G1 addition. */
const G2_COST = 2.4;
/** Cost of reading and validating one G1 point of a streamed key. */
const READ_COST = 1.2;
/** Maximum number of blocks into which a point table is divided. An MSM is split only at block boundaries. */
const BLOCKS = 256;
/** Fraction by which a thread's work may exceed its share in order to avoid a split. */
const OVERHANG = 0.03;

export interface ScheduledPart extends MsmPart {
  /** Estimated cost in G1 additions. */
  readonly cost: number;
}

/**
 * Returns parts that cover all MSMs of the witness in the proof area at address `at`. The threads finish at about the
 * same time if each takes the next part in the list whenever it is free. `initialCosts` has one entry per thread: the
 * cost of any other work that the thread does first.
 */
export function partitionMsms(
  kernels: Kernels,
  circuit: PreparedCircuit,
  at: number,
  initialCosts: readonly number[],
): ScheduledPart[] {
  const msms = MSM_NAMES.map((name) => {
    const table = circuit.tables[name];
    const blockPoints = Math.ceil(table.points / BLOCKS);
    const blocks: { readonly to: number; readonly scalars: number; readonly points: number }[] = [];
    for (let from = 0; from < table.points; from += blockPoints) {
      const to = Math.min(table.points, from + blockPoints);
      // The H scalars may not have been computed yet. Assume that they are full-size, as they are in practice.
      const scalars =
        name === 'h'
          ? to - from
          : countFullScalars(kernels, sliceTable(kernels, table, from, to), at + scalarsOffset(circuit, name));
      blocks.push({ to, scalars, points: to - from });
    }
    const scalars = Math.max(1, sum(blocks.map((block) => block.scalars)));
    const scalarCost = costOf(planMsm(table, scalars), scalars) / scalars;
    const [factor, readCost] = [table.group === 'g2' ? G2_COST : 1, circuit.isStreamed ? READ_COST : 0];
    return {
      name,
      blocks: blocks.map((block) => ({
        to: block.to,
        cost: factor * (block.scalars * scalarCost + block.points * readCost),
      })),
    };
  });

  const loads = [...initialCosts];
  const share = sum([...loads, ...msms.flatMap(({ blocks }) => blocks.map(({ cost }) => cost))]) / loads.length;
  const parts: ScheduledPart[] = [];
  for (const { name, blocks } of msms) {
    let remaining = sum(blocks.map(({ cost }) => cost));
    let [from, cost] = [0, 0];
    for (const block of blocks) {
      const load = Math.min(...loads);
      cost += block.cost;
      const mustSplit = load + cost >= share && load + remaining > share * (1 + OVERHANG);
      if (!mustSplit && block !== blocks.at(-1)) continue;
      parts.push({ name, from, to: block.to, cost });
      loads[loads.indexOf(load)] = load + cost;
      remaining -= cost;
      [from, cost] = [block.to, 0];
    }
  }
  return parts;
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
