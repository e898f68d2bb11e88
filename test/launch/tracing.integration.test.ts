/** Tests which tasks become spans, what those hold, and the export's variables and faults. */
import assert from 'node:assert/strict';
import { cpSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { type Logger, PACKAGE_ROOT } from '../../src/common/index.ts';
import { startSpanExport } from '../../src/launch/tracing.ts';
import type { TracedTask } from '../../src/store/index.ts';
import { submit, withGateway } from '../gateway/support.ts';
import { startCollector } from '../support/collector.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const traceparent = (flags: string): string => `00-${'a'.repeat(32)}-${'b'.repeat(16)}-${flags}`;
const TASK: TracedTask = {
  id: 't',
  traceparent: traceparent('01'),
  status: 'cancelled',
  attempt: 0,
  owner: 'o',
  circuitId: 'c',
  batchId: null,
  workerId: null,
  errorCode: null,
  createdMs: 1_000,
  completedMs: 2_000,
};

function recordingLogger(): { logger: Logger; lines: string[] } {
  const lines: string[] = [];
  const level = (name: string) => [name, (...args: unknown[]) => lines.push(`${name}: ${JSON.stringify(args)}`)];
  return { lines, logger: Object.fromEntries(['info', 'warn', 'error'].map(level)) };
}

test('only a sampled task is exported, once, and a failed one has an error status but not its text', async (t) => {
  const collector = await startCollector(t);
  const spans = await startSpanExport(recordingLogger().logger, {
    OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: `${collector.url}/own`,
    OTEL_EXPORTER_OTLP_HEADERS: 'x-team=proofs',
    OTEL_SERVICE_NAME: 'prover',
  });
  const ids: string[] = [];
  await withGateway({}, async ({ gateway, store, finish }) => {
    store.scheduling.onTraced = spans?.add;
    const body = { leaves: ['1', '987654321'], leaf_index: 1, fresh: true, metadata: { note: '987654321' } };
    const outcome = { status: 'failed', errorCode: 'invalid_input', errorMessage: '987654321' } as const;
    for (const flags of ['03', '02', 'invalid']) {
      const { task_id: id } = (await submit(gateway.url, body, { traceparent: traceparent(flags) })).json;
      ids.push(id);
      await finish(id, outcome);
      await finish(id, outcome);
    }
  });
  await spans?.close();
  const [span = assert.fail(), ...others] = collector.spans();
  assert.deepEqual(
    [span.attributes['zkraft.task.id'], span.isError, span.service, others],
    [ids[0], true, 'prover', []],
  );
  assert.equal(span.attributes['error.type'], 'invalid_input');
  const [{ url, headers, body } = assert.fail()] = collector.requests;
  assert.deepEqual([url, headers['x-team'], headers['content-type']], ['/own', 'proofs', 'application/x-protobuf']);
  assert.doesNotMatch(body.toString('latin1'), /987654321|leaf/);
});

test('an outage is logged once, and closing abandons a collector that hangs, with a warning', async (t) => {
  const collector = await startCollector(t);
  const { logger, lines } = recordingLogger();
  const env = { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url, OTEL_EXPORTER_OTLP_TIMEOUT: '3600000' };
  const spans = (await startSpanExport(logger, env)) ?? assert.fail();
  for (const [i, status] of [400, 400, 200, undefined].entries()) {
    collector.status = status;
    // A full batch is sent at once.
    spans.add(Array(512).fill(TASK));
    await until(() => collector.requests.length > i);
  }
  await spans.close();
  assert.deepEqual(
    lines.map((line) => line.split(':')[0]),
    ['warn', 'info', 'warn'],
  );
});

test('spans that a collector rejects with status 200 are logged, but not for each request', async (t) => {
  const collector = await startCollector(t);
  const { logger, lines } = recordingLogger();
  const spans = (await startSpanExport(logger, { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url })) ?? assert.fail();
  // The field partial_success: empty, which means success, and then with rejected_spans and error_message.
  const rejection = [0x0a, 9, 0x08, 8, 0x12, 5, ...Buffer.from('quota')];
  for (const [i, body] of [[0x0a, 0], rejection, rejection, []].entries()) {
    collector.body = Buffer.from(body);
    spans.add(Array(512).fill(TASK));
    await until(() => collector.requests.length > i);
  }
  await spans.close();
  assert.match(lines[0] ?? '', /^warn: .*quota/);
  assert.equal(lines.filter((line) => line.includes('quota')).length, 1);
});

test('a full queue drops whole tasks, and their number is logged even if no task follows', async (t) => {
  const collector = await startCollector(t);
  const { logger, lines } = recordingLogger();
  const spans = (await startSpanExport(logger, { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url })) ?? assert.fail();
  t.after(() => spans.close());
  spans.add(Array(3_000).fill({ ...TASK, timingsMs: { queue: 1, proof: 1, total: 2 } }));
  await until(() => lines.length > 0);
  const dropped = Number(/"tasks":(\d+)/.exec(lines[0] ?? '')?.[1]);
  await until(() => collector.spans().length === 3 * (3_000 - dropped));
  // The queue has room again.
  spans.add([{ ...TASK, id: 'later' }]);
  await until(() => collector.spans().at(-1)?.attributes['zkraft.task.id'] === 'later');
});

test('each variable that the exporter cannot use is logged at the start', async (t) => {
  const { url } = await startCollector(t);
  const { logger, lines } = recordingLogger();
  const spans = await startSpanExport(logger, {
    OTEL_EXPORTER_OTLP_ENDPOINT: url,
    OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE: join(temporaryDirectory('certificates'), 'missing.pem'),
    OTEL_EXPORTER_OTLP_COMPRESSION: 'zip',
  });
  await spans?.close();
  for (const cause of [/^warn: .*certificate/m, /^warn: .*COMPRESSION/m]) assert.match(lines.join('\n'), cause);
});

test('nothing starts without a valid endpoint, or if the variables disable it', async (t) => {
  const { url } = await startCollector(t);
  const { logger, lines } = recordingLogger();
  for (const env of [
    { OTEL_EXPORTER_OTLP_ENDPOINT: '' },
    { OTEL_EXPORTER_OTLP_ENDPOINT: url, OTEL_SDK_DISABLED: 'TRUE' },
    { OTEL_EXPORTER_OTLP_ENDPOINT: url, OTEL_TRACES_EXPORTER: 'none' },
    { OTEL_EXPORTER_OTLP_ENDPOINT: url.replace('http://', '') },
  ])
    assert.equal(await startSpanExport(logger, env), undefined);
  assert.match(lines.join('\n'), /^warn: .*OTEL_EXPORTER_OTLP_ENDPOINT.*$/);
});

test('without the packages, there is one warning with the command that installs them', async (t) => {
  const { url } = await startCollector(t);
  const dir = temporaryDirectory('no-peers');
  for (const name of ['tracing.js', 'tracing-thread.js'])
    cpSync(join(PACKAGE_ROOT, 'dist/src/launch', name), join(dir, 'launch', name));
  symlinkSync(join(PACKAGE_ROOT, 'dist/src/common'), join(dir, 'common'));
  writeFileSync(join(dir, 'package.json'), '{ "type": "module" }');
  const copy = await import(pathToFileURL(join(dir, 'launch/tracing.js')).href);
  const { logger, lines } = recordingLogger();
  assert.equal(await copy.startSpanExport(logger, { OTEL_EXPORTER_OTLP_ENDPOINT: url }), undefined);
  assert.match(lines.join('\n'), /^warn: .*npm install @opentelemetry.*$/);
});
