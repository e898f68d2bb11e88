/** Lists all the parts into which a split proof divides its MSMs. */
import { type MsmCosts, partitionMsms, type ScheduledPart } from '../../src/prover/backends/wasm/index.ts';

/** Calls `partitionMsms` until no entry is left. Only the first call gets `initialCosts`; then all threads are idle. */
export function allParts(costs: MsmCosts, initialCosts: readonly number[]): ScheduledPart[] {
  const started = { b2: 0, a: 0, c: 0, h: 0 };
  const parts: ScheduledPart[] = [];
  for (let loads = initialCosts; ; loads = loads.map(() => 0)) {
    const next = partitionMsms(costs, started, loads);
    if (next.length === 0) return parts;
    for (const { name, to } of next) started[name] = to;
    parts.push(...next);
  }
}
