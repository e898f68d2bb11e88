/** The Workers page: the pools, the present workers, and the records of those that have ended. Only administrators see it. */
import { Link } from 'wouter';
import type { ClusterStatus, ClusterWorker, Pool } from '../../client/index.ts';
import { backendNote, describeBackend, describeNotes } from '../../common/worker-facts.ts';
import { SLOW_POLL_MS, useAccess } from '../api.ts';
import { Bar, Button, Card, type Column, Empty, Page, Paged, Status, Table } from '../components.tsx';
import { formatCount, formatMs, formatTime, inLocalTime, labelOf, plural } from '../format.ts';
import { ActionButton, Field } from '../forms.tsx';
import { useViewQuery, workerPath } from '../location.ts';
import { Cluster } from './cluster.tsx';

const WORKERS_SHOWN = 25;

export const WorkersView = () => (
  <Page title="Workers">
    {useAccess().identity.is_admin ? (
      <Cluster>
        {(status) => (
          <>
            {status.pools.length > 0 && <Pools {...status} />}
            <CurrentWorkers {...status} />
            {status.ended_count > 0 && <EndedWorkers {...status} />}
          </>
        )}
      </Cluster>
    ) : (
      <Card>
        <Empty icon="workers" title="The workers are hidden">
          To see them, sign in with an API key that has the <code>admin</code> scope.
        </Empty>
      </Card>
    )}
  </Page>
);

/**
 * Says how and when a worker last ended, as in `Lost at 16:55:02, 16 tasks retried`, whether or not it has returned.
 * Returns undefined if no end is known.
 */
export function describeEnd(worker: ClusterWorker): string | undefined {
  const { state, ended_at: endedAt, tasks_retried: retried } = worker.last_end ?? worker;
  if (endedAt === null) return undefined;
  if (state === 'dead') return `Lost at ${formatTime(endedAt)}, ${plural(retried ?? 0, 'task')} retried`;
  return `Stopped at ${formatTime(endedAt)}${retried ? `, ${plural(retried, 'task')} retried` : ''}`;
}

const ID_COLUMN: Column<ClusterWorker> = {
  title: 'Worker',
  cell: ({ worker_id: workerId, host, software_version: softwareVersion }) => (
    <Link href={workerPath(workerId)} title={`${host}, version ${softwareVersion}`}>
      {workerId}
    </Link>
  ),
};
const BACKEND_COLUMN: Column<ClusterWorker> = {
  title: 'Backend',
  cell: ({ backends, kernel }) => describeBackend(backends, kernel) || undefined,
};

const Pools = ({ pools, is_stale: isStale }: ClusterStatus) => (
  <Card title="Pools" note="a task is pending here only if it names the pool">
    <Table
      rows={pools}
      keyOf={({ name }) => name}
      columns={[
        { title: 'Pool', cell: ({ name }) => <b>{name}</b> },
        { title: 'Slots in use', cell: (pool) => (isStale ? undefined : <Slots {...pool} />) },
        ...Object.entries({ Workers: 'workers', Pending: 'pending', 'Workers wanted': 'workers_wanted' } as const).map(
          ([title, field]): Column<Pool> => ({
            title,
            className: 'number',
            cell: (pool) => (isStale ? undefined : formatCount(pool[field])),
          }),
        ),
      ]}
    />
  </Card>
);

const Slots = ({ name, used, slots }: Pick<Pool, 'name' | 'used' | 'slots'>) => (
  <span className="gauge">
    <Bar label={`Occupied slots of ${name}`} total={slots} parts={{ busy: Math.min(used, slots) }} />
    {used} / {slots}
  </span>
);

function CurrentWorkers(status: ClusterStatus) {
  const { is_stale: isStale } = status;
  const workers = status.workers.filter(({ ended_at: endedAt }) => endedAt === null);
  const workerCount = status.worker_count - status.ended_count;
  const [query, change] = useViewQuery();
  const filter = query.get('id') ?? '';
  const shown = workers.filter(({ worker_id: workerId }) => workerId.includes(filter.trim())).slice(0, WORKERS_SHOWN);
  const search = (workerCount > WORKERS_SHOWN || filter !== '') && (
    <div className="filters">
      <Field
        label="Worker ID"
        type="search"
        defaultValue={filter}
        onChange={({ target }) => change({ id: target.value }, { replaces: true })}
      />
    </div>
  );
  const note = `${shown.length < workerCount ? `${shown.length} of ` : ''}${formatCount(workerCount)}`;
  return (
    <Card title="Current workers" note={workerCount > 0 && `${note} · a slot can hold several tasks`} actions={search}>
      {workerCount === 0 ? (
        <Empty icon="workers" title="No workers">
          Tasks stay pending until a worker connects.
        </Empty>
      ) : (
        <Table
          rows={shown}
          keyOf={(worker) => worker.worker_id}
          columns={[
            ID_COLUMN,
            {
              title: 'Status',
              cell: (worker) => (isStale ? <Status status="unknown" /> : <WorkerStatus {...worker} />),
            },
            BACKEND_COLUMN,
            {
              title: 'Speed',
              cell: ({ speed }) =>
                speed && (
                  <>
                    {formatMs(speed.ms_per_proof)} per proof <span className="muted">({speed.circuit_id})</span>
                  </>
                ),
            },
            {
              title: 'Slots in use',
              cell: (worker) => (isStale ? undefined : <Slots name={worker.worker_id} {...worker} />),
            },
            {
              title: 'Last minute',
              className: 'number',
              cell: (worker) => (isStale ? undefined : plural(worker.proofs_last_minute, 'proof')),
            },
            { title: 'Action', className: 'number control', cell: (worker) => <WorkerAction {...worker} /> },
          ]}
        />
      )}
    </Card>
  );
}

/** The status has only the latest records. The others are read from the leader on request, one page at a time. */
function EndedWorkers({ workers, ended_count: endedCount }: ClusterStatus) {
  const [query, change] = useViewQuery();
  const showsAll = query.get('ended') === 'all';
  const latest = workers
    .filter(({ ended_at: endedAt }) => endedAt !== null)
    .sort((a, b) => Date.parse(b.ended_at ?? '') - Date.parse(a.ended_at ?? ''));
  const hasMore = latest.length < endedCount;
  const note = showsAll
    ? `${formatCount(endedCount)} · in order of ID`
    : `${hasMore ? `${latest.length} of ` : ''}${formatCount(endedCount)} · latest first`;
  const toggle = (hasMore || showsAll) && (
    <Button onClick={() => change({ ended: showsAll ? '' : 'all' })}>
      {showsAll ? 'Show the latest' : 'Show all'}
    </Button>
  );
  return (
    <Card title="Ended workers" note={note} actions={toggle}>
      {showsAll ? (
        <Paged
          readKey={['ended-workers']}
          read={(client, call) => client.workers({ ended: true, limit: WORKERS_SHOWN, ...call })}
          pollMs={SLOW_POLL_MS}
        >
          {(page) => <Records workers={page.workers} />}
        </Paged>
      ) : (
        <Records workers={latest} />
      )}
    </Card>
  );
}

const Records = ({ workers }: { workers: readonly ClusterWorker[] }) => (
  <Table
    rows={workers}
    keyOf={(worker) => worker.worker_id}
    columns={[
      ID_COLUMN,
      { title: 'Status', cell: (worker) => <WorkerStatus {...worker} /> },
      { title: 'End', className: 'sentence', cell: describeEnd },
      { title: 'Host', cell: ({ host }) => host || undefined },
      { title: 'Version', cell: (worker) => worker.software_version || undefined },
      BACKEND_COLUMN,
    ]}
  />
);

function WorkerStatus(worker: ClusterWorker) {
  const { state, unschedulable_reason: reason, owners, recent_deaths: deaths = 0 } = worker;
  const hidesRestriction = worker.ended_at !== null && (worker.drained || worker.quarantined);
  const note = state === 'incompatible' || state === 'ejected' || hidesRestriction ? reason : backendNote(worker);
  return (
    <>
      <Status status={state} />
      {note && <small>{inLocalTime(note)}</small>}
      {worker.last_end && <small>{describeEnd(worker)}</small>}
      {deaths > 0 && <small>{plural(deaths, 'death')} in the last hour</small>}
      {describeNotes(worker.notes).map(({ label }) => (
        <small key={label}>{label}</small>
      ))}
      {worker.pool && (
        <small>
          pool {worker.pool}
          {worker.pool_only && ' only'}
        </small>
      )}
      {owners !== null && <small>only for {owners.join(', ')}</small>}
    </>
  );
}

export function WorkerAction({ worker_id: workerId, state, drained, quarantined, ended_at: endedAt }: ClusterWorker) {
  const verb = drained || quarantined || state === 'ejected' ? 'release' : 'drain';
  if (verb === 'drain' && endedAt !== null) return null;
  return (
    <ActionButton action={({ client, signal }) => client[`${verb}Worker`](workerId, { signal })}>
      {labelOf(verb)}
      <span className="visually-hidden"> {workerId}</span>
    </ActionButton>
  );
}
