/** Formats numbers, sizes, durations and identifiers for display. */
import type { Tree } from '../client/index.ts';
import { formatBytes, formatMs, plural, timeUnitOf } from '../common/core/index.ts';

export { formatBytes, formatMs, plural, timeUnitOf };

const INTEGER = new Intl.NumberFormat('en');
const SIGNIFICANT = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

export const formatCount = (count: number): string => INTEGER.format(count);
export const formatDecimal = (value: number): string => SIGNIFICANT.format(value);

/** Formats the time between two timestamps, or returns undefined if one is missing. */
export const formatElapsed = (from: string | undefined, to: string | undefined): string | undefined =>
  from && to ? formatMs(Math.max(0, Date.parse(to) - Date.parse(from))) : undefined;

/** Formats a timestamp in the browser's time zone. The date is omitted if it is today. */
export function formatTime(at: string): string {
  const date = new Date(at);
  const time = date.toLocaleTimeString('en-GB');
  if (date.toDateString() === new Date().toDateString()) return time;
  // A narrow column may break the text only between the date and the time.
  return `${date.toLocaleDateString('en-GB', { dateStyle: 'medium' }).replaceAll(' ', '\u00a0')}, ${time}`;
}

const TIMESTAMP = /\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g;

/** Converts the UTC timestamps in a message of the gateway, which does not know the browser's time zone. */
export const inLocalTime = (message: string): string => message.replaceAll(TIMESTAMP, formatTime);

/** Shortens a long field element or digest to its first `kept` and last 6 characters. */
export const abbreviate = (text: string, kept = 8): string =>
  text.length <= kept + 7 ? text : `${text.slice(0, kept)}…${text.slice(-6)}`;

/** Joins the first `shownMax` values with commas, and counts the others. */
export function formatList(values: readonly unknown[], shownMax: number): string {
  const hidden = values.length - shownMax;
  return `${values.slice(0, shownMax).join(', ')}${hidden > 0 ? ` and ${formatCount(hidden)} more` : ''}`;
}

/** Returns what a kind of tree holds. */
export const contentsOf = (kind: string | undefined): string => (kind === 'sparse' ? 'entries' : 'leaves');

export const formatSize = ({ kind, size }: Tree): string =>
  plural(size, kind === 'sparse' ? 'entry' : 'leaf', contentsOf(kind));

export const shortId = (id: string): string => id.slice(0, 8);

export const treeName = ({ name, tree_id: treeId }: Tree): string => name ?? shortId(treeId);

/** Converts an API name such as `in_progress` to a label. */
export const labelOf = (name: string): string => name.charAt(0).toUpperCase() + name.slice(1).replaceAll('_', ' ');
