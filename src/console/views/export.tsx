/** The dialog that saves the proofs of filtered or selected tasks as one file, in the format of `zkraft tasks export`. */
import { useState } from 'react';
import { type ListedTask, type Submission, type TasksQuery, ZkraftError } from '../../client/index.ts';
import { ExportTotals, exportedGroups, jsonLinesOf, MEMBER_FIELDS } from '../../client/task-export.ts';
import type { ActionContext } from '../api.ts';
import { Focused, Notice, Time } from '../components.tsx';
import { useConfirmations } from '../confirmations.tsx';
import { saveFile } from '../files.ts';
import { formatTime, plural } from '../format.ts';
import { Dialog, Form } from '../forms.tsx';
import { type CircuitVersion, KeyButton, VerifyCommand } from './proof.tsx';
import type { TaskFilter } from './task-filters.tsx';

interface ExportProps {
  title: string;
  filter: TaskFilter;
  /** The submissions to export, instead of all that match the filter. */
  selected?: readonly Submission[] | undefined;
  onClose(): void;
}

interface Saved {
  readonly name: string;
  readonly totals: ExportTotals;
  /** The circuit of all proofs, if one verification key applies to them. */
  readonly circuit: CircuitVersion | undefined;
  readonly hasLinks: boolean;
}

interface Part {
  readonly query: TasksQuery;
  selects?(task: ListedTask): boolean;
}

/** The list has no filter by ID, so a single task is found among those of the same millisecond. */
function partOf({ task_id: taskId, progress, created_at: createdAt }: Submission): Part {
  if (progress) return { query: { batch_id: taskId } };
  const query = { created_after: createdAt, created_before: new Date(Date.parse(createdAt) + 1) };
  return { query, selects: (task) => task.task_id === taskId };
}

export function ExportDialog({ title, filter, selected, onClose }: ExportProps) {
  const { ask, footer } = useConfirmations();
  const [saved, setSaved] = useState<Saved>();
  // Drop the status filter: an unfinished or failed batch can have completed items, whose proofs belong in the export.
  const { status: _status, ...query } = filter;

  function onDeleted(completeFrom: string): void {
    if (selected || query.created_after === undefined) return;
    ask({
      problem: 'the network has deleted tasks of this period, so the file may lack proofs',
      remedy: `set "Submitted since" to a time after ${formatTime(completeFrom)}, or tick the box below`,
      answer: 'Export the proofs that remain',
    });
  }

  async function save({ client, signal, report }: ActionContext): Promise<void> {
    const parts: Part[] = selected?.toSorted((a, b) => a.created_at.localeCompare(b.created_at)).map(partOf) ?? [
      { query },
    ];
    const totals = new ExportTotals();
    const versions = new Map<string, CircuitVersion>();
    let hasLinks = false;
    async function* groups(): AsyncGenerator<ListedTask[]> {
      for (const { query, selects } of parts) {
        for await (const group of exportedGroups(client, { ...query, signal }, totals, { selects, onDeleted })) {
          for (const task of group) versions.set(task.circuit_version, task);
          hasLinks ||= group.some(({ link }) => link !== undefined);
          report({ text: `${plural(totals.exported, 'proof')} read` });
          yield group;
        }
      }
    }
    report({ text: 'Reading the tasks' });
    // The browser can keep a Blob on disk.
    const blobs: Blob[] = [];
    for await (const text of jsonLinesOf(groups(), MEMBER_FIELDS)) blobs.push(new Blob([text]));
    if (totals.exported === 0) {
      throw new ZkraftError('task_not_completed', 'none of these tasks has a proof, so nothing was saved');
    }
    // The browser would rename a second file of the same name, and the shown command would verify the first.
    const name = `proofs-${new Date().toISOString().replaceAll(/[-:]|\.\d+/g, '')}.jsonl`;
    saveFile(name, ...blobs);
    setSaved({ name, totals, hasLinks, circuit: versions.size === 1 ? [...versions.values()][0] : undefined });
  }

  return (
    <Dialog title={title} onClose={onClose}>
      {saved ? (
        <Outcome {...saved} isSelection={selected !== undefined} />
      ) : (
        <Form submitLabel="Download" onSubmit={save} footer={footer}>
          <p>
            One JSON Lines file gets the proofs of{' '}
            {selected ? 'the selected tasks' : 'all completed tasks that match the filters, on every page'}, with the
            completed items of batches. It leaves out which leaf a proof is for, but public signals, metadata and times
            can still identify a member.
          </p>
          <p className="muted">
            For costs as CSV, use <code>zkraft tasks export</code>.
          </p>
        </Form>
      )}
    </Dialog>
  );
}

function Outcome({ name, totals, circuit, hasLinks, isSelection }: Saved & { isSelection: boolean }) {
  const { completed: _exported, ...others } = totals.counts;
  const omitted = Object.entries(others).flatMap(([status, count]) =>
    count > 0 ? plural(count, `${status} task`) : [],
  );
  return (
    <div className="stack">
      <Focused>
        <Notice tone="good" title={`Exported ${plural(totals.exported, 'proof')}`}>
          <span className="line">The file is {name}.</span>
          {omitted.length > 0 && <span className="line">Left out: {omitted.join(', ')}.</span>}
          {totals.completeFrom && !isSelection && (
            <span className="line">
              It is complete from <Time at={totals.completeFrom} />. Earlier tasks have been deleted.
            </span>
          )}
        </Notice>
      </Focused>
      {circuit && !hasLinks ? (
        <>
          <div className="actions">
            <KeyButton circuit={circuit} />
          </div>
          <VerifyCommand circuit={circuit} target={name} />
        </>
      ) : (
        <Notice
          tone="warning"
          title={hasLinks ? 'The file has links of transition chains' : 'The proofs need several keys'}
        >
          <code>zkraft verify</code> {hasLinks ? 'refuses links' : 'takes one key'}. For a file that it accepts, filter
          by "Circuit" and "Version", and export again.
        </Notice>
      )}
    </div>
  );
}
