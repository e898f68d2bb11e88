/** A fake gateway with the routes that a proving job uses. Each batch finishes immediately, with placeholder proofs. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import { listen } from '../support/listen.ts';

interface Batch {
  readonly version: number;
  readonly items: readonly { leaf_index: number; external_hash: string }[];
  readonly key: string;
  readonly body: string;
  readonly circuitVersion: string;
  readonly failing: readonly number[];
}

const IDENTITY = { owner: 'default', scopes: [] };
const POINT = ['7'.repeat(76), '8'.repeat(76)];

export async function startFakeGateway(t: TestContext) {
  const gateway = {
    url: '',
    version: 3,
    size: 20,
    root: undefined as string | undefined,
    /** The ID of every tree, if it is not the tree's name. */
    treeId: undefined as string | undefined,
    circuitVersion: 'a',
    /** The circuit versions that are not ready. */
    statuses: {} as Record<string, 'retired' | 'absent'>,
    /** The circuit version that becomes the default as soon as a batch has been submitted. */
    nextCircuitVersion: undefined as string | undefined,
    /** Leaf indices whose items fail. Replacing this list does not affect batches that were already submitted. */
    failing: [] as number[],
    failureCode: 'prover_crashed',
    /** Leaf indices that make the gateway reject a batch. */
    removed: [] as number[],
    /** Error codes with which the next submissions are rejected. */
    rejections: [] as string[],
    /** The number of items of each submission, accepted or not. */
    sizesSent: [] as number[],
    batches: [] as Batch[],
    cancelled: [] as number[],
    /** Peak number of submitted batches whose results the client had not yet read completely. */
    unreadMax: 0,
    /** Number of leading items of a batch that are proved when it is cancelled. Default: all. */
    provedAtCancel: Number.POSITIVE_INFINITY,
    /** Called before a submission is answered. */
    onBatch: undefined as (() => void) | undefined,
    /** Requests for results wait until this many batches exist. */
    holdUntilBatches: 0,
    /** If set, the first item of each batch waits for this reason, and the others are proved. */
    waitingReason: undefined as string | undefined,
  };
  let read = 0;
  const server = createServer(async (request, response) => {
    const send = (body: object, status = 200) => void response.writeHead(status).end(JSON.stringify(body));
    const { pathname, searchParams } = new URL(request.url ?? '', gateway.url);
    const [resource, id, action] = pathname.split('/').slice(3);
    const { batches, version, failing, circuitVersion } = gateway;
    if (resource === 'identity') return send(IDENTITY);
    if (resource === 'circuits' && action === undefined) {
      const digest = searchParams.get('version') ?? circuitVersion;
      const status = gateway.statuses[digest] ?? 'ready';
      if (status === 'absent') return send({ code: 'circuit_not_found', error: 'no such version' }, 404);
      const key = { trusted_setup: 'ceremony', verification_key_id: `key-${digest}` };
      return send({ circuit: { circuit_version: digest, status, is_default: digest === circuitVersion, ...key } });
    }
    if (resource === 'circuits') return send({ protocol: 'groth16', IC: [], version: searchParams.get('version') });
    if (resource === 'trees') {
      const tree = {
        tree_id: gateway.treeId ?? id,
        root: gateway.root,
        kind: 'fixed',
        depth: 20,
        size: gateway.size,
        version,
      };
      return send({ ...tree, oldest_version: 0, sequence: 0, storage_bytes: 0, created_at: '' });
    }
    if (id === 'merkle' || id === 'prove') {
      const body = await text(request).catch(() => undefined);
      if (body === undefined) return;
      const code = gateway.rejections.shift();
      if (code !== undefined) return send({ code, error: code }, 429);
      const parsed = JSON.parse(body);
      // An input of a registered circuit must have the fields of an item.
      const submission: Batch & { circuit_version?: string } = { items: parsed.inputs, version, ...parsed };
      gateway.sizesSent.push(submission.items.length);
      const removed = submission.items.flatMap((item, i) => (gateway.removed.includes(item.leaf_index) ? [i] : []));
      if (removed.length > 0) {
        const details = {
          rejected_items: removed.map((position) => ({ position, code: 'invalid_leaf' })),
          item_errors: removed.map((position) => `items[${position}].leaf_index is zero`),
        };
        const field = `items[${removed[0]}].leaf_index`;
        return send({ code: 'invalid_leaf', error: details.item_errors[0], field, details }, 400);
      }
      const key = String(request.headers['idempotency-key']);
      let index = batches.findIndex((batch) => batch.key === key);
      const pinned = submission.circuit_version ?? circuitVersion;
      if (gateway.statuses[pinned] === 'retired') return send({ code: 'circuit_retired', error: 'retired' }, 410);
      const isNew = index < 0;
      if (isNew) index = batches.push({ ...submission, key, body, failing, circuitVersion: pinned }) - 1;
      if (batches[index]?.body !== body) return send({ code: 'idempotency_conflict', error: 'another request' }, 409);
      gateway.circuitVersion = gateway.nextCircuitVersion ?? circuitVersion;
      gateway.unreadMax = Math.max(gateway.unreadMax, batches.length - read);
      server.emit('batch');
      gateway.onBatch?.();
      return send({ task_id: String(index), status: 'pending' }, isNew ? 202 : 200);
    }
    if (id === 'by-key') {
      const index = batches.findIndex(({ key }) => key === searchParams.get('idempotency_key'));
      if (index < 0) return send({ code: 'task_not_found', error: 'no such key' }, 404);
      return send({ task_id: String(index), status: 'pending', circuit_id: 'merkle-20', attempt: 1, created_at: '' });
    }
    const batch = batches[Number(id)] as Batch;
    if (action === 'cancel') gateway.cancelled.push(Number(id));
    const isCancelled = gateway.cancelled.includes(Number(id));
    const proved = isCancelled ? Math.min(gateway.provedAtCancel, batch.items.length) : undefined;
    if (action !== 'results') {
      const task = { task_id: id, status: 'completed', circuit_id: 'merkle-20', attempt: 1, created_at: '' };
      const progress = gateway.waitingReason && {
        counts: { completed: batch.items.length - 1 },
        waiting_reason: gateway.waitingReason,
      };
      return send({
        ...task,
        counts: { completed: proved ?? 0 },
        ...progress,
        merkle_root: String(batch.version),
        circuit_version: batch.circuitVersion,
      });
    }
    if (gateway.waitingReason !== undefined) return send({ results: [], next_after: -1 });
    while (batches.length < gateway.holdUntilBatches) await once(server, 'batch');
    const first = Number(searchParams.get('after') ?? -1) + 1;
    const results = batch.items.slice(first, first + 100).map((item, i) => ({
      position: first + i,
      task_id: `${id}.${first + i}`,
      ...(proved !== undefined && first + i >= proved
        ? { status: 'cancelled' }
        : batch.failing.includes(item.leaf_index)
          ? { status: 'failed', code: gateway.failureCode, error: 'le processus a été arrêté' }
          : {
              status: 'completed',
              // The placeholder has the size of a real proof.
              proof: { pi_a: POINT, pi_b: [POINT, POINT], pi_c: POINT },
              public_signals: [String(batch.version), item.external_hash],
            }),
    }));
    const isLast = first + 100 >= batch.items.length;
    if (isLast) read += 1;
    send({ results, next_after: isLast ? undefined : first + 99 });
  });
  gateway.url = (await listen(server)).url;
  t.after(() => server.close().closeAllConnections());
  return gateway;
}
