/** Formats the result of a chaos run as a human-readable report. */

import { COMPONENT_NAMES } from '../support/network/components.ts';
import type { ChaosResult } from './chaos.ts';
import type { Injection } from './fault-injection.ts';
import { FAULT_CYCLE_LENGTH, FAULT_KINDS } from './fault-plan.ts';

/** Counts the faults that were injected while proofs were in flight. */
const withProofsInFlight = (injections: readonly Injection[]): number =>
  injections.filter(({ inFlight }) => (inFlight ?? 0) > 0).length;

/**
 * Lists the reasons why a run shows too little. A run that is long enough to inject every fault must also have overlapping
 * faults, and every count of every workload above zero.
 */
export function coverageGaps({ injections, workloads }: Pick<ChaosResult, 'injections' | 'workloads'>): string[] {
  const inFlight = withProofsInFlight(injections);
  const gaps =
    inFlight * 3 < injections.length * 2
      ? [`only ${inFlight} of ${injections.length} faults had proofs in flight`]
      : [];
  if (injections.length < FAULT_CYCLE_LENGTH) return gaps;
  if (!injections.some(({ hasOverlapped }) => hasOverlapped)) gaps.push('no fault overlapped another');
  for (const [name, { counts }] of workloads) {
    for (const [what, count] of Object.entries(counts)) if (count === 0) gaps.push(`${name}: 0 ${what}`);
  }
  return gaps;
}

export function reportLines(result: ChaosResult): string[] {
  const { seed, tasks, injections, load, audit, startRetries, loggedErrors, statesCompared, durationMs } = result;
  const retries = Object.entries(audit.retries).sort(([a], [b]) => a.localeCompare(b));
  const retriesAll = retries.reduce((sum, [, count]) => sum + count, 0);
  const overlapping = injections.filter(({ hasOverlapped }) => hasOverlapped).length;
  return [
    ...faultTable(injections),
    '',
    `seed                   ${seed}`,
    `faults                 ${injections.length}, ${withProofsInFlight(injections)} with proofs in flight, ${overlapping} overlapping`,
    `tasks                  ${tasks} submitted, ${audit.completed} completed, ${audit.failed} failed, ${audit.cancelled} cancelled, ${audit.verified} proofs verified`,
    ...[...result.workloads].map(([name, { counts, remarks }]) => {
      const parts = Object.entries({ ...counts, ...remarks }).map(([what, count]) => `${count} ${what}`);
      return `${name.padEnd(22)} ${parts.join(', ')}`;
    }),
    `submits                ${load.tries} requests: ${load.noResponse} without a response, ${load.rejected} rejected, ${load.sentTwice} deliberate duplicates`,
    `waits                  ${load.waitedFor} tasks waited for with long-polls`,
    `attempts               ${audit.attempts}, at most ${audit.attemptsMax} per task; retries: ${retriesAll}`,
    ...retries.map(([code, count]) => `                       ${count} ${code}`),
    `states                 ${statesCompared} hashes compared`,
    `start retries          ${startRetries}`,
    `duration               ${Math.round(durationMs / 1_000)} s`,
    `violations             ${audit.violations.length + loggedErrors.length === 0 ? 'none' : ''}`,
    ...[...audit.violations, ...loggedErrors].map((line) => `  ${line}`),
    ...coverageGaps(result).map((gap) => `inconclusive           ${gap}`),
  ];
}

/** Returns a one-line summary of the run. */
export function summaryLine(result: ChaosResult): string {
  const { seed, tasks, injections, audit, loggedErrors, statesCompared, durationMs } = result;
  const violations = audit.violations.length + loggedErrors.length;
  const perMinute = (injections.length * 60_000) / durationMs;
  return (
    `chaos: seed ${seed}, ${injections.length} faults (${perMinute.toFixed(1)} per minute), ${tasks} tasks, ` +
    `${audit.completed} completed, ${audit.failed} failed, ${audit.cancelled} cancelled, ${audit.verified} proofs verified, ${statesCompared} states compared, ` +
    `${violations === 0 ? 'no violations' : `${violations} violations`}`
  );
}

/** Tabulates fault counts with one row per component and one column per fault kind. */
function faultTable(injections: readonly Injection[]): string[] {
  const cell = (of: readonly Injection[]): string => `${of.length} (${withProofsInFlight(of)})`.padStart(10);
  const row = (name: string, cells: readonly string[]): string => `${name.padEnd(14)}${cells.join('')}`;
  return [
    row(
      'faults',
      [...FAULT_KINDS, 'all'].map((kind) => kind.padStart(10)),
    ),
    ...COMPONENT_NAMES.map((component) => {
      const here = injections.filter(({ fault }) => fault.component === component);
      return row(component, [
        ...FAULT_KINDS.map((kind) => cell(here.filter(({ fault }) => fault.kind === kind))),
        cell(here),
      ]);
    }),
    row('all', [
      ...FAULT_KINDS.map((kind) => cell(injections.filter(({ fault }) => fault.kind === kind))),
      cell(injections),
    ]),
    '(in parentheses: with proofs in flight)',
  ];
}
