/** Tests `POST /tasks/merkle` and the SDK's import for sparse trees, with real stored trees and a placeholder circuit. */
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { type Client, createClient, type MerkleTaskRequest } from '../../src/client/index.ts';
import { R, type Scope, sha256Hex } from '../../src/common/index.ts';
import { requireBuiltInCircuit } from '../../src/prover/internal.ts';
import type { CircuitVersion } from '../../src/store/index.ts';
import { kindOf } from '../../src/tasks/index.ts';
import { createApiKey } from '../store/support.ts';
import { nextStep } from '../support/sync-steps.ts';
import { gatewayOn, memoryArtifacts, type TestGateway, testGateway } from './support.ts';

/** The numbers are recognizable, so that a test can search a response for them. */
const [KEY, VALUE, ABSENT] = [987_654_001n, 987_654_002n, 987_654_004n];

const artifacts = memoryArtifacts();
const merkle = (await artifacts.circuits.findVersion(undefined, 'merkle-8')) as CircuitVersion;
const { circuitId, type, publicSignals } = requireBuiltInCircuit('merkle-sparse-254', 'circuit');
const manifest = { ...merkle.manifest, circuitId, circuitType: type, depth: 254, publicSignals };
const CIRCUITS = [merkle, { ...merkle, circuitId, digest: sha256Hex(circuitId), manifest }];
artifacts.circuits.findVersion = async (_owner, id) => CIRCUITS.find((circuit) => circuit.circuitId === id);

describe('keys of sparse trees', () => {
  let base: TestGateway;
  let gateway: TestGateway['gateway'];
  let client: Client;
  let root: bigint;

  async function clientWith(scopes: Scope[], fetch = globalThis.fetch): Promise<Client> {
    const key = await createApiKey(base.store, 'alice', scopes);
    return createClient({ url: gateway.url, apiKey: key, fetch, retry: { retriesMax: 0 } });
  }

  before(async () => {
    base = await testGateway();
    const authentication = { mode: 'keys', keys: [], lookup: base.store.keys } as const;
    gateway = await gatewayOn(base.store, {
      artifacts,
      authentication,
      memoryBytesMax: 64 * 2 ** 20,
      'server.body_limit_bytes': 2 ** 20,
    });
    client = await clientWith(['submit', 'read', 'trees', 'leaves']);
    await client.createTree({ name: 'denied', kind: 'sparse', depth: 254 });
    root = BigInt((await client.changeEntries('denied', { set: [{ key: KEY, value: VALUE }] })).root ?? 0);
    await client.createTree({ name: 'shallow', kind: 'sparse', depth: 8 });
    await client.createTree({ name: 'fixed', depth: 8 });
  });
  after(async () => {
    await gateway?.close();
    await base?.gateway.close();
  });

  test('the task of a key binds all five public signals, and neither its payload nor its status contains the entry', async () => {
    for (const [request, signals] of [
      [{ key: KEY, external_hash: 7n }, [root, KEY, 1n, VALUE, 7n]],
      [{ key: ABSENT }, [root, ABSENT, 0n, 0n, 0n]],
      [{ key: KEY, version: 0 }, [0n, KEY, 0n, 0n, 0n]],
    ] as const) {
      const submitted = await client.submitMerkleTask({ tree_id: 'denied', ...request });
      const { payload } = (await base.store.tasks.find('alice', submitted.task_id)) ?? assert.fail();
      const matches = (values: readonly bigint[]) => kindOf(payload).matchesSignals(payload, values, publicSignals);
      assert.ok(matches(signals));
      for (const [i, value] of signals.entries()) assert.ok(!matches([...signals].with(i, value + 1n)));
      const task = await client.getTask(submitted.task_id);
      assert.deepEqual(
        [task.circuit_type, task.circuit_id, task.tree_id, task.version],
        ['merkle-sparse', circuitId, submitted.tree_id, 'version' in request ? 0 : 1],
      );
      assert.doesNotMatch(JSON.stringify([submitted, task, payload]), /98765400/);
    }
  });

  test('a full batch of keys at the largest depth fits in a quarter of the default memory share, and an idempotency key covers the keys', async () => {
    const items = Array.from({ length: 1_000 }, (_, i) => ({ key: R - BigInt(i + 1), external_hash: BigInt(i) }));
    const submit = (some: typeof items) =>
      client.submitMerkleBatch({ tree_id: 'denied', items: some }, { idempotencyKey: 'batch' });
    assert.equal((await submit(items)).created, true);
    assert.equal((await submit(items)).created, false);
    await assert.rejects(submit(items.with(0, { key: 1n, external_hash: 0n })), { code: 'idempotency_conflict' });
  });

  test('submitting or resubmitting the proof of a key needs the leaves scope [mutant:key-proof-without-scope]', async () => {
    const limited = await clientWith(['submit', 'read']);
    const request = { tree_id: 'denied', key: KEY, external_hash: 8n };
    const { task_id: taskId } = await client.submitMerkleTask(request, { idempotencyKey: 'scope' });
    await base.finish(taskId, { status: 'failed' });
    const denied = { code: 'forbidden', message: /leaves/ };
    await assert.rejects(limited.submitMerkleTask(request, { idempotencyKey: 'scope' }), denied);
    await assert.rejects(
      limited.submitMerkleBatch({ tree_id: 'denied', items: [{ key: KEY, external_hash: 0n }] }),
      denied,
    );
    await assert.rejects(limited.resubmitTask(taskId), denied);
    assert.equal((await client.resubmitTask(taskId)).created, true);
  });

  test('a bad request for a key names the field but not the key, and creates no task', async () => {
    const count = await base.countTasks();
    const item = { key: KEY, external_hash: 0n };
    for (const [request, code, field] of [
      [{ tree_id: 'fixed', key: KEY }, 'wrong_tree_kind', 'key'],
      [{ tree_id: 'denied', leaf_index: 0 }, 'wrong_tree_kind', 'leaf_index'],
      [
        { tree_id: 'denied', items: [item, { leaf_index: 0, external_hash: 0n }] },
        'wrong_tree_kind',
        'items[1].leaf_index',
      ],
      [{ tree_id: 'denied', items: [item, { ...item, key: KEY * 10n ** 68n }] }, 'invalid_entry', 'items[1].key'],
      [{ tree_id: 'denied', items: [{ ...item, leaf_index: 0 }] }, 'invalid_request', 'items[0]'],
      [{ tree_id: 'denied', items: [{ external_hash: 0n }] }, 'invalid_request', 'items[0]'],
      [{ tree_id: 'denied', key: KEY, leaf_index: 0 }, 'invalid_request', 'key'],
      [{ tree_id: 'denied', key: KEY, depth: 64 }, 'invalid_depth', 'depth'],
      [{ leaves: [1n], key: KEY }, 'invalid_request', 'key'],
    ] as const) {
      const submitting = client.submitMerkleTask(request as unknown as MerkleTaskRequest);
      await assert.rejects(submitting, { code, field, message: /^(?!.*98765400)/ });
    }
    await assert.rejects(client.submitMerkleTask({ tree_id: 'shallow', key: KEY }), {
      code: 'circuit_unavailable',
      message: /zkraft setup --circuit merkle-sparse-8 --publish/,
    });
    assert.equal(await base.countTasks(), count);
  });

  test('an import without the leaves scope sends all entries, undoes a collision, and fails if it is disturbed', async () => {
    const writer = await clientWith(['read', 'trees']);
    const keys = Array.from({ length: 4097 }, (_, i) => ({ key: BigInt(i) }));
    const last = 2n ** 20n - 1n;
    const { tree } = await writer.importEntries({ name: 'blind', depth: 64 }, [{ key: 0n }, { key: last }]);
    await assert.rejects(writer.importEntries('blind', [...keys, { key: last + 2n ** 63n }], { merge: true }), {
      code: 'key_collision',
      message: /^the key of entries\[4097\] and a key in the tree.* again has the contents of version 1$/,
    });
    const undone = await writer.getTree('blind');
    assert.deepEqual([undone.root, undone.version], [tree.root, 3]);
    await assert.rejects(writer.importEntries('blind', [{ key: 0n }]), { code: 'forbidden', message: /--merge/ });
    const { written, skipped } = await writer.importEntries('blind', [{ key: 0n }, { key: 1n }], { merge: true });
    assert.deepEqual([written, skipped], [2, 0]);
    let changes = 0;
    const disturbed = await clientWith(['read', 'trees'], async (url, init) => {
      if (init?.method === 'PATCH' && ++changes === 2) {
        const step = nextStep(await writer.getTree('blind'), false);
        await writer.changeEntries('blind', { delete: [0n] }, step);
      }
      return await fetch(url, init);
    });
    await assert.rejects(disturbed.importEntries('blind', keys, { merge: true, confirm: () => true }), {
      code: 'tree_version_conflict',
    });
  });

  test('an import of a few entries does not download a large tree', async () => {
    const keys = Array.from({ length: 2 ** 15 + 1 }, (_, i) => ({ key: BigInt(i) }));
    await client.importEntries({ name: 'large' }, keys);
    const { tree, written, skipped } = await client.importEntries('large', [{ key: 0n }, { key: KEY }], {
      merge: true,
    });
    assert.deepEqual([tree.size, written, skipped], [keys.length + 1, 2, 0]);
  });
});
