/** The Overview page: throughput, latency and queue length, and for administrators the cluster. */
import { useState } from 'react';
import type { Statistics, StatisticsOptions, StatisticsPoint } from '../../client/index.ts';
import { POLL_MS, useAccess, useIsLive, useReading } from '../api.ts';
import { Figures, Loaded, Page } from '../components.tsx';
import { formatCount, formatDecimal, formatMs } from '../format.ts';
import { Select } from '../forms.tsx';
import { TimeChart } from './chart.tsx';
import { Cluster } from './cluster.tsx';

const WINDOWS = { '15m': 'Last 15 minutes', '1h': 'Last hour', '6h': 'Last 6 hours', '24h': 'Last 24 hours' };
const OWNERS = { all: 'All owners', own: 'My tasks' };

export function OverviewView() {
  const { identity } = useAccess();
  const [period, setPeriod] = useState('15m');
  const [owners, setOwners] = useState(identity.is_admin ? 'all' : 'own');
  const options = { window: period as StatisticsOptions['window'], network: owners === 'all' };
  const statistics = useReading(
    ['statistics', options],
    (client, call) => client.statistics({ ...options, ...call }),
    POLL_MS,
  );
  const actions = (
    <div className="filters">
      {identity.is_admin && identity.authentication === 'keys' && (
        <Select label="Owner" value={owners} options={OWNERS} onChange={setOwners} />
      )}
      <Select label="Period" value={period} options={WINDOWS} onChange={setPeriod} />
    </div>
  );
  return (
    <Page title="Overview" actions={actions}>
      <Loaded reading={statistics}>{(data) => <Charts {...data} />}</Loaded>
      {identity.is_admin && <Cluster />}
    </Page>
  );
}

function Charts({ points, step_seconds: stepSeconds, queue: sample }: Statistics) {
  const queue = useIsLive() ? sample : null;
  const sum = (value: (point: StatisticsPoint) => number): number =>
    points.reduce((total, point) => total + value(point), 0);
  const completed = sum((point) => point.completed);
  const latencyMs = sum((point) => point.completed * (point.latency_mean_ms ?? 0)) / completed;
  const times = points.map(({ at }) => at);
  return (
    <>
      <Figures
        figures={{
          Completed: formatCount(completed),
          Failed: formatCount(sum((point) => point.failed)),
          'Mean latency': completed > 0 ? formatMs(latencyMs) : '–',
          'Pending now': queue ? formatCount(queue.pending) : 'Unknown',
          'Assigned now': queue ? formatCount(queue.running) : 'Unknown',
        }}
      />
      <div className="charts">
        <TimeChart
          title="Throughput"
          note="tasks per second"
          type="bar"
          times={times}
          format={formatDecimal}
          series={[
            { label: 'Completed', tone: 'busy', values: points.map((point) => point.completed / stepSeconds) },
            { label: 'Failed', tone: 'bad', values: points.map((point) => point.failed / stepSeconds) },
          ]}
        />
        <TimeChart
          title="Latency"
          note="submission to proof"
          type="line"
          times={times}
          format={formatMs}
          isCount
          series={[
            { label: 'Mean', tone: 'busy', values: points.map((point) => point.latency_mean_ms) },
            { label: 'Maximum', tone: 'neutral', values: points.map((point) => point.latency_max_ms) },
          ]}
        />
        <TimeChart
          title="Queue"
          note="tasks"
          type="line"
          times={times}
          format={formatCount}
          isCount
          series={[
            { label: 'Assigned', tone: 'busy', values: points.map((point) => point.running) },
            { label: 'Pending', tone: 'warning', values: points.map((point) => point.pending) },
          ]}
        />
      </div>
    </>
  );
}
