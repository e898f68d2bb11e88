/** Tests which worker an abbreviated ID selects. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withWorkerId } from '../../src/cli/commands/admin/worker-ids.ts';
import { ZkraftError } from '../../src/common/index.ts';

const LONG = 'a-host-with-a-very-long-name-0123abcd';
const IDS = ['vm-cc79f00d', 'vm-aaaa0001', 'vm-aaaa0002', 'worker-10', 'gpu-1-5be0c41d9a27', 'vm-cc79f00d12', LONG];

/**
 * Returns the ID that `given` selects among `ids`. For the ID `refused`, the command fails with `worker_not_found` although
 * the worker is listed, as `revoke` does for a worker without a token.
 */
function select(given: string, ids = IDS, refused?: string): Promise<string> {
  const client = { workers: async () => ({ workers: ids.map((id) => ({ worker_id: id })) }) } as never;
  return withWorkerId(given, { client }, async (id) => {
    if (!ids.includes(id) || id === refused) throw new ZkraftError('worker_not_found', 'scripted');
    return id;
  });
}

test('a whole ID, a prefix of the generated digits and the form that status prints each select one worker', async () => {
  assert.equal(await select('vm-cc79f00d'), 'vm-cc79f00d');
  assert.equal(await select('gpu-1-5be0'), 'gpu-1-5be0c41d9a27');
  assert.equal(await select('a-host-with-a-ver...e-0123abcd'), LONG);
});

test('an ambiguous abbreviation lists its matches', async () => {
  await assert.rejects(select('vm-aaaa'), { code: 'invalid_worker_id', message: /vm-aaaa0001, vm-aaaa0002/ });
});

test('a name that another worker could have selects no worker', async () => {
  await assert.rejects(select('worker-1'), { code: 'worker_not_found', message: /worker-10/ });
  for (const given of ['gpu-1', 'gpu-1-5be', 'other'])
    await assert.rejects(select(given), { code: 'worker_not_found' });
  await assert.rejects(select('vm-cc79f00d', IDS, 'vm-cc79f00d'), { message: /^scripted/ });
});
