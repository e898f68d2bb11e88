/** The seconds that each test file took when it last passed with `--record`. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { runsAlone } from './tiers.ts';

export type Size = 'small' | 'full';

const FILES = { small: 'test/runner/durations.json', full: 'test/runner/full-size-durations.json' };

const sum = (seconds: number[]): number => seconds.reduce((total, each) => total + each, 0);

export function readDurations(size: Size): Record<string, number> {
  return existsSync(FILES[size]) ? JSON.parse(readFileSync(FILES[size], 'utf8')) : {};
}

/** Saves the duration of one file, and forgets the files that no longer exist. */
export function recordDuration(size: Size, path: string, durationMs: number): void {
  const entries = Object.entries({ ...readDurations(size), [path]: Math.ceil(durationMs / 1000) })
    .filter(([file]) => existsSync(file))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(FILES[size], `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}

/** Orders files, or lists of files, so that a run does not end with a slow one. Those without a record come first. */
export function slowestFirst<T extends string | string[]>(size: Size, items: readonly T[]): T[] {
  const durations = readDurations(size);
  const secondsOf = (item: string | string[]): number => sum([item].flat().map((path) => durations[path] ?? 1e9));
  return items.toSorted((a, b) => secondsOf(b) - secondsOf(a));
}

/** Estimates how long the files take, `jobs` at a time except those that run alone. An unrecorded file counts as 0. */
export function estimateMinutes(size: Size, paths: readonly string[], jobs: number): number {
  const durations = readDurations(size);
  const alone = paths.filter(runsAlone).map((path) => durations[path] ?? 0);
  const concurrent = paths.filter((path) => !runsAlone(path)).map((path) => durations[path] ?? 0);
  return Math.ceil((sum(alone) + Math.max(sum(concurrent) / jobs, ...concurrent)) / 60);
}
