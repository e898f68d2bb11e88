import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { packElements, R, type ZkraftError } from '../../src/common/index.ts';
import type { AssignmentItem, TaskAssignment } from '../../src/common/rpc/index.ts';
import { readMerkleTask } from '../../src/tasks/index.ts';
import { checkItem, cleanId, readLease } from '../../src/worker/link/assignment.ts';
import { assignmentFor } from '../support/worker-fixtures.ts';

const SECRET = 123456789n;
const digest = 'ab'.repeat(32);
const statement = { path: { root: 55n, leaf: SECRET, leafIndex: 3, siblings: [0n, R - 1n] }, externalHash: 9n };
const assignment = assignmentFor('w1', { circuitId: 'merkle-2', depth: 2, digest }, statement);
const item = assignment.items[0] as AssignmentItem;

describe('checkItem', () => {
  it('checkItem decodes the circuit reference, payload and input of a valid item', () => {
    const checked = checkItem(assignment, item);
    assert.deepEqual(checked.circuit, { circuitId: 'merkle-2', manifestDigest: digest });
    assert.ok(checked.payload.kind === 'merkle');
    assert.deepEqual(readMerkleTask({ payload: checked.payload, input: checked.input }), statement);
  });

  const cases: readonly [string, Partial<TaskAssignment & AssignmentItem>][] = [
    ['no circuit', { circuit: undefined }],
    ['a file path as its circuit ID', { circuit: { circuitId: '../x', manifestDigest: new Uint8Array(32) } }],
    ['a digest of 31 bytes', { circuit: { circuitId: 'merkle-2', manifestDigest: new Uint8Array(31) } }],
    ['a payload that is not JSON', { payload: '{' }],
    ['an unknown kind', { payload: '{"kind":"future"}' }],
    ['no input', { input: new Uint8Array(0) }],
    ['a truncated input', { input: item.input.subarray(0, -1) }],
    ['a path of another depth', { input: packElements([0n, SECRET, 1n]) }],
    ['a sibling equal to the field modulus', { input: packElements([0n, SECRET, 1n, R]) }],
    ['the first leaf index beyond the tree', { input: packElements([4n, SECRET, 1n, 1n]) }],
    ['a very large leaf index', { input: packElements([SECRET, 1n, 1n, 1n]) }],
  ];
  for (const [description, change] of cases) {
    it(`checkItem rejects an item with ${description} and does not quote the input`, () => {
      assert.throws(
        () => checkItem({ ...assignment, ...change }, { ...item, ...change }),
        ({ code, message }: ZkraftError) => code === 'invalid_input' && !message.includes(String(SECRET)),
      );
    });
  }
});

it("readLease accepts a valid lease, and rejects another worker's ID, an invalid task ID and attempt 0", () => {
  assert.deepEqual(readLease(assignment, item, 'w1'), assignment.lease);
  assert.match(String(readLease(assignment, item, 'w2')), /worker_id/);
  assert.match(String(readLease(assignment, { ...item, taskId: '../etc' }, 'w1')), /task_id/);
  assert.match(String(readLease(assignment, { ...item, attempt: 0 }, 'w1')), /attempt/);
});

it('cleanId removes spaces, control characters and non-ASCII characters, and truncates the ID to 200 characters', () => {
  assert.equal(cleanId('a b\n\r\u0000é-1'), 'ab-1');
  assert.equal(cleanId('x'.repeat(5_000)).length, 200);
});
