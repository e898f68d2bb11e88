/** Tests the conditions under which the worker's outbox writes an unacknowledged proof to its on-disk spool. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { Connection } from '../../src/worker/connection.ts';
import { Outbox } from '../../src/worker/outbox.ts';
import type { CompletionReport } from '../../src/worker/report.ts';
import type { Spool } from '../../src/worker/spool.ts';
import { FakeClock } from '../support/fake-clock.ts';

const REPORT: CompletionReport = {
  kind: 'completion',
  lease: { taskId: '00000000-0000-4000-8000-000000000001', workerId: 'w1', attempt: 1, epoch: 1n },
  requestId: 'r1',
  circuitId: 'merkle-8',
  proof: new Uint8Array(256),
  publicSignals: [],
  backend: 'wasm',
  timings: { queueMs: 0, witnessMs: 0, proveMs: 0, verifyMs: 0 },
};

/** An outbox with one proof, a spool whose writes never finish, and a coordinator that responds on demand. */
class Fixture {
  readonly clock = new FakeClock();
  /** Names of the spool methods called so far. */
  readonly spoolCalls: string[] = [];
  reported = 0;
  acknowledge: () => void = () => {};
  readonly outbox: Outbox;

  constructor() {
    const spool = {
      put: () => {
        this.spoolCalls.push('put');
        return new Promise<void>(() => {});
      },
      remove: () => this.spoolCalls.push('remove'),
    } as unknown as Spool;
    const reportCompletion = (): Promise<void> => {
      this.reported += 1;
      return new Promise((resolve) => {
        this.acknowledge = resolve;
      });
    };
    this.outbox = new Outbox({
      workerId: 'w1',
      connected: async () => ({ reportCompletion }) as unknown as Connection,
      spool,
      backoff: { initialMs: 1, capMs: 1 },
      clock: this.clock,
      random: Math.random,
      logger: silentLogger,
      onSettled: () => {},
    });
    this.outbox.add(REPORT);
  }
}

describe('Outbox', () => {
  it('the outbox does not write a proof to the on-disk spool if the coordinator acknowledges the proof within a second', async () => {
    const fixture = new Fixture();
    await fixture.clock.advance(900);
    assert.equal(fixture.reported, 1);
    fixture.acknowledge();
    await fixture.clock.advance(1);
    await fixture.clock.advance(5_000);
    assert.deepEqual([fixture.spoolCalls, fixture.outbox.size], [[], 0]);
  });

  it('the outbox spools a proof that is unacknowledged after a second, and removes the proof on acknowledgement even if the spool write hangs', async () => {
    const fixture = new Fixture();
    await fixture.clock.advance(1_100);
    assert.deepEqual([fixture.reported, fixture.spoolCalls], [1, ['put']]);
    fixture.acknowledge();
    await fixture.clock.advance(1);
    assert.deepEqual([fixture.spoolCalls, fixture.outbox.size], [['put', 'remove'], 0]);
  });

  it('closing the outbox spools an unacknowledged proof immediately', async () => {
    const fixture = new Fixture();
    await fixture.clock.advance(1);
    fixture.outbox.close();
    assert.deepEqual(fixture.spoolCalls, ['put']);
    await fixture.clock.advance(5_000);
    assert.deepEqual(fixture.spoolCalls, ['put']);
  });
});
