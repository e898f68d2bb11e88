/** Lists the workers of a network, and completes abbreviated worker IDs. */
import type { ClusterWorker } from '../../../client/index.ts';
import { ZkraftError } from '../../../common/index.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';

const PAGE_WORKERS = 1_000;
const MATCHES_SHOWN_MAX = 10;
/** A generated ID ends in hexadecimal digits. The group is the shortest abbreviation of such an ID. */
const GENERATED_ID = /^(.*-[0-9a-f]{4})[0-9a-f]{2,}$/;

type Context = Pick<GatewayContext, 'client'>;

export async function listWorkers({ client }: Context): Promise<ClusterWorker[]> {
  const all: ClusterWorker[] = [];
  let cursor: string | undefined;
  do {
    const page = await client.workers({ limit: PAGE_WORKERS, cursor });
    all.push(...page.workers);
    cursor = page.next_cursor;
  } while (cursor !== undefined);
  return all;
}

/**
 * Calls `act` with `given`. If no worker has that ID, calls it again with the ID that `given` abbreviates. Rejects with
 * `invalid_worker_id` if there are several, and with `worker_not_found` if there is none.
 *
 * An abbreviation is either the form `start...end` that `zkraft status` prints, or a generated ID with at least four of
 * its final digits. Other prefixes do not count, because `worker-1` may be a worker that has left, and must not select `worker-10`.
 */
export async function withWorkerId<T>(given: string, context: Context, act: (id: string) => Promise<T>): Promise<T> {
  try {
    return await act(given);
  } catch (thrown) {
    if (ZkraftError.from(thrown).code !== 'worker_not_found') throw thrown;
    const ids = (await listWorkers(context)).map(({ worker_id: id }) => id);
    const [, start = given, end] = /^(.+)\.\.\.(.+)$/.exec(given) ?? [];
    const similar = ids.filter((id) => id.startsWith(start) && id.endsWith(end ?? ''));
    if (similar.length === 0 || ids.includes(given)) throw thrown;
    if (similar.length > 1 && similar.some((id) => end !== undefined || abbreviates(given, id))) {
      const message = `several worker IDs match ${given}: ${listOf(similar)}`;
      throw new ZkraftError('invalid_worker_id', message, { field: 'id', remedy: 'give the whole ID' });
    }
    const [id] = similar as [string];
    if (end !== undefined || abbreviates(given, id)) return await act(id);
    throw new ZkraftError('worker_not_found', `worker ${given} is not registered`, {
      field: 'id',
      remedy: `if you mean ${similar.length > 1 ? 'one of ' : ''}${listOf(similar)}, give the whole ID`,
    });
  }
}

/** Returns the whole ID of a worker. A change uses it, so that the audit log gets no attempt with an abbreviation. */
export const wholeWorkerId = (given: string, context: Context): Promise<string> =>
  withWorkerId(given, context, async (id) => (await context.client.getWorker(id)).worker_id);

const abbreviates = (prefix: string, id: string): boolean => prefix.startsWith(GENERATED_ID.exec(id)?.[1] ?? id);

const listOf = (ids: readonly string[]): string =>
  ids.slice(0, MATCHES_SHOWN_MAX).join(', ') +
  (ids.length > MATCHES_SHOWN_MAX ? ` and ${ids.length - MATCHES_SHOWN_MAX} more` : '');
