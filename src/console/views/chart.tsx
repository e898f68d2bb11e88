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
import { formatTime } from '../format.ts';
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

interface TimeChartProps {
  title: string;
  note: string;
  /** Stacked bars, or one line for each series. */
  type: 'bar' | 'line';
  times: readonly string[];
  /** One value for each time, or null where there is no measurement. */
  series: readonly { readonly label: string; readonly tone: Tone; readonly values: (number | null)[] }[];
  format(value: number): string;
  /** Whether the values are counts, so that the axis shows only integers. */
  isCount?: boolean;
}

export function TimeChart({ title, note, type, times, series, format, isCount }: TimeChartProps) {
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
    chart.current.data = {
      labels: times.map(formatTime),
      datasets: series.map(({ label, tone, values }) => ({
        label,
        data: values,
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
          callbacks: { label: ({ dataset, raw }) => `${dataset.label}: ${raw === null ? '–' : format(raw as number)}` },
        },
      },
      scales: {
        x: {
          stacked,
          grid: { display: false },
          border: { color: colour('line') },
          ticks: {
            ...ticks,
            maxTicksLimit: 5,
            maxRotation: 0,
            autoSkipPadding: 24,
            callback: (i) => new Date(times[Number(i)] ?? 0).toLocaleTimeString('en-GB', { timeStyle: 'short' }),
          },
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
            ...(isCount && { precision: 0 }),
            callback: (value) => format(Number(value)),
          },
        },
      },
    };
    chart.current.update();
  });
  const peaks = series.map(({ label, values }) => `${label} peaks at ${format(Math.max(0, ...values.map(Number)))}.`);
  const legend = series.map(({ label, tone }) => (
    <span key={label} className="legend">
      <span className={`dot ${tone}`} />
      {label}
    </span>
  ));
  return (
    <Card title={title} note={note} actions={legend}>
      <div className="chart" role="img" aria-label={`${title} chart. ${peaks.join(' ')}`}>
        <canvas ref={canvas} />
      </div>
    </Card>
  );
}
