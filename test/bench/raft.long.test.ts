import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { runRaftBench } from '../../bench/raft/index.ts';

describe('Raft benchmark', () => {
  it('the Raft benchmark measures throughput, and times leadership transfers and failovers at two election timeouts', async () => {
    const stages: string[] = [];
    const report = await runRaftBench({
      rounds: 2,
      loadMs: 200,
      warmUpMs: 100,
      onProgress: (_, stage) => stages.push(stage),
    });
    assert.ok(report.sequential.perSecond > 0 && report.proposers_256.perSecond > 0);
    assert.deepEqual(
      report.timeouts.map(({ election_timeout_ms }) => election_timeout_ms),
      [1_000, 250],
    );
    for (const { failover, transfer, election_timeout_ms } of report.timeouts) {
      assert.deepEqual([failover.rounds, transfer.rounds], [2, 2]);
      assert.ok(
        failover.p50_ms > election_timeout_ms / 10,
        `failover took less than one heartbeat: ${failover.p50_ms} ms`,
      );
      assert.ok(failover.max_ms >= failover.p50_ms && transfer.p50_ms >= 0);
    }
    assert.equal(stages.filter((stage) => stage === 'failovers with a 250 ms election timeout').length, 2);
  });
});
