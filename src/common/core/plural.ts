import { formatNumber } from './units.ts';

/** Formats a count with its noun, as in `1 leaf` and `1,024 leaves`. */
export const plural = (count: number, one: string, many = `${one}s`): string =>
  `${formatNumber(count)} ${count === 1 ? one : many}`;
