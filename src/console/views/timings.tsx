/** The stages of a completed task, as one bar with a legend. */
import type { TaskTimings } from '../../client/index.ts';
import { Card } from '../components.tsx';
import { formatMs, labelOf } from '../format.ts';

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

function formatShare(ms: number, totalMs: number): string {
  const percent = Math.round((100 * ms) / (totalMs || 1));
  return percent === 0 && ms > 0 ? '<1%' : `${percent}%`;
}

export function Timings(timings: TaskTimings) {
  const stages = STAGES.map(([name, meaning]) => ({ name, meaning, ms: timings[name as keyof TaskTimings] }));
  return (
    <Card title="Time" note={`${formatMs(timings.total)} from submission to completion`}>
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
        {stages.map(({ name, meaning, ms }) => (
          <div key={name} title={meaning}>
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
    </Card>
  );
}
