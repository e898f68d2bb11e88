/** Draws the percentiles of latency against the rate, as SVG for the HTML report. */
import { duration, type Figures, formatNumber, type Result } from './report.ts';

export const LATENCY_CHART_STYLE = `
svg { width: 100%; max-width: 40rem; font-size: 13px; fill: var(--muted); }
svg line { stroke: var(--line); }
svg .target { stroke: var(--bad-text); stroke-dasharray: 2 4; }
svg g { fill: currentColor; }
svg polyline { fill: none; stroke: currentColor; stroke-width: 2; }
.p50 { color: var(--neutral-mark); }
.p95 { color: var(--busy-mark); }
.p99 { color: var(--warning-text); stroke-dasharray: 5 3; }`;

const SERIES = ['p50', 'p95', 'p99'];
const [WIDTH, HEIGHT] = [480, 300];
const PLOT = { left: 56, right: 460, top: 32, bottom: 256 };
const TICKS_MAX = 7;

export const hasLatencies = ({ rows }: Result): boolean =>
  rows.every(({ figures }) => figures.rate_per_s !== undefined) &&
  rows.some(({ figures }) => figures.p50_ms !== undefined);

/** Returns the numbers of the form 1, 2 or 5 times a power of ten that span a range. */
function roundNumbers(least: number, most: number): number[] {
  const first = Math.floor(Math.log10(least));
  const powers = Array.from({ length: Math.floor(Math.log10(most)) - first + 2 }, (_, i) => 10 ** (first + i));
  const all = powers.flatMap((power) => [power, 2 * power, 5 * power]);
  return all.slice(
    all.findLastIndex((value) => value <= least),
    all.findIndex((value) => value > most) + 1,
  );
}

/** Returns the figure for a result that `hasLatencies`. Its text has only numbers of the result, so it needs no escaping. */
export function latencyChartHtml({ rows, params }: Result): string {
  const points = rows.map(({ figures }) => figures);
  const targets = typeof params.target_p95_ms === 'number' ? [params.target_p95_ms] : [];
  const latenciesMs = [...targets, ...points.flatMap((each) => SERIES.flatMap((name) => each[`${name}_ms`] ?? []))];
  const levels = roundNumbers(Math.min(...latenciesMs), Math.max(...latenciesMs));
  const [leastMs = 1, mostMs = 1] = [levels[0], levels.at(-1)];
  const rateOf = ({ rate_per_s = 0 }: Figures): number => rate_per_s;
  const highestRate = Math.max(...points.map(rateOf));
  const step = roundNumbers(highestRate / TICKS_MAX, highestRate / TICKS_MAX).at(-1) ?? 1;
  const rates = Array.from({ length: Math.ceil(highestRate / step) + 1 }, (_, i) => i * step);
  const x = (rate: number): string => (PLOT.left + ((PLOT.right - PLOT.left) * rate) / (rates.at(-1) ?? 1)).toFixed(1);
  const y = (ms: number): string =>
    (PLOT.bottom - ((PLOT.bottom - PLOT.top) * Math.log(ms / leastMs)) / Math.log(mostMs / leastMs)).toFixed(1);
  const rule = (ms: number, kind: string): string =>
    `<line class="${kind}" x1="${PLOT.left}" x2="${PLOT.right}" y1="${y(ms)}" y2="${y(ms)}"/>`;

  const shownLevels = levels.filter((_, i) => levels.length <= TICKS_MAX + 1 || i % 3 === 0);
  const axes = [
    ...shownLevels.map(
      (ms) =>
        `${rule(ms, 'grid')}<text x="${PLOT.left - 6}" y="${y(ms)}" dy="4" text-anchor="end">${duration(ms)}</text>`,
    ),
    ...rates.map(
      (rate) => `<text x="${x(rate)}" y="${PLOT.bottom + 18}" text-anchor="middle">${formatNumber(rate)}</text>`,
    ),
    `<text x="${(PLOT.left + PLOT.right) / 2}" y="${HEIGHT - 6}" text-anchor="middle">Tasks per second</text>`,
    ...targets.map(
      (ms) => `${rule(ms, 'target')}<text x="${PLOT.left + 4}" y="${y(ms)}" dy="-5">Target for p95</text>`,
    ),
  ];
  const lines = SERIES.map((name, i) => {
    const marks = points.flatMap((each) => {
      const ms = each[`${name}_ms`];
      return ms === undefined ? [] : [{ at: [x(rateOf(each)), y(ms)], title: `${name}: ${duration(ms)}` }];
    });
    const keyX = PLOT.left + 72 * i;
    return `<g class="${name}"><polyline points="${keyX},12 ${keyX + 22},12"/><text x="${keyX + 28}" y="16">${name}</text>
<polyline points="${marks.map(({ at }) => at).join(' ')}"/>
${marks.map(({ at, title }) => `<circle cx="${at[0]}" cy="${at[1]}" r="3.5"><title>${title}</title></circle>`).join('')}</g>`;
  });
  const incomplete = points.filter(
    ({ overloaded, refused, failed, unfinished }) => overloaded || refused || failed || unfinished,
  );
  const crosses = incomplete.map(
    (each) => `<text x="${x(rateOf(each))}" y="${PLOT.top - 3}" text-anchor="middle" fill="var(--bad-text)">×</text>`,
  );
  const crossText =
    crosses.length > 0 ? ' A cross marks a rate that is above capacity, or at which some tasks got no proof.' : '';
  return `<figure>
<figcaption><h2>Latency against rate (lower is better)</h2><p>The scale of the latency is logarithmic.${crossText}</p></figcaption>
<svg viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label="Latency against rate. The first table has the figures.">
${[...axes, ...lines, ...crosses].join('\n')}
</svg>
</figure>`;
}
