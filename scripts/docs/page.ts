/** Renders a Markdown page with a title and a notice that the page is generated. */
export function page(title: string, source: string, body: readonly string[]): string {
  return `${[`# ${title}`, '', `Generated from ${source} by \`npm run gen:docs\`. Do not edit.`, '', ...body].join('\n')}\n`;
}

export function table(head: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const line = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|').replaceAll('\n', ' ')).join(' | ')} |`;
  return [line(head), line(head.map(() => '---')), ...rows.map(line), ''];
}
