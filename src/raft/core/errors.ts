/** Errors thrown by the Raft core. Routine failures, such as a dropped proposal, are return values (`message.ts`). */

/**
 * A violated Raft invariant: durable state was lost, storage returned inconsistent data, or the host broke its
 * contract. The process must stop, because memory and disk may disagree.
 */
export class RaftInvariantError extends Error {
  override readonly name = 'RaftInvariantError';
}

/** The leader has committed an entry that this node acknowledged but no longer has, as after a restore from an older copy. */
export class LostEntriesError extends RaftInvariantError {}

/** Invalid core options, or an invalid configuration or configuration change. */
export class RaftConfigError extends Error {
  override readonly name = 'RaftConfigError';
}

export function invariant(holds: boolean, text: () => string): asserts holds {
  if (!holds) throw new RaftInvariantError(text());
}
