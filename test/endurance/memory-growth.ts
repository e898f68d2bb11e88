/** Evaluates the memory samples of an endurance run. */
export interface Sample {
  /** Number of proofs completed at the end of the sample. */
  readonly proofs: number;
  readonly elapsedMs: number;
  /** Peak resident set size since the previous sample. */
  readonly rssBytes: number;
}

export interface GrowthResult {
  readonly pass: boolean;
  readonly text: string;
}

/**
 * Ignores the samples taken before `warmupProofs` proofs were complete, and checks that the resident set size (RSS) of
 * each remaining sample is at most `growthMax` times the RSS of the first remaining sample.
 */
export function checkMemoryGrowth(samples: readonly Sample[], warmupProofs: number, growthMax: number): GrowthResult {
  const settled = samples.filter(({ proofs }) => proofs >= warmupProofs);
  const [first] = settled;
  if (first === undefined || settled.length < 2) {
    throw new Error(`at least two samples are required after ${warmupProofs} proofs; found ${settled.length}`);
  }
  const largest = Math.max(...settled.map(({ rssBytes }) => rssBytes));
  const growth = first.rssBytes > 0 ? largest / first.rssBytes : Number.POSITIVE_INFINITY;
  const percent = (factor: number): string => `+${((factor - 1) * 100).toFixed(1)} %`;
  return {
    pass: growth <= growthMax,
    text:
      `RSS ${megabytesText(first.rssBytes)} after ${first.proofs} proofs, peak ${megabytesText(largest)} ` +
      `(${percent(growth)}, limit ${percent(growthMax)})`,
  };
}

export const megabytesText = (bytes: number): string => `${(bytes / 1e6).toFixed(1)} MB`;
