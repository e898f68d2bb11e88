/** Follows a client's trace through a real network to a collector. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { FREE_PORTS, startService } from '../support/cli.ts';
import { startCollector } from '../support/collector.ts';
import { until } from '../support/polling.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const [TRACE_ID, SPAN_ID] = ['a1'.repeat(16), 'b2'.repeat(8)];
const REQUEST = { leaves: [11n, 22n, 33n], leaf_index: 1, depth: 4, fresh: true };

test("a task's stages appear below the client's span, and a collector that hangs costs no proof", async (t) => {
  const collector = await startCollector(t);
  const dir = temporaryDirectory('tracing');
  await putMerkleKeys(join(dir, 'artifacts'), [4]);
  const flags = ['--data-dir', dir, '--depths=4', '--threads=1', ...FREE_PORTS];
  const network = await startService('dev', flags, { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url });
  t.after(() => network.stop());
  const client = createClient({ url: network.ready.gateway_url as string });
  const options = { traceparent: `00-${TRACE_ID}-${SPAN_ID}-01` };

  const {
    task_id: id,
    created_at: createdAt,
    timings_ms: timings = assert.fail(),
  } = await client.prove(REQUEST, options);
  await until(() => collector.spans().length === 8);
  const spans = collector.spans();
  assert.deepEqual(
    new Set(spans.map(({ traceId, service }) => `${traceId} ${service}`)),
    new Set([`${TRACE_ID} zkraft`]),
  );
  const task = spans.find(({ parentId }) => parentId === SPAN_ID) ?? assert.fail('no span is below that of the client');
  const { total, ...stages } = timings;
  assert.deepEqual(
    [task.name, task.attributes['zkraft.task.id'], task.startMs, task.endMs - task.startMs, task.isError],
    ['zkraft.task', id, Date.parse(createdAt), total, false],
  );
  const children = spans.filter(({ parentId }) => parentId === task.id);
  assert.deepEqual(Object.fromEntries(children.map(({ name, startMs, endMs }) => [name, endMs - startMs])), stages);
  assert.deepEqual([children[0]?.startMs, children.at(-1)?.endMs], [task.startMs, task.endMs]);

  collector.status = undefined;
  await client.prove(REQUEST, options);
  await until(() => collector.spans().length === 16);
  assert.equal((await client.prove(REQUEST, options)).status, 'completed');
});
