/** Wraps text for a terminal. */

/** Joins `parts` with spaces into lines of at most `columns` characters, without splitting a part. */
export function fill(parts: readonly string[], columns: number): string[] {
  const lines: string[] = [];
  for (const part of parts) {
    const last = lines.at(-1);
    if (last !== undefined && last.length + 1 + part.length <= columns) lines[lines.length - 1] = `${last} ${part}`;
    else lines.push(part);
  }
  return lines;
}

export const wrapText = (text: string, columns: number): string[] => fill(text.split(' '), columns);
