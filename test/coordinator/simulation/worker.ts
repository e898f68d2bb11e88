/**
 * A model of src/worker that calls the production worker service. It registers, sends heartbeats and reports, and obeys
 * deadlines and cancellations. It also records what each slot's time was spent on.
 */
import { EventEmitter } from 'node:events';
import { Metadata } from '@grpc/grpc-js';
import { type ErrorCode, fromHex, sha256Hex, type WorkerLimits } from '../../../src/common/index.ts';
import {
  type CoordinatorServiceServer,
  type Lease,
  type ReceiveTasksResponse,
  type RegisterWorkerResponse,
  type SendHeartbeatResponse,
  type SendReportsResponse,
  type TaskAssignment,
  WORKER_KEY_HEADER,
  WORKER_PROTOCOL,
} from '../../../src/common/rpc/index.ts';
import type { ScheduledVersion } from '../../../src/store/index.ts';
import type { ReportTimes } from '../../../src/worker/link/connection.ts';
import { LIMITS } from '../../../src/worker/options.ts';
import { NOTICE_DELAY_MS } from '../../../src/worker/tasks/task-runner.ts';
import type { Timer, VirtualClock } from './clock.ts';
import type { SimulatedStore, SimulatedTask } from './store.ts';

/** A worker reports an error code at once, crashes and restarts, or keeps the leases with or without a start report. */
export type Misbehaviour = ErrorCode | 'crash' | 'stall' | 'stall_unstarted';

export interface WorkerSpec {
  readonly slots?: number;
  /** Factor by which the worker is slower than a circuit's cost says. */
  readonly slowdown?: number;
  readonly memoryBytes?: number;
  /** Most tasks in one assignment. */
  readonly chunkMax?: number;
  readonly backend?: 'wasm' | 'command';
  readonly invitation?: string;
  /** The limits of the invitation. */
  readonly limits?: WorkerLimits;
  readonly isEphemeral?: true;
  /** Decides what the worker does with an assignment. If this returns undefined, the worker proves the tasks. */
  readonly misbehave?: ((task: SimulatedTask) => Misbehaviour | undefined) | undefined;
}

/** The parts of the simulated network that a worker uses. */
interface Network {
  readonly clock: VirtualClock;
  readonly store: SimulatedStore;
  readonly service: CoordinatorServiceServer;
  spend(use: string, slotMs: number): void;
}

interface Attempt {
  readonly lease: Lease;
  readonly task: SimulatedTask;
  /** Slot time that the attempt has used while tasks were waiting. */
  slotMs: number;
  outcome?: ErrorCode | 'proof';
}

/** An assignment in progress. It proves its tasks one after another. */
interface Run {
  readonly assignment: TaskAssignment;
  readonly circuit: ScheduledVersion;
  readonly attempts: Attempt[];
  stage: 'loading' | 'witness' | 'proving';
  /** Time that the stage still needs if it has a whole slot. */
  leftMs: number;
  deadline?: Timer;
  witnessDeadline?: Timer | undefined;
}

interface Session {
  readonly sessionId: bigint;
  readonly tasks: EventEmitter;
  readonly reports: EventEmitter;
  readonly heartbeats: Timer;
  /** The attempts whose reports await a response, by the number of the report. */
  readonly unanswered: Map<number, Attempt>;
}

const NETWORK_MS = 1;
const RECONNECT_MS = 250;
const RESTART_MS = 3_000;
const PROOF = { proof: new Uint8Array(1), publicSignals: [], backend: 'wasm' };

const keyOf = ({ taskId, epoch }: Lease): string => `${epoch} ${taskId}`;

export class SimulatedWorker {
  readonly id: string;
  readonly slots: number;
  slowdown: number;
  misbehave: WorkerSpec['misbehave'];
  state: 'down' | 'up' | 'stopping' = 'down';
  proofs = 0;
  /** What the next registration says about the previous process. */
  previousProcessDied: boolean | undefined;
  readonly assignments: { readonly atMs: number; readonly owner: string; readonly tasks: number }[] = [];
  readonly #network: Network;
  readonly #memoryBytes: number;
  readonly #chunkMax: number;
  readonly #backend: string;
  readonly #metadata = new Metadata();
  readonly #runs = new Set<Run>();
  /** The attempts that are in progress, or whose outcome the leader has not acknowledged. */
  readonly #held = new Map<string, Attempt>();
  readonly #loaded = new Map<string, Uint8Array>();
  #session: Session | undefined;
  #connecting: Timer | undefined;
  #stageEnd: Timer | undefined;
  #drain: Timer | undefined;
  #starts = 0n;
  #reports = 0;
  #updatedMs = 0;
  #backlogMs = 0;

  constructor(network: Network, id: string, spec: WorkerSpec) {
    const { slots = 1, slowdown = 1, memoryBytes = 2 ** 40, backend = 'wasm', misbehave } = spec;
    this.#network = network;
    this.id = id;
    this.slots = slots;
    this.slowdown = slowdown;
    this.misbehave = misbehave;
    this.#memoryBytes = memoryBytes;
    this.#chunkMax = spec.chunkMax ?? LIMITS.chunkMax;
    this.#backend = backend;
    this.#metadata.set(WORKER_KEY_HEADER, sha256Hex(id));
  }

  start(): void {
    this.update();
    this.state = 'up';
    this.#starts += 1n;
    this.reconnect();
  }

  /** Stops as on SIGTERM: hands back the assignments that have not started, and the others after `drainMs`. */
  stop(drainMs: number): void {
    this.update(() => {
      this.state = 'stopping';
      this.previousProcessDied = false;
      this.#heartbeat();
      for (const run of this.#runs) if (run.stage === 'loading') this.#abort(run, 'shutting_down');
      this.#drain = this.#after(drainMs, () => {
        for (const run of this.#runs) this.#abort(run, 'shutting_down');
      });
    });
  }

  crash(): void {
    this.previousProcessDied = this.state === 'up';
    this.update(() => {
      for (const attempt of this.#held.values()) this.#discard(attempt, 'crash');
      this.#exit();
    });
  }

  restart(): void {
    this.crash();
    this.#network.clock.after(RESTART_MS, () => this.start());
  }

  /** Ends every assignment now, with one report for all its proofs. */
  finishChunks(): void {
    for (const { attempts } of [...this.#runs]) this.reportProofs(attempts.map(({ task }) => task));
  }

  /** Ends tasks of one assignment now, with one report of their proofs. */
  reportProofs(tasks: readonly SimulatedTask[], times: ReportTimes = {}): void {
    this.update(() => {
      const attempts = [...this.#held.values()].filter(({ task }) => tasks.includes(task));
      this.#send('completion', { proofs: attempts.map(({ lease }) => ({ lease, ...PROOF })), ...times });
      for (const attempt of attempts) this.#discard(attempt, 'proof');
    });
  }

  /** Ends a task now, with a failure. */
  reportFailure(task: SimulatedTask, code: ErrorCode): void {
    const attempt = [...this.#held.values()].find((held) => held.task === task) as Attempt;
    this.update(() => {
      this.#send('failure', { lease: attempt.lease, code });
      this.#discard(attempt, code);
    });
  }

  /** Closes the connection and registers again after `delayMs`, keeping the leases. */
  reconnect(delayMs = RECONNECT_MS): void {
    this.#disconnect();
    const connecting = this.#network.clock.after(delayMs, () => {
      const request = {
        host: '',
        lostTerm: 0n,
        processNonce: this.#starts,
        previousProcessDied: this.previousProcessDied,
        workerId: this.id,
        slots: this.slots,
        memoryBytes: BigInt(this.#memoryBytes),
        chunkMax: this.#chunkMax,
        protocol: WORKER_PROTOCOL,
        softwareVersion: '1.0.0',
        backends: [{ name: this.#backend }],
        taskKinds: ['merkle', 'circuit'],
        cachedCircuits: [...this.#loaded.values()].map((manifestDigest) => ({ manifestDigest })),
        heldLeases: this.#leases(),
      };
      this.#network.service.registerWorker(this.#call(request), (error, response) => {
        if (this.#connecting !== connecting) return;
        if (error) this.reconnect();
        else this.#open(response as RegisterWorkerResponse);
      });
    });
    this.#connecting = connecting;
  }

  /** Accounts for the time since the last call, applies a change, and schedules the end of the next stage. */
  update(change?: () => void): void {
    const { clock, store } = this.#network;
    const backlogMs = store.backlogMs() - this.#backlogMs;
    for (const run of this.#runs) {
      run.leftMs -= (clock.nowMs - this.#updatedMs) * this.#share;
      (run.attempts[0] as Attempt).slotMs += backlogMs * this.#share;
    }
    if (this.state === 'up') this.#network.spend('idle', backlogMs * Math.max(0, this.slots - this.#runs.size));
    this.#backlogMs += backlogMs;
    this.#updatedMs = clock.nowMs;
    change?.();
    if (this.state === 'stopping' && this.#held.size === 0) this.#exit();
    this.#stageEnd?.cancel();
    const leftMs = Math.min(...Array.from(this.#runs, (run) => run.leftMs));
    if (!Number.isFinite(leftMs)) return;
    this.#stageEnd = this.#after(leftMs / this.#share, () => {
      for (const run of this.#runs) if (run.leftMs <= 0) this.#endStage(run);
    });
  }

  /** The part of a slot that each assignment gets. Assignments beyond the slots share the CPU. */
  get #share(): number {
    return Math.min(1, this.slots / this.#runs.size);
  }

  #after(ms: number, change: () => void): Timer {
    return this.#network.clock.after(ms, () => this.update(change));
  }

  #leases(): Lease[] {
    return Array.from(this.#held.values(), ({ lease }) => lease);
  }

  /** Returns the parts of a gRPC call that the service uses. */
  #call(request?: object): never {
    const getAuthContext = () => ({ sslPeerCertificate: { subject: { CN: this.id } } });
    return { request, metadata: this.#metadata, getAuthContext } as never;
  }

  #stream<Message>(request: object, receive: (message: Message) => void): EventEmitter {
    const stream = new EventEmitter();
    const isOpen = () => this.#session?.tasks === stream || this.#session?.reports === stream;
    const write = (message: Message, onWritten: () => void): void => {
      onWritten();
      this.#after(NETWORK_MS, () => isOpen() && receive(message));
    };
    stream.on('error', () => isOpen() && this.reconnect());
    return Object.assign(stream, this.#call(request), { write, end() {}, pause() {}, isPaused: () => false });
  }

  #open({ sessionId, keep, heartbeatIntervalMs }: RegisterWorkerResponse): void {
    const { service, clock } = this.#network;
    if (this.state === 'up') this.previousProcessDied = undefined;
    const tasks = this.#stream({ workerId: this.id, sessionId }, ({ event }: ReceiveTasksResponse) => {
      if (event?.$case === 'assignment') this.#accept(event.value);
      else if (event?.$case === 'cancellation') this.#revoke(event.value.lease as Lease, event.value.reason);
    });
    const reports = this.#stream({}, (response: SendReportsResponse) => this.#onResponse(response));
    const heartbeats = clock.every(Number(heartbeatIntervalMs), () => this.#heartbeat());
    this.#session = { sessionId, tasks, reports, heartbeats, unanswered: new Map() };
    service.sendReports(reports as never);
    service.receiveTasks(tasks as never);
    if (this.state === 'stopping') this.#heartbeat();
    const kept = new Set(keep.map(keyOf));
    this.update(() => {
      for (const [key, attempt] of this.#held) {
        if (attempt.outcome !== undefined) this.#report(attempt);
        else if (!kept.has(key)) this.#discard(attempt, 'dropped');
      }
      for (const run of this.#runs) if (run.stage !== 'loading') this.#notify('start', run);
    });
  }

  #disconnect(): void {
    this.#connecting?.cancel();
    this.#session?.heartbeats.cancel();
    this.#session?.tasks.emit('close');
    this.#connecting = undefined;
    this.#session = undefined;
  }

  #exit(): void {
    this.state = 'down';
    this.#drain?.cancel();
    this.#loaded.clear();
    this.#disconnect();
  }

  #heartbeat(): void {
    const session = this.#session;
    if (session === undefined) return;
    const request = {
      workerId: this.id,
      sessionId: session.sessionId,
      heldLeases: this.#leases(),
      draining: this.state === 'stopping',
      loadedCircuits: [...this.#loaded.values()],
      preparations: [],
      slots: this.slots,
    };
    this.#network.service.sendHeartbeat(this.#call(request), (error, response) => {
      if (this.#session !== session) return;
      if (error) return this.reconnect();
      for (const lease of (response as SendHeartbeatResponse).drop) this.update(() => this.#revoke(lease, 'dropped'));
    });
  }

  #send($case: 'acknowledgement' | 'start' | 'completion' | 'failure', value: object): void {
    this.#reports += 1;
    this.#session?.reports.emit('data', { number: BigInt(this.#reports), report: { $case, value } });
  }

  #report(attempt: Attempt): void {
    const { lease, outcome } = attempt;
    if (outcome === 'proof') this.#send('completion', { proofs: [{ lease, ...PROOF }] });
    else this.#send('failure', { lease, code: outcome });
    this.#session?.unanswered.set(this.#reports, attempt);
  }

  #onResponse(response: SendReportsResponse): void {
    const { number } = response;
    const error = response.error ?? response.rejected[0]?.error;
    const attempt = this.#session?.unanswered.get(Number(number));
    if (attempt === undefined) return;
    this.#session?.unanswered.delete(Number(number));
    if (error && error.code !== 'stale_lease') {
      this.reconnect();
      return;
    }
    if (!error && attempt.outcome === 'proof') this.proofs += 1;
    this.#discard(attempt, error?.code ?? (attempt.outcome as string));
  }

  #accept(assignment: TaskAssignment): void {
    const { clock, store } = this.#network;
    const attempts = assignment.items.map(({ taskId, attempt }) => ({
      lease: { taskId, workerId: this.id, attempt, epoch: assignment.epoch },
      task: store.tasks.get(taskId) as SimulatedTask,
      slotMs: 0,
    }));
    const { lease, task } = attempts[0] as Attempt;
    if (this.#held.has(keyOf(lease))) {
      this.#send('acknowledgement', { lease });
      return;
    }
    const { circuit } = task;
    const run: Run = { assignment, circuit, attempts, stage: 'loading', leftMs: Number.POSITIVE_INFINITY };
    this.#runs.add(run);
    for (const attempt of attempts) {
      this.#held.set(keyOf(attempt.lease), attempt);
      store.delivered(attempt.task);
    }
    this.assignments.push({ atMs: clock.nowMs, owner: task.row.owner, tasks: attempts.length });
    const fault = this.state === 'stopping' ? 'shutting_down' : this.misbehave?.(task);
    clock.after(NOTICE_DELAY_MS, () => run.stage === 'loading' && this.#notify('acknowledgement', run));
    if (fault === 'crash') clock.after(2 * NOTICE_DELAY_MS, () => this.#runs.has(run) && this.restart());
    if (fault === 'stall_unstarted') return;
    if (fault === 'stall' || fault === 'crash') this.#notify('start', run);
    else if (fault !== undefined) this.#abort(run, fault);
    else if (this.#loaded.has(circuit.digest)) this.#startProving(run, NOTICE_DELAY_MS);
    else {
      run.leftMs = circuit.cost.loadMs * this.slowdown;
      run.deadline = this.#after(Number(assignment.preparationMs), () => this.#abort(run, 'preparation_timeout'));
    }
  }

  #notify($case: 'acknowledgement' | 'start', { attempts: [first] }: Run): void {
    if (first !== undefined) this.#send($case, { lease: first.lease });
  }

  #startProving(run: Run, noticeMs: number): void {
    run.deadline?.cancel();
    run.deadline = this.#after(Number(run.assignment.timeoutMs), () => this.#abort(run, 'prover_timeout'));
    this.#network.clock.after(noticeMs, () => this.#notify('start', run));
    this.#startWitness(run);
  }

  #startWitness(run: Run): void {
    const { witnessLimits } = run.assignment;
    run.stage = 'witness';
    run.leftMs = run.circuit.cost.witnessMs * this.slowdown;
    run.witnessDeadline?.cancel();
    run.witnessDeadline =
      witnessLimits &&
      this.#after(Number(witnessLimits.timeoutMs), () => {
        this.#finish(run, 'witness_timeout');
        this.#abort(run, 'task_skipped');
      });
  }

  #endStage(run: Run): void {
    const { digest, cost } = run.circuit;
    if (run.stage === 'loading') {
      this.#loaded.set(digest, fromHex(digest));
      this.#startProving(run, cost.loadMs * this.slowdown < NOTICE_DELAY_MS ? NOTICE_DELAY_MS : 0);
    } else if (run.stage === 'proving') this.#finish(run, 'proof');
    else if (run.attempts[0]?.task.isBad) this.#finish(run, 'unsatisfied_constraint');
    else {
      run.witnessDeadline?.cancel();
      run.stage = 'proving';
      run.leftMs = cost.proveMs * this.slowdown;
    }
  }

  /** Ends and reports the current task of an assignment. */
  #finish(run: Run, outcome: ErrorCode | 'proof'): void {
    const attempt = run.attempts[0] as Attempt;
    attempt.outcome = outcome;
    this.#remove(run, attempt);
    this.#report(attempt);
  }

  #abort(run: Run, code: ErrorCode): void {
    while (run.attempts.length > 0) this.#finish(run, code);
  }

  #revoke(lease: Lease, reason: string): void {
    const attempt = this.#held.get(keyOf(lease));
    if (attempt !== undefined && attempt.outcome === undefined) this.#discard(attempt, reason);
  }

  /** Forgets an attempt, and records its slot time under the way in which it ended. */
  #discard(attempt: Attempt, end: string): void {
    this.#held.delete(keyOf(attempt.lease));
    this.#network.spend(end, attempt.slotMs);
    for (const run of this.#runs) if (run.attempts.includes(attempt)) this.#remove(run, attempt);
  }

  #remove(run: Run, attempt: Attempt): void {
    const position = run.attempts.indexOf(attempt);
    run.attempts.splice(position, 1);
    if (run.attempts.length === 0) {
      this.#runs.delete(run);
      run.deadline?.cancel();
      run.witnessDeadline?.cancel();
    } else if (position === 0 && run.stage !== 'loading') this.#startWitness(run);
  }
}
