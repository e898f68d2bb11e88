/** Rows, names and figures for the report of `bench trees`. */
import { createRequire } from 'node:module';
import { estimateIn, formatEstimate, type Row } from '../harness/report.ts';
import { roundsOf, type Sample, timingOf } from '../harness/statistics.ts';
import { versionOf } from '../prover/snarkjs-curve.ts';

/** Returns the name and version of an optional package, or undefined if it is not installed. */
export function installedName(name: string): string | undefined {
  try {
    return `${name} ${versionOf(createRequire(import.meta.url).resolve(name))}`;
  } catch {
    return undefined;
  }
}

/** Returns a row for each series of samples. Each row after the first has the ratio of its time to that of the first. */
export const comparedRows = (names: readonly string[], series: readonly (readonly Sample[])[]): Row[] =>
  names.map((name, i) => ({
    name,
    figures: timingOf(series[i] ?? [], i === 0 ? undefined : series[0]),
    rounds: roundsOf(series[i] ?? []),
  }));

/** Returns a row's time with its interval. */
export const timeText = (row: Row | undefined): string =>
  formatEstimate('wall_ms', estimateIn(row?.figures ?? {}, 'wall_ms') ?? { value: 0 });
