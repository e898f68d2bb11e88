/** Renders a report as GitHub's Markdown: the answers and the summary, and the rest in a collapsed section. */
import {
  type Answer,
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
import { explanationsOf } from './terms.ts';

/** Keeps a text on one line, and escapes the characters that can begin markup, a link, a mention or a formula. */
const escaped = (text: string): string =>
  text.replace(/\s+/g, ' ').replace(/[\\`*_~[\]<>|&@#$]|:(?=[/a-z])|(?<=www)\./g, '\\$&');

const tableRow = (cells: readonly string[]): string => `| ${cells.map(escaped).join(' | ')} |`;

function tableBlocks(result: Result): string[] {
  const columns = columnsOf(result);
  const params = paramsText(result.params);
  const lines = [
    tableRow(['', ...columns.map(({ title }) => title)]),
    `|---|${'--:|'.repeat(columns.length)}`,
    ...result.rows.map(({ name }, i) => tableRow([name, ...columns.map(({ cells }) => cells[i] ?? '')])),
  ];
  const heading = `**${escaped(headingOf(result.title, result.simulated))}**${params && escaped(` (${params})`)}`;
  return [heading, lines.join('\n')];
}

export function reportMarkdown(report: Report): string {
  const { answers, results, command } = report;
  const listed: Answer[] = [
    ...answers,
    ...(command === undefined ? [] : [{ subject: 'recommended', figure: command }]),
  ];
  const notes = [
    machineText(report),
    dateText(report),
    ...circuitTexts(report),
    ...gpuTexts(report),
    ...explanationsOf(report),
  ];
  const blocks = [
    `### ${escaped(titleOf(report))}`,
    listed
      .map((answer) => `- **${escaped(headingOf(answer.subject, answer.simulated))}:** ${escaped(answer.figure)}`)
      .join('\n'),
    ...cautionsOf(report).map(({ text }) => `> ${escaped(text)}`),
    ...results.slice(0, 1).flatMap(tableBlocks),
    '<details><summary>All tables and the method</summary>',
    ...results.slice(1).flatMap(tableBlocks),
    ...notes.map(escaped),
    '</details>',
  ];
  return `${blocks.join('\n\n')}\n`;
}
