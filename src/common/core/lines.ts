const LINE = /[^\r\n]*(?:\r\n?|\n)|[^\r\n]+/g;

/**
 * Yields the lines of a stream of text, in batches. Each line keeps its end, which is LF, CR LF or CR. Only the last line can
 * lack one. As soon as a line has more than `charsMax` characters before its end, throws `tooLong` of its number, from 1.
 * All earlier lines are yielded first.
 */
export async function* splitLines(
  texts: AsyncIterable<string>,
  charsMax: number,
  tooLong: (line: number) => Error,
): AsyncGenerator<string[], void> {
  const isTooLong = (line: string): boolean => line.length > charsMax && /[^\r\n]/.test(line.charAt(charsMax));
  let count = 0;
  // The start of the next line. It is searched only when its end has arrived, so that the time is linear.
  let rest = '';
  for await (const text of texts) {
    const hasEnd = /[\r\n]/.test(text);
    rest += text;
    if (!hasEnd && rest.length <= charsMax) continue;
    const lines: string[] = rest.match(LINE) ?? [];
    const long = lines.findIndex(isTooLong);
    if (long > 0) yield lines.slice(0, long);
    if (long >= 0) throw tooLong(count + long + 1);
    // A final CR may be the first half of CR LF.
    rest = rest.endsWith('\n') ? '' : (lines.pop() as string);
    count += lines.length;
    if (lines.length > 0) yield lines;
  }
  if (rest !== '') yield rest.match(LINE) as string[];
}
