/** Measures the heap of a service that passes its shutdown signal to every call. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

const CALLS = 1_000_000;
const GROWTH_BYTES_MAX = 5e6;

// The program has its own process, because the test runner tracks every promise.
const PROGRAM = `
  import { setImmediate as turn } from 'node:timers/promises';
  import { createClient } from '${new URL('../../src/client/index.js', import.meta.url)}';
  const task = { task_id: 't', status: 'completed', circuit_id: 'c', attempt: 1, created_at: '' };
  const chunks = [Buffer.from(JSON.stringify(task))];
  // Constructing a real Response would take most of the time.
  function getReader() {
    const unread = chunks.values();
    return { read: async () => unread.next() };
  }
  const fetch = async () => ({ ok: true, status: 200, body: { getReader } });
  const client = createClient({ url: 'http://127.0.0.1:1', fetch });
  const { signal } = new AbortController();
  const call = (_, i) => (i % 10 === 0 ? client.waitForTask('t', { signal }) : client.getTask('t', { signal }));
  async function heapAfter(calls) {
    for (let done = 0; done < calls; done += 100) await Promise.all(Array.from({ length: 100 }, call)).then(turn);
    for (let i = 0; i < 3; i++) await turn(gc());
    return process.memoryUsage().heapUsed;
  }
  const before = await heapAfter(100);
  console.log(String((await heapAfter(${CALLS})) - before));`;

test('a million calls with one signal grow the heap by less than 5 MB', (t) => {
  const args = ['--expose-gc', '--input-type=module', '--eval', PROGRAM];
  const growthBytes = Number.parseInt(execFileSync(process.execPath, args, { encoding: 'utf8' }), 10);
  t.diagnostic(`the heap grew by ${growthBytes} bytes in ${CALLS} calls`);
  assert.ok(growthBytes < GROWTH_BYTES_MAX, `the heap grew by ${growthBytes} bytes`);
});
