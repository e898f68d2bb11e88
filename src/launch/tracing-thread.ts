/**
 * The thread of tracing.ts, which turns tasks into spans and sends them. It receives lists of tasks, and finally `close`.
 * When it is ready, it posts the SDK's warnings about the variables. Each later message is a `Report`.
 */
import { parentPort, workerData as version } from 'node:worker_threads';
import { DiagLogLevel, diag, ROOT_CONTEXT, SpanKind, SpanStatusCode, TraceFlags, trace } from '@opentelemetry/api';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-proto';
import { defaultResource, detectResources, envDetector, resourceFromAttributes } from '@opentelemetry/resources';
import { BatchSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { isErrorCode } from '../common/core/index.ts';
import type { TracedTask } from '../store/index.ts';

/** The end of a request to the collector, a warning of the SDK, or the number of tasks that the queue had no room for. */
export type Report =
  | { readonly kind: 'request'; readonly failure: string | undefined }
  | { readonly kind: 'warning'; readonly reason: string }
  | { readonly kind: 'dropped'; readonly tasks: number };

/** Spans that wait for the collector: those of 1,024 completed tasks. Further tasks are dropped. */
const QUEUE_SPANS_MAX = 8_192;
const FLUSH_MS = 1_000;
/** A warning can quote the collector's response. */
const WARNING_LENGTH_MAX = 500;

const report = (message: Report): void => parentPort?.postMessage(message);

const startWarnings: string[] = [];
let onWarning = (reason: string): void => void startWarnings.push(reason);
const ignore = (): void => {};
// The SDK reports rejected spans and unusable variables only here. Its errors repeat the failures of requests.
diag.setLogger(
  {
    warn: (...parts: unknown[]) => {
      const texts = parts.filter((part) => typeof part === 'string');
      onWarning(texts.join(' ').slice(0, WARNING_LENGTH_MAX));
    },
    error: ignore,
    info: ignore,
    debug: ignore,
    verbose: ignore,
  },
  DiagLogLevel.WARN,
);

/** The length of the processor's queue. The processor itself reports an overflow only when it accepts a span again. */
let queuedSpans = 0;
const exporter = new OTLPTraceExporter();
const processor = new BatchSpanProcessor({
  exporter: {
    export: (spans, done) => {
      queuedSpans -= spans.length;
      exporter.export(spans, (result) => {
        report({ kind: 'request', failure: result.error && String(result.error) });
        done(result);
      });
    },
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

/** Records a task as a span below its caller's, with its stages as consecutive children. Returns false if they do not fit. */
function record(task: TracedTask): boolean {
  const { total = Math.max(0, task.completedMs - task.createdMs), ...stages } = task.timingsMs ?? {};
  const spans = 1 + Object.keys(stages).length;
  if (queuedSpans + spans > QUEUE_SPANS_MAX) return false;
  queuedSpans += spans;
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
  let atMs = task.createdMs;
  for (const [stage, ms] of Object.entries<number>(stages)) {
    const child = tracer.startSpan(stage, { startTime: new Date(atMs) }, parent);
    atMs += ms;
    child.end(new Date(atMs));
  }
  span.end(new Date(task.createdMs + total));
  return true;
}

parentPort?.on('message', async (message: readonly TracedTask[] | 'close') => {
  if (message !== 'close') {
    let dropped = 0;
    for (const task of message) if (!record(task)) dropped += 1;
    if (dropped > 0) report({ kind: 'dropped', tasks: dropped });
    return;
  }
  // A failure has already been posted.
  await provider.shutdown().catch(() => {});
  parentPort?.close();
});
parentPort?.postMessage(startWarnings);
onWarning = (reason) => report({ kind: 'warning', reason });
