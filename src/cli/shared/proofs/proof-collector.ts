/**
 * Waits for submitted tasks, then verifies and saves their proofs. Each proof is verified locally with the key of its
 * task's circuit version.
 */
import { join, resolve } from 'node:path';
import type {
  Batch,
  BatchResult,
  ExpectedSignals,
  FinishedTask,
  SubmitOptions,
  SubmittedTask,
  Task,
  TaskOrBatch,
  VerificationKey,
} from '../../../client/index.ts';
import {
  addsNothing,
  checkOutputs,
  hasJson,
  plural,
  startsLike,
  writeOutputs,
  ZkraftError,
} from '../../../common/index.ts';
import type { ProofVerifier } from '../../../prover/verifier/node.ts';
import { usageError } from '../../framework/options.ts';
import { jsonText, makeOutDirectory } from '../../framework/outputs.ts';
import type { GatewayContext } from '../network/gateway-calls.ts';
import { PROOF_INFO } from './saved-proofs.ts';

/** Time without a result after which the collector reports why a task waits. Shorter waits are ordinary. */
const WAITING_CHECK_MS = 5_000;
/** Time after which a progress bar should appear. */
const BAR_DELAY_MS = 1_000;
const SIGNALS_SHOWN_MAX = 16;
const IDS_SHOWN_MAX = 5;

/** The file of `trees prove`, for a local tree or a stored one. */
export const CHAIN_OUTPUT = { isEarlier: startsLike(/^\{(?=.*"position":0\b).*"link":\{/) };

export interface CollectOptions {
  readonly wait: boolean;
  readonly timeoutMs: number;
  readonly out: string | undefined;
}

/** The leaf index, the root and the expected public signals of one requested proof, if the caller knows them. */
export interface RequestedProof {
  readonly leafIndex?: number | undefined;
  readonly root?: bigint | undefined;
  readonly expected?: ExpectedSignals | undefined;
}

export class ProofCollector {
  readonly #context: GatewayContext;
  readonly #options: CollectOptions;
  /** Verification keys by circuit version. The tasks of one command can use different versions after a key rotation. */
  readonly #keys = new Map<string, Promise<VerificationKey>>();
  #verifier: Promise<ProofVerifier> | undefined;
  #waitingReason: string | undefined;
  /** The tasks and batches that this command has submitted, and that are not known to have finished. */
  readonly #unfinished = new Set<string>();

  constructor(context: GatewayContext, options: CollectOptions) {
    if (!options.wait && options.out !== undefined) {
      throw usageError('--no-wait exits before there is a proof to write to --out, so omit one of them', 'out');
    }
    this.#context = context;
    this.#options = options;
  }

  /** Records that a task or batch has been submitted, and returns it. */
  track<Submitted extends { readonly task_id: string }>(task: Submitted): Submitted {
    this.#unfinished.add(task.task_id);
    return task;
  }

  /**
   * Runs `work`, which submits and collects. If it is interrupted or times out, the error says which tasks continue.
   * `resume` returns the advice on how to wait again for the task with the given ID.
   */
  async run(work: () => Promise<number>, resume: (taskId: string) => string): Promise<number> {
    try {
      return await work();
    } catch (cause) {
      const { code } = ZkraftError.from(cause);
      const [first, ...others] = this.#unfinished;
      const isInterrupted = this.#context.signal.aborted && code === 'cancelled';
      if (!isInterrupted && (code !== 'request_timeout' || first === undefined)) throw cause;
      if (first === undefined) {
        const remedy = 'zkraft tasks ls shows whether a task was created';
        throw new ZkraftError(code, 'interrupted before the gateway confirmed a task', { cause, remedy });
      }
      const ids = [first, ...others].slice(0, IDS_SHOWN_MAX).join(', ');
      const more =
        others.length < IDS_SHOWN_MAX ? '' : ` and ${others.length + 1 - IDS_SHOWN_MAX} more (zkraft tasks ls)`;
      const tasks = others.length === 0 ? `task ${ids} continues` : `tasks ${ids}${more} continue`;
      const id = others.length === 0 ? first : 'ID';
      const remedy = `to collect the proofs, ${resume(id)}; to cancel, run zkraft tasks cancel ${id}`;
      throw new ZkraftError(code, `${isInterrupted ? 'interrupted' : 'timed out'}, but ${tasks}`, { cause, remedy });
    }
  }

  /** Submits a single task, and collects it like `collectTasks`. A fast proof arrives with the response to the submission. */
  async collectTask(
    submit: (options: SubmitOptions) => Promise<SubmittedTask>,
    requested: RequestedProof,
  ): Promise<number> {
    const { wait, timeoutMs } = this.#options;
    const silenceMs = this.#context.terminal.hasBars ? BAR_DELAY_MS : WAITING_CHECK_MS;
    const waitMs = wait ? Math.min(silenceMs, timeoutMs / 2) : 0;
    const startMs = performance.now();
    const submitted = await submit({ waitMs, recoveryMs: timeoutMs });
    return await this.collectTasks([submitted], [requested], Math.min(waitMs, performance.now() - startMs));
  }

  /** Collects one proof for each task, prints the result and returns the exit code. `waitedMs` counts towards the timeout. */
  async collectTasks(
    submitted: readonly SubmittedTask[],
    requested: readonly RequestedProof[],
    waitedMs = 0,
  ): Promise<number> {
    const { client, terminal } = this.#context;
    const { wait, timeoutMs, out } = this.#options;
    if (!wait) {
      const tasks = submitted.map((s, i) => ({
        leaf_index: requested[i]?.leafIndex,
        task_id: s.task_id,
        status: s.status,
        created: s.created,
      }));
      const lines = submitted.map((task, i) => statusLine(task, requested, i));
      terminal.result({ success: true, tasks }, [...lines, ...reuseLines(submitted)]);
      return 0;
    }
    const progress = terminal.progress('Proving');
    let done = 0;
    progress.count(done, submitted.length, 'proofs');
    for (const task of submitted) this.track(task);
    const timer = setInterval(this.#checkWaiting, WAITING_CHECK_MS);
    if (waitedMs >= WAITING_CHECK_MS && submitted[0]?.finished === undefined) this.#checkWaiting();
    const tasks = await Promise.all(
      submitted.map(async ({ task_id: taskId, finished }, i) => {
        const task =
          (finished as FinishedTask | undefined) ??
          (await client.waitForTask(taskId, { timeoutMs: timeoutMs - waitedMs }));
        this.#unfinished.delete(taskId);
        timer.refresh();
        if (task.status === 'completed') {
          const key = await this.#keyOf(task);
          await this.#verify(key, task, requested[i]);
          const info = { circuit_id: task.circuit_id };
          await this.#save(taskId, { verification_key: key, ...proofFiles(task, info) });
        }
        done += 1;
        progress.count(done, submitted.length, 'proofs');
        return task;
      }),
    ).finally(() => clearInterval(timer));
    const completed = tasks.filter((task) => task.status === 'completed').length;
    const success = completed === tasks.length;
    const dir = tasks.length === 1 ? (tasks[0] as Task).task_id : '';
    const written = out === undefined || completed === 0 ? '' : ` Written to ${resolve(out, dir)}.`;
    const results = tasks.map((task, i) => ({
      leaf_index: requested[i]?.leafIndex,
      created: submitted[i]?.created,
      ...task,
    }));
    const proved = tasks.find((task) => task.status === 'completed');
    terminal.result({ success, tasks: results }, [
      ...tasks.flatMap((task, i) => [statusLine(task, requested, i), ...signalLines(task)]),
      `${completed} of ${tasks.length} proved and verified.${written}`,
      ...reuseLines(submitted),
      ...this.#unsavedLines(proved),
    ]);
    return success ? 0 : 1;
  }

  /** Collects the proofs of a batch as they arrive, prints the result and returns the exit code. */
  async collectBatch(submitted: SubmittedTask, requested: readonly RequestedProof[]): Promise<number> {
    const { client, terminal } = this.#context;
    const { wait, out } = this.#options;
    const { task_id: taskId, status, tree_id: treeId, version } = this.track(submitted);
    const size = requested.length;
    const identity = { task_id: taskId, tree_id: treeId, version, size, created: submitted.created };
    if (!wait) {
      terminal.result({ success: true, ...identity, status }, [
        `${plural(size, 'item')}  ${taskId}  ${status}`,
        ...reuseLines([submitted]),
      ]);
      return 0;
    }
    const batch = await client.getTask<Batch>(taskId);
    const key = await this.#keyOf(batch);
    await this.#save(taskId, { verification_key: key });
    const results = await this.#readBatch(taskId, size, async (result) => {
      if (result.status !== 'completed') return;
      await this.#verify(key, result, requested[result.position]);
      const info = { circuit_id: batch.circuit_id, batch_size: size };
      await this.#save(join(taskId, String(result.position)), proofFiles(result, info));
    });
    const unproved = results.filter((result) => result.status !== 'completed');
    const completed = results.length - unproved.length;
    const dir = out === undefined ? undefined : resolve(out, taskId);
    const written = dir ? ` Written to ${dir}, in directories numbered by position in the request.` : '';
    terminal.result(
      {
        success: completed === size,
        ...identity,
        circuit_id: batch.circuit_id,
        circuit_version: batch.circuit_version,
        results: results.map((result) => ({ ...result, leaf_index: requested[result.position]?.leafIndex })),
      },
      [
        ...unproved.map((result) => statusLine(result, requested, result.position)),
        `${completed} of ${size} proved and verified, as task ${taskId}.${written}`,
        ...reuseLines([submitted]),
        ...this.#unsavedLines(results.find((result) => result.status === 'completed')),
      ],
    );
    return completed === size ? 0 : 1;
  }

  /**
   * Collects the links of a transition chain, prints the result and returns the exit code. With `retries`, first
   * resubmits the links that have no proof. `--out` is written only if the chain is complete.
   */
  async collectChain(chain: Batch, { retries }: { readonly retries: boolean }): Promise<number> {
    const { client, terminal } = this.#context;
    const { task_id: taskId, tree_id: treeId, from_version: fromVersion, version, counts, size } = this.track(chain);
    const identity = { task_id: taskId, tree_id: treeId, from_version: fromVersion, version, size };
    if (retries && counts.failed + counts.cancelled > 0) {
      await this.#readBatch(taskId, size, async (result) => {
        if (result.status !== 'completed') await client.resubmitTask(result.task_id);
      });
    }
    if (!this.#options.wait) {
      const { status } = await client.getTask<Batch>(taskId);
      terminal.result({ success: true, ...identity, status }, [`${plural(size, 'link')}  ${taskId}  ${status}`]);
      return 0;
    }
    const { linkPublicSignals } = await import('../../../prover/verifier/node.ts');
    const results = await this.#readBatch(taskId, size, async (result) => {
      const { status, link } = result;
      if (status !== 'completed' || link === undefined) return;
      const key = await this.#keyOf(result);
      await this.#verify(key, result, { expected: linkPublicSignals(link) });
    });
    const unproved = results.filter((result) => result.status !== 'completed');
    const proved = `${size - unproved.length} of ${plural(size, 'link')}`;
    const lines = [
      ...unproved.map((result) => outcomeLine(`link ${result.position}`, result)),
      `${proved} from version ${fromVersion} to ${version} proved and verified, as task ${taskId}.`,
    ];
    if (unproved.length > 0) lines.push(`To retry the other links, run zkraft trees prove ${treeId} --task ${taskId}`);
    else if (this.#options.out !== undefined) {
      const content = results.map((link) => `${JSON.stringify(link)}\n`);
      await writeOutputs({ path: this.#options.out, ...CHAIN_OUTPUT, content });
      lines.push(`Written to ${resolve(this.#options.out)}.`);
    }
    terminal.result({ success: unproved.length === 0, ...identity, results }, lines);
    return unproved.length === 0 ? 0 : 1;
  }

  /** Says how to get the proofs if `--out` is not set. `proved` is one of the tasks that have a proof. */
  #unsavedLines(proved: Outcome | undefined): string[] {
    if (proved === undefined || this.#options.out !== undefined) return [];
    return [`To save proofs, add --out DIR. To print one, run zkraft tasks show ${proved.task_id} --json`];
  }

  /** Passes each result of a batch to `onResult`, shows the progress and returns all results. */
  async #readBatch(taskId: string, size: number, onResult: (result: BatchResult) => Promise<void>) {
    const { client, terminal } = this.#context;
    const progress = terminal.progress('Proving');
    progress.count(0, size, 'proofs');
    let hasFinished = false;
    const onUpdate = (batch: Batch): void => {
      hasFinished = batch.completed_at !== undefined;
      if (hasFinished) return;
      const { completed, failed, cancelled } = batch.counts;
      progress.count(completed, size - failed - cancelled, 'proofs', batch.proofs_per_second ?? 0);
      this.#noteWaiting(batch);
    };
    const results: BatchResult[] = [];
    try {
      for await (const result of client.batchResults(taskId, {
        timeoutMs: this.#options.timeoutMs,
        onUpdate,
      })) {
        results.push(result);
        await onResult(result);
        // Most results of an unsorted batch arrive at its end, and verifying them takes a while.
        if (hasFinished) progress.count(results.length, size, 'results checked');
      }
    } finally {
      progress.stop();
    }
    return results;
  }

  /** Reports why the first unfinished task waits. */
  readonly #checkWaiting = (): void => {
    const [taskId] = this.#unfinished;
    if (taskId === undefined) return;
    this.#context.client.getTask<TaskOrBatch>(taskId, { retriesMax: 0 }).then(this.#noteWaiting, () => {});
  };

  readonly #noteWaiting = ({ waiting_reason: waitingReason }: TaskOrBatch): void => {
    if (waitingReason === this.#waitingReason) return;
    this.#waitingReason = waitingReason;
    if (waitingReason !== undefined) this.#context.terminal.note(`Waiting: ${waitingReason}`);
  };

  #keyOf({ circuit_id: id, circuit_version: version }: TaskOrBatch | BatchResult): Promise<VerificationKey> {
    const { client } = this.#context;
    const key = this.#keys.get(version) ?? client.verificationKey(id, version);
    this.#keys.set(version, key);
    return key;
  }

  /** Throws `proof_invalid` unless the proof verifies and has the expected public signals. */
  async #verify(
    key: VerificationKey,
    result: Task | BatchResult,
    { root, expected }: RequestedProof = {},
  ): Promise<void> {
    const { task_id: taskId, proof, public_signals: publicSignals = [] } = result;
    const invalid = (reason: string) =>
      new ZkraftError('proof_invalid', `the proof of task ${taskId} ${reason}`, {
        remedy: "report this to the network's operator",
      });
    this.#verifier ??= import('../../../prover/verifier/node.ts').then(({ createVerifier }) => createVerifier());
    if (proof === undefined || !(await (await this.#verifier).verify(key, proof, publicSignals))) {
      throw invalid("does not verify with the key of the task's circuit version");
    }
    if (root !== undefined && String(root) !== publicSignals[0]) throw invalid('is not for the requested root');
    // Only the gateway knows the value of a reference, and how many positions a reference to an array takes.
    if (expected?.length !== publicSignals.length) return;
    for (const [position, value] of expected.entries()) {
      if (typeof value === 'object' || BigInt(value).toString() === publicSignals[position]) continue;
      throw invalid(`does not have the expected public signal at position ${position}`);
    }
  }

  /** Writes each entry of `files` to `<out>/<subdirectory>/<name>.json`. Does nothing if `--out` is not set. */
  async #save(subdirectory: string, files: Readonly<Record<string, unknown>>): Promise<void> {
    if (this.#options.out === undefined) return;
    const dir = join(this.#options.out, subdirectory);
    const outputs = Object.entries(files).map(([name, value]) => ({
      name: `${name}.json`,
      isEarlier: hasJson((saved) => addsNothing(saved, value as object)),
      content: jsonText(value),
    }));
    await checkOutputs(dir, Object.fromEntries(outputs.map(({ name, isEarlier }) => [name, isEarlier])));
    await makeOutDirectory(dir);
    // A task has only one proof, so its files need not be replaced together.
    for (const { name, ...output } of outputs) await writeOutputs({ path: join(dir, name), ...output });
  }
}

const proofFiles = (result: Task | BatchResult, info: object) => ({
  [PROOF_INFO]: { ...info, named_public_signals: result.named_public_signals },
  proof: result.proof,
  public: result.public_signals,
});

type Outcome = Pick<Task, 'task_id' | 'status' | 'error' | 'code' | 'fault' | 'leaf_index'>;

function reuseLines(submitted: readonly SubmittedTask[]): string[] {
  const reused = submitted.filter(({ created }) => !created).length;
  if (reused === 0) return [];
  return [`The network reused ${plural(reused, 'identical earlier task')}. To prove again, add --fresh.`];
}

function statusLine(outcome: Outcome, requested: readonly RequestedProof[], position: number): string {
  const leafIndex = requested[position]?.leafIndex ?? outcome.leaf_index;
  return outcomeLine(leafIndex === undefined ? `input ${position}` : `leaf ${leafIndex}`, outcome);
}

/** Lists the public signals of a registered circuit's proof, or of the proof of a key, by name. */
function signalLines({ circuit_type: type, named_public_signals: named = {} }: Task): string[] {
  const lines =
    type === 'custom' || type === 'merkle-sparse'
      ? Object.entries(named).map(([name, value]) => `  ${name} = ${value}`)
      : [];
  if (lines.length <= SIGNALS_SHOWN_MAX) return lines;
  return [...lines.slice(0, SIGNALS_SHOWN_MAX), `  and ${lines.length - SIGNALS_SHOWN_MAX} more, which --json prints`];
}

function outcomeLine(label: string, { task_id: taskId, status, error, code, fault }: Outcome): string {
  const reason = error ? `  ${error}${code ? ` [${code}]` : ''}` : '';
  return `${label}  ${taskId}  ${status}${fault ? ` (${fault} fault)` : ''}${reason}`;
}
