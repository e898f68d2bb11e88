/**
 * Client sessions, which make a retried command apply only once (Ongaro's thesis, section 6.3).
 *
 * A client opens a session, numbers its commands from 1 and keeps at most one command in flight. The session table
 * stores each session's last sequence number and result. A command with that number gets the cached result, and a
 * command with a lower number is rejected. A command for an unknown session is also rejected, because treating the
 * session as new would let a delayed retry apply twice.
 *
 * The table is replicated state, so eviction depends on log indexes and never on clocks. The least recently used
 * session is evicted when the table is full, and a session expires `idleEntriesMax` log entries after its last use.
 */
export interface SessionLimits {
  readonly sessionsMax: number;
  readonly idleEntriesMax: number;
  /** Maximum size of a cached result. A retry of a command with a larger result is rejected. */
  readonly resultBytesMax: number;
}

/** Default limits. They affect replicated state and must be identical on all nodes. */
const SESSION_LIMITS: SessionLimits = {
  sessionsMax: 4_096,
  idleEntriesMax: 1_000_000,
  resultBytesMax: 4_096,
};

interface Session {
  /** Index of the last entry that used the session. */
  usedAt: number;
  /** Last applied sequence number, or 0 before the first command. */
  sequence: number;
  /** Log index of the session's last applied command. `term` is the term of that entry. */
  index: number;
  term: number;
  /** Cached result, or `undefined` if it was too large. */
  result: Uint8Array | undefined;
}

export type SessionVerdict =
  /** A new command. The caller must apply it and then call `remember`. */
  | { readonly kind: 'fresh' }
  | {
      readonly kind: 'repeated';
      readonly index: number;
      readonly term: number;
      readonly result: Uint8Array | undefined;
    }
  /** A command whose sequence number is lower than that of the session's last applied command. */
  | { readonly kind: 'stale'; readonly sequence: number }
  | { readonly kind: 'no-session' };

export class SessionTable {
  readonly #limits: SessionLimits;
  /** Sessions by ID, ordered from least to most recently used. */
  #sessions = new Map<number, Session>();

  constructor(limits: SessionLimits = SESSION_LIMITS) {
    this.#limits = limits;
  }

  get size(): number {
    return this.#sessions.size;
  }

  open(index: number): void {
    this.#expire(index);
    if (this.#sessions.size >= this.#limits.sessionsMax) {
      const [leastRecent] = this.#sessions.keys();
      if (leastRecent !== undefined) this.#sessions.delete(leastRecent);
    }
    this.#sessions.set(index, { usedAt: index, sequence: 0, index: 0, term: 0, result: undefined });
  }

  close(id: number): void {
    this.#sessions.delete(id);
  }

  check(id: number, sequence: number, index: number): SessionVerdict {
    this.#expire(index);
    const session = this.#sessions.get(id);
    if (session === undefined) return { kind: 'no-session' };
    this.#use(id, session, index);
    if (sequence > session.sequence) return { kind: 'fresh' };
    if (sequence < session.sequence) return { kind: 'stale', sequence: session.sequence };
    return { kind: 'repeated', index: session.index, term: session.term, result: session.result };
  }

  remember(id: number, sequence: number, entry: { index: number; term: number }, result: Uint8Array): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    session.sequence = sequence;
    session.index = entry.index;
    session.term = entry.term;
    session.result = result.length <= this.#limits.resultBytesMax ? Uint8Array.from(result) : undefined;
  }

  #use(id: number, session: Session, index: number): void {
    this.#sessions.delete(id);
    session.usedAt = index;
    this.#sessions.set(id, session);
  }

  #expire(index: number): void {
    for (const [id, session] of this.#sessions) {
      if (index - session.usedAt <= this.#limits.idleEntriesMax) return;
      this.#sessions.delete(id);
    }
  }

  /** Encodes the sessions in order of use, so that a restored table evicts the same sessions. */
  encode(): Uint8Array {
    const rows = [...this.#sessions].map(([id, s]) => [
      id,
      s.usedAt,
      s.sequence,
      s.index,
      s.term,
      s.result === undefined ? null : Buffer.from(s.result).toString('base64'),
    ]);
    return new TextEncoder().encode(JSON.stringify(rows));
  }

  restore(bytes: Uint8Array): void {
    type Row = [number, number, number, number, number, string | null];
    const rows = JSON.parse(new TextDecoder().decode(bytes)) as Row[];
    this.#sessions = new Map(
      rows.map(([id, usedAt, sequence, index, term, result]) => [
        id,
        { usedAt, sequence, index, term, result: result === null ? undefined : Buffer.from(result, 'base64') },
      ]),
    );
  }
}
