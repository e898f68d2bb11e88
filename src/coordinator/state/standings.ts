/** Reads and creates `WorkerStanding` records. Only a name with an invalid proof or a restriction has one. */
import type { CoordinatorState, WorkerStanding } from './model.ts';

/**
 * Limit on `WorkerStanding` records. At the limit, adding a record evicts the oldest record that is not quarantined,
 * not drained and not that of a registered or joined worker.
 */
export const STANDINGS_MAX = 10_000;

const NEW_STANDING: Readonly<WorkerStanding> = { badProofs: 0, quarantined: false, drained: false };

/** Returns the standing of an identity or worker ID for reading. */
export const standingOf = (state: CoordinatorState, name: string): Readonly<WorkerStanding> =>
  state.standings.get(name) ?? NEW_STANDING;

/** Returns a standing for changing, and creates it if necessary. */
export function ensureStanding(state: CoordinatorState, name: string): WorkerStanding {
  const existing = state.standings.get(name);
  if (existing !== undefined) return existing;
  if (state.standings.size >= STANDINGS_MAX) {
    for (const [other, { quarantined, drained }] of state.standings) {
      if (quarantined || drained || state.identities.has(other) || state.joined.has(other)) continue;
      state.standings.delete(other);
      break;
    }
  }
  const standing = { ...NEW_STANDING };
  state.standings.set(name, standing);
  return standing;
}
