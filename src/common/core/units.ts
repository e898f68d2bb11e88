/** Formats sizes and durations for people, each in a suitable unit. */

/** Formats a number as in `1,024.5`. The first use of `Intl` would add a tenth to the time of a short command. */
export const formatNumber = (value: number): string =>
  String(Number(value.toFixed(6))).replace(/\d+/, (digits) => digits.replace(/\B(?=(\d{3})+$)/g, ','));

const withThreeDigits = (value: number): string => formatNumber(Number(value.toPrecision(3)));

/** Formats a size with three significant digits, as in `512 B` and `1.25 MiB`. */
export function formatBytes(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${withThreeDigits(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** Returns the unit in which a duration is displayed, and the length of that unit. */
export function timeUnitOf(ms: number): readonly [name: string, ms: number] {
  if (ms < 1_000) return ['ms', 1];
  if (ms < 120_000) return ['s', 1_000];
  return ms < 7_200_000 ? ['min', 60_000] : ['h', 3_600_000];
}

/** Formats a duration for a person, with three significant digits, as in `81 ms`, `15.9 s` and `3.47 min`. */
export function formatMs(ms: number): string {
  const [unit, unitMs] = timeUnitOf(ms);
  return `${withThreeDigits(ms / unitMs)} ${unit}`;
}
