/** An in-memory BatchStore that implements the behaviour on which the gateway relies. */
import { randomUUID } from 'node:crypto';
import { toHex } from '../../src/common/index.ts';
import {
  type BatchCancelOutcome,
  type BatchRow,
  type NewBatch,
  type ResultsPage,
  type ResultsQuery,
  TASK_STATUSES,
  type TaskRow,
  type TaskStatus,
} from '../../src/store/index.ts';

const FINAL_STATUSES: readonly string[] = ['completed', 'failed', 'cancelled'];

interface StoredBatch {
  readonly batch: NewBatch;
  readonly createdAt: Date;
  readonly members: TaskRow[];
  cancelRequestedAt: Date | undefined;
}

export class MemoryBatches {
  readonly stored = new Map<string, StoredBatch>();
  readonly #waiting = new Set<() => void>();

  get waiterCount(): number {
    return this.#waiting.size;
  }
  async findSameBatch(batch: NewBatch): Promise<BatchRow | undefined> {
    const content = toHex(batch.contentHash);
    for (const [id, { batch: other }] of this.stored) {
      const row = this.#row(id);
      if (batch.fresh || other.owner !== batch.owner || toHex(other.contentHash) !== content) continue;
      if (row && row.status !== 'failed' && row.status !== 'cancelled') return row;
    }
    return undefined;
  }

  async insertBatch(batch: NewBatch): Promise<{ batch: BatchRow; created: boolean }> {
    const same = await this.findSameBatch(batch);
    if (same !== undefined) return { batch: same, created: false };
    const id = randomUUID();
    const members = batch.items.map((item, position): TaskRow => {
      const { items: _, ...shared } = batch;
      return {
        ...shared,
        id: randomUUID(),
        ...item,
        batchItem: { batchId: id, position },
        status: 'pending',
        attempt: 0,
        workerId: undefined,
        proof: undefined,
        publicSignals: undefined,
        errorCode: undefined,
        errorMessage: undefined,
        createdAt: new Date(),
        startedAt: undefined,
        completedAt: undefined,
        cancelRequestedAt: undefined,
        cancelRequestedBy: undefined,
        resubmittedFrom: undefined,
      };
    });
    this.stored.set(id, { batch, members, createdAt: new Date(), cancelRequestedAt: undefined });
    return { batch: this.#row(id) as BatchRow, created: true };
  }

  /** Finishes a batch item as the coordinator would, and wakes all waiters. */
  end(id: string, position: number, change: Partial<TaskRow>): void {
    const members = this.stored.get(id)?.members;
    const member = members?.[position];
    if (!members || !member) throw new Error(`batch ${id} has no item ${position}`);
    members[position] = { ...member, completedAt: new Date(), attempt: 1, ...change };
    for (const wake of [...this.#waiting]) wake();
  }

  async findBatch(owner: string, id: string): Promise<BatchRow | undefined> {
    const row = this.#row(id);
    return row?.owner === owner ? row : undefined;
  }

  async waitBatch(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<BatchRow | undefined> {
    await this.#until(timeoutMs, () => FINAL_STATUSES.includes(this.#row(id)?.status ?? 'failed'), signal);
    return await this.findBatch(owner, id);
  }

  async batchResults(
    owner: string,
    id: string,
    { after = -1, limit, waitMs }: ResultsQuery,
    signal?: AbortSignal,
  ): Promise<ResultsPage | undefined> {
    const stored = this.stored.get(id);
    if (stored?.batch.owner !== owner) return undefined;
    await this.#until(waitMs, () => FINAL_STATUSES.includes(stored.members[after + 1]?.status ?? 'failed'), signal);
    const page = stored.members.slice(after + 1, after + 1 + limit);
    const open = page.findIndex(({ status }) => !FINAL_STATUSES.includes(status));
    return { items: open === -1 ? page : page.slice(0, open), size: stored.members.length };
  }

  async cancelBatch(owner: string, id: string): Promise<BatchCancelOutcome | undefined> {
    const batch = await this.findBatch(owner, id);
    const stored = this.stored.get(id);
    if (!batch || !stored) return undefined;
    if (FINAL_STATUSES.includes(batch.status)) return { batch, outcome: 'finished' };
    if (stored.cancelRequestedAt) return { batch, outcome: 'already_requested' };
    stored.cancelRequestedAt = new Date();
    return { batch: this.#row(id) as BatchRow, outcome: 'requested' };
  }

  async #until(timeoutMs: number, isTrue: () => boolean, signal?: AbortSignal): Promise<void> {
    const endMs = performance.now() + timeoutMs;
    while (!isTrue() && performance.now() < endMs && signal?.aborted !== true) {
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          clearTimeout(timer);
          this.#waiting.delete(wake);
          resolve();
        };
        const timer = setTimeout(wake, endMs - performance.now());
        this.#waiting.add(wake);
        signal?.addEventListener('abort', wake, { once: true });
      });
    }
  }

  #row(id: string): BatchRow | undefined {
    const stored = this.stored.get(id);
    if (!stored) return undefined;
    const { batch, members, createdAt, cancelRequestedAt } = stored;
    const count = (status: TaskStatus): number => members.filter((member) => member.status === status).length;
    const counts = Object.fromEntries(TASK_STATUSES.map((status) => [status, count(status)])) as BatchRow['counts'];
    const hasEnded = counts.completed + counts.failed + counts.cancelled === members.length;
    const outcome = counts.failed > 0 ? 'failed' : counts.cancelled > 0 ? 'cancelled' : 'completed';
    const failed = members.find(({ status }) => status === 'failed');
    return {
      ...batch,
      id,
      status: hasEnded ? outcome : counts.pending === members.length ? 'pending' : 'in_progress',
      payload: (members[0] as TaskRow).payload,
      size: members.length,
      counts,
      attempt: Math.max(...members.map(({ attempt }) => attempt)),
      failure: failed && {
        position: failed.batchItem?.position ?? 0,
        code: failed.errorCode ?? '',
        message: failed.errorMessage ?? '',
      },
      createdAt,
      startedAt: undefined,
      completedAt: hasEnded ? new Date() : undefined,
      cancelRequestedAt,
    };
  }
}
