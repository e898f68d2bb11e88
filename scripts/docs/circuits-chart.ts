/** Draws the README's chart from the saved report of `zkraft bench circuits`. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Measure, ProverName } from '../../bench/circuits/report.ts';
import { duration, machineText, type Report, type Row } from '../../bench/harness/report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

type Column = readonly [title: string, measure: Measure, figure: 'wall_ms' | 'peak_rss_mb'];

/** Pairs of columns under a heading. A column shows one measure, so it never mixes whole and warm processes. */
const GROUPS: readonly (readonly [heading: string, Column, Column])[] = [
  ['Warm process', ['Witness', 'witness', 'wall_ms'], ['Proof from a witness', 'warm', 'wall_ms']],
  ['Whole process, from the inputs', ['Time', 'first', 'wall_ms'], ['Peak memory', 'first', 'peak_rss_mb']],
  ['Whole process, given a witness', ['Time', 'wtns', 'wall_ms'], ['Peak memory', 'wtns', 'peak_rss_mb']],
];
const COLUMNS = GROUPS.flatMap(([, ...columns]) => columns);
const LEGEND: readonly ProverName[] = ['zkraft', 'snarkjs', 'rapidsnark', 'original calculator'];

// Layout, in pixels.
const MARGIN = 16;
const LABEL_WIDTH = 150;
const COLUMN_WIDTH = 132;
const GROUP_WIDTH = 2 * COLUMN_WIDTH + MARGIN;
const BAR_WIDTH_MAX = 66;
const LINE_HEIGHT = 16;
const HEADER_HEIGHT = 84;
const ROW_HEIGHT = 48;
const WIDTH = LABEL_WIDTH + GROUPS.length * GROUP_WIDTH;

/** The chart paints its own background, so that it is readable even if the page and the browser use different themes. */
const STYLE = `<style>
text { font: 12px system-ui, Helvetica, Arial, sans-serif; fill: #1f2328 }
.bold { font-weight: 700 } .note { fill: #59636e } .background { fill: #fff } .rule { fill: #8884 }
.zkraft { fill: #2f81f7 } .snarkjs { fill: #e08a1e } .rapidsnark { fill: #8b949e } .original { fill: #a371f7 }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .note { fill: #9ea7b1 } .background { fill: #0d1117 } }
</style>`;

const text = (x: number, y: number, content: string, style = 'plain'): string =>
  `<text class="${style}" x="${x}" y="${y}">${content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}</text>`;

const rect = (x: number, y: number, width: number, height: number, style: string): string =>
  `<rect class="${style}" x="${x}" y="${y}" width="${width}" height="${height}"/>`;

/** Returns the CSS class of a prover or a row, which is the first word of its name. */
const classOf = (name: string): string => name.replace(/ .*/, '');

/** Draws one bar for each row, scaled to the largest value. */
function bars(x: number, top: number, rows: readonly Row[], figure: Column[2]): string[] {
  const values = rows.flatMap(({ figures }) => figures[figure] ?? []);
  if (values.length === 0 || values.length < rows.length) return [text(x, top, 'not measured', 'note')];
  return values.flatMap((value, i) => {
    const y = top + i * LINE_HEIGHT;
    const width = Math.max(1, Math.round((BAR_WIDTH_MAX * value) / Math.max(...values)));
    const isBest = values.length > 1 && value === Math.min(...values);
    return [
      rect(x, y - 10, width, 12, classOf(rows[i]?.name ?? '')),
      text(x + width + 5, y, figure === 'wall_ms' ? duration(value) : `${value} MiB`, isBest ? 'bold' : 'plain'),
    ];
  });
}

/** Returns an SVG image with one row for each circuit. */
export function circuitsChart(report: Report): string {
  const { results } = report;
  const circuits = [...new Map(results.map(({ params }) => [String(params.circuit), Number(params.constraints)]))];
  const rowsOf = (circuit: string, measure: Measure) =>
    results.find(({ params }) => params.circuit === circuit && params.measure === measure)?.rows ?? [];
  const singleRuns = results.flatMap(({ params, rows }) =>
    rows.filter(({ figures }) => figures.runs === 1).map(({ name }) => `${classOf(name)} on ${params.circuit}`),
  );
  const notes = [
    `${machineText(report)}, ${results[0]?.params.threads} threads. Each pair of bars has its own linear scale.`,
    `Times are medians of interleaved runs.${singleRuns.length > 0 ? ` Single runs: ${[...new Set(singleRuns)].join(', ')}.` : ''}`,
  ];
  const columnX = (i: number): number => LABEL_WIDTH + Math.floor(i / 2) * GROUP_WIDTH + (i % 2) * COLUMN_WIDTH;
  const notesTop = HEADER_HEIGHT + circuits.length * ROW_HEIGHT + MARGIN;
  const height = notesTop + notes.length * LINE_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">`,
    '<title>Time and peak memory of zkraft and other provers</title>',
    STYLE,
    rect(0, 0, WIDTH, height, 'background'),
    text(MARGIN, 26, 'Shorter is better', 'bold'),
    ...LEGEND.flatMap((prover, i) => [
      rect(LABEL_WIDTH + 100 * i, 16, 12, 12, classOf(prover)),
      text(LABEL_WIDTH + 100 * i + 17, 26, prover),
    ]),
    ...GROUPS.flatMap(([heading], i) => [
      rect(columnX(2 * i) - MARGIN / 2, 44, 1, notesTop - MARGIN - 44, 'rule'),
      text(columnX(2 * i), 58, heading, 'bold'),
    ]),
    ...COLUMNS.map(([title], i) => text(columnX(i), 74, title, 'note')),
    ...circuits.flatMap(([circuit, constraints], row) => {
      const top = HEADER_HEIGHT + row * ROW_HEIGHT;
      const y = top + 20;
      return [
        rect(MARGIN, top, WIDTH - 2 * MARGIN, 1, 'rule'),
        text(MARGIN, y, circuit, 'bold'),
        text(MARGIN, y + LINE_HEIGHT, `${constraints.toLocaleString('en')} constraints`, 'note'),
        ...COLUMNS.flatMap(([, measure, figure], i) => bars(columnX(i), y, rowsOf(circuit, measure), figure)),
      ];
    }),
    ...notes.map((note, i) => text(MARGIN, notesTop + i * LINE_HEIGHT, note, 'note')),
    '</svg>\n',
  ].join('\n');
}

export const chartPage = (): string =>
  circuitsChart(JSON.parse(readFileSync(join(PACKAGE_ROOT, 'bench/results/circuits.json'), 'utf8')));
