/** The stages of a completed task, or of the items of a batch, as one bar with a legend. */
import { Fragment } from 'react';
import type { Batch, TaskTimings } from '../../client/index.ts';
import { useReading } from '../api.ts';
import { Card } from '../components.tsx';
import { formatMs, labelOf, plural } from '../format.ts';

/** The stages in their order, and what each includes. The style sheet gives each a colour and a pattern. */
const STAGES = Object.entries({
  queue: 'Waiting for a worker, and earlier attempts',
  download: "Downloading the circuit's files",
  load: 'Loading the proving key',
  witness: 'Generating the witness',
  proof: 'Computing the proof',
  verification: 'Verifying the proof on the worker and on the leader',
  other: 'Delivering the task and its result, and all the time of a worker that reports no stages',
} satisfies Record<Exclude<keyof TaskTimings, 'total'>, string>);

/** Number of items whose stages stand for those of a batch. The gateway sends each with its proof. */
const SAMPLE_ITEMS = 100;

function formatShare(ms: number, totalMs: number): string {
  const percent = Math.round((100 * ms) / (totalMs || 1));
  return percent === 0 && ms > 0 ? '<1%' : `${percent}%`;
}

export function BatchTimings({ task_id: batchId, counts: { completed } }: Batch) {
  const query = { batch_id: batchId, status: 'completed', include: 'result', limit: SAMPLE_ITEMS } as const;
  const { data } = useReading(
    ['stages', batchId, completed],
    (client, call) => client.tasks({ ...query, ...call }),
    false,
  );
  const sample = data?.tasks.flatMap((item) => item.timings_ms ?? []) ?? [];
  const [first] = sample;
  if (first === undefined) return null;
  const mean = { ...first };
  for (const name of Object.keys(mean) as (keyof TaskTimings)[]) {
    mean[name] = Math.round(sample.reduce((sum, item) => sum + item[name], 0) / sample.length);
  }
  const items = `${sample.length < completed ? 'the first ' : ''}${plural(sample.length, 'completed item')}`;
  return <Timings timings={mean} basis={`, as the mean of ${items}`} />;
}

export function Timings({ timings, basis = '' }: { timings: TaskTimings; basis?: string }) {
  const stages = STAGES.map(([name, meaning]) => ({ name, meaning, ms: timings[name as keyof TaskTimings] }));
  return (
    <Card title="Time" note={`${formatMs(timings.total)} from submission to completion${basis}`}>
      {/* The legend has the same figures as text. */}
      <div className="stages" aria-hidden="true">
        {stages.map(
          ({ name, ms }) =>
            ms > 0 && (
              <span key={name} data-stage={name} title={`${labelOf(name)}: ${formatMs(ms)}`} style={{ flexGrow: ms }} />
            ),
        )}
      </div>
      <dl className="stage-legend">
        {stages.map(({ name, ms }) => (
          <div key={name}>
            <dt>
              <span data-stage={name} />
              {labelOf(name)}
            </dt>
            <dd>
              {formatMs(ms)} <span className="muted">{formatShare(ms, timings.total)}</span>
            </dd>
          </div>
        ))}
      </dl>
      <details className="stage-meanings">
        <summary>What the stages include</summary>
        <dl>
          {stages.map(({ name, meaning }) => (
            <Fragment key={name}>
              <dt>{labelOf(name)}</dt>
              <dd>{meaning}</dd>
            </Fragment>
          ))}
        </dl>
      </details>
    </Card>
  );
}
