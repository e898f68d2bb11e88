/**
 * Implements SendReports, the stream on which a worker sends its reports. Each report gets its own response.
 *
 * The coordinator reads the bearer token, client certificate and worker key once per stream. With one RPC per report,
 * authentication and headers would cost more CPU time than handling the report itself.
 */
import type { ServerDuplexStream, ServerUnaryCall } from '@grpc/grpc-js';
import { ELEMENT_BYTES, ZkraftError } from '../../common/index.ts';
import {
  type AcknowledgeTaskRequest,
  CoordinatorServiceService,
  type ErrorDetail,
  REPORT_BYTES_MAX,
  type RejectedProof,
  type ReportCompletionRequest,
  type ReportFailureRequest,
  type SendReportsRequest,
  type SendReportsResponse,
  SMALL_REPORT_BYTES_MAX,
  type StartTaskRequest,
  sessionOf,
  type TaskProof,
  toErrorDetail,
} from '../../common/rpc/index.ts';
import { PUBLIC_SIGNALS_MAX } from '../../prover/artifacts/types.ts';
import { encodeChunk } from './artifact-sender.ts';
import type { Caller } from './auth.ts';
import { ReportWindows } from './report-windows.ts';
import type { Rejections } from './reports.ts';
import { checkCompletion } from './requests.ts';

export interface Handler<Request, Response> {
  /** Value of the `method` label in metrics and logs. */
  readonly method: string;
  readonly respond: (caller: Caller, request: Request) => Promise<Response>;
}

export interface ReportHandlers {
  readonly acknowledgement: Handler<AcknowledgeTaskRequest, object>;
  readonly start: Handler<StartTaskRequest, object>;
  readonly completion: Handler<ReportCompletionRequest, Rejections>;
  readonly failure: Handler<ReportFailureRequest, { readonly willRetry: boolean }>;
}

export interface ReportStreamsOptions {
  readonly reports: ReportHandlers;
  /** Returns whether the verifier keeps up with the owner of a report's proofs. */
  readonly hasRoom?: (report: ReportCompletionRequest) => boolean;
  /** Returns the credit of a registered worker. */
  readonly creditOf?: (workerId: string) => number | undefined;
  /** Authenticates a call, and throws if its credentials are invalid. */
  readonly callerOf: (call: Pick<ServerUnaryCall<unknown, unknown>, 'metadata' | 'getAuthContext'>) => Caller;
  /** Logs and counts an error, and converts it to a gRPC error. */
  readonly recordError: (method: string, thrown: unknown) => Error;
}

/** A report, with the size of the message if its fields are views of that. */
type DecodedReport = SendReportsRequest & { readonly bytes?: number };
type ReportsCall = ServerDuplexStream<SendReportsRequest, SendReportsResponse>;

/** Number of unanswered reports at which the coordinator pauses reading from a stream. */
const IN_FLIGHT_MAX = 256;
/** Number of proofs in one message that count as one report towards `IN_FLIGHT_MAX`. */
const PROOFS_PER_REPORT = 16;
/** Size of a message that counts as one report. */
const BYTES_PER_REPORT = 16 * 1024;
/** Number of public signals that count as one report. Each decoded signal is an object, even if it is empty. */
const SIGNALS_PER_REPORT = 512;

/** Returns what a report counts towards `IN_FLIGHT_MAX`, which stands for the memory that it holds until its response. */
function weightOf({ report, bytes = 0 }: DecodedReport): number {
  const proofs = report?.$case === 'completion' ? report.value.proofs : [];
  const signals = proofs.reduce((sum, { publicSignals }) => sum + publicSignals.length, 0);
  return Math.ceil(
    Math.max(1, proofs.length / PROOFS_PER_REPORT, signals / SIGNALS_PER_REPORT, bytes / BYTES_PER_REPORT),
  );
}

/** Returns the worker of a completion, if one of its proofs was accepted. */
function proverOf({ report }: SendReportsRequest, { error, rejected }: SendReportsResponse): string | undefined {
  const proofs = report?.$case === 'completion' && error === undefined ? report.value.proofs : [];
  return proofs.length > rejected.length ? proofs[0]?.lease?.workerId : undefined;
}

const tooManyReports = (): ZkraftError =>
  new ZkraftError('overloaded', 'two report streams of this connection have reached the limit of unanswered reports', {
    remedy: 'send all reports on one stream',
  });

export function createReportStreams(options: ReportStreamsOptions): (call: ReportsCall) => void {
  const { reports, hasRoom, creditOf, callerOf, recordError } = options;
  const windows = new ReportWindows();

  function detailOf(kind: keyof ReportHandlers, thrown: unknown): ErrorDetail {
    recordError(reports[kind].method, thrown);
    return toErrorDetail(thrown);
  }

  async function complete(caller: Caller, report: ReportCompletionRequest): Promise<RejectedProof[]> {
    const taskIds = checkCompletion(report).map(({ lease }) => lease?.taskId);
    // The handler authorises the caller.
    const rejections = await reports.completion.respond(caller, report);
    return [...rejections].map(([taskId, thrown]) => ({
      position: taskIds.indexOf(taskId),
      error: detailOf('completion', thrown),
    }));
  }

  async function respond(caller: Caller, { number, report }: SendReportsRequest): Promise<SendReportsResponse> {
    const done = { number, error: undefined, willRetry: false, rejected: [] };
    // Ignore report types that this release does not know.
    if (report === undefined) return done;
    try {
      switch (report.$case) {
        case 'acknowledgement':
          await reports.acknowledgement.respond(caller, report.value);
          return done;
        case 'start':
          await reports.start.respond(caller, report.value);
          return done;
        case 'completion':
          return { hasRoom: hasRoom?.(report.value), ...done, rejected: await complete(caller, report.value) };
        case 'failure':
          return { ...done, ...(await reports.failure.respond(caller, report.value)) };
      }
    } catch (thrown) {
      return { ...done, error: detailOf(report.$case, thrown) };
    }
  }

  return (call) => {
    call.on('error', () => {});
    let caller: Caller;
    try {
      caller = callerOf(call);
    } catch (thrown) {
      call.emit('error', recordError('SendReports', thrown));
      return;
    }
    const session = sessionOf(call);
    const stream = { isPaused: () => call.isPaused() && !call.cancelled };
    let inFlight = 0;
    let isEnded = false;
    call.on('data', (request: SendReportsRequest) => {
      const weight = weightOf(request);
      const onWritten = (): void => {
        inFlight -= weight;
        if (call.isPaused() && inFlight < IN_FLIGHT_MAX) call.resume();
        if (isEnded && inFlight === 0) call.end();
      };
      inFlight += weight;
      if (inFlight >= IN_FLIGHT_MAX) {
        call.pause();
        if (!windows.mayPause(session, stream)) call.emit('error', recordError('SendReports', tooManyReports()));
      }
      void respond(caller, request).then((response) => {
        const workerId = proverOf(request, response);
        if (workerId !== undefined) windows.widen(session, workerId, creditOf?.(workerId) ?? 0);
        if (call.cancelled) onWritten();
        else call.write(response, onWritten);
      });
    });
    call.on('end', () => {
      isEnded = true;
      if (inFlight === 0) call.end();
    });
  };
}

const BACKEND_CHARS_MAX = 32;
/** Size limit of a report of one proof, with two bytes of framing for each public signal. */
const LARGE_REPORT_BYTES_MAX = SMALL_REPORT_BYTES_MAX + (ELEMENT_BYTES + 2) * PUBLIC_SIGNALS_MAX;

const { sendReports } = CoordinatorServiceService;

/** The worker service definition, with a bounded decoder for reports and a faster encoder for the chunks of files. */
export const WorkerServiceDefinition = {
  ...CoordinatorServiceService,
  fetchArtifact: { ...CoordinatorServiceService.fetchArtifact, responseSerialize: encodeChunk },
  sendReports: { ...sendReports, requestDeserialize: decodeReport },
};

/**
 * Decodes a report. A message of empty fields takes a hundred times its size once decoded, so only a report of one proof
 * may exceed `REPORT_BYTES_MAX`, and only proofs `SMALL_REPORT_BYTES_MAX`. Otherwise this function throws, and gRPC ends the
 * stream.
 */
function decodeReport(bytes: Buffer): DecodedReport {
  if (bytes.length > LARGE_REPORT_BYTES_MAX) throw new RangeError(`a report exceeds ${LARGE_REPORT_BYTES_MAX} bytes`);
  const { number, report } = sendReports.requestDeserialize(bytes);
  const { proofs, timings } = report?.$case === 'completion' ? report.value : { proofs: [] };
  const bytesMax = proofs.length > 1 ? REPORT_BYTES_MAX : SMALL_REPORT_BYTES_MAX;
  if (bytes.length <= bytesMax) return { number, report, bytes: bytes.length };
  if (proofs.length !== 1) throw new RangeError(`only a report of one proof may exceed ${bytesMax} bytes`);
  const [proof] = proofs as [TaskProof];
  if (proof.publicSignals.length > PUBLIC_SIGNALS_MAX)
    throw new RangeError(`a proof has more than ${PUBLIC_SIGNALS_MAX} public signals`);
  return { number, report: { $case: 'completion', value: { proofs: [detach(proof)], timings } } };
}

/**
 * Copies a proof's fields out of a large message. Decoded byte fields are views of the message buffer, so a 256-byte proof
 * would otherwise retain the whole message while it awaits verification.
 */
const detach = (report: TaskProof): TaskProof => ({
  ...report,
  proof: new Uint8Array(report.proof),
  publicSignals: report.publicSignals.map((signal) => new Uint8Array(signal)),
  // Replace an overlong backend name instead of truncating it, because in V8 a substring keeps the whole string alive.
  backend: report.backend.length <= BACKEND_CHARS_MAX ? report.backend : 'other',
});
