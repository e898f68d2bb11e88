/** Runs `zkraft bench` and looks up figures in its report. */
import assert from 'node:assert/strict';
import type { Figures, Report, Row } from '../../bench/harness/report.ts';
import { zkraft } from '../support/cli.ts';

export async function benchReport(...args: string[]): Promise<Report> {
  const run = await zkraft(['bench', ...args, '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  assert.equal(run.stderr, '');
  return JSON.parse(run.stdout);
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
