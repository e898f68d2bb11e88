/** Runs a benchmark and looks up figures in its report. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Figures, Report, Row } from '../../bench/harness/report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { zkraft } from '../support/cli.ts';
import { assertConforms } from './report-schema.ts';

function reportOf(json: string): Report {
  const report = JSON.parse(json);
  assertConforms(report);
  return report;
}

export async function benchReport(...args: string[]): Promise<Report> {
  const run = await zkraft(['bench', ...args, '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  assert.equal(run.stderr, '');
  return reportOf(run.stdout);
}

/** Runs `npm run bench:internal`. If it fails, the error has its exit `code` and its `stdout`. */
export async function internalReport(...args: string[]): Promise<Report> {
  const script = join(PACKAGE_ROOT, 'dist/scripts/bench-internal.js');
  return reportOf((await promisify(execFile)(process.execPath, [script, ...args, '--json'])).stdout);
}

/** Returns the rows of the first result whose title matches. */
export function rowsOf({ results }: Report, title: RegExp): readonly Row[] {
  const result = results.find((candidate) => title.test(candidate.title));
  assert.ok(result, `${title} is not among ${results.map((other) => other.title).join('; ')}`);
  return result.rows;
}

/** Returns one figure of each row. A missing figure is NaN, which fails every comparison. */
export const valuesOf = (rows: readonly { readonly figures: Figures }[], key: string): number[] =>
  rows.map(({ figures }) => figures[key] ?? Number.NaN);

export function assertAbove(rows: readonly Row[], key: string, bound: number): void {
  assert.ok(rows.length > 0 && valuesOf(rows, key).every((value) => value > bound), `${key}: ${JSON.stringify(rows)}`);
}

/** Asserts that `row` has the ratio of its time to that of `reference`, and an interval around it. */
export function assertRatio(reference: Row | undefined, row: Row | undefined): void {
  const { wall_ms = 0, ratio_wall: ratio = 0, ratio_wall_low: low = 0, ratio_wall_high: high = 0 } = row?.figures ?? {};
  const message = JSON.stringify([reference, row]);
  assert.ok(Math.abs(wall_ms / Number(reference?.figures.wall_ms) / ratio - 1) < 0.001, message);
  assert.ok(0 < low && low <= ratio && ratio <= high, message);
}
