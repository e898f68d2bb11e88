/** The page of one worker, which only administrators see. */
import type { WorkerDetails } from '../../client/index.ts';
import { describeBackend, describeFigures, describeNotes } from '../../common/worker-facts.ts';
import { POLL_MS, useIsLive, useReading } from '../api.ts';
import { Card, Commands, Facts, Figures, Loaded, Notice, Page, Status, Table, Time } from '../components.tsx';
import { formatCount, formatDecimal, formatMs, inLocalTime, plural } from '../format.ts';
import { describeEnd, WorkerAction } from './workers.tsx';

const TASKS_SHOWN = 25;

export function WorkerView({ workerId }: { workerId: string }) {
  const reading = useReading(['worker', workerId], (client, call) => client.getWorker(workerId, call), POLL_MS);
  const isLive = useIsLive() && reading.staleSince === undefined;
  const { data: worker } = reading;
  return (
    <Page
      title={workerId}
      parent={{ label: 'Workers', path: '/workers' }}
      badge={worker && <Status status={isLive ? worker.state : 'unknown'} />}
      actions={worker && <WorkerAction {...worker} />}
    >
      <Loaded reading={reading}>
        {(worker) => (
          <>
            {(isLive || worker.ended_at !== null) && <Advice {...worker} />}
            {isLive && <Notes {...worker} />}
            <Details {...worker} usage={isLive ? worker.usage : null} />
            {isLive && worker.leases.length > 0 && <Tasks {...worker} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Advice(worker: WorkerDetails) {
  const { state, reason, remedy, command } = worker;
  const [title, ...sentences] = [worker.ended_at && describeEnd(worker), reason, remedy].filter(Boolean);
  return (
    title && (
      <>
        <Notice tone={remedy === null || state === 'drained' ? 'neutral' : 'warning'} title={inLocalTime(title)}>
          {inLocalTime(sentences.join(' '))}
        </Notice>
        {command && <Commands lines={[command]} />}
      </>
    )
  );
}

const Notes = ({ notes }: WorkerDetails) =>
  describeNotes(notes).map(({ reason, remedy }) => (
    <Notice key={reason} tone="neutral" title={inLocalTime(reason)}>
      {remedy}
    </Notice>
  ));

function Details(worker: WorkerDetails) {
  const { usage, speed, certificate_expires_at: expiresAt } = worker;
  const hasEnded = worker.ended_at !== null;
  const texts = usage && describeFigures(usage, worker.memory_bytes);
  return (
    <>
      {!hasEnded && (
        <Figures
          figures={{
            'Busy threads': usage ? `${usage.busy_threads} / ${usage.threads}` : 'Unknown',
            Completed: usage ? formatCount(usage.proofs_completed) : 'Unknown',
            Failed: usage ? formatCount(usage.proofs_failed) : 'Unknown',
            'Proofs/min': usage ? formatDecimal(usage.proofs_per_minute) : 'Unknown',
          }}
        />
      )}
      <Card title="Details" note={hasEnded ? 'as last known' : "the totals count from the worker's start"}>
        <Facts
          facts={{
            Uptime: texts?.Uptime,
            'Last end': hasEnded ? undefined : describeEnd(worker),
            Deaths: worker.recent_deaths ? `${formatCount(worker.recent_deaths)} in the last hour` : undefined,
            CPUs: texts?.CPUs,
            Memory: texts?.Memory,
            Slots: usage ? `${worker.used} of ${worker.slots} in use` : undefined,
            Speed: speed ? `${formatMs(speed.ms_per_proof)} per proof` : undefined,
            'Latest circuit': speed?.circuit_id,
            Backend: describeBackend(worker.backends, worker.kernel) || undefined,
            Version: worker.software_version || undefined,
            Host: worker.host || undefined,
            Identity: worker.identity,
            'Certificate expires': expiresAt ? <Time at={expiresAt} /> : undefined,
            Owners: worker.owners?.join(', ') ?? 'All without dedicated workers',
            Pool: worker.pool ? `${worker.pool}${worker.pool_only ? ', and only its tasks' : ''}` : undefined,
            Limit: worker.slots_max === null ? undefined : `${plural(worker.slots_max, 'task')} at once`,
            'Invalid proofs': formatCount(worker.bad_proofs),
          }}
        />
      </Card>
    </>
  );
}

/** The IDs are not links, because an administrator cannot open the tasks of other owners. */
const Tasks = ({ leases }: WorkerDetails) => (
  <Card
    title="Assigned tasks"
    note={`${leases.length > TASKS_SHOWN ? `${TASKS_SHOWN} of ` : ''}${formatCount(leases.length)}`}
  >
    <Table
      rows={leases.slice(0, TASKS_SHOWN)}
      keyOf={(lease) => `${lease.task_id} ${lease.epoch}`}
      columns={[
        { title: 'Task', className: 'wide', cell: (lease) => <code>{lease.task_id}</code> },
        { title: 'Status', cell: ({ started }) => <Status status={started ? 'in_progress' : 'assigned'} /> },
        { title: 'Attempt', className: 'number', cell: ({ attempt }) => attempt },
      ]}
    />
  </Card>
);
