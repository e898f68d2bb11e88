/** The flag and the output that `zkraft submit` and `zkraft prove` share for jobs. */
import { resolve } from 'node:path';
import type { JobSummary } from '../client/node.ts';
import { plural, setupLabel } from '../common/index.ts';
import { DEVELOPMENT_KEYS, warnOfPtau } from './circom-build.ts';
import type { Terminal } from './terminal.ts';

export const RESTART_OPTION = {
  type: 'boolean',
  describe: "Move a job's results aside and prove every row again",
} as const;

/**
 * Prints the outcome of a job and returns the exit code. `fields` extend or replace those of the JSON result, and
 * `remedies` follow the reasons for failed rows.
 */
export function reportJob(terminal: Terminal, job: JobSummary, fields: object, remedies: readonly string[]): number {
  const { total, proved, provedNow, kept, failed, failures, circuit, trees, warnings } = job;
  const results = resolve(job.resultsPath);
  const previous = job.previousDir && resolve(job.previousDir);
  const origin = kept === 0 ? '' : ` from version ${circuit?.circuit_version.slice(0, 8)}`;
  const lines = [
    `${provedNow} proved now, ${kept} kept${origin}. Proofs for ${proved} of ${total} ${total === 1 ? 'row' : 'rows'} are in ${results}.`,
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
    lines.push(`${plural(failed.length, 'row')} failed, numbered from 0:`);
    let others = failed.length;
    for (const { code, error, count, rows } of failures) {
      const more = count > rows.length ? ` and ${count - rows.length} more` : '';
      lines.push(`  ${count === 1 ? 'Row' : 'Rows'} ${rows.join(', ')}${more}: ${error} [${code}]`);
      others -= count;
    }
    if (others > 0) lines.push(`  ${plural(others, 'row')} with other reasons, which the results file gives`);
    lines.push(
      'To retry these rows with the same values and versions, run the command without --restart.',
      ...remedies,
    );
  }
  const counts = { total, proved, proved_now: provedNow, kept, failed, failures };
  terminal.result({ success, ...counts, ...circuit, trees, warnings, results, previous, ...fields }, lines);
  if (circuit?.trusted_setup === 'single-party') terminal.warn(DEVELOPMENT_KEYS);
  if (circuit) warnOfPtau(terminal, circuit);
  return success ? 0 : 1;
}
