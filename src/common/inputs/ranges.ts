/** Parses lists of leaf indices, for the command line and the console. Errors omit the text, which may be a leaf. */
import { ZkraftError } from '../core/errors.ts';

/** An inclusive range of leaf indices. */
export interface Range {
  readonly from: number;
  readonly to: number;
}

const RANGE = /^(\d{1,10})(?:\s*(?:\.\.|-)\s*(\d{1,10}))?$/;

/**
 * Parses a list such as `0,3,5..9` or `0, 3, 5-9` into ranges, preserving order and overlaps. Throws `invalid_leaf_index`
 * for `field`, which the message calls `name`.
 */
export function parseRanges(text: string, field: string, name = `--${field}`): Range[] {
  return text.split(',').map((part, position) => {
    const [, from, to = from] = RANGE.exec(part.trim()) ?? [];
    if (Number(from) <= Number(to)) return { from: Number(from), to: Number(to) };
    const message = `${name}: entry ${position + 1} must be an index or an ascending range such as 0..99 or 0-99`;
    throw new ZkraftError('invalid_leaf_index', message, { field });
  });
}

/** Like `parseRanges`, but expands the ranges. Also throws if they have more than `countMax` indices. */
export function parseIndices(text: string, field: string, countMax = 1000, name = `--${field}`): number[] {
  const ranges = parseRanges(text, field, name);
  if (ranges.reduce((count, { from, to }) => count + to - from + 1, 0) > countMax) {
    const message = `${name} selects more than ${countMax} leaves`;
    throw new ZkraftError('invalid_leaf_index', message, { field, remedy: 'split the list' });
  }
  return ranges.flatMap(({ from, to }) => Array.from({ length: to - from + 1 }, (_, i) => from + i));
}
