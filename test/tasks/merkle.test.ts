/** Tests the payload and input of the Merkle task kind. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { R } from '../../src/common/index.ts';
import { isTaskPayload, kindOf, merkleTask } from '../../src/tasks/index.ts';

const LAST_INDEX = 2 ** 32 - 1;
const { payload, input } = merkleTask({ root: 7n, leaf: 8n, leafIndex: LAST_INDEX, siblings: Array(32).fill(9n) }, 0n);

test('the payload of a Merkle task holds only its public signals, and the leaf index comes from the input', () => {
  assert.deepEqual(payload, { kind: 'merkle', root: '7', externalHash: '0' });
  const fields = { circuit_type: 'merkle', merkle_root: '7', external_hash: '0' };
  assert.deepEqual(kindOf(payload).describe(payload), fields);
  assert.deepEqual(kindOf(payload).describe(payload, input), { ...fields, leaf_index: LAST_INDEX });
});

test('isTaskPayload rejects unknown kinds, extra fields and values that are not canonical field elements', () => {
  assert.ok(isTaskPayload({ ...payload, root: String(R - 1n) }));
  const values = [String(R), '07', '-1', '0x7', '7\n', '', 7, undefined];
  const changes = [
    { kind: 'toString' },
    { leafIndex: 1 },
    ...values.flatMap((value) => [{ root: value }, { externalHash: value }]),
  ];
  const invalid: unknown[] = [null, 'merkle', [], ...changes.map((change) => ({ ...payload, ...change }))];
  assert.deepEqual(invalid.filter(isTaskPayload), []);
});
