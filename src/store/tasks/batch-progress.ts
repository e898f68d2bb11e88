/**
 * Decides whether an unfinished batch is advancing or waiting, and estimates its end. See "Progress of a batch" in
 * docs/design/gateway.md.
 *
 * The leader dates the items, and its clock can differ from the database's by minutes. No time of one clock is therefore
 * compared with a time of the other.
 */
import type { Wait } from './waiting-reasons.ts';

/** A batch of which nothing is proved for longer than this has paused. Shorter gaps are the turns of other owners. */
const PAUSE_MS = 10_000;
/** The rate is measured over this time, or over `WINDOW_PROOFS` times the duration of a proof if that is longer. */
const WINDOW_MS = 30_000;
const WINDOW_PROOFS = 10;
/** The next proof is overdue when it has taken this many times as long as the slowest one so far. */
const OVERDUE_FACTOR = 2;

/** When the proof of an item started and completed, by the leader's clock. The items of a chunk start together. */
export interface ProofTimes {
  readonly startMs: number;
  readonly endMs: number;
}

export interface BatchActivity {
  /** The completed items, in any order. */
  readonly proofs: readonly ProofTimes[];
  /** Expected number of further proofs. */
  readonly remaining: number;
  /** Whether a worker is proving an item. */
  readonly isProving: boolean;
  /** Why one of the items has not started. */
  readonly wait: Wait | undefined;
  /** The time at which the last proof was stored, and the current time, both by the database's clock. */
  readonly lastProofAtMs: number | undefined;
  readonly nowMs: number;
}

/** At most one of the fields is set. A batch whose first items are being proved has neither. */
export interface BatchProgress {
  readonly estimate?: { readonly proofsPerSecond: number; readonly completionAt: Date };
  readonly waiting_reason?: string;
}

export function batchProgress(activity: BatchActivity): BatchProgress {
  const { proofs, remaining, isProving, wait, lastProofAtMs, nowMs } = activity;
  if (wait?.needsAction) return { waiting_reason: wait.reason };
  const slowestMs = proofs.reduce((ms, { startMs, endMs }) => Math.max(ms, endMs - startMs), 0);
  const silenceMsMax = PAUSE_MS + (isProving ? OVERDUE_FACTOR * slowestMs : 0);
  // The difference is negative if the database's clock has been set back.
  const isAdvancing = lastProofAtMs !== undefined && Math.abs(nowMs - lastProofAtMs) <= silenceMsMax;
  if (!isAdvancing) return isProving || wait === undefined ? {} : { waiting_reason: wait.reason };
  const intervalMs = recentIntervalMs(proofs);
  if (intervalMs === undefined) return {};
  const proofsPerSecond = Number((1_000 / intervalMs).toPrecision(3));
  return { estimate: { proofsPerSecond, completionAt: new Date(nowMs + remaining * intervalMs) } };
}

/**
 * Returns the mean time from one proof to the next, in the window that ends with the last proof. The window starts at
 * the end of an earlier proof, so that it divides no burst, or at the start of the first proof after a pause.
 */
function recentIntervalMs(proofs: readonly ProofTimes[]): number | undefined {
  const newestFirst = proofs.toSorted((a, b) => b.endMs - a.endMs);
  const [last] = newestFirst;
  if (last === undefined) return undefined;
  const windowMs = Math.max(WINDOW_MS, WINDOW_PROOFS * (last.endMs - last.startMs));
  let fromMs = last.endMs;
  let count = 0;
  for (const { startMs, endMs } of newestFirst) {
    const precedesPause = fromMs - endMs > PAUSE_MS;
    if (precedesPause) break;
    if (last.endMs - endMs >= windowMs) return (last.endMs - endMs) / count;
    fromMs = Math.min(fromMs, startMs);
    count += 1;
  }
  return fromMs < last.endMs ? (last.endMs - fromMs) / count : undefined;
}
