/** The flag and the output that `zkraft submit` and `zkraft prove` share for jobs. */
import { resolve } from 'node:path';
import type { FailedRow, JobSummary } from '../../../client/node.ts';
import { plural, setupLabel } from '../../../common/index.ts';
import type { Terminal } from '../../framework/terminal.ts';
import { DEVELOPMENT_KEYS, warnOfPtau } from '../keys/circom-build.ts';

/** Maximum number of failed rows that are printed while a job runs. */
const WARNED_ROWS_MAX = 10;
/** Maximum length of `failed` in the JSON result. */
const LISTED_ROWS_MAX = 1000;

export const RESTART_OPTION = {
  type: 'boolean',
  describe: "Move a job's results aside and prove every row again",
} as const;

/** Names rows by their lines in the file or, if they have none, by their positions in its array. */
function placesOf(rows: readonly number[], lines: readonly number[] | undefined): string {
  const ending = rows.length === 1 ? '' : 's';
  return lines === undefined ? `Element${ending} ${rows.join(', ')} (from 0)` : `Line${ending} ${lines.join(', ')}`;
}

/** Returns a function that prints the first rows of `file` that fail. */
export function failedRowPrinter(terminal: Terminal, file: string): (failure: FailedRow) => void {
  let count = 0;
  return ({ row, line, code, error }) => {
    count += 1;
    const place = line === undefined ? `element ${row}` : `line ${line}`;
    if (count <= WARNED_ROWS_MAX) terminal.warn(`row ${row} (${file}, ${place}) failed: ${error} [${code}]`);
    if (count === WARNED_ROWS_MAX + 1) terminal.warn('more rows have failed, and are not printed one by one');
  };
}

/**
 * Prints the outcome of a job and returns the exit code. `fields` extend or replace those of the JSON result, and
 * `remedies` follow the general remedies for failed rows.
 */
export function reportJob(terminal: Terminal, job: JobSummary, fields: object, remedies: readonly string[]): number {
  const { total, proved, provedNow, kept, failed, failures, circuit, trees, warnings } = job;
  const results = resolve(job.resultsPath);
  const previous = job.previousDir && resolve(job.previousDir);
  const origin = kept === 0 ? '' : ` from version ${circuit?.circuit_version.slice(0, 8)}`;
  const rowCount = `${total} ${total === 1 ? 'row' : 'rows'}`;
  const lines = [
    `${provedNow} proved now, ${kept} kept${origin}. Proofs for ${proved} of ${rowCount} are in ${results}.`,
  ];
  if (circuit) {
    lines.push(`Circuit ${circuit.circuit_id}, version ${circuit.circuit_version}, setup: ${setupLabel(circuit)}`);
  }
  for (const { tree_id: id, version, root } of trees) {
    lines.push(`Tree ${id}, version ${version}${root ? `, root ${root}` : ''}`);
  }
  if (previous) lines.push(`The previous results were moved to ${previous}.`);
  const success = failed.length === 0;
  if (!success) {
    lines.push(`${plural(failed.length, 'row')} failed:`);
    let others = failed.length;
    for (const { code, error, count, rows, lines: fileLines } of failures) {
      const more = count > rows.length ? ` and ${count - rows.length} more` : '';
      lines.push(`  ${placesOf(rows, fileLines)}${more}: ${error} [${code}]`);
      others -= count;
    }
    if (others > 0) lines.push(`  ${plural(others, 'row')} with other reasons, which the results file gives`);
    const haveAllExpired = others === 0 && failures.every(({ code }) => code === 'deadline_exceeded');
    if (haveAllExpired)
      lines.push(
        'To prove these rows, run the command again, with a longer --expires-in or none. zkraft status shows why tasks wait.',
      );
    else
      lines.push(
        job.isCorrectable
          ? 'Correct these rows in place if they are wrong, and run the command without --restart. It proves only these rows.'
          : 'To retry these rows, run the command without --restart. If you correct them, add --restart, because too few other rows remain to check them.',
        'If you add or delete a row, or change another one, add --restart, which proves every row again.',
        ...remedies,
      );
  }
  const counts = {
    total,
    proved,
    proved_now: provedNow,
    kept,
    failed_count: failed.length,
    failed: failed.slice(0, LISTED_ROWS_MAX),
    failures,
  };
  terminal.result({ success, ...counts, ...circuit, trees, warnings, results, previous, ...fields }, lines);
  if (circuit?.trusted_setup === 'single-party') terminal.warn(DEVELOPMENT_KEYS);
  if (circuit) warnOfPtau(terminal, circuit);
  return success ? 0 : 1;
}
