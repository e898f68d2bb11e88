/** Draws the README's chart from the saved report of `zkraft bench circuits`. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Measure, ProverName } from '../../bench/circuits/report.ts';
import { duration, estimateIn, machineText, type Report } from '../../bench/harness/report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** A column shows one measure, so it never compares a whole process with a warm one. */
const COLUMNS: readonly { heading: string; note: string; measure: Measure; baseline: ProverName }[] = [
  { heading: 'Warm task', note: 'Witness and proof, key in memory', measure: 'task', baseline: 'snarkjs' },
  { heading: 'First call', note: 'Start, key loading, witness and proof', measure: 'first', baseline: 'snarkjs' },
  {
    heading: 'First call, given a witness',
    note: 'Start, key loading and proof',
    measure: 'wtns',
    baseline: 'rapidsnark',
  },
];

/** zkraft's bars. `row` matches the names of the report's rows, which end with the kernel tier. */
const TIERS = [
  { style: 'native', label: 'zkraft native', row: /\((avx512|avx2)\)$/ },
  { style: 'wasm', label: 'zkraft Wasm', row: /\((fma2|int2)\)$/ },
];

// Layout, in pixels.
const MARGIN = 12;
const LABEL_WIDTH = 140;
const COLUMN_WIDTH = 240;
const BAR_WIDTH_MAX = 100;
const LINE_HEIGHT = 16;
const HEADER_HEIGHT = 46;
const ROW_HEIGHT = 60;
const WIDTH = LABEL_WIDTH + COLUMNS.length * COLUMN_WIDTH;

/** The chart paints its own background, so that it is readable even if the page and the browser use different themes. */
const STYLE = `<style>
text { font: 12px system-ui, Helvetica, Arial, sans-serif; fill: #1f2328 }
.bold { font-weight: 700 } .note { fill: #59636e } .background { fill: #fff } .rule { fill: #8884 }
.native { fill: #0d9488 } .wasm { fill: #6366f1 } .baseline { fill: #8b949e } .interval { fill: #1f2328 }
@media (prefers-color-scheme: dark) { text, .interval { fill: #e6edf3 } .note { fill: #9ea7b1 } .background { fill: #0d1117 } }
</style>`;

const text = (x: number, y: number, content: string, style: string): string =>
  `<text class="${style}" x="${x}" y="${y}">${content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}</text>`;

const rect = (x: number, y: number, width: number, height: number, style: string): string =>
  `<rect class="${style}" x="${x}" y="${y}" width="${width}" height="${height}"/>`;

/** Returns an SVG image with one row for each of `circuits`. Throws if the report lacks a time that the chart shows. */
export function circuitsChart(report: Report, circuits: readonly string[]): string {
  const resultsOf = (circuit: string) => report.results.filter(({ params }) => params.circuit === circuit);

  /** Draws zkraft's bars and the baseline's bar, each with a line for its confidence interval. */
  function group(circuit: string, { measure, baseline }: (typeof COLUMNS)[number], x: number, top: number): string[] {
    const rows = resultsOf(circuit).find(({ params }) => params.measure === measure)?.rows;
    const bars = [...TIERS, { style: 'baseline', label: baseline, row: new RegExp(`^${baseline}`) }].map((bar) => {
      const figures = rows?.find(({ name }) => bar.row.test(name))?.figures ?? {};
      const { value: ms, low, high } = estimateIn(figures, 'wall_ms') ?? {};
      if (ms === undefined || low === undefined || high === undefined)
        throw new Error(`The report lacks the time or the interval of ${bar.label} for ${measure} on ${circuit}`);
      return { ...bar, ms, low, high };
    });
    const shortestMs = Math.min(...bars.map(({ ms }) => ms));
    const scaleMs = Math.max(...bars.map(({ high }) => high));
    const pixels = (ms: number): number => Math.max(1, Math.round((BAR_WIDTH_MAX * ms) / scaleMs));
    return bars.flatMap(({ style, label, ms, low, high }, i) => {
      const y = top + i * LINE_HEIGHT;
      return [
        rect(x, y - 10, pixels(ms), 12, style),
        rect(x + pixels(low), y - 5, pixels(high - low), 2, 'interval'),
        text(x + pixels(high) + 5, y, `${label} ${duration(ms)}`, ms === shortestMs ? 'bold' : 'plain'),
      ];
    });
  }

  if (report.simulated !== undefined) throw new Error('the README must not show simulated figures');
  const tasks = circuits.map((circuit) => resultsOf(circuit).find(({ params }) => params.measure === 'task'));
  const rounds = new Set(tasks.map((task) => task?.rows[0]?.figures.runs));
  const width = tasks[0]?.rows.some(({ name }) => name.endsWith('(avx512)')) ? 'AVX-512' : 'AVX2';
  const notes = [
    `Geometric means of ${[...rounds].join(' or ')} interleaved rounds, with 95% confidence intervals. Shorter is better, and each group has its own scale.`,
    `Wasm (WebAssembly) is the default. The native addon is optional, and used ${width}. Only zkraft's times include verification.`,
    `${machineText(report)}, ${tasks[0]?.params.threads} threads.`,
  ];
  const columnX = (i: number): number => LABEL_WIDTH + i * COLUMN_WIDTH;
  const notesTop = HEADER_HEIGHT + circuits.length * ROW_HEIGHT + LINE_HEIGHT;
  const height = notesTop + notes.length * LINE_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">`,
    '<title>Proving times of zkraft, snarkjs and rapidsnark</title>',
    STYLE,
    rect(0, 0, WIDTH, height, 'background'),
    ...COLUMNS.flatMap(({ heading, note }, i) => [
      text(columnX(i), 22, heading, 'bold'),
      text(columnX(i), 38, note, 'note'),
    ]),
    ...circuits.flatMap((circuit, row) => {
      const top = HEADER_HEIGHT + row * ROW_HEIGHT;
      const y = top + 19;
      const constraints = Number(resultsOf(circuit)[0]?.params.constraints).toLocaleString('en');
      return [
        rect(MARGIN, top, WIDTH - 2 * MARGIN, 1, 'rule'),
        text(MARGIN, y, circuit, 'bold'),
        text(MARGIN, y + LINE_HEIGHT, `${constraints} constraints`, 'note'),
        ...COLUMNS.flatMap((column, i) => group(circuit, column, columnX(i), y)),
      ];
    }),
    ...notes.map((note, i) => text(MARGIN, notesTop + i * LINE_HEIGHT, note, 'note')),
    '</svg>\n',
  ].join('\n');
}

/** The chart shows a small, a medium and a large circuit. */
export function chartPage(): string {
  const report = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'bench/results/circuits.json'), 'utf8'));
  return circuitsChart(report, ['semaphore-20', 'sha256', 'rsa']);
}
