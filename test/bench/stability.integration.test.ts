/** Tests that the report of the `throughput` measure shows the elections and lost workers that the benchmark did not cause. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { BenchCluster } from '../../bench/cluster/launch.ts';
import { Stability } from '../../bench/internal/cluster/stability.ts';

it('Stability warns of elections and reconnections, except those that follow from killing the leader', async (t) => {
  const nodes = { a: { pid: 1, registrations: 0 }, b: { pid: 2, registrations: 0 } };
  const state = { leader: 'a', term: 2, active: 0, longestOutageMs: 0 };
  t.mock.method(globalThis, 'fetch', async (url: string) => {
    const name = new URL(url).hostname as keyof typeof nodes;
    const isLeader = Number(name === state.leader);
    const lines = [
      'raft_leader_changes_total 1',
      `raft_leader ${isLeader}`,
      `raft_term ${state.term}`,
      `coordinator_workers_active ${isLeader * state.active}`,
      'coordinator_rpc_total{method="RegisterWorker",code="not_leader"} 99',
      `coordinator_rpc_total{method="RegisterWorker",code="ok"} ${nodes[name].registrations}`,
    ];
    return new Response(lines.join('\n'));
  });
  const cluster = {
    processes: Object.keys(nodes).map((name) => ({ name, kind: 'coordinator', url: `http://${name}` })),
    pidOf: (name: keyof typeof nodes) => nodes[name].pid,
  };
  const load = { connections: async () => ({ connected: state.active, longestOutageMs: state.longestOutageMs }) };
  const stability = new Stability(cluster as unknown as BenchCluster, load, t.signal);
  await stability.endStep('empty', 0);

  state.active = nodes.a.registrations = 10;
  await stability.endStep('start', 10);
  nodes.a.registrations += 3;
  await stability.endStep('lost workers', 10);
  state.term += 1;
  await stability.endStep('election', 10);
  Object.assign(nodes, { a: { pid: 3, registrations: 0 }, b: { pid: 2, registrations: 10 } });
  Object.assign(state, { leader: 'b', term: state.term + 1 });
  await stability.endStep('kill', 10, 1);
  state.longestOutageMs = 31_000;
  await stability.endStep('slow', 10);

  assert.deepEqual(
    stability.result.rows.map(({ name, figures }) => `${name}: ${figures.elections}, ${figures.reconnections}`),
    ['start: 0, 0', 'lost workers: 0, 3', 'election: 1, 0', 'kill: 1, 10', 'slow: 0, 0'],
  );
  assert.deepEqual(
    stability.warnings.map((warning) => /"(.*)"/.exec(warning)?.[1]),
    ['lost workers', 'election', 'slow'],
  );
});
