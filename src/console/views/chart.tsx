/** A time series chart, drawn with Chart.js. */
import {
  BarController,
  BarElement,
  CategoryScale,
  Chart,
  Filler,
  LinearScale,
  LineController,
  LineElement,
  PointElement,
  Tooltip,
} from 'chart.js';
import { useEffect, useRef } from 'react';
import { Card, type Tone } from '../components.tsx';
import { formatCount, formatDecimal, formatMs, formatTime, timeUnitOf } from '../format.ts';
import { useTheme } from '../theme.tsx';

Chart.register(
  BarController,
  BarElement,
  CategoryScale,
  Filler,
  LinearScale,
  LineController,
  LineElement,
  PointElement,
  Tooltip,
);

const FORMATS = { count: formatCount, rate: formatDecimal, milliseconds: formatMs };
/** The possible distances between two labels of the time axis. Each divides a day. */
const TICK_MINUTES = [5, 15, 60, 360];
const TIME_TICKS_MAX = 6;

/** Labels the time axis. Only a round local time, such as 12:15, gets a label. Any other entry of `times` gets null. */
function timeLabels(times: readonly string[]): (string | null)[] {
  const spanMinutes = (Date.parse(times.at(-1) ?? '') - Date.parse(times[0] ?? '')) / 60_000;
  const tickMinutes = TICK_MINUTES.find((minutes) => spanMinutes < minutes * TIME_TICKS_MAX) ?? 24 * 60;
  return times.map((at) => {
    const date = new Date(at);
    const isRound = date.getSeconds() === 0 && (date.getHours() * 60 + date.getMinutes()) % tickMinutes === 0;
    return isRound ? date.toLocaleTimeString('en-GB', { timeStyle: 'short' }) : null;
  });
}

interface TimeChartProps {
  title: string;
  note: string;
  /** Stacked bars, or one line for each series. */
  type: 'bar' | 'line';
  times: readonly string[];
  /** One value for each time, or null where there is no measurement. */
  series: readonly { readonly label: string; readonly tone: Tone; readonly values: (number | null)[] }[];
  /** What the values measure. Only the axis of a rate has fractions. */
  quantity: keyof typeof FORMATS;
}

export function TimeChart({ title, note, type, times, series, quantity }: TimeChartProps) {
  const format = FORMATS[quantity];
  const peaks = series.map(({ values }) => Math.max(0, ...values.map(Number)));
  const canvas = useRef<HTMLCanvasElement>(null);
  const chart = useRef<Chart>(undefined);
  // Render again when the theme changes, because a canvas does not follow the style sheet.
  useTheme();
  useEffect(() => {
    chart.current = new Chart(canvas.current as HTMLCanvasElement, { type, data: { datasets: [] } });
    return () => chart.current?.destroy();
  }, [type]);
  useEffect(() => {
    if (chart.current === undefined) return;
    const style = getComputedStyle(document.body);
    const colour = (name: string): string => style.getPropertyValue(`--${name}`);
    const ticks = { color: colour('muted'), font: { family: style.fontFamily, size: 11 } };
    const stacked = type === 'bar';
    const labels = timeLabels(times);
    // Chart.js chooses ticks that are round in the unit of its data, so give it the data in the unit of the axis.
    const [unit, unitSize] = quantity === 'milliseconds' ? timeUnitOf(Math.max(...peaks)) : ['', 1];
    chart.current.data = {
      labels: times.map(formatTime),
      datasets: series.map(({ label, tone, values }) => ({
        label,
        data: values.map((value) => value && value / unitSize),
        borderColor: colour(`${tone}-mark`),
        backgroundColor: `${colour(`${tone}-mark`)}${stacked ? '' : '1f'}`,
        pointBackgroundColor: colour(`${tone}-mark`),
        borderWidth: stacked ? 0 : 1.5,
        fill: !stacked,
        categoryPercentage: 0.95,
        // Mark a value that has no neighbours, because no line leads to it.
        pointRadius: values.map((_, i) => ((values[i - 1] ?? values[i + 1] ?? null) === null ? 2 : 0)),
      })),
    };
    chart.current.options = {
      animation: false,
      maintainAspectRatio: false,
      interaction: { mode: 'index', intersect: false },
      plugins: {
        tooltip: {
          callbacks: {
            label: ({ dataset, raw }) => `${dataset.label}: ${raw === null ? '–' : format(Number(raw) * unitSize)}`,
          },
        },
      },
      scales: {
        x: {
          stacked,
          grid: { display: false },
          border: { color: colour('line') },
          ticks: { ...ticks, autoSkip: false, maxRotation: 0, callback: (i) => labels[Number(i)] },
        },
        y: {
          stacked,
          beginAtZero: true,
          grid: { color: colour('line'), drawTicks: false },
          border: { display: false },
          ticks: {
            ...ticks,
            maxTicksLimit: 5,
            padding: 8,
            ...(quantity !== 'rate' && { precision: 0 }),
            callback: (value) => `${formatDecimal(Number(value))} ${unit}`.trim(),
          },
        },
      },
    };
    chart.current.update();
  });
  const summary = series.map(({ label }, i) => `${label} peaks at ${format(peaks[i] ?? 0)}.`).join(' ');
  const legend = series.map(({ label, tone }) => (
    <span key={label} className="legend">
      <span className={`dot ${tone}`} />
      {label}
    </span>
  ));
  return (
    <Card title={title} note={note} actions={legend}>
      <div className="chart" role="img" aria-label={`${title} chart. ${summary}`}>
        <canvas ref={canvas} />
      </div>
    </Card>
  );
}
