/** The workers and the Raft members, which only administrators see. */

import { useContext, useState } from 'react';
import { Link } from 'wouter';
import type { ClusterMember, ClusterStatus, ClusterWorker } from '../../client/index.ts';
import { backendNote, describeBackend, describeNotes } from '../../common/worker-facts.ts';
import { POLL_MS, StaleContext, useIsLive, useReading } from '../api.ts';
import { Badge, Bar, Card, Empty, Loaded, Stale, Status, Table } from '../components.tsx';
import { formatCount, formatMs, labelOf, plural } from '../format.ts';
import { ActionButton, Field } from '../forms.tsx';
import { workerPath } from '../location.ts';

const WORKERS_SHOWN = 25;

export function Cluster() {
  const cluster = useReading(['cluster'], (client, call) => client.clusterStatus(call), POLL_MS);
  return <Loaded reading={cluster}>{(status) => <Tables {...status} />}</Loaded>;
}

function Tables(read: ClusterStatus) {
  const isMarked = useContext(StaleContext);
  const status = { ...read, is_stale: !useIsLive() || read.is_stale };
  // Without any status, the number of workers is unknown.
  if (status.updated_at === null) return null;
  return (
    <>
      {status.is_stale && !isMarked && <Stale since={status.updated_at}>No leader has reported since then.</Stale>}
      <Workers {...status} />
      <Members {...status} />
    </>
  );
}

function Workers({ workers, worker_count: workerCount, is_stale: isStale }: ClusterStatus) {
  const [filter, setFilter] = useState('');
  const shown = workers.filter(({ worker_id: workerId }) => workerId.includes(filter.trim())).slice(0, WORKERS_SHOWN);
  const search = (workerCount > WORKERS_SHOWN || filter !== '') && (
    <div className="filters">
      <Field label="Worker ID" type="search" value={filter} onChange={(event) => setFilter(event.target.value)} />
    </div>
  );
  const note = `${shown.length < workerCount ? `${shown.length} of ` : ''}${formatCount(workerCount)}`;
  return (
    <Card title="Workers" note={`${note} · a slot can hold several tasks`} actions={search}>
      {workerCount === 0 ? (
        <Empty icon="circuits" title="No workers">
          Tasks stay pending until a worker connects.
        </Empty>
      ) : (
        <Table
          rows={shown}
          keyOf={(worker) => worker.worker_id}
          columns={[
            {
              title: 'Worker',
              cell: ({ worker_id: workerId, host, software_version: softwareVersion }) => (
                <Link href={workerPath(workerId)} title={`${host}, version ${softwareVersion}`}>
                  {workerId}
                </Link>
              ),
            },
            {
              title: 'Status',
              cell: (worker) => (isStale ? <Status status="unknown" /> : <WorkerStatus {...worker} />),
            },
            { title: 'Backend', cell: ({ backends, kernel }) => describeBackend(backends, kernel) || undefined },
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
              cell: ({ worker_id: workerId, used, slots }) =>
                isStale ? undefined : (
                  <span className="gauge">
                    <Bar
                      label={`Occupied slots of ${workerId}`}
                      total={slots}
                      parts={{ busy: Math.min(used, slots) }}
                    />
                    {used} / {slots}
                  </span>
                ),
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

function WorkerStatus(worker: ClusterWorker) {
  const { state, unschedulable_reason: reason, owners } = worker;
  const note = state === 'incompatible' || state === 'ejected' ? reason : backendNote(worker);
  return (
    <>
      <Status status={state} />
      {note && <small>{note}</small>}
      {describeNotes(worker.notes).map(({ label }) => (
        <small key={label}>{label}</small>
      ))}
      {owners !== null && <small>only for {owners.join(', ')}</small>}
    </>
  );
}

export function WorkerAction({ worker_id: workerId, state, drained, quarantined }: ClusterWorker) {
  const verb = drained || quarantined || state === 'ejected' ? 'release' : 'drain';
  return (
    <ActionButton action={({ client, signal }) => client[`${verb}Worker`](workerId, { signal })}>
      {labelOf(verb)}
      <span className="visually-hidden"> {workerId}</span>
    </ActionButton>
  );
}

function Members({ members, term, is_stale: isStale, failures_tolerated: tolerated }: ClusterStatus) {
  function role({ is_leader: isLeader, role }: ClusterMember) {
    if (!isLeader) return role === 'voter' ? 'Follower' : labelOf(role);
    return isStale ? 'Former leader' : <Badge tone="busy">Leader</Badge>;
  }
  function health({ is_active: isActive, is_disk_full: isDiskFull }: ClusterMember) {
    if (isStale) return <Status status="unknown" />;
    if (isDiskFull) return <Badge tone="bad">Disk full</Badge>;
    return isActive ? <Status status="active" /> : <Badge tone="bad">Unreachable</Badge>;
  }
  return (
    <Card title="Coordinators" note={`Raft term ${term}${isStale ? '' : ` · ${tolerated || 'none'} can be lost`}`}>
      <Table
        rows={members.toSorted((a, b) => a.name.localeCompare(b.name))}
        keyOf={({ name }) => name}
        columns={[
          { title: 'Member', cell: ({ name }) => <b>{name}</b> },
          { title: 'Status', cell: health },
          { title: 'Role', cell: role },
          { title: 'Release', cell: (member) => member.software_version },
          {
            title: 'Raft address',
            className: 'minor',
            // The single coordinator of zkraft dev does not listen for peers.
            cell: ({ raft_address: raftAddress }) =>
              raftAddress.endsWith(':0') ? undefined : <code>{raftAddress}</code>,
          },
          {
            title: 'Log lag',
            className: 'number',
            // A new leader does not know the log of a member that has not responded to it.
            cell: ({ is_active: isActive, lag_entries: lagEntries }) =>
              isActive && !isStale ? plural(lagEntries, 'entry', 'entries') : undefined,
          },
        ]}
      />
    </Card>
  );
}
