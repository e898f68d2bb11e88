/** Converts between duration strings (`50ms`, `1s`, `5m`, `2h`, `90d`) and integer milliseconds, and limits waits. */
import { ZkraftError } from './errors.ts';

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses a duration string into milliseconds. Throws `invalid_request`, naming `field`, if `text` is malformed. */
export function parseDurationMs(text: string, field = 'duration'): number {
  const match = /^(\d{1,9})(ms|s|m|h|d)$/.exec(text);
  const unitMs = UNIT_MS[match?.[2] ?? ''];
  if (!match || unitMs === undefined) {
    throw new ZkraftError('invalid_request', `${field}: "${text}" is not a duration such as 50ms, 1s, 5m or 2h`, {
      field,
    });
  }
  return Number(match[1]) * unitMs;
}

export function formatDurationMs(ms: number): string {
  if (ms === 0) return '0s';
  for (const unit of ['h', 'm', 's']) {
    const unitMs = UNIT_MS[unit] as number;
    if (ms % unitMs === 0) return `${ms / unitMs}${unit}`;
  }
  return `${ms}ms`;
}

/** The longest timer delay. Node.js replaces any longer delay with 1 ms. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Rounds a delay up to an integer and clamps it to the range that timers support (0 to about 24 days). */
export const timerMs = (ms: number): number => Math.min(TIMER_MS_MAX, Math.max(0, Math.ceil(ms)));

/** Waits for `work`, but rejects with the result of `timeoutError` after `ms`. The timeout does not cancel `work`. */
export async function withTimeout<T>(work: Promise<T>, ms: number, timeoutError: () => Error): Promise<T> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(timeoutError()), ms);
  });
  try {
    return await Promise.race([work, timeout]);
  } finally {
    clearTimeout(timer);
  }
}

const TIME = /^(\d{4}-\d\d-\d\d)([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d))?$/;

/** Parses a UTC date, or an ISO 8601 time with a zone. Returns undefined for any other text. */
export function parseTime(text: string): Date | undefined {
  const day = TIME.exec(text)?.[1];
  const time = new Date(text);
  // Date would read February 30 as a day in March.
  const isRealDay = day !== undefined && new Date(day).toJSON()?.startsWith(day);
  return isRealDay && !Number.isNaN(time.getTime()) ? time : undefined;
}
