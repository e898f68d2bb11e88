/** Generates the README's speed table from the reports in bench/results. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { BenchReport } from '../../bench/harness/report.ts';
import { duration } from '../../bench/harness/report-text.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const BEGIN = '<!-- figures: generated from bench/results by npm run gen:docs -->';
const END = '<!-- /figures -->';
/** Row labels by report file. If a file contains several reports, the table shows the first. */
const ROWS = {
  'prove-20.json': 'Generate one proof',
  'batch.json': 'Batch of 256 adjacent leaves, per proof',
  'batch-random.json': 'Batch of 256 scattered leaves, per proof',
  'verify.json': 'Verify one proof',
};

/** Returns the README with an up-to-date table. */
export function readmePage(): string {
  const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, path), 'utf8');
  const [before, rest] = read('README.md').split(BEGIN);
  const after = rest?.split(END)[1];
  if (after === undefined) throw new Error(`README.md must contain ${BEGIN} and ${END}`);
  const table = speedTable(
    Object.entries(ROWS).map(([file, label]) => [label, [JSON.parse(read(`bench/results/${file}`))].flat()[0]]),
  );
  return [`${before}${BEGIN}`, ...table, `${END}${after}`].join('\n');
}

/** Returns the lines of a Markdown table with the first result of each report. */
export function speedTable(rows: readonly (readonly [label: string, report: BenchReport])[]): string[] {
  return [
    '| Merkle tree of depth 20 | zkraft | snarkjs | Speed-up | Measured on |',
    '|---|---|---|---|---|',
    ...rows.map(([label, { machine, node, results }]) => {
      const [result] = results;
      if (result === undefined || result.ours.stand_in) throw new Error(`"${label}" has no zkraft measurement`);
      const times = `${duration(result.ours.wall_ms)} | ${duration(result.baseline.wall_ms)}`;
      return `| ${label} | ${times} | ${result.ratio_wall.toFixed(1)}x | ${machine.cpu}, ${machine.cores} cores, Node ${node} |`;
    }),
  ];
}
