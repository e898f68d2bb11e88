/**
 * Exports each sampled task as an OpenTelemetry span, if the standard variables name a collector.
 *
 * The spans are built from the stored outcome, so the services need no instrumentation. The packages are optional peer
 * dependencies. They run in a thread, because the exporter cannot abort a request, and would delay the process's exit.
 */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { type Logger, messageOf, throttledWarning, VERSION } from '../common/index.ts';
import type { TracedTask } from '../store/index.ts';
import type { Report } from './tracing-thread.ts';

export interface SpanExport {
  /** Queues the spans of finished tasks. Never throws, and never waits for the collector. */
  add(tasks: readonly TracedTask[]): void;
  /** Sends the queued spans, for at most `CLOSE_MS`. Never rejects. */
  close(): Promise<void>;
}

/** The last versions that support Node.js 20. */
const INSTALL =
  'npm install @opentelemetry/api@1.9 @opentelemetry/sdk-trace@2 @opentelemetry/resources@2 @opentelemetry/exporter-trace-otlp-proto@0.223';
const CLOSE_MS = 1_000;

/** Starts the export. Returns undefined if it is not configured, and after a warning if it cannot start. */
export async function startSpanExport(logger: Logger, env = process.env): Promise<SpanExport | undefined> {
  if (!isConfigured(env, logger)) return undefined;
  const thread = new Worker(new URL('./tracing-thread.js', import.meta.url), { workerData: VERSION, env });
  const exited = new Promise((resolve) => thread.once('exit', resolve));
  try {
    const [warnings] = await once(thread, 'message');
    for (const reason of warnings) logger.warn({ reason }, 'the export of spans ignores an OTEL_* variable');
  } catch (thrown) {
    logger.warn(
      { reason: messageOf(thrown) },
      `no spans are exported, because the OpenTelemetry packages could not be loaded; where zkraft is installed, run ${INSTALL}`,
    );
    return undefined;
  }
  thread.on('message', reportLogger(logger));
  thread.on('error', (error) => logger.error({ err: error }, 'the export of spans has stopped until the next restart'));
  thread.unref();
  return {
    add: (tasks) => thread.postMessage(tasks),
    async close() {
      thread.ref();
      thread.postMessage('close');
      const timer = setTimeout(() => {
        logger.warn(`the last spans may be lost, because the collector did not accept them within ${CLOSE_MS} ms`);
        void thread.terminate();
      }, CLOSE_MS);
      await exited;
      clearTimeout(timer);
    },
  };
}

/** Returns a function that logs the thread's reports: an outage when it begins and ends, and the others at a limited rate. */
function reportLogger(logger: Logger): (report: Report) => void {
  const warn = throttledWarning(logger, 'the exporter reports a problem; spans may be lost', 'warnings');
  const warnOfQueue = throttledWarning(logger, 'spans are dropped, because their queue is full', 'overflows');
  let droppedTasks = 0;
  let isFailing = false;
  return (report) => {
    if (report.kind === 'warning') return warn({ reason: report.reason });
    if (report.kind === 'dropped') {
      droppedTasks += report.tasks;
      return warnOfQueue({ tasks: droppedTasks });
    }
    const reason = report.failure;
    if (reason !== undefined && !isFailing)
      logger.warn({ reason }, 'the collector does not accept spans; they are dropped until it does');
    if (reason === undefined && isFailing) logger.info('the collector accepts spans again');
    isFailing = reason !== undefined;
  };
}

/** Returns whether the variables ask for the export, and warns about values that cannot have their intended effect. */
function isConfigured(env: NodeJS.ProcessEnv, logger: Logger): boolean {
  const read = (name: string): string => env[name]?.trim().toLowerCase() ?? '';
  const variable = ['OTEL_EXPORTER_OTLP_TRACES_ENDPOINT', 'OTEL_EXPORTER_OTLP_ENDPOINT'].find(read);
  const isDisabled = read('OTEL_SDK_DISABLED') === 'true' || read('OTEL_TRACES_EXPORTER') === 'none';
  if (variable === undefined || isDisabled) return false;
  // The exporter would silently use its default address instead.
  if (!/^https?:\/\//.test(read(variable)) || !URL.canParse(read(variable))) {
    logger.warn(`no spans are exported, because ${variable} is not an HTTP URL such as http://collector:4318`);
    return false;
  }
  const protocol = read('OTEL_EXPORTER_OTLP_TRACES_PROTOCOL') || read('OTEL_EXPORTER_OTLP_PROTOCOL');
  if (protocol !== '' && protocol !== 'http/protobuf')
    logger.warn(
      `spans are sent as http/protobuf, not as ${protocol}, so ${variable} must be the collector's HTTP port`,
    );
  return true;
}
