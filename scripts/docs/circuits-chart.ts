/** Draws the README's chart from the saved reports of `zkraft bench circuits`. The chart shows every saved result. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  MEASURE_TITLES,
  type Measure,
  PROVERS,
  type ProverName,
  RAPIDSNARK_NOTE,
} from '../../bench/circuits/report.ts';
import { duration, type Figures, type Report } from '../../bench/harness/report.ts';
import { CIRCUIT_MEASURES as MEASURES } from '../../bench/options.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** The results of one circuit in one report. */
interface CircuitResult {
  readonly circuit: string;
  readonly constraints: number;
  readonly node: number;
  readonly runs: number;
  figures(measure: Measure, prover: ProverName): Figures | undefined;
}

function circuitResults({ node, results }: Report): CircuitResult[] {
  const byCircuit = new Map(results.map(({ params }) => [String(params.circuit), params]));
  return [...byCircuit].map(([circuit, { constraints, runs }]) => ({
    circuit,
    constraints: Number(constraints),
    node: Number.parseInt(node, 10),
    runs: Number(runs),
    figures: (measure, prover) =>
      results
        .find(({ params }) => params.circuit === circuit && params.measure === measure)
        ?.rows.find(({ name }) => name.startsWith(prover))?.figures,
  }));
}

interface Column {
  readonly title: string;
  readonly subtitle: string;
  value(result: CircuitResult, prover: ProverName): number | undefined;
  format(value: number): string;
}

const SUBTITLES = {
  first: 'whole process, empty cache',
  repeat: 'whole process, filled cache',
  warm: 'key and witness in memory',
};

const COLUMNS: readonly Column[] = [
  ...MEASURES.map(
    (measure): Column => ({
      title: MEASURE_TITLES[measure],
      subtitle: SUBTITLES[measure],
      value: (result, prover) => result.figures(measure, prover)?.wall_ms,
      format: duration,
    }),
  ),
  {
    title: 'Peak memory',
    subtitle: 'of the first call',
    value: (result, prover) => result.figures('first', prover)?.peak_rss_mb,
    format: (mib) => `${mib} MiB`,
  },
];

// Layout, in pixels.
const MARGIN = 16;
const LABEL_WIDTH = 170;
const COLUMN_WIDTH = 182;
const BAR_WIDTH_MAX = 108;
const LINE_HEIGHT = 16;
const HEADER_HEIGHT = 84;
const ROW_HEIGHT = 64;
const WIDTH = LABEL_WIDTH + COLUMNS.length * COLUMN_WIDTH;

/** The chart paints its own background, so that it is readable even if the page and the browser use different themes. */
const STYLE = `<style>
text { font: 12px system-ui, Helvetica, Arial, sans-serif; fill: #1f2328 }
.bold { font-weight: 700 } .note { fill: #59636e } .background { fill: #fff } .rule { fill: #8884 }
.zkraft { fill: #2f81f7 } .snarkjs { fill: #e08a1e } .rapidsnark { fill: #8b949e }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .note { fill: #9ea7b1 } .background { fill: #0d1117 } }
</style>`;

const text = (x: number, y: number, content: string, style = 'plain'): string =>
  `<text class="${style}" x="${x}" y="${y}">${content.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}</text>`;

const rect = (x: number, y: number, width: number, height: number, style: string): string =>
  `<rect class="${style}" x="${x}" y="${y}" width="${width}" height="${height}"/>`;

/** Draws one bar for each prover, scaled to the largest value in the group. */
function barGroup(
  x: number,
  top: number,
  column: Column,
  result: CircuitResult,
  provers: readonly ProverName[],
): string[] {
  const values = provers.flatMap((prover) => column.value(result, prover) ?? []);
  if (values.length === 0) return [text(x, top, 'not measured', 'note')];
  return provers.flatMap((prover, i) => {
    const y = top + i * LINE_HEIGHT;
    const value = column.value(result, prover);
    if (value === undefined) return [text(x, y, `${prover} not measured`, 'note')];
    const width = Math.max(1, Math.round((BAR_WIDTH_MAX * value) / Math.max(...values)));
    const isBest = values.length > 1 && value === Math.min(...values);
    return [
      rect(x, y - 10, width, 12, prover),
      text(x + width + 5, y, column.format(value), isBest ? 'bold' : 'plain'),
    ];
  });
}

/** Returns an SVG image with one row for each result, ordered by Node version and then by circuit size. */
export function circuitsChart(reports: readonly Report[]): string {
  const machines = new Set(
    reports.flatMap(({ machine, results }) =>
      results.map(({ params }) => `${machine.cpu}, ${machine.cores} cores, ${params.threads} threads`),
    ),
  );
  if (machines.size !== 1) throw new Error('all reports in the chart must have the same machine and thread count');
  const rows = reports.flatMap(circuitResults).sort((a, b) => a.node - b.node || a.constraints - b.constraints);
  const provers = PROVERS.filter((prover) =>
    rows.some((result) => MEASURES.some((measure) => result.figures(measure, prover))),
  );
  const notes = [
    `${[...machines].join()}. Each group of bars has its own linear scale, and its best value is bold.`,
    `Calls include witness generation.${provers.includes('rapidsnark') ? ` However, ${RAPIDSNARK_NOTE}` : ''}`,
  ];
  const columnX = (i: number): number => LABEL_WIDTH + i * COLUMN_WIDTH;
  const notesTop = HEADER_HEIGHT + rows.length * ROW_HEIGHT + MARGIN;
  const height = notesTop + notes.length * LINE_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">`,
    `<title>Proving time and peak memory of ${provers.join(', ')}</title>`,
    STYLE,
    rect(0, 0, WIDTH, height, 'background'),
    text(MARGIN, 26, 'Shorter is better', 'bold'),
    ...provers.flatMap((prover, i) => [
      rect(LABEL_WIDTH + 90 * i, 16, 12, 12, prover),
      text(LABEL_WIDTH + 90 * i + 17, 26, prover),
    ]),
    ...COLUMNS.flatMap(({ title, subtitle }, i) => [
      text(columnX(i), 58, title, 'bold'),
      text(columnX(i), 74, subtitle, 'note'),
    ]),
    ...rows.flatMap((result, row) => {
      const { node, runs } = result;
      const top = HEADER_HEIGHT + row * ROW_HEIGHT;
      const y = top + 20;
      return [
        rect(MARGIN, top, WIDTH - 2 * MARGIN, 1, 'rule'),
        text(MARGIN, y, result.circuit, 'bold'),
        text(MARGIN, y + LINE_HEIGHT, `${result.constraints.toLocaleString('en')} constraints`, 'note'),
        text(MARGIN, y + 2 * LINE_HEIGHT, `Node ${node}, ${runs === 1 ? 'one run' : `median of ${runs}`}`, 'note'),
        ...COLUMNS.flatMap((column, i) => barGroup(columnX(i), y, column, result, provers)),
      ];
    }),
    ...notes.map((note, i) => text(MARGIN, notesTop + i * LINE_HEIGHT, note, 'note')),
    '</svg>\n',
  ].join('\n');
}

/** Returns the path and text of the chart, or an empty list if bench/results has no circuits report. */
export function chartPages(): [path: string, text: string][] {
  const directory = join(PACKAGE_ROOT, 'bench/results');
  const reports = readdirSync(directory)
    .filter((file) => /^circuits.*\.json$/.test(file))
    .sort()
    .map((file) => JSON.parse(readFileSync(join(directory, file), 'utf8')) as Report);
  return reports.length === 0 ? [] : [['docs/circuits.svg', circuitsChart(reports)]];
}
