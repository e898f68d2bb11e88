/** The specification of a tree's two rules, from the plain contents of all its complete versions. */
import assert from 'node:assert/strict';
import type { SeededRandom } from '../support/seeded-random.ts';

/** The members that a change brings back, and the indices that it reuses. */
export interface Needs {
  readonly returning_members: number;
  readonly reused_positions: number;
}

export interface Consent {
  readonly restore_members?: boolean;
  readonly reuse_positions?: boolean;
}

export const ALL_CONSENT = { restore_members: true, reuse_positions: true } as const;

/** `history` ends with the present version. The leaves of `next` from the index `appendedFrom` on are appended. */
export function needsOf(
  history: readonly bigint[][],
  next: readonly bigint[],
  zero: bigint,
  appendedFrom: number,
): Needs {
  const present = new Set(history.at(-1));
  const ever = new Set(history.flat());
  const heldAnother = (leaf: bigint, index: number) =>
    history.some((past) => ![undefined, zero, leaf].includes(past[index]));
  return {
    returning_members: next.filter((leaf) => leaf !== zero && !present.has(leaf) && ever.has(leaf)).length,
    reused_positions: next.filter((leaf, index) => leaf !== zero && index >= appendedFrom && heldAnother(leaf, index))
      .length,
  };
}

/** Checks that `send` is refused while it lacks a consent that it needs. Then sends it with only those, or leaves it. */
export async function sendIfAllowed(
  needs: Needs,
  random: SeededRandom,
  send: (consent: Consent) => Promise<unknown>,
): Promise<boolean> {
  const { returning_members: returning, reused_positions: reused } = needs;
  if (returning > 0) {
    await assert.rejects(send({}), { code: 'change_restores_members', details: needs });
    await assert.rejects(send({ reuse_positions: true, restore_members: false }), { code: 'change_restores_members' });
  }
  if (reused > 0) {
    const details = { ...needs, returning_members: 0 };
    await assert.rejects(send({ restore_members: true }), { code: 'change_reuses_positions', details });
  }
  if (returning + reused > 0 && random.below(3) === 0) return false;
  await send({ restore_members: returning > 0, reuse_positions: reused > 0 });
  return true;
}

/**
 * Checks that `run` asks at most once, for exactly the `needs`, and changes nothing if that is declined. Returns whether it has
 * completed. It may also ask about other changes if it `isSync`.
 */
export async function importIfConfirmed(
  needs: Needs,
  random: SeededRandom,
  isSync: boolean,
  run: (confirm: (changes: Needs) => boolean) => Promise<unknown>,
): Promise<boolean> {
  const needsConsent = needs.returning_members + needs.reused_positions > 0;
  const accepts = !needsConsent || random.below(3) > 0;
  const questions: Needs[] = [];
  const running = run(({ returning_members, reused_positions }) => {
    questions.push({ returning_members, reused_positions });
    return accepts;
  });
  await (accepts ? running : assert.rejects(running, { code: 'cancelled' }));
  assert.deepEqual(questions, needsConsent || (isSync && questions.length > 0) ? [needs] : []);
  return accepts;
}

/** Sends a change without the SDK, and rejects with the body of an error. Text has its options in the query. */
export async function sendOverHttp(url: string, method: string, body: object | string, options: object): Promise<void> {
  const isText = typeof body === 'string';
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  const json = JSON.stringify({ ...Object(body), ...options }, (_, value) =>
    typeof value === 'bigint' ? `${value}` : value,
  );
  const response = await fetch(isText ? `${url}?${new URLSearchParams(given)}` : url, {
    method,
    headers: { 'content-type': isText ? 'text/plain' : 'application/json' },
    body: isText ? body : json,
  });
  const answer = (await response.json()) as { error: string };
  if (!response.ok) throw Object.assign(new Error(answer.error), answer);
}
