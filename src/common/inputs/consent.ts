/** The consent that a change of a tree can need, and the words in which the SDK, the commands and the console ask for it. */
import type { ErrorCode } from '../core/error-table.ts';
import type { ZkraftError } from '../core/errors.ts';
import { plural } from '../core/plural.ts';

/** What a change would do that needs consent. */
export interface Concerns {
  readonly returning_members?: number | undefined;
  readonly reused_positions?: number | undefined;
  /** Whether it writes new members to a tree that does not know all of its former ones. */
  readonly unknown_departures?: boolean | undefined;
}

export interface Consent {
  readonly restore_members?: boolean | undefined;
  readonly reuse_positions?: boolean | undefined;
}

const REFUSALS: readonly ErrorCode[] = ['change_restores_members', 'change_reuses_positions'];

/** Whether the gateway has refused a change for the `Concerns` in the error's details. */
export const lacksConsent = ({ code }: ZkraftError): boolean => REFUSALS.includes(code);

/** Returns the fields that allow these concerns, and no others. */
export const consentTo = (concerns: Concerns): Consent => ({
  ...((concerns.returning_members || concerns.unknown_departures) && { restore_members: true }),
  ...(concerns.reused_positions && { reuse_positions: true }),
});

/** Returns a sentence without its period. `subject` names the change, as in `the import`. */
export function describeConcerns(subject: string, concerns: Concerns): string {
  const { returning_members: members, reused_positions: indices, unknown_departures: isUnknown } = concerns;
  const effects = [
    members && `bring back ${plural(members, 'removed or replaced member')}`,
    indices &&
      `give ${plural(indices, 'used index', 'used indices')} to ${indices === 1 ? 'another member' : 'other members'}`,
  ].filter(Boolean);
  const known = `${subject} would ${effects.join(' and ')}`;
  if (!isUnknown) return known;
  const doubt = 'could bring back a member that left before an upgrade, because the tree has no record of those';
  return effects.length === 0 ? `${subject} ${doubt}` : `${known}. It also ${doubt}`;
}
