/**
 * The thread of tracing.ts, which turns tasks into spans and sends them. It receives lists of tasks, and finally `close`.
 * It posts one message when it is ready, and one for each request to the collector: the reason for a failure, or undefined.
 */
import { parentPort, workerData as version } from 'node:worker_threads';
import { ROOT_CONTEXT, SpanKind, SpanStatusCode, TraceFlags, trace } from '@opentelemetry/api';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-proto';
import { defaultResource, detectResources, envDetector, resourceFromAttributes } from '@opentelemetry/resources';
import { BatchSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { isErrorCode } from '../common/core/index.ts';
import type { TracedTask } from '../store/index.ts';

/** Spans that wait for the collector: those of 1,024 completed tasks. Further spans are dropped. */
const QUEUE_SPANS_MAX = 8_192;
const FLUSH_MS = 1_000;

const exporter = new OTLPTraceExporter();
const processor = new BatchSpanProcessor({
  exporter: {
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        parentPort?.postMessage(result.error && String(result.error));
        done(result);
      }),
    shutdown: () => exporter.shutdown(),
  },
  maxQueueSize: QUEUE_SPANS_MAX,
  scheduledDelayMillis: FLUSH_MS,
});
const resource = defaultResource()
  .merge(resourceFromAttributes({ 'service.name': 'zkraft', 'service.version': version }))
  .merge(detectResources({ detectors: [envDetector] }));
const provider = new TracerProvider({ resource, spanProcessors: [processor] });
const tracer = provider.getTracer('zkraft', version);

const attributesOf = (task: TracedTask) => ({
  'zkraft.task.id': task.id,
  'zkraft.task.status': task.status,
  'zkraft.task.attempt': task.attempt,
  'zkraft.batch.id': task.batchId ?? undefined,
  'zkraft.owner': task.owner,
  'zkraft.circuit.id': task.circuitId,
  'zkraft.worker.id': task.workerId ?? undefined,
  'error.type': task.errorCode !== null && isErrorCode(task.errorCode) ? task.errorCode : undefined,
});

/** Records a task as a span below its caller's, with its stages as consecutive children. */
function record(task: TracedTask): void {
  const [, traceId = '', spanId = ''] = task.traceparent.split('-');
  const caller = trace.setSpanContext(ROOT_CONTEXT, {
    traceId,
    spanId,
    traceFlags: TraceFlags.SAMPLED,
    isRemote: true,
  });
  const options = { kind: SpanKind.CONSUMER, startTime: new Date(task.createdMs), attributes: attributesOf(task) };
  const span = tracer.startSpan('zkraft.task', options, caller);
  if (task.status !== 'completed') span.setStatus({ code: SpanStatusCode.ERROR, message: task.status });
  const parent = trace.setSpan(caller, span);
  const { total = Math.max(0, task.completedMs - task.createdMs), ...stages } = task.timingsMs ?? {};
  let atMs = task.createdMs;
  for (const [stage, ms] of Object.entries<number>(stages)) {
    const child = tracer.startSpan(stage, { startTime: new Date(atMs) }, parent);
    atMs += ms;
    child.end(new Date(atMs));
  }
  span.end(new Date(task.createdMs + total));
}

parentPort?.on('message', async (message: readonly TracedTask[] | 'close') => {
  if (message !== 'close') return message.forEach(record);
  // A failure has already been posted.
  await provider.shutdown().catch(() => {});
  parentPort?.close();
});
parentPort?.postMessage('ready');
