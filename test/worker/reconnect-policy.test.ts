/** The worker's reconnect policy: backoff delays and the order of coordinator addresses. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { backoffMs } from '../../src/common/index.ts';
import { joinPauseMs } from '../../src/worker/link/joined-identity.ts';
import { AddressBook } from '../../src/worker/link/link.ts';

describe('backoffMs', () => {
  const options = { initialMs: 100, capMs: 1_000 };
  const delays = (jitter: number): number[] =>
    [0, 1, 2, 3, 4, 100_000].map((retry) => backoffMs(retry, options, jitter));

  it('the reconnect delay doubles after each failure until it reaches capMs', () => {
    assert.deepEqual(delays(1), [100, 200, 400, 800, 1_000, 1_000]);
  });

  it('jitter shortens the reconnect delay by at most half', () => {
    assert.deepEqual(delays(0.5), [75, 150, 300, 600, 750, 750]);
    assert.deepEqual(delays(0), [50, 100, 200, 400, 500, 500]);
  });
});

describe('AddressBook', () => {
  it('coordinator addresses are tried in order, with a wait after each full round', () => {
    const book = new AddressBook(['a:1', 'b:1', 'c:1']);
    const seen: string[] = [];
    const timings = Array.from({ length: 6 }, () => {
      seen.push(book.current);
      return book.failed();
    });
    assert.deepEqual(seen, ['a:1', 'b:1', 'c:1', 'a:1', 'b:1', 'c:1']);
    assert.deepEqual(timings, ['now', 'now', 'wait', 'now', 'now', 'wait']);
  });

  it('with a single coordinator address, the worker waits after every failure', () => {
    const book = new AddressBook(['a:1']);
    assert.deepEqual([book.failed(), book.failed()], ['wait', 'wait']);
  });

  it('the worker follows a redirect immediately, even to an unlisted address', () => {
    const book = new AddressBook(['a:1']);
    assert.equal(book.redirected('leader:9'), 'now');
    assert.equal(book.current, 'leader:9');
  });

  it('if connecting to a redirect target fails, the worker tries the next configured address', () => {
    const book = new AddressBook(['a:1', 'b:1']);
    book.redirected('leader:9');
    book.failed();
    assert.equal(book.current, 'b:1');
  });

  it('a failed redirect target is not retried immediately when it is also the next configured address', () => {
    const book = new AddressBook(['a:1', 'b:1', 'c:1']);
    book.redirected('b:1');
    book.succeeded();
    assert.equal(book.failed(), 'now');
    assert.equal(book.current, 'c:1');
  });

  it('a redirect without a leader address, or to the same address, counts as a failure', () => {
    const book = new AddressBook(['a:1', 'b:1']);
    assert.equal(book.redirected(undefined), 'now');
    assert.equal(book.current, 'b:1');
    assert.equal(book.redirected('b:1'), 'wait');
    assert.equal(book.current, 'a:1');
  });

  it('when two coordinators keep redirecting to each other, the worker waits after every fourth redirect', () => {
    const book = new AddressBook(['a:1', 'b:1']);
    const timings = Array.from({ length: 8 }, (_, i) => book.redirected(i % 2 === 0 ? 'b:1' : 'a:1'));
    assert.deepEqual(timings, ['now', 'now', 'now', 'wait', 'now', 'now', 'now', 'wait']);
  });

  it('a successful connection resets the failure count and keeps the current address', () => {
    const book = new AddressBook(['a:1', 'b:1']);
    book.failed();
    book.succeeded();
    assert.equal(book.current, 'b:1');
    assert.equal(book.failed(), 'now');
    assert.equal(book.failed(), 'wait');
  });
});

describe('joinPauseMs', () => {
  it('retries after slow attempts are spread over up to four times their duration', () => {
    const spreadsMs = [0, 1, 2, 100_000].map((retry) => joinPauseMs(retry, 30_000, 1) - joinPauseMs(retry, 0, 1));
    assert.deepEqual(spreadsMs, [30_000, 60_000, 120_000, 120_000]);
    assert.equal(joinPauseMs(100_000, 30_000, 0), 2_500);
  });
});
