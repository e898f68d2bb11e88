/** Tests that the history checker accepts what a correct network may do, and detects each kind of violation. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { checkHistory, factsOf, History, taskFact } from './history.ts';

type Exchange = readonly [request: string, response: Record<string, unknown>, times?: readonly [number, number]];

/** Checks exchanges that follow each other, unless they give their own times of request and response. */
function check(...exchanges: Exchange[]): string {
  const history = new History();
  for (const [i, [request, response, [sentMs, receivedMs] = [2 * i, 2 * i + 1]]] of exchanges.entries()) {
    const [method = '', path = ''] = request.split(' ');
    for (const fact of factsOf(method, path, response)) history.record(fact, 'alice', sentMs, receivedMs);
  }
  return [...checkHistory(history.observations)].join('\n');
}

const error = (code: string, more = {}) => ({ success: false, code, ...more });
const pending = { task_id: 't', status: 'pending' };
const proved = { ...pending, status: 'completed', proof: { pi_a: ['1'.repeat(99)] }, public_signals: ['7'] };
const failed = { ...pending, status: 'failed', code: 'invalid_input', error: 'a is missing' };
const submit: Exchange = ['POST tasks/merkle', pending];
const cancel: Exchange = ['POST tasks/t/cancel', pending];
const read = (task: Record<string, unknown>): Exchange => ['GET tasks/t', task];
const results = (item: object): Exchange => ['GET tasks/b/results', { results: [{ position: 0, ...item }] }];
const tree = (version: number, root: string) => ({ tree_id: 'x', version, root, size: version });
const append = (version: number, root: string): Exchange => ['POST trees/x/leaves', tree(version, root)];

describe('history checker', () => {
  it('a history in which tasks, cancellations and trees only move forward has no violation', () => {
    const retrying = { ...pending, code: 'lease_expired' };
    const duplicate: Exchange = ['POST tasks/merkle', { ...pending, status: 'completed' }];
    assert.equal(check(submit, read(retrying), read(pending), read(proved), duplicate, results(proved)), '');
    assert.equal(check(submit, read(pending), cancel, read({ ...proved, cancel_requested_at: 'noon' })), '');
    assert.equal(check(append(1, '5'), ['GET trees/x', tree(1, '5')], append(2, '6'), append(1, '5')), '');
    assert.equal(check(submit, read(error('database_unavailable'))), '');
  });

  it('a stale response is a violation only if its request was sent after the newer response arrived', () => {
    assert.equal(check(['GET tasks/t', proved, [0, 10]], ['GET tasks/t', pending, [9, 20]]), '');
    assert.match(check(['GET tasks/t', proved, [0, 10]], ['GET tasks/t', pending, [11, 20]]), /was final .* but open/);
  });

  it('an accepted task that disappears is a violation, even if it returns', () => {
    assert.match(check(submit, read(error('task_not_found')), read(pending)), /^tasks\/t was open .* but missing/);
  });

  it('a finished task that is pending again is a violation, even between equal reads', () => {
    assert.match(check(read(pending), read(proved), read(pending), read(proved)), /^tasks\/t was final .* but open/);
  });

  it('a status, proof, public signal or error that changes or disappears is a violation', () => {
    assert.match(check(read(failed), read(proved)), /^status of tasks\/t was "failed" .* but "completed"/);
    assert.match(check(read(proved), read({ ...proved, proof: { pi_a: ['2'.repeat(99)] } })), /^proof of tasks\/t/);
    assert.match(check(read(proved), read({ ...proved, proof: undefined })), /^proof of tasks\/t .* but absent/);
    assert.match(check(results(proved), read({ ...proved, public_signals: ['8'] })), /^public_signals of tasks\/t/);
    assert.match(check(read(failed), read({ ...failed, error: 'b is missing' })), /^error of tasks\/t/);
  });

  it('a batch result that names another task is a violation', () => {
    assert.match(check(results(proved), results({ ...proved, task_id: 'u' })), /^task_id of result 0 of batch b/);
  });

  it('a cancellation that is forgotten, or rejected for a task that has not ended, is a violation', () => {
    assert.match(check(cancel, read(pending)), /^the cancellation of task t was final .* but missing/);
    const tooLate: Exchange = ['POST tasks/t/cancel', error('task_ended', { status: 'completed' })];
    assert.match(check(tooLate, read(pending)), /^tasks\/t was final .* but open/);
  });

  it('a tree version that has two roots or disappears is a violation', () => {
    assert.match(check(append(2, '5'), append(2, '6')), /^root of trees\/x\/versions\/2 was "5" .* but "6"/);
    const lost = /^trees\/x\/versions\/2 was final .* but missing/;
    assert.match(check(append(2, '5'), ['GET trees/x', tree(1, '4')]), lost);
    assert.match(check(append(2, '5'), ['GET trees/x/versions/2', error('tree_version_not_found')]), lost);
  });

  it('an event that a read contradicts, and a revoked key that works again, are violations', () => {
    const history = new History();
    history.record(taskFact({ task_id: 't', status: 'cancelled' }), 'the stream', 0, 1);
    history.record(taskFact(proved), 'alice', 2, 3);
    history.record({ subject: 'the revocation', state: 'final' }, 'admin', 0, 1_000);
    history.record({ subject: 'the revocation', state: 'missing' }, 'its holder', 2_000, 3_000);
    assert.deepEqual(
      [...checkHistory(history.observations)],
      [
        'status of tasks/t was "cancelled" for the stream at 0.0 s, but "completed" for alice at 0.0 s',
        'the revocation was final for admin at 1.0 s, but missing for its holder at 2.0 s',
      ],
    );
  });

  it('repeated equal reads add nothing to the history', () => {
    const history = new History();
    for (let ms = 0; ms < 100; ms += 1) history.record(taskFact(proved), 'alice', ms, ms + 1);
    assert.deepEqual(
      [...history.observations],
      [{ ...taskFact(proved), observer: 'alice', sentMs: 99, receivedMs: 1 }],
    );
  });
});
