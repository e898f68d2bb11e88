/** The seconds that each test file took when it last passed with `--record`. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';

/** The long tier has its own record, because it runs some files of the other tiers at their full size. */
const fileOf = (isLong: boolean): string => `test/runner/${isLong ? 'long-' : ''}durations.json`;

export function readDurations(isLong: boolean): Record<string, number> {
  return existsSync(fileOf(isLong)) ? JSON.parse(readFileSync(fileOf(isLong), 'utf8')) : {};
}

/** Saves the duration of one file, and forgets the files that no longer exist. */
export function recordDuration(isLong: boolean, path: string, durationMs: number): void {
  const entries = Object.entries({ ...readDurations(isLong), [path]: Math.ceil(durationMs / 1000) })
    .filter(([file]) => existsSync(file))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(fileOf(isLong), `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}

/** Orders the files so that a run does not end with one slow file. Files without a record come first. */
export function slowestFirst(isLong: boolean, paths: readonly string[]): string[] {
  const durations = readDurations(isLong);
  return paths.toSorted((a, b) => (durations[b] ?? 1e9) - (durations[a] ?? 1e9));
}
