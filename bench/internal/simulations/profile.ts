/**
 * A profile records what the calls of real proofs cost when a proof is split in several ways. `imitate` then answers a
 * call without computing, and charges it what a real call of that size took, including the extra work of splitting.
 */
import { MSM_NAMES, type MsmCosts, type ScheduledPart } from '../../../src/prover/backends/wasm/index.ts';
import type { ProofClaim } from '../../../src/prover/types.ts';
import type { Performed, ThreadCall } from './virtual-threads.ts';

export interface Profile {
  /** For each kind of step and each binary logarithm of a size, the total time and size of such calls. */
  readonly steps: Record<string, Record<number, { ms: number; size: number }>>;
  /** The last result of each kind of step. */
  readonly results: Record<string, unknown>;
  /** Time and result of a whole task on one thread. */
  taskMs: number;
  claim?: ProofClaim;
}

/** Returns the kind of step that a call is, and its size in a unit that is proportional to the unsplit work. */
function stepOf(call: ThreadCall, scale: number): [kind: string, size: number] {
  if (call.kind === 'msm') return [`msm ${call.part.name}`, (call.part as ScheduledPart).cost];
  if (call.kind === 'quotient') return [`quotient ${call.stages}`, scale / call.share.count];
  if (call.kind === 'wipe') return [call.kind, call.bytes];
  if (call.kind !== 'prepare') return [call.kind, call.kind === 'write-witness' ? scale : 1];
  const { step } = call;
  if (step.kind === 'read-points') return [`${step.kind} ${step.source.name}`, step.source.to - step.source.from];
  return [step.kind === 'count-points' ? `${step.kind} ${step.sources[0]?.name}` : step.kind, scale];
}

export function record({ steps, results }: Profile, call: ThreadCall, { ms, result }: Performed): void {
  const [kind, size] = stepOf(call, 1);
  const bits = Math.round(Math.log2(size));
  const before = steps[kind]?.[bits] ?? { ms: 0, size: 0 };
  steps[kind] = { ...steps[kind], [bits]: { ms: before.ms + ms, size: before.size + size } };
  results[kind] = result;
}

/** Answers a call for a circuit of the profile's shape that is `scale` times as large. */
export function imitate({ steps, results, taskMs, claim }: Profile, call: ThreadCall, scale = 1): Performed {
  const proved = { ...claim, witnessMs: 0, proveMs: scale * taskMs, verifyMs: 0 };
  if (call.kind === 'prove') return { ms: proved.proveMs, result: proved };
  if (call.kind === 'prove-slice')
    return {
      ms: call.items.length * proved.proveMs,
      result: call.items.map(({ position }) => ({ position, ...proved })),
    };
  const [kind, size] = stepOf(call, scale);
  const distance = (bits: string): number => Math.abs(Number(bits) - Math.log2(size));
  const nearest = Object.entries(steps[kind] ?? {}).sort(([a], [b]) => distance(a) - distance(b))[0]?.[1];
  if (nearest === undefined) throw new Error(`the profile has no step "${kind}"`);
  return { ms: (size * nearest.ms) / nearest.size, result: scaledResult(call, results[kind], scale) };
}

function scaledResult(call: ThreadCall, result: unknown, scale: number): unknown {
  if (call.kind === 'estimate-msms') {
    const scaled = MSM_NAMES.map((name) => {
      const [{ cumulative }, { points }] = [(result as MsmCosts)[name], call.prepared.tables[name]];
      const blockPoints =
        scale === 1 ? (result as MsmCosts)[name].blockPoints : Math.ceil(points / (cumulative.length - 1));
      return [name, { points, blockPoints, cumulative: cumulative.map((cost) => scale * cost) }];
    });
    return Object.fromEntries(scaled);
  }
  if (call.kind !== 'prepare') return result;
  if (call.step.kind === 'measure-quotient') return scale * (result as number);
  if (call.step.kind !== 'count-points') return result;
  return call.step.sources.map(({ from, to }, i) =>
    Math.min(to - from, (result as number[])[Math.floor(i / scale)] ?? 0),
  );
}
