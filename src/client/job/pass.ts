/**
 * One pass of a job over its rows: a `BatchSubmitter` turns rows into batches, and a `BatchWindow` keeps a bounded
 * number of them in progress and writes their results in row order.
 *
 * A batch's idempotency key consists of the job's ID, the pass, and the batch's offset and size. A resumed job
 * repeats the submissions whose results are incomplete, and the gateway responds with the existing batches. It does so
 * only if the request is the same, so a corrected row never receives the result of its old values.
 */
import { pickSetupStatus, untilAborted, ZkraftError } from '../../common/core/index.ts';
import { sha256Hex } from '../../common/node/index.ts';
import type { Batch as BatchTask, Circuit, ProveBody, TaskOrBatch } from '../api-types.ts';
import { cancelled } from '../transport/transport.ts';
import type { CallOptions, Client, ResultsOptions, SubmittedTask, WriteOptions } from '../types.ts';
import { jsonOf } from '../values.ts';
import { CANCELLED, type JobDirectory, type JobPass, type JobResult } from './resumable-directory.ts';
import type { Rows } from './rows.ts';

/**
 * Maximum JSON size of a batch of several rows. Any such batch is within the gateway's limits on the size of a body,
 * on its number of values and on the encoded inputs, whatever the gateway's settings.
 */
const BATCH_BYTES_MAX = 512 * 1024;
/** Size that each path adds to a row, for the values that the gateway puts in place of its references. */
const PATH_BYTES = 512;
/**
 * The window has this many batches, and one more for each that ended in the last `RECENT_MS`. A large fleet thus doubles
 * it in each round, and a small one does not get hours of work that the owner's other tasks would wait behind.
 */
const BATCHES_MIN = 8;
const RECENT_MS = 60_000;
/** Maximum number of submissions in progress. The client, the gateway and PostgreSQL can each work on one. */
const SUBMISSIONS_MAX = 3;
/** Maximum time that an aborted job spends on cancelling its batches. */
const CANCEL_MS = 10_000;

/** How the gateway's errors name an item of a batch, and what each list is called in a template. */
const ITEM_FIELD = /\b(inputs|paths|expected_public_signals|items)\[\d+\]/g;
const TEMPLATE_FIELDS: Readonly<Record<string, string>> = { inputs: 'input', items: 'item' };

const TEMPLATE_ADVICE = 'check the template, the columns and the trees';

/** The result of a row that is left out of its batch. The next pass proves it. */
const POSTPONED: JobResult = { code: CANCELLED, error: 'the job postponed this row; run it again' };

export type SharedFields = Pick<
  ProveBody,
  'priority' | 'pool' | 'expires_at' | 'expires_in' | 'circuit_version' | 'metadata'
>;

/** The circuit version of all proofs of a job, as recorded in `job.json`. */
export type JobCircuit = Pick<
  Circuit,
  'circuit_id' | 'circuit_version' | 'trusted_setup' | 'ptau_file' | 'verification_key_id'
>;

function pickCircuit(circuit: JobCircuit): JobCircuit {
  const { circuit_id, circuit_version, verification_key_id } = circuit;
  return { circuit_id, circuit_version, ...pickSetupStatus(circuit), verification_key_id };
}

export const circuitOf = ({ pins }: JobDirectory): JobCircuit | undefined =>
  pins.circuit_version === undefined ? undefined : pickCircuit(pins as JobCircuit);

export async function saveKey(
  client: Client,
  job: JobDirectory,
  circuit: JobCircuit,
  call: CallOptions,
): Promise<void> {
  await job.saveKey(await client.verificationKey(circuit.circuit_id, circuit.circuit_version, call));
}

export interface Pipeline<Item> {
  readonly client: Client;
  readonly job: JobDirectory;
  readonly request: SharedFields;
  readonly rows: Rows<Item>;
  readonly pathsPerRow: number;
  /** The fields, such as `paths.member.root`, in which a column selects a tree version. */
  readonly rowVersionFields: readonly string[];
  readonly batchesMax: number;
  readonly signal: AbortSignal | undefined;
  readonly submit: (
    items: Item[],
    shared: SharedFields & { fresh: true },
    call: WriteOptions,
  ) => Promise<SubmittedTask>;
  readonly report: ((counts: Record<'proved' | 'kept' | 'failed', number>, waitingReason?: string) => void) | undefined;
  readonly warn: (message: string) => void;
}

/** Consecutive rows of a pass. `offset` is the place of the first one in `JobPass.rows`. */
interface RowSlice<Item> {
  readonly offset: number;
  readonly items: Item[];
}

interface Batch {
  readonly offset: number;
  /** Task ID of the batch, or undefined if the gateway rejected every row of the batch. */
  readonly taskId: string | undefined;
  /** Number of proofs that the batch already had when this run found it, and that no earlier run has written. */
  readonly kept: number;
  /** For each row, its failure if it is not in the batch, as when the gateway rejected it. */
  readonly rejections: readonly (JobResult | undefined)[];
  /** The error of the first row that the gateway rejected. */
  readonly error: ZkraftError | undefined;
}

/** Appends one result to `pass` for each row that has none. Rejects if the gateway has accepted no row of the job. */
export async function provePass<Item>(pipeline: Pipeline<Item>, pass: JobPass): Promise<void> {
  const window = new BatchWindow(pipeline, pass);
  try {
    await window.run();
  } finally {
    await window.close();
  }
}

/** Divides a pass into batches, and yields those that lack results. Every run divides a pass in the same way. */
async function* slicesOf<Item>(
  { job, rows, pathsPerRow }: Pipeline<Item>,
  pass: JobPass,
): AsyncGenerator<RowSlice<Item>, void> {
  let slice: RowSlice<Item> = { offset: 0, items: [] };
  let bytes = 0;
  for await (const { item } of rows.read(pass.rows)) {
    const rowBytes = jsonOf(item).length + pathsPerRow * PATH_BYTES;
    const size = slice.items.length;
    if (size === job.pins.batch_rows || (size > 0 && bytes + rowBytes > BATCH_BYTES_MAX)) {
      if (slice.offset + size > pass.done) yield slice;
      slice = { offset: slice.offset + size, items: [] };
      bytes = 0;
    }
    slice.items.push(item);
    bytes += rowBytes;
  }
  yield slice;
}

/** Removes the positions in a batch from a field or a message, as in `input.a` for `inputs[3].a`. */
const inTemplateTerms = (text: string): string =>
  text.replaceAll(ITEM_FIELD, (_, list) => TEMPLATE_FIELDS[list] ?? list);

/** Returns the failure of each item that an error lists, by position. */
function failuresOf({ details }: ZkraftError): Map<number, JobResult> {
  const failures = new Map<number, JobResult>();
  // The failures of a million rows can be in memory together, so rows with one reason share one object.
  const byMessage = new Map<string, JobResult>();
  for (const [i, { position, code }] of (details.rejected_items ?? []).entries()) {
    const error = inTemplateTerms(details.item_errors?.[i] ?? code);
    const failure = byMessage.get(error) ?? { code, error };
    byMessage.set(error, failure);
    failures.set(position, failure);
  }
  return failures;
}

/** Sends the batches of a pass to the gateway, without the rows that it rejects. */
class BatchSubmitter<Item> {
  /** Whether an earlier run may have submitted the next batch. That is ruled out once the gateway has created one. */
  isRepeating: boolean;
  readonly #pipeline: Pipeline<Item>;
  readonly #pass: JobPass;
  /** Submissions do not use the caller's signal: an aborted job needs their responses to cancel the batches. */
  readonly #stop = new AbortController();
  readonly #call = { signal: this.#stop.signal, retriesMax: Number.POSITIVE_INFINITY };

  constructor(pipeline: Pipeline<Item>, pass: JobPass) {
    this.#pipeline = pipeline;
    this.#pass = pass;
    this.isRepeating = circuitOf(pipeline.job) !== undefined;
  }

  /**
   * One row that cannot be proved, such as an absent leaf, makes the gateway reject the whole batch. Its error lists all
   * such rows, so the second request succeeds. A resumed job repeats the same steps, unless a tree version has expired.
   */
  async submit({ offset, items }: RowSlice<Item>): Promise<Batch> {
    const { job } = this.#pipeline;
    const pass = this.#pass;
    const { isRepeating } = this;
    // Adding a corrected row to its batch would make that a new batch, and the other rows would be proved again.
    const mayBeCorrected = (place: number) => job.corrections > 0 && isRepeating && pass.wasRejected(offset + place);
    const rejections = items.map((_, place) => (mayBeCorrected(place) ? POSTPONED : undefined));
    let error: ZkraftError | undefined;
    let suffix = '';
    for (;;) {
      if (this.#pipeline.signal?.aborted) return await this.#findEarlier(offset, items.length);
      const places = [...items.keys()].filter((place) => rejections[place] === undefined);
      if (places.length === 0) return { offset, taskId: undefined, kept: 0, rejections, error };
      const idempotencyKey = this.#keyOf(offset, places.length, suffix);
      const remaining = places.map((place) => items[place] as Item);
      try {
        const { task_id: taskId, created } = await this.#sendPinned(remaining, idempotencyKey);
        const kept = isRepeating && !created ? await this.#keptOf(taskId, suffix ? 0 : pass.provedFrom(offset)) : 0;
        return { offset, taskId, kept, rejections, error };
      } catch (thrown) {
        const rejection = ZkraftError.from(thrown);
        const holdsOldValues = rejection.code === 'idempotency_conflict' && job.corrections > 0 && suffix === '';
        if (holdsOldValues) {
          // The batch that replaces it needs only the rows whose results are not written.
          suffix = `-corrected-${job.corrections}`;
          rejections.fill(POSTPONED, 0, Math.max(0, pass.done - offset));
          continue;
        }
        const failures = failuresOf(rejection);
        const rejected = new Map<number, JobResult>();
        for (const [position, place] of places.entries()) {
          const failure = failures.get(position);
          rejections[place] = failure;
          if (failure !== undefined) rejected.set(offset + place, failure);
        }
        if (rejected.size === 0) throw thrown;
        const { code, message, field } = rejection;
        const first = new ZkraftError(code, inTemplateTerms(message), { field: field && inTemplateTerms(field) });
        if (this.#hasLostTree(first)) throw first;
        error ??= first;
        await pass.reject(rejected);
      }
    }
  }

  #keyOf(offset: number, rows: number, suffix: string): string {
    const { job, request } = this.#pipeline;
    // A batch cannot change its pool, so a run with another pool needs new batches for the remaining rows.
    const pool = request.pool === undefined ? '' : `-${sha256Hex(request.pool).slice(0, 8)}`;
    return `${job.pins.job_id}-${this.#pass.name}-${offset}-${rows}${suffix}${pool}`;
  }

  /** Finds the batch that an earlier run submitted for a slice, so that an aborted job can cancel it without sending any row. */
  async #findEarlier(offset: number, size: number): Promise<Batch> {
    const { client, job } = this.#pipeline;
    const none = { offset, taskId: undefined, kept: 0, rejections: [], error: undefined };
    const accepted = Array.from({ length: size }, (_, place) => offset + place).filter(
      (row) => !this.#pass.wasRejected(row),
    );
    if (!this.isRepeating || accepted.length === 0) return none;
    const unwritten = accepted.filter((row) => row >= this.#pass.done);
    const keys = new Set([
      ...(job.corrections > 0 ? [this.#keyOf(offset, unwritten.length, `-corrected-${job.corrections}`)] : []),
      this.#keyOf(offset, accepted.length, ''),
      this.#keyOf(offset, size, ''),
    ]);
    for (const key of keys) {
      try {
        return { ...none, taskId: (await client.getTaskByKey<BatchTask>(key, this.#call)).task_id };
      } catch (thrown) {
        if (ZkraftError.from(thrown).code !== 'task_not_found') throw thrown;
      }
    }
    this.isRepeating = false;
    return none;
  }

  /** Returns the number of proofs of an existing batch, less the `written` ones. */
  async #keptOf(taskId: string, written: number): Promise<number> {
    if (this.#pipeline.signal?.aborted) return 0;
    const { counts } = await this.#pipeline.client.getTask<BatchTask>(taskId, this.#call);
    return Math.max(0, counts.completed - written);
  }

  async cancel({ taskId }: Batch): Promise<void> {
    if (taskId !== undefined) await this.#pipeline.client.cancelTask(taskId, { signal: this.#stop.signal });
  }

  /** Aborts the requests in progress. */
  stop(): void {
    this.#stop.abort();
  }

  /** Whether an item's error means that a tree of the job, or a version that all rows share, does not exist. */
  #hasLostTree({ code, field = '' }: ZkraftError): boolean {
    if (code === 'tree_version_not_found') return !this.#pipeline.rowVersionFields.includes(field);
    return code === 'tree_not_found';
  }

  /** Submits a batch for the job's circuit version. The first batch determines that version. */
  async #sendPinned(items: Item[], idempotencyKey: string): Promise<SubmittedTask> {
    const { client, job, request } = this.#pipeline;
    const submitted = await this.#send(items, idempotencyKey);
    const { task_id: taskId, created } = submitted;
    if (created) this.isRepeating = false;
    const pinned = circuitOf(job);
    if (pinned && idempotencyKey !== job.pins.unversioned_batch) return submitted;
    const { circuit_id, circuit_version } = await client.getTask<TaskOrBatch>(taskId, this.#call);
    if (pinned === undefined) {
      const described = await client.getCircuit(circuit_id, circuit_version, this.#call);
      const circuit = pickCircuit({ ...described, circuit_id, circuit_version });
      await saveKey(client, job, circuit, this.#call);
      const unversioned = request.circuit_version !== circuit_version && {
        unversioned_batch: idempotencyKey,
        ...(request.circuit_version && { version_prefix: request.circuit_version }),
      };
      await job.pin({ ...circuit, ...unversioned });
    } else if (circuit_version !== pinned.circuit_version) {
      // The network no longer had the first batch, and created it again with a later default version.
      await client.cancelTask(taskId, this.#call).catch(() => {});
      return await this.#sendPinned(items, `${idempotencyKey}-pinned`);
    }
    return submitted;
  }

  #send(items: Item[], idempotencyKey: string): Promise<SubmittedTask> {
    const { job, request, signal, submit } = this.#pipeline;
    if (signal?.aborted) throw cancelled(signal);
    // A repeated submission must equal the original request. If the job's first batch was submitted without a
    // circuit version, or with a prefix of one, submit that batch in the same way again.
    const wasUnversioned = idempotencyKey === job.pins.unversioned_batch;
    const circuitVersion = circuitOf(job)?.circuit_version ?? request.circuit_version;
    const shared = {
      priority: request.priority,
      pool: request.pool,
      expires_at: request.expires_at,
      expires_in: request.expires_in,
      metadata: request.metadata,
      circuit_version: wasUnversioned ? job.pins.version_prefix?.toString() : circuitVersion,
      // Without `fresh`, two jobs could share a batch, and one job could then cancel the other's rows.
      fresh: true as const,
    };
    return submit(items, shared, { ...this.#call, idempotencyKey });
  }
}

/** The batches of a pass that are submitted ahead of their results. */
class BatchWindow<Item> {
  readonly #pipeline: Pipeline<Item>;
  readonly #pass: JobPass;
  readonly #submitter: BatchSubmitter<Item>;
  readonly #slices: AsyncGenerator<RowSlice<Item>, void>;
  /** Oldest first. A place after the last batch of the pass resolves to undefined. */
  readonly #batches: Promise<Batch | undefined>[] = [];
  #lastTurn: Promise<unknown> = Promise.resolve();
  /** The times at which the recent batches ended. */
  #endsMs: number[] = [];
  #reported = 0;
  /** Number of proofs from earlier runs, including those of the batch that is being collected. */
  #kept = 0;
  #failed = 0;

  constructor(pipeline: Pipeline<Item>, pass: JobPass) {
    this.#pipeline = pipeline;
    this.#pass = pass;
    this.#submitter = new BatchSubmitter(pipeline, pass);
    this.#slices = slicesOf(pipeline, pass);
  }

  /**
   * A rejected row may mean a removed member or a wrong template, and its error cannot tell which. The job therefore
   * writes nothing until the gateway has accepted some row. If it accepts none, a corrected job can use the directory.
   */
  async run(): Promise<void> {
    const { job, warn } = this.#pipeline;
    const unwritten: Batch[] = [];
    for (let batch = await this.#oldest(); batch !== undefined; batch = await this.#oldest()) {
      unwritten.push(batch);
      const hasAcceptedRow = circuitOf(job) !== undefined;
      const size = batch.rejections.length;
      if (hasAcceptedRow) {
        for (const next of unwritten.splice(0)) await this.#collect(next);
      } else if (batch.offset === 0 && size < this.#pass.rows.length) {
        const advice = `The job continues with the other rows. If you did not expect this, ${TEMPLATE_ADVICE}`;
        warn(`the gateway rejected all of the first ${size} rows: ${batch.error?.message}. ${advice}`);
      }
      this.#batches.shift();
    }
    const error = unwritten[0]?.error;
    if (error === undefined) return;
    const message = `the gateway rejected every row: ${error.message} (the job proved nothing; ${TEMPLATE_ADVICE})`;
    throw new ZkraftError(error.code, message, { field: error.field });
  }

  /** Stops the submissions. If the job was aborted, first cancels the batches of the window. */
  async close(): Promise<void> {
    const { signal, batchesMax } = this.#pipeline;
    const submitter = this.#submitter;
    if (signal?.aborted) {
      // A killed run may have had a wider window.
      while (submitter.isRepeating && this.#batches.length < batchesMax) this.#extend();
      const timer = setTimeout(() => submitter.stop(), CANCEL_MS);
      await Promise.allSettled(this.#batches.map((place) => place.then((batch) => batch && submitter.cancel(batch))));
      clearTimeout(timer);
    }
    submitter.stop();
    await this.#slices.return();
  }

  /** Fills the window, and waits until its oldest batch has been submitted. */
  async #oldest(): Promise<Batch | undefined> {
    const { signal, batchesMax } = this.#pipeline;
    while (this.#batches.length < Math.min(batchesMax, BATCHES_MIN + this.#endsMs.length)) this.#extend();
    const oldest = this.#batches[0] as Promise<Batch | undefined>;
    return await untilAborted(oldest, signal, () => cancelled(signal as AbortSignal));
  }

  /**
   * Adds a place to the window. Its rows are read only in its turn, so the window holds few rows in memory. Turns are
   * taken in order, so fewer than `SUBMISSIONS_MAX` batches can overtake one that waits for a quota or has been refused.
   */
  #extend(): void {
    const previous = this.#batches.at(-1);
    const earlier = this.#batches.at(-SUBMISSIONS_MAX);
    const turn = this.#lastTurn.then(async () => {
      // Until a batch has determined the circuit version, submit one at a time.
      await (circuitOf(this.#pipeline.job) === undefined ? previous : earlier);
      return await this.#slices.next();
    });
    this.#lastTurn = turn;
    const batch = turn.then(({ done, value }) => (done ? undefined : this.#submitter.submit(value)));
    batch.catch(() => {});
    this.#batches.push(batch);
  }

  /** Writes those results of a batch that no earlier run has written. */
  async #collect({ offset, taskId, kept, rejections }: Batch): Promise<void> {
    const { job, batchesMax } = this.#pipeline;
    const written = Math.max(0, this.#pass.done - offset);
    const received = rejections.slice(0, written).filter((rejection) => rejection === undefined).length;
    const results = taskId === undefined ? undefined : this.#resultsOf(taskId, received, this.#pass.provedFrom(offset));
    const keptUntil = job.proved + kept;
    this.#kept = keptUntil - job.provedNow;
    try {
      for (const rejection of rejections.slice(written)) {
        const result = rejection ?? (await results?.next())?.value;
        const missing = { code: 'task_not_found', error: `batch ${taskId} has no result for this row` };
        this.#pass.append(result ?? missing, job.proved < keptUntil);
        const isPostponed = result?.code === CANCELLED && this.#pass.retriesCancelled;
        if (result?.proof === undefined && !isPostponed) this.#failed += 1;
        this.#report(job.proved);
      }
    } finally {
      await results?.return(undefined);
    }
    if (taskId === undefined) return;
    const nowMs = performance.now();
    this.#endsMs = [...this.#endsMs.slice(-batchesMax).filter((endMs) => nowMs - endMs < RECENT_MS), nowMs];
  }

  /** Yields the results of a batch from position `first`. The earlier positions have at most `written` proofs. */
  async *#resultsOf(taskId: string, first: number, written: number): AsyncGenerator<JobResult, undefined> {
    const { client, job, signal, report } = this.#pipeline;
    const provedBefore = job.proved - Math.min(first, written);
    // The gateway chooses the order of a batch's proofs, so the first row's result can be the last to arrive.
    const onUpdate: ResultsOptions['onUpdate'] = ({ counts, waiting_reason }) =>
      this.#report(provedBefore + counts.completed, waiting_reason);
    let next = first;
    const after = first === 0 ? {} : { after: first - 1 };
    const options = { signal, timeoutMs: Number.POSITIVE_INFINITY, ...after, ...(report && { onUpdate }) };
    for await (const result of client.batchResults(taskId, options)) {
      if (result.position !== next) return;
      next += 1;
      const { task_id: taskId, proof, public_signals: publicSignals, named_public_signals, error } = result;
      const code = result.status === 'cancelled' ? CANCELLED : result.code;
      yield { taskId, proof, publicSignals, named_public_signals, code, error } as JobResult;
    }
  }

  #report(proved: number, waitingReason?: string): void {
    this.#reported = Math.max(this.#reported, proved);
    const kept = Math.min(this.#kept, this.#reported);
    this.#pipeline.report?.({ proved: this.#reported, kept, failed: this.#failed }, waitingReason);
  }
}
