/**
 * Sends the changes of an import or a sync. All but the last have `syncing`, so nobody can use the tree halfway, and each
 * requires the version before it. A refusal returns the tree to its last complete version, and an interruption leaves it
 * resumable. If a proxy or the gateway refuses a change as too large, that change and all later ones are sent in halves.
 */
import { type ErrorCode, ZkraftError } from '../../common/core/index.ts';
import {
  type Consent,
  describeConcerns,
  FLAG_WORDING,
  lacksConsent,
  rollbackCommand,
  type Wording,
} from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import { callOptions } from '../transport/transport.ts';
import type { CallOptions, ChangeOptions, EntryImportOptions, TreeClient } from '../types.ts';
import { remedyOf, rerunAdvice } from './advice.ts';

/** Maximum number of times that one change is sent again because another client has changed the tree. */
const CONFLICTS_MAX = 20;
/** Maximum retries per request. With the default backoff, they take about five minutes, which outlasts a gateway restart. */
const OUTAGE_RETRIES = 80;
/** The errors which show that the current version is another client's work, and so must not be undone. */
const FOREIGN: readonly ErrorCode[] = ['tree_version_conflict', 'tree_syncing', 'tree_not_found'];

/** One change of a plan. */
export interface Step {
  /** The number of rows into which the change can be divided. */
  readonly rows: number;
  /** The number of the source's rows that are in place afterwards, for the report of progress. */
  readonly imported?: number;
  /** Applies the rows from `from` up to, but not including, `to`. Returns `tree` itself if it already has them. */
  apply(tree: Tree, change: ChangeOptions, from: number, to: number): Promise<Tree>;
}

export interface Plan {
  readonly steps: Iterable<Step> | AsyncIterable<Step>;
  /** The number of rows in the source, if it is known. */
  readonly count: number | undefined;
  /** The root that the tree must have at the end. */
  readonly root: bigint | undefined;
  /** The fields that every change has. */
  readonly fields?: Pick<ChangeOptions, 'row_length' | 'allow_duplicates'>;
  /** What the caller has allowed, in the options or in answer to a question. */
  readonly consent: Consent;
  /** Whether the plan still holds after another client has changed the tree. By default, it does not. */
  canContinue?(before: Tree, after: Tree): Promise<boolean>;
  /** Throws if the tree, which has all rows of the source, is not an acceptable result. */
  checkEnd?(tree: Tree): void;
  /** Restates an error in terms of the source. */
  explain(thrown: unknown, tree: Tree): unknown;
}

/** Returns the options of every request of an import but the first, which must report a wrong URL promptly. */
export const patientCall = (options: CallOptions): CallOptions => ({
  retriesMax: OUTAGE_RETRIES,
  ...callOptions(options),
});

/** Whether a second run would meet the same error. After any other error, a change may still reach the gateway. */
export function isRefusal(thrown: unknown, { signal }: CallOptions): boolean {
  const { code, retryable } = ZkraftError.from(thrown);
  return !retryable && !signal?.aborted && code !== 'internal' && !FOREIGN.includes(code);
}

/** Returns the conditions of a change. The root of a single leaf stays out of the URL: in a lean tree, it is that leaf. */
const unchanged = ({ version, size, root }: Tree): ChangeOptions => ({
  expected_version: version,
  expected_root: size === 1 || root === null ? undefined : root,
});

/** Applies a plan that was made for the version `first`, and returns the complete tree. */
export async function runPlan(client: TreeClient, first: Tree, plan: Plan, options: EntryImportOptions): Promise<Tree> {
  const { count, root, fields, consent } = plan;
  const call = patientCall(options);
  const noun = options.sync ? 'sync' : 'import';
  let tree = first;
  let rowsMax = Number.POSITIVE_INFINITY;
  /** The last complete version, once this run has begun to work on an unfinished one. */
  let base: number | undefined;

  function changeOf(isLast: boolean): ChangeOptions {
    const { sync_base } = tree;
    const isOrdinary = tree.prove_transitions || (isLast && sync_base === undefined);
    base = sync_base ?? (isOrdinary ? undefined : tree.version);
    const step = isOrdinary ? undefined : { syncing: !isLast, sync_base };
    return { ...call, ...unchanged(tree), ...fields, ...consent, ...step, resulting_root: isLast ? root : undefined };
  }

  /** Continues from the version that another client has made, or throws. */
  async function catchUp(conflicts: number): Promise<void> {
    const current = await client.getTree(tree.tree_id, call);
    // An answer covers only the version that the question was about.
    const wasAsked =
      consent.restore_members !== options.restore_members || consent.reuse_positions !== options.reuse_positions;
    // The same version with another root means that the database has lost changes.
    const mayContinue = current.version > tree.version && conflicts < CONFLICTS_MAX && !wasAsked;
    // The comparison fails without the leaves scope, and after the other client has abandoned this run's versions.
    const unlessUnreadable = (thrown: unknown) =>
      ZkraftError.from(thrown).code === 'tree_version_not_found' ? false : unlessForbidden(false)(thrown);
    if (!mayContinue || !(await plan.canContinue?.(tree, current).catch(unlessUnreadable))) {
      const problem = `another client changed the tree during the ${noun}, or its database was restored`;
      throw new ZkraftError('tree_version_conflict', problem, { remedy: `run the ${noun} again` });
    }
    tree = current;
  }

  async function send({ rows, imported, apply }: Step, isLast: boolean): Promise<void> {
    for (let from = 0, conflicts = 0; from < rows; ) {
      const to = Math.min(rows, from + rowsMax);
      try {
        tree = await apply(tree, changeOf(isLast && to === rows), from, to);
      } catch (thrown) {
        const { code, field } = ZkraftError.from(thrown);
        if (code === 'body_too_large' && to - from > 1) rowsMax = Math.ceil((to - from) / 2);
        else if (code === 'tree_version_conflict' && field?.startsWith('expected_')) await catchUp(conflicts++);
        else throw thrown;
        continue;
      }
      from = to;
      if (imported !== undefined) options.onProgress?.({ imported: Math.max(0, imported - (rows - to)), count, tree });
    }
  }

  const changeNoRow = ({ tree_id, kind }: Tree, change: ChangeOptions): Promise<Tree> =>
    kind === 'sparse' ? client.changeEntries(tree_id, {}, change) : client.updateLeaves(tree_id, [], change);
  const lacksRowLength = ({ row_length: length }: Tree): boolean => (fields?.row_length ?? length) !== length;

  /** The tree can already have all rows, but be left unfinished by an interrupted run, or lack their length. */
  async function finish(current: Tree, change: ChangeOptions): Promise<Tree> {
    plan.checkEnd?.(current);
    if (current.sync_base === undefined && !lacksRowLength(current)) return current;
    return await changeNoRow(current, change);
  }

  try {
    // Only a step of a sync may replace the row length, so that takes at least two steps.
    const replacesRowLength = options.sync && first.row_length !== null && lacksRowLength(first);
    if (replacesRowLength) await send({ rows: 1, apply: changeNoRow }, false);
    for await (const [step, isLast] of readingAhead(plan.steps)) await send(step, isLast);
    await send({ rows: 1, apply: finish }, true);
    checkRoot(tree, root);
    return tree;
  } catch (cause) {
    const refusal = ZkraftError.from(cause);
    const thrown = lacksConsent(refusal)
      ? unconsented(refusal, `the ${noun}`, options.wording)
      : await plan.explain(cause, tree);
    const error = ZkraftError.from(thrown);
    if (base === undefined || FOREIGN.includes(error.code)) throw thrown;
    const command = rollbackCommand(tree, base);
    if (!isRefusal(error, options)) {
      throw withOutcome(
        error,
        `The ${noun} may be unfinished`,
        `run it again to resume it, or abandon it with ${command}`,
      );
    }
    if (tree.sync_base === undefined) throw thrown;
    const failure = await client
      .rollbackTree(tree.tree_id, base, { ...call, ...unchanged(tree) })
      .then(() => undefined, ZkraftError.from);
    if (!failure) throw withOutcome(error, `The tree again has the contents of version ${base}`);
    const remedy = FOREIGN.includes(failure.code) ? undefined : `abandon the ${noun} with ${command}`;
    throw withOutcome(error, `The rollback to version ${base} failed with ${failure.code}`, remedy);
  }
}

/** Returns the error for a step that the gateway has refused for lack of consent. Later steps could add to its counts. */
function unconsented(error: ZkraftError, subject: string, wording: Wording = FLAG_WORDING): ZkraftError {
  const { code, field, details } = error;
  const remedy = remedyOf(rerunAdvice('to confirm that', { mode: 'consent' }, wording));
  return new ZkraftError(code, [describeConcerns(`a step of ${subject}`, details)], {
    field,
    details,
    remedy,
    cause: error,
  });
}

/** The gateway has not checked the root if no change was needed. */
function checkRoot(tree: Tree, root: bigint | undefined): void {
  if (root === undefined || tree.root === null || BigInt(tree.root) === root) return;
  const problem = `the tree already holds the rows of the source, with a size of ${tree.size}, and its root is not the expected one`;
  throw new ZkraftError('tree_root_mismatch', problem, { field: 'resulting_root' });
}

/** Returns a handler that turns the error for a missing scope into `value`. */
export const unlessForbidden =
  <T>(value: T) =>
  (thrown: unknown): T => {
    if (ZkraftError.from(thrown).code !== 'forbidden') throw thrown;
    return value;
  };

/** Adds a sentence about the state of the tree. A message that ends with a command on its own line keeps that line. */
export function withOutcome(error: ZkraftError, outcome: string, remedy?: string): ZkraftError {
  const { code, field, details, lines } = error;
  const last = lines.at(-1);
  const problem = [...lines.slice(0, -1), last ? `${last}. ${outcome}` : outcome];
  return new ZkraftError(code, problem, { field, details, remedy, cause: error.cause, quotes: error });
}

/** Yields each step with whether it is the last, and prepares a later step while the caller sends that one. */
async function* readingAhead(source: Plan['steps']): AsyncGenerator<[Step, boolean], void> {
  const steps = Symbol.asyncIterator in source ? source[Symbol.asyncIterator]() : source[Symbol.iterator]();
  const read = async () => await steps.next();
  try {
    for (let step = await read(), reading = read(); !step.done; ) {
      const next = await reading;
      reading = read();
      reading.catch(() => {});
      yield [step.value, next.done === true];
      step = next;
    }
  } finally {
    // A stream that is waiting for data must not delay the error.
    Promise.resolve(steps.return?.()).catch(() => {});
  }
}
