/** Renders a report as text of 100 columns, with the answers first. */
import { wrapText } from '../../src/common/index.ts';
import {
  cautionsOf,
  circuitTexts,
  columnsOf,
  dateText,
  gpuTexts,
  headingOf,
  machineText,
  paramsText,
  type Report,
  type Result,
  titleOf,
} from './report.ts';
import { explanationsOf, methodOf } from './terms.ts';

const COLUMNS = 100;
/** A longer row name is wrapped, to leave room for the figures. */
const NAME_COLUMNS_MAX = 44;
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

/** Returns the answers, the cautions and the summary. With `details`, it adds the other tables and the explanations. */
export function reportLines(report: Report, details = false): string[] {
  const { answers, results, command } = report;
  const shown = details ? results : results.slice(0, 1);
  const footer = details
    ? [...circuitTexts(report), ...gpuTexts(report), ...explanationsOf(report)]
    : [...methodOf(report), 'Add --details for every table and its terms, or --html FILE for a report with a chart.'];
  return separated([
    [
      ...paragraphs(answers.map(({ subject, simulated, figure }) => `${headingOf(subject, simulated)}: ${figure}`)),
      // The command is not wrapped, so that it can be copied.
      ...(command === undefined ? [] : [`Recommended: ${command}`]),
      ...paragraphs(cautionsOf(report).map(({ text }) => text)),
    ],
    ...shown.map(resultLines),
    paragraphs([
      machineText(report),
      ...(details || report.label ? [`${titleOf(report)}, ${dateText(report)}`] : []),
      ...footer,
    ]),
  ]);
}

/** Renders a table. The columns that do not fit continue below it, beside the same names. */
function resultLines(result: Result): string[] {
  const names = [[''], ...result.rows.map(({ name }) => paragraph(name, NAME_COLUMNS_MAX))];
  const nameColumns = widthOf(names.flat());
  const columns = columnsOf(result).map(({ title, cells }) => [title, ...cells]);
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
