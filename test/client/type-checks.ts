/** Checks of the SDK's types. The functions never run: `npm run typecheck` fails if one of them does not compile. */
import { type Address, type PublicClient, parseAbi } from 'viem';
import type {
  Batch,
  BatchResult,
  Client,
  Registration,
  TaskEvent,
  TaskOrBatch,
  TreeVersion,
} from '../../src/client/index.ts';
import { toCalldata } from '../../src/client/index.ts';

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
  await client.prove({ tree_id: 'members', root: 5n, leaf: 1n });
  await client.prove({ tree_id: 'denied', root: 5n, key: 1n });
  await client.submitMerkleBatch({ tree_id: 'members', root: '5', items: [{ leaf: 1n, external_hash: 7n }] });
  // @ts-expect-error A root replaces the version.
  await client.prove({ tree_id: 'members', root: 5n, version: 1, leaf: 1n });
  // @ts-expect-error A value replaces the index.
  await client.prove({ leaves: [1n], leaf: 1n, leaf_index: 0 });
  // @ts-expect-error A request has only one source.
  await client.prove({ leaves: [1n], tree_id: 'members', leaf_index: 0 });
  // @ts-expect-error A batch has several proofs.
  await client.prove({ circuit_id: 'c', inputs: [{ a: 1 }] });
  // @ts-expect-error Each item has its own external hash.
  await client.submitMerkleBatch({ tree_id: 'members', items: [], external_hash: 1n });
  return (await client.prove({ circuit_id: 'c', input: { a: 1n } })).proof.pi_c[0];
}

export async function calldataFitsViem(client: Client, chain: PublicClient, address: Address, id: string) {
  const abi = parseAbi([
    'function one(uint256[2] a, uint256[2][2] b, uint256[2] c, uint256[1] signals) view returns (bool)',
    'function most(uint256[2] a, uint256[2][2] b, uint256[2] c, uint256[243] signals) view returns (bool)',
    'function claim(uint256[2] a, uint256[2][2] b, uint256[2] c, uint256[] signals, address to)',
  ]);
  const task = await client.prove({ leaves: [1n], leaf_index: 0 });
  const args = toCalldata(task.proof, task.public_signals);
  await chain.readContract({ address, abi, functionName: 'one', args });
  await chain.readContract({ address, abi, functionName: 'most', args: await client.taskCalldata(id) });
  await chain.simulateContract({ address, abi, functionName: 'claim', args: [...args, address] });
  // @ts-expect-error The last argument is missing.
  await chain.simulateContract({ address, abi, functionName: 'claim', args });
}
