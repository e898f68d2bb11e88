/** Renders a Markdown page with a title and a notice that the page is generated. */
export function page(title: string, source: string, body: readonly string[]): string {
  return `${[`# ${title}`, '', `Generated from ${source} by \`npm run gen\`. Do not edit.`, '', ...body].join('\n')}\n`;
}

export function table(head: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const line = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|').replaceAll('\n', ' ')).join(' | ')} |`;
  return [line(head), line(head.map(() => '---')), ...rows.map(line), ''];
}

export const anchorOf = (title: string): string =>
  title
    .toLowerCase()
    .replaceAll(/[^a-z0-9 _-]/g, '')
    .replaceAll(' ', '-');

/** Returns a link to the heading `title` on the same page. */
export const link = (title: string, text = title): string => `[${text}](#${anchorOf(title)})`;

export const fenced = (language: string, code: string): string => `\`\`\`${language}\n${code}\n\`\`\``;

/** Groups values by a key, in the order of first occurrence. Node 20 lacks `Map.groupBy`. */
export function groupBy<T>(values: readonly T[], keyOf: (value: T) => string): Map<string, [T, ...T[]]> {
  const groups = new Map<string, [T, ...T[]]>();
  for (const value of values) {
    const key = keyOf(value);
    const group = groups.get(key);
    if (group) group.push(value);
    else groups.set(key, [value]);
  }
  return groups;
}
