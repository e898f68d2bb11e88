/** Renders a report as text: the machine, one table per result, the notes and the headline. */
import { capitalized, columnsOf, machineText, paramsText, type Report, type Result } from './report.ts';

export function reportLines(report: Report): string[] {
  const { headline, results, notes } = report;
  return [
    machineText(report),
    ...results.flatMap((result) => ['', ...resultLines(result)]),
    ...(notes.length > 0 ? ['', ...notes] : []),
    '',
    `${capitalized(headline.subject)}: ${headline.figure}`,
  ];
}

function resultLines(result: Result): string[] {
  const widthOf = (cells: readonly string[]): number => Math.max(...cells.map(({ length }) => length));
  const names = ['', ...result.rows.map(({ name }) => name)];
  const columns = columnsOf(result).map(({ title, cells }) => [title, ...cells]);
  const params = paramsText(result.params);
  return [
    `${capitalized(result.title)}${params && ` (${params})`}`,
    ...names.map((name, i) => {
      const cells = columns.map((column) => (column[i] ?? '').padStart(widthOf(column)));
      return ['', name.padEnd(widthOf(names)), ...cells].join('  ').trimEnd();
    }),
  ];
}
