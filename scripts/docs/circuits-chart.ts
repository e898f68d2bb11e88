/** Draws the README's chart from the saved report of `zkraft bench circuits`. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Measure, ProverName } from '../../bench/circuits/report.ts';
import { duration, machineText, type Report } from '../../bench/harness/report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** A column shows one measure, so it never compares a whole process with a warm one. */
const COLUMNS: readonly { heading: string; note: string; measure: Measure; baseline: ProverName }[] = [
  {
    heading: 'A task in a running process',
    note: 'Witness and proof, key in memory',
    measure: 'task',
    baseline: 'snarkjs',
  },
  {
    heading: 'One command, given a witness',
    note: 'Start, key loading and proof',
    measure: 'wtns',
    baseline: 'rapidsnark',
  },
];

// Layout, in pixels.
const MARGIN = 16;
const LABEL_WIDTH = 170;
const COLUMN_WIDTH = 290;
const BAR_WIDTH_MAX = 150;
const LINE_HEIGHT = 18;
const HEADER_HEIGHT = 54;
const ROW_HEIGHT = 54;
const WIDTH = LABEL_WIDTH + COLUMNS.length * COLUMN_WIDTH;

/** The chart paints its own background, so that it is readable even if the page and the browser use different themes. */
const STYLE = `<style>
text { font: 13px system-ui, Helvetica, Arial, sans-serif; fill: #1f2328 }
.bold { font-weight: 700 } .note { fill: #59636e; font-size: 12px } .background { fill: #fff } .rule { fill: #8884 }
.zkraft { fill: #6366f1 } .snarkjs, .rapidsnark { fill: #8b949e }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .note { fill: #9ea7b1 } .background { fill: #0d1117 } }
</style>`;

const text = (x: number, y: number, content: string, style: string): string =>
  `<text class="${style}" x="${x}" y="${y}">${content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}</text>`;

const rect = (x: number, y: number, width: number, height: number, style: string): string =>
  `<rect class="${style}" x="${x}" y="${y}" width="${width}" height="${height}"/>`;

/** Returns an SVG image with one row for each of `circuits`. Throws if the report lacks a time that the chart shows. */
export function circuitsChart(report: Report, circuits: readonly string[]): string {
  const resultsOf = (circuit: string) => report.results.filter(({ params }) => params.circuit === circuit);

  /** Draws zkraft's bar and the baseline's bar, scaled to the longer one. */
  function pair(circuit: string, { measure, baseline }: (typeof COLUMNS)[number], x: number, top: number): string[] {
    const rows = resultsOf(circuit).find(({ params }) => params.measure === measure)?.rows;
    const bars = ['zkraft', baseline].map((prover) => {
      const ms = rows?.find(({ name }) => name.startsWith(prover))?.figures.wall_ms;
      if (ms === undefined) throw new Error(`The report lacks ${prover}'s time for ${measure} on ${circuit}`);
      return { prover, ms };
    });
    const times = bars.map(({ ms }) => ms);
    return bars.flatMap(({ prover, ms }, i) => {
      const y = top + i * LINE_HEIGHT;
      const width = Math.max(1, Math.round((BAR_WIDTH_MAX * ms) / Math.max(...times)));
      const style = ms === Math.min(...times) ? 'bold' : 'plain';
      return [rect(x, y - 12, width, 14, prover), text(x + width + 6, y, `${prover} ${duration(ms)}`, style)];
    });
  }

  if (report.simulated !== undefined) throw new Error('the README must not show simulated figures');
  const first = report.results.find(({ params }) => params.measure === 'task');
  const notes = [
    `Medians of ${first?.rows[0]?.figures.runs} interleaved runs; shorter is better. Each pair has its own scale. zkraft uses its WebAssembly kernels.`,
    `${machineText(report)}, ${first?.params.threads} threads.`,
  ];
  const columnX = (i: number): number => LABEL_WIDTH + i * COLUMN_WIDTH;
  const notesTop = HEADER_HEIGHT + circuits.length * ROW_HEIGHT + MARGIN;
  const height = notesTop + notes.length * LINE_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">`,
    '<title>Proving times of zkraft, snarkjs and rapidsnark</title>',
    STYLE,
    rect(0, 0, WIDTH, height, 'background'),
    ...COLUMNS.flatMap(({ heading, note }, i) => [
      text(columnX(i), 26, heading, 'bold'),
      text(columnX(i), 44, note, 'note'),
    ]),
    ...circuits.flatMap((circuit, row) => {
      const top = HEADER_HEIGHT + row * ROW_HEIGHT;
      const y = top + 23;
      const constraints = Number(resultsOf(circuit)[0]?.params.constraints).toLocaleString('en');
      return [
        rect(MARGIN, top, WIDTH - 2 * MARGIN, 1, 'rule'),
        text(MARGIN, y, circuit, 'bold'),
        text(MARGIN, y + LINE_HEIGHT, `${constraints} constraints`, 'note'),
        ...COLUMNS.flatMap((column, i) => pair(circuit, column, columnX(i), y)),
      ];
    }),
    ...notes.map((note, i) => text(MARGIN, notesTop + i * LINE_HEIGHT, note, 'note')),
    '</svg>\n',
  ].join('\n');
}

/** The chart shows a small, a medium and a large circuit. */
export function chartPage(): string {
  const report = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'bench/results/circuits.json'), 'utf8'));
  return circuitsChart(report, ['semaphore-20', 'rsa', 'email']);
}
