/** Renders a report as text of 80 columns. The conclusions come last, where a terminal leaves them in view. */
import { wrapText } from '../../src/common/index.ts';
import {
  cautionsOf,
  columnsOf,
  dateText,
  gpuTexts,
  headingOf,
  machineText,
  paramsText,
  type Report,
  type Result,
  sharesOf,
} from './report.ts';
import { explanationsOf } from './terms.ts';

const COLUMNS = 80;
/** A longer row name is wrapped, to leave room for the figures. */
const NAME_COLUMNS_MAX = 44;
const BAR_COLUMNS = 16;
const GAP = '  ';

/** Wraps a text, and indents the lines after the first. */
const paragraph = (text: string, columns = COLUMNS): string[] =>
  text.length <= columns
    ? [text]
    : wrapText(text, columns - GAP.length).map((line, i) => (i === 0 ? line : GAP + line));
const paragraphs = (texts: readonly string[]): string[] => texts.flatMap((text) => paragraph(text));
const widthOf = (cells: readonly string[]): number => Math.max(...cells.map(({ length }) => length));
const separated = (blocks: readonly string[][]): string[] =>
  blocks.flatMap((lines) => (lines.length > 0 ? ['', ...lines] : [])).slice(1);

export function reportLines(report: Report): string[] {
  const { headline, beside, results, command } = report;
  const headlines = beside ? [headline, beside] : [headline];
  return separated([
    paragraphs([`zkraft bench ${report.bench}, ${dateText(report)}`, machineText(report), ...gpuTexts(report)]),
    ...results.map(resultLines),
    paragraphs(explanationsOf(report)),
    paragraphs(cautionsOf(report)),
    paragraphs(headlines.map(({ subject, simulated, figure }) => `${headingOf(subject, simulated)}: ${figure}`)),
    command === undefined ? [] : [GAP + command],
  ]);
}

/** Renders a table. The columns that do not fit continue below it, beside the same names. */
function resultLines(result: Result): string[] {
  const names = [[''], ...result.rows.map(({ name }) => paragraph(name, NAME_COLUMNS_MAX))];
  const nameColumns = widthOf(names.flat());
  const columns = columnsOf(result).map(({ title, cells }) => [title, ...cells]);
  if (result.axis !== undefined) {
    const bars = sharesOf(result).map((share) => '■'.repeat(Math.ceil(share * BAR_COLUMNS)).padEnd(BAR_COLUMNS));
    columns.unshift(['', ...bars]);
  }
  const parts: string[][] = [];
  for (const column of columns) {
    const cells = column.map((cell) => GAP + cell.padStart(widthOf(column)));
    const extended = parts.at(-1)?.map((line, i) => line + cells[i]);
    if (extended && GAP.length + nameColumns + widthOf(extended) <= COLUMNS) parts[parts.length - 1] = extended;
    else parts.push(cells);
  }
  const tableOf = (part: readonly string[]): string[] =>
    names.flatMap(([first = '', ...rest], i) =>
      [first.padEnd(nameColumns) + part[i], ...rest].map((line) => (GAP + line).trimEnd()),
    );
  const params = paramsText(result.params);
  const heading = headingOf(result.title, result.simulated);
  const oneLine = `${heading}${params && ` (${params})`}`;
  return [
    ...paragraphs(oneLine.length > COLUMNS && params ? [heading, `(${params})`] : [oneLine]),
    ...parts.flatMap(tableOf),
  ];
}
