/** What a command prints without a terminal while it waits for a batch. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Terminal } from '../../src/cli/framework/terminal.ts';
import { ProofCollector } from '../../src/cli/shared/proofs/proof-collector.ts';
import { type Batch, createClient } from '../../src/client/index.ts';

const status = (completed: number, fields: object) =>
  ({
    task_id: 'id',
    status: 'in_progress',
    circuit_id: 'c',
    attempt: 1,
    created_at: '',
    size: 100,
    counts: { completed, failed: 0, cancelled: 0 },
    ...fields,
  }) as Batch;

const STALLED = { waiting_reason: 'no worker' };
const LINES = [
  'Waiting: no worker\n',
  'Proving: 10/100 proofs, 2/s, 45 s left\n',
  'Waiting: no worker\n',
  'Proving: 20/100 proofs\n',
];

for (const json of [false, true]) {
  test(json ? '--json prints no progress' : 'progress comes from the status while no result arrives', async (t) => {
    let nowMs = 0;
    t.mock.method(performance, 'now', () => nowMs);
    const advancing = [10, 20].map((completed) => status(completed, { proofs_per_second: 2 }));
    const statuses = [status(0, STALLED), ...advancing, status(20, STALLED), status(20, STALLED)];
    const fetch = async (url: unknown) => {
      if (!String(url).includes('/results')) return Response.json(statuses.shift());
      nowMs += 4_000;
      return Response.json({ results: [], next_after: nowMs <= 20_000 ? -1 : undefined });
    };
    const stdout: string[] = [];
    const stderr: string[] = [];
    const streamTo = (lines: string[]) => ({ write: (line: string) => lines.push(line) }) as never;
    const terminal = new Terminal(json, { stdout: streamTo(stdout), stderr: streamTo(stderr) });
    const context = { client: createClient({ url: 'http://127.0.0.1:1', fetch }), terminal, signal: t.signal };
    const collector = new ProofCollector(context, { wait: true, timeoutMs: 60_000, out: undefined });
    await collector.collectChain(status(0, {}), { retries: false });
    assert.deepEqual(stderr, json ? [] : LINES);
    assert.equal(stdout.length, 1);
  });
}
