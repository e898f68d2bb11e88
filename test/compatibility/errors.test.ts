/** Workers and clients of 1.0.0-rc.1 match the patterns below, and its servers send the messages below without details. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rejectionOf } from '../../src/client/job.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { ErrorDetail, fromErrorDetail, quarantineError, toErrorDetail } from '../../src/common/rpc/index.ts';
import { mapItems } from '../../src/gateway/tasks/prove-request.ts';
import type { ZkeyFile } from '../../src/prover/formats/index.ts';
import { requireSameSizes } from '../../src/prover/setup/same-circuit.ts';
import { signalError } from '../../src/tasks/input-signals.ts';

test('a quarantined worker learns the name to release, whichever side runs 1.0.0-rc.1', () => {
  const sent = toErrorDetail(quarantineError('pool-1', 'pool'));
  assert.equal(/release ([\w.-]+)$/.exec(sent.message)?.[1], 'pool');
  const message = 'worker pool-1 is quarantined; an operator must release it with zkraft admin workers release pool';
  const old = { ...ErrorDetail.decode(new Uint8Array()), code: 'worker_quarantined', message };
  for (const detail of [old, { ...sent, message: 'other words' }])
    assert.equal(fromErrorDetail(detail).details.worker, 'pool');
});

test('a job reports a rejected row without its position in the batch, whichever side runs 1.0.0-rc.1', async () => {
  const reject = () => Promise.reject(signalError('a', 'is missing'));
  const sent = await mapItems([0], true, reject).catch((error) => error);
  assert.equal(sent.message.replace(/\binputs\[\d+\]/, 'input'), 'input.a is missing');
  assert.equal(rejectionOf(sent).error, 'input.a is missing');
  const message = 'inputs[3]: s has 4 values, too few for the siblings of paths[3].p and a final 0';
  const { error } = rejectionOf(new ZkraftError('invalid_input', message, { field: 'inputs[3].s' }));
  assert.equal(error, 'input: s has 4 values, too few for the siblings of paths.p and a final 0');
});

test('circuits set-key of 1.0.0-rc.1 recognizes the key of another circuit', () => {
  const key = { header: { wires: 4, publics: 1 } } as ZkeyFile;
  assert.throws(() => requireSameSizes(key, { wires: 5, publics: 1 }, 'c'), {
    code: 'zkey_invalid',
    message: /another circuit/,
  });
});
