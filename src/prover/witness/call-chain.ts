/**
 * The chain of templates that leads to a failed constraint. A chain comes from a witness calculator or a worker, and
 * neither is trusted, so only short identifiers and line numbers are ever shown.
 */

import type { TemplateLine } from '../../common/core/index.ts';

export type { TemplateLine };

/** A line as a calculator reports it, with circom's number for the template and its parameters. */
export interface InstanceLine extends TemplateLine {
  readonly instance: number;
}

/** What stops a calculator besides a failed constraint, by the `reason` of its `unsatisfied_constraint` error. */
export const CHECK_CAUSES = {
  division: 'the circuit divides by zero',
  index: 'an array index is out of bounds',
  large_index: 'an array index is too large for 32 bits',
} as const;

export type CheckReason = keyof typeof CHECK_CAUSES;

export const TEMPLATE_NAME = /^[A-Za-z_$][\w$]{0,63}$/;
const TEMPLATE_CHARS_MAX = 64;
const CALLERS_MAX = 32;
const OMITTED = '...';

/**
 * Adds the location in a calculator's message, such as "Error in template TopIsRoot_74 line: 75", to `chain`. A
 * calculator reports the constraint first, and then each caller. A long chain loses its innermost callers, because the
 * outermost ones are the author's own templates.
 */
export function extendChain(chain: InstanceLine[], message: string): void {
  const [, name, instance = 0, line] = /template ([A-Za-z_$][\w$]*?)(?:_(\d+))? line: (\d{1,7})\b/.exec(message) ?? [];
  if (name === undefined) return;
  chain.push({ template: name.slice(0, TEMPLATE_CHARS_MAX), line: Number(line), instance: Number(instance) });
  if (chain.length > 1 + CALLERS_MAX) chain.splice(1, 2, { template: '', line: 0, instance: 0 });
}

/**
 * Formats callers, innermost first, as " (called from Age, line 10; Main, line 4)", or as "" if there are none. Writes
 * "..." for a name that is not a short identifier, and for the innermost callers of a list longer than `charsMax`.
 */
export function describeCallers(callers: readonly TemplateLine[], charsMax = Number.POSITIVE_INFINITY): string {
  const parts = callers
    .slice(-CALLERS_MAX)
    .map(({ template, line }) => (TEMPLATE_NAME.test(template) ? `${template}, line ${line}` : OMITTED));
  while (parts.length > 1 && parts.join('; ').length > charsMax) parts.splice(0, 2, OMITTED);
  return parts.length === 0 ? '' : ` (called from ${parts.join('; ')})`;
}
