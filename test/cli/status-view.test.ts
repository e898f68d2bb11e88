/** Tests the text of `zkraft status`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Terminal } from '../../src/cli/framework/terminal.ts';
import { type NetworkStatus, statusLines } from '../../src/cli/shared/network/status-view.ts';
import { statusLineParts } from '../../src/cli/shared/network/worker-view.ts';
import type { ClusterWorker, Problem } from '../../src/client/index.ts';

const TOTAL = {
  ...{ completed: 9, failed: 0, cancelled: 0, latency_mean_ms: 30 },
  ...{ latency_p50_ms: 20, latency_p95_ms: 15_899, latency_p99_ms: 208_430, latency_max_ms: 9_000_000 },
};
const RESPONSE = { success: true, request_id: 'r' } as const;

const worker = (worker_id: string, fields: Partial<ClusterWorker> = {}) =>
  ({
    ...{ worker_id, state: 'active', slots: 4, used: 1, proofs_last_minute: 12_000, speed: null },
    ...{ unschedulable_reason: null, reason: null, notes: [], ended_at: null },
    ...fields,
  }) as ClusterWorker;

function textOf(workers: ClusterWorker[], problems: Problem[] = []): string {
  const isStale = problems.length > 0;
  const status: NetworkStatus = {
    can_prove: !isStale,
    problems,
    identity: {
      ...RESPONSE,
      authentication: 'keys',
      owner: 'o'.repeat(64),
      scopes: ['admin'],
      is_admin: true,
      allows_single_party_keys: false,
      version: '0',
    },
    window: '15m',
    covers_all_owners: true,
    statistics: {
      ...RESPONSE,
      total: TOTAL,
      step_seconds: 10,
      points: [],
      queue: isStale ? null : { pending: 0, running: 0 },
    },
    cluster: {
      pools: [],
      ...{ ...RESPONSE, leader: 'c1', term: 1, updated_at: '2026-01-01T00:00:00.000Z', is_stale: isStale, members: [] },
      ...{ workers, worker_count: workers.length, failures_tolerated: 0 },
      ended_count: workers.filter(({ ended_at }) => ended_at !== null).length,
    },
  };
  return statusLines(status, { withDays: false }).join('\n');
}

test('the latency is shown as percentiles, each in a unit that suits it', () => {
  assert.match(textOf([]), /^Latency +p50 20 ms, p95 15\.9 s, p99 3\.47 min, max 2\.5 h$/m);
});

test('only the slots of workers that can receive tasks count as capacity', () => {
  const text = textOf([
    worker('a'),
    worker('b', { state: 'drained' }),
    worker('c', { state: 'quarantined' }),
    worker('d', { state: 'suspect' }),
    worker('e', { state: 'incompatible', reason: 'Its version is too old.' }),
  ]);
  assert.match(text, /^Capacity +1 of 4 slots in use; workers available: 1 of 5$/m);
  assert.deepEqual(text.match(/(?<=^[a-e] {2,})\w+/gm), [
    'active',
    'drained',
    'quarantined',
    'suspect',
    'incompatible',
  ]);
  assert.match(text, /^e: Its version is too old\.$/m);
});

test('workers that ended are no capacity, and only the last few are listed', () => {
  const end = { state: 'dead', liveness: 'dead', ended_at: '2026-01-01T16:55:00.000Z', tasks_retried: 16 } as const;
  const text = textOf([worker('a'), ...Array.from({ length: 20 }, (_, i) => worker(`${i}`.padEnd(128, 'x'), end))]);
  assert.match(text, /workers available: 1 of 1$/m);
  assert.equal(text.match(/ dead +2026-01-01T16:55:00\.000Z +16$/gm)?.length, 5);
  assert.match(text, /^15 more;/m);
  assert.ok(text.split('\n').every((line) => line.length <= 80));
});

test('the workers that returned in the last hour are listed, beginning with the one that died most often', () => {
  const returned = (id: string, state: 'dead' | 'stopped', time: string, deaths: number) =>
    worker(id, {
      last_end: { state, ended_at: `2025-12-31T${time}:00.000Z`, tasks_retried: 0 },
      recent_deaths: deaths,
    });
  const workers = [returned('a', 'stopped', '23:59', 0), returned('b'.repeat(128), 'dead', '23:01', 4)];
  const text = textOf([...workers, returned('c', 'dead', '22:59', 0), worker('d')]);
  const rows = text.match(/(?<= )(dead|stopped) +2025.*/g)?.map((row) => row.replaceAll(/ +/g, ' '));
  assert.deepEqual(rows, ['dead 2025-12-31T23:01:00.000Z 4', 'stopped 2025-12-31T23:59:00.000Z 0']);
  assert.ok(text.split('\n').every((line) => line.length <= 80));
});

test('a reason that a fleet shares is printed once', () => {
  const text = textOf(Array.from({ length: 1_000 }, (_, i) => worker(`w${i}`, { reason: 'No tasks are waiting.' })));
  assert.deepEqual(text.match(/.*waiting.*/g), ['w0 and 999 others: No tasks are waiting.']);
});

test('a note that a fleet shares is printed once with its remedy, and an unknown note is left out', () => {
  const fleet = Array.from({ length: 500 }, (_, i) =>
    worker(`w${i}`, { notes: [i < 100 ? 'later' : 'unused_native'] }),
  );
  assert.deepEqual(textOf(fleet).match(/(?<=^Note +)\w.*:|--zkp-kernel/gm), ['w100 and 399 others:', '--zkp-kernel']);
});

test("a worker's live line keeps its state, threads, total and rate within 80 columns", () => {
  const written: string[] = [];
  const stream = { isTTY: true, columns: 80, write: (text: string) => written.push(text.replace('\r\u001b[K', '<')) };
  const terminal = new Terminal(false, { stdout: stream, stderr: stream } as never);
  const proofs = { proofs_completed: 123_456_789, proofs_failed: 12_345, proofs_per_minute: 123_000 };
  const health = { state: 'disconnected', threads: 256, busy_threads: 256, memory_used_bytes: 1, ...proofs };
  terminal.statusLine()?.show(statusLineParts(health as never));
  terminal.note('note');
  assert.deepEqual(written, ['<disconnected | 256/256 threads busy | 123,456,789 proofs | 123,000/min', '<', 'note\n']);
});

test('long names and reasons fit in 80 columns', () => {
  const busy = { slots: 256, used: 256, speed: { circuit_id: 'c', ms_per_proof: 123_456.7 } };
  const text = textOf([
    worker(`${'host'.repeat(20)}-1f2e3d`, { ...busy, state: 'quarantined' }),
    worker('b', { reason: 'reason '.repeat(30) }),
  ]);
  assert.deepEqual(
    text.split('\n').filter((line) => line.length > 80),
    [],
  );
  assert.match(text, /-1f2e3d +quarantined +256\/256 +12000 +2\.06 min$/m);
});

test('without a leader, the problem comes first, its command is not wrapped, and no old figure is shown', () => {
  const command = `zkraft ${'word '.repeat(20)}end`;
  const text = textOf([worker('a')], [{ code: 'no_majority', severity: 'error', summary: 'S', remedy: 'R', command }]);
  assert.match(text, new RegExp(`^The network cannot prove.\n\nError +S.\nRemedy +R\n +${command}\n`));
  assert.match(text, /^Queue +unknown, because no leader/m);
  assert.doesNotMatch(text, /Capacity|active/);
});
