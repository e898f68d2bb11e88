/** The status that the leader publishes, and the Raft members in it. Only administrators see these. */

import { type ReactNode, useContext } from 'react';
import type { ClusterMember, ClusterStatus } from '../../client/index.ts';
import { POLL_MS, StaleContext, useIsLive, useReading } from '../api.ts';
import { Badge, Card, Empty, Loaded, Stale, Status, Table } from '../components.tsx';
import { labelOf, plural } from '../format.ts';

interface ClusterProps {
  children(status: ClusterStatus): ReactNode;
}

/** Reads and renders the status. Its `is_stale` is also true if the console could not refresh it. */
export function Cluster({ children }: ClusterProps) {
  const cluster = useReading(['cluster'], (client, call) => client.clusterStatus(call), POLL_MS);
  return <Loaded reading={cluster}>{(read) => <Published read={read}>{children}</Published>}</Loaded>;
}

function Published({ read, children }: ClusterProps & { read: ClusterStatus }) {
  const isMarked = useContext(StaleContext);
  const status = { ...read, is_stale: !useIsLive() || read.is_stale };
  if (status.updated_at === null) {
    return (
      <Card>
        <Empty icon="workers" title="No leader has reported yet">
          Only a leader knows the coordinators and the workers.
        </Empty>
      </Card>
    );
  }
  return (
    <>
      {status.is_stale && !isMarked && <Stale since={status.updated_at}>No leader has reported since then.</Stale>}
      {children(status)}
    </>
  );
}

export function Members({ members, term, is_stale: isStale, failures_tolerated: tolerated }: ClusterStatus) {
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
