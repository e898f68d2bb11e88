/** The Overview page: throughput, latency and queue length, and for administrators the coordinators. */
import type { Statistics, StatisticsOptions } from '../../client/index.ts';
import { POLL_MS, useAccess, useIsLive, useReading } from '../api.ts';
import { Figures, Loaded, Page } from '../components.tsx';
import { formatCount, formatMs } from '../format.ts';
import { Select } from '../forms.tsx';
import { useViewQuery } from '../location.ts';
import { TimeChart } from './chart.tsx';
import { Cluster, Members } from './cluster.tsx';
import { FirstRun } from './first-run.tsx';

const WINDOWS = { '15m': 'Last 15 minutes', '1h': 'Last hour', '6h': 'Last 6 hours', '24h': 'Last 24 hours' };
const PERCENTILES = [
  ['p50', 'busy'],
  ['p95', 'queued'],
  ['p99', 'neutral'],
] as const;
const OWNERS = { all: 'All owners', own: 'My tasks' };

export function OverviewView() {
  const { identity } = useAccess();
  const [query, change] = useViewQuery();
  const period = Object.keys(WINDOWS).find((name) => name === query.get('period')) ?? '15m';
  const owners = identity.is_admin && query.get('owners') !== 'own' ? 'all' : 'own';
  const options = { window: period as StatisticsOptions['window'], network: owners === 'all' };
  const statistics = useReading(
    ['statistics', options],
    (client, call) => client.statistics({ ...options, ...call }),
    POLL_MS,
  );
  const isFirstRun = useReading(
    ['first-run', options.network],
    async (client, call) => {
      if ((await client.submissions({ limit: 1, ...call })).submissions.length > 0) return false;
      // Tasks may have been deleted, or belong to other owners.
      const { total, queue } = await client.statistics({ ...options, window: '24h', ...call });
      return !(total.completed || total.failed || total.cancelled || queue?.pending || queue?.running);
    },
    (isFirst) => (isFirst === false ? false : POLL_MS),
  );
  const actions = (
    <div className="filters">
      {identity.is_admin && identity.authentication === 'keys' && (
        <Select label="Owner" value={owners} options={OWNERS} onChange={(owners) => change({ owners })} />
      )}
      {!isFirstRun.data && (
        <Select label="Period" value={period} options={WINDOWS} onChange={(period) => change({ period })} />
      )}
    </div>
  );
  return (
    <Page title="Overview" actions={actions}>
      {isFirstRun.data === false && (
        <p className="muted">
          These figures count proofs, so each item of a batch counts.{' '}
          {options.network && identity.authentication === 'keys' && (
            <>
              They cover all owners. To find the tasks of another owner, run <code>zkraft admin tasks ls</code>.
            </>
          )}
        </p>
      )}
      <Loaded reading={statistics}>
        {(data) => <Loaded reading={isFirstRun}>{(isFirst) => (isFirst ? <FirstRun /> : <Charts {...data} />)}</Loaded>}
      </Loaded>
      {identity.is_admin && <Cluster>{(status) => <Members {...status} />}</Cluster>}
    </Page>
  );
}

function Charts({ total, points, step_seconds: stepSeconds, queue: sample }: Statistics) {
  const queue = useIsLive() ? sample : null;
  const latencies = PERCENTILES.map(([name]) => {
    const ms = total[`latency_${name}_ms`];
    return [`Latency ${name}`, ms === null ? '–' : formatMs(ms)];
  });
  const times = points.map(({ at }) => at);
  return (
    <>
      <Figures
        figures={{
          'Completed proofs': formatCount(total.completed),
          'Failed proofs': formatCount(total.failed),
          ...Object.fromEntries(latencies),
          'Pending now': queue ? formatCount(queue.pending) : 'Unknown',
          'Assigned now': queue ? formatCount(queue.running) : 'Unknown',
        }}
      />
      <div className="charts">
        <TimeChart
          title="Throughput"
          note="proofs per second"
          type="bar"
          times={times}
          quantity="rate"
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
          quantity="milliseconds"
          series={PERCENTILES.map(([label, tone]) => ({
            label,
            tone,
            values: points.map((point) => point[`latency_${label}_ms`]),
          }))}
        />
        <TimeChart
          title="Queue"
          note="proofs"
          type="line"
          times={times}
          quantity="count"
          series={[
            { label: 'Assigned', tone: 'busy', values: points.map((point) => point.running) },
            { label: 'Pending', tone: 'queued', values: points.map((point) => point.pending) },
          ]}
        />
      </div>
    </>
  );
}
