/** Finds out from the gateway what an import or a sync needs consent for, and asks the caller once, before the first change. */
import { UPDATES_MAX, ZkraftError } from '../../common/core/index.ts';
import { type Consent, consentTo, describeConcerns } from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import type { EntryImportOptions, PreviewedChange, SyncChanges, TreeClient } from '../types.ts';
import type { RowChanges } from './comparison.ts';
import { patientCall, unlessForbidden } from './plan.ts';

/** Most leaves that the gateway accepts in one preview. */
const PREVIEW_LEAVES_MAX = 2 ** 15;

/** Some of the rows that an import would write. */
export interface Writes {
  readonly rows: number;
  slice(from: number, to: number): PreviewedChange;
}

/** How a source differs from the last complete version. */
interface Difference {
  readonly changes: RowChanges;
  /** Whether the source has a member that the version lacks, or may have one. */
  readonly hasNewMembers: boolean;
  readonly writes: Iterable<Writes> | AsyncIterable<Writes>;
}

/**
 * Returns the report, and the consent to send with each change. Rejects with `cancelled` if `options.confirm` declines.
 * What the API key cannot preview gets no consent, so the gateway refuses it during the import.
 */
export async function confirmImport(
  client: TreeClient,
  base: Tree,
  difference: Difference,
  options: EntryImportOptions,
): Promise<{ changes: SyncChanges; consent: Consent }> {
  const { sync, confirm, restore_members, reuse_positions } = options;
  // A sync reports the counts in its result.
  const needsCounts = base.departures !== 'none' && (sync || !(restore_members && reuse_positions));
  const counts = await preview(client, base, needsCounts ? difference.writes : [], options);
  const concerns = { ...counts, unknown_departures: base.departures === 'unknown' && difference.hasNewMembers };
  const needed = consentTo(concerns);
  const changes = { ...difference.changes, ...concerns, may_restore: Object.keys(needed).length > 0 };

  const isAllowed = (restore_members || !needed.restore_members) && (reuse_positions || !needed.reuse_positions);
  const subject = sync ? 'the sync' : 'the import';
  if (!isAllowed && !confirm) {
    throw new ZkraftError('invalid_request', `${describeConcerns(subject, concerns)}. Nothing was changed`, {
      field: 'confirm',
      details: counts,
      remedy: `if you want that, set ${Object.keys(needed).join(' and ')} in the options, or pass a function confirm that returns true`,
    });
  }
  const altersRows = sync && changes.changed + changes.moved + changes.removed > 0;
  if (confirm && (altersRows || !isAllowed) && !(await confirm(changes)))
    throw new ZkraftError('cancelled', `${subject} was not confirmed, so nothing was changed`);
  return { changes, consent: { restore_members, reuse_positions, ...needed } };
}

/** Adds up the previews of all rows. Like a change, a preview is halved if a proxy refuses it as too large. */
async function preview(client: TreeClient, tree: Tree, writes: Difference['writes'], options: EntryImportOptions) {
  const counts = { returning_members: 0, reused_positions: 0 };
  let rowsMax = tree.kind === 'sparse' ? UPDATES_MAX : PREVIEW_LEAVES_MAX;
  for await (const { rows, slice } of writes) {
    for (let from = 0; from < rows; ) {
      const to = Math.min(rows, from + rowsMax);
      try {
        const part = await client.previewChange(tree.tree_id, slice(from, to), patientCall(options));
        counts.returning_members += part.returning_members;
        counts.reused_positions += part.reused_positions;
        from = to;
      } catch (thrown) {
        const isDivisible = ZkraftError.from(thrown).code === 'body_too_large' && to - from > 1;
        if (!isDivisible) return unlessForbidden(counts)(thrown);
        rowsMax = Math.ceil((to - from) / 2);
      }
    }
  }
  return counts;
}
