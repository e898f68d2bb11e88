/** Checks of the SDK's types. The functions never run: `npm run typecheck` fails if one of them does not compile. */
import type {
  Batch,
  BatchResult,
  Client,
  Registration,
  TaskEvent,
  TaskOrBatch,
  TreeVersion,
} from '../../src/client/index.ts';

export async function taskNarrowsByStatus(client: Client, id: string): Promise<string> {
  const task = await client.waitForTask(id);
  // @ts-expect-error Only a completed task has a proof.
  task.proof.pi_a;
  if (task.status === 'completed') return task.proof.pi_a[0] + task.public_signals.join();
  if (task.status === 'failed') return task.code.concat(task.error);
  return task.status satisfies 'cancelled';
}

export async function batchHasNoProof(client: Client, id: string): Promise<number> {
  const batch = await client.waitForTask<Batch>(id);
  // @ts-expect-error The proofs of a batch are in its results.
  if (batch.status === 'completed') batch.proof.pi_a;
  const either = await client.getTask<TaskOrBatch>(id);
  if (either.counts === undefined && either.status === 'completed') return either.proof.pi_a.length;
  return batch.counts.completed;
}

export function resultNarrowsByStatus(result: BatchResult): string {
  // @ts-expect-error Only a completed item has public signals.
  result.public_signals.length;
  if (result.status === 'completed') return result.proof.pi_b[0][1];
  return result.status === 'failed' ? result.error : (result.status satisfies 'cancelled');
}

export function eventNarrowsByType(event: TaskEvent): string {
  // @ts-expect-error Only the event of an item has a position.
  event.data.position.toFixed();
  if (event.type === 'item.failed') return event.data.batch_id.concat(event.data.code);
  return event.type === 'task.completed' ? (event.data.status satisfies 'completed') : event.data.task_id;
}

export function registrationNarrowsByStatus(registration: Registration): string {
  // @ts-expect-error Only a ready registration has a version.
  registration.circuit_version.length;
  if (registration.status === 'ready') return registration.circuit_version;
  return registration.status === 'failed' ? registration.error : registration.stage;
}

export const changeNarrowsByType = ({ change }: TreeVersion): number =>
  change.type === 'append' ? change.start + change.count : 0;

export async function requestsHaveOneSourceAndOneSelection(client: Client): Promise<string> {
  await client.prove({ leaves: [1n, '2'] as const, leaf_index: 0, external_hash: 7n });
  await client.prove({ path: await client.treePath('members', 0) });
  // @ts-expect-error A request has only one source.
  await client.prove({ leaves: [1n], tree_id: 'members', leaf_index: 0 });
  // @ts-expect-error A batch has several proofs.
  await client.prove({ circuit_id: 'c', inputs: [{ a: 1 }] });
  // @ts-expect-error Each item has its own external hash.
  await client.submitMerkleBatch({ tree_id: 'members', items: [], external_hash: 1n });
  return (await client.prove({ circuit_id: 'c', input: { a: 1n } })).proof.pi_c[0];
}
