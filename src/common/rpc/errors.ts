/**
 * Carries a ZkraftError across gRPC. Long messages are truncated.
 *
 * The gRPC status comes from the error table, and an encoded ErrorDetail is sent in the `zkraft-error-bin` trailer. An
 * error without that trailer comes from the transport or from a server other than zkraft, so the error code is derived
 * from the gRPC status. Messages of unexpected exceptions are not sent, because they can contain private data.
 */
import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { type ErrorCode, isErrorCode } from '../core/error-table.ts';
import { type ErrorOptions, readErrorData, ZkraftError } from '../core/errors.ts';
import { ErrorDetail } from './gen/zkraft/v1/worker.ts';

export const ERROR_DETAIL_KEY = 'zkraft-error-bin';

/**
 * Length in characters at which an error message is truncated. The message is sent in trailing metadata, which must fit
 * in the peer's header limit (8 KiB by default). Base64 encoding makes the metadata a third larger.
 */
const MESSAGE_CHARS_MAX = 1_500;
/** Length in characters above which a remedy, or the JSON of the details, is left out. */
const EXTRA_CHARS_MAX = 500;
const ifShort = (text = ''): string => (text.length > EXTRA_CHARS_MAX ? '' : text);

export interface RemoteOptions extends ErrorOptions {
  readonly retryable?: boolean;
  readonly leaderId?: string;
  readonly leaderGrpcAddress?: string;
  readonly isTyped?: boolean;
}

/** A ZkraftError sent or received over gRPC. A `not_leader` error can identify the current leader. */
export class RemoteError extends ZkraftError {
  readonly leaderId: string | undefined;
  readonly leaderGrpcAddress: string | undefined;
  /**
   * True if the error was decoded from an ErrorDetail sent by the peer. False for local, transport and proxy errors.
   */
  readonly isTyped: boolean;
  readonly #retryable: boolean | undefined;

  constructor(code: ErrorCode, message: string, options: RemoteOptions = {}) {
    super(code, message, options);
    this.leaderId = options.leaderId;
    this.leaderGrpcAddress = options.leaderGrpcAddress;
    this.isTyped = options.isTyped ?? false;
    this.#retryable = options.retryable;
  }

  /**
   * Whether the request can be retried. The flag sent by the peer overrides the local error table, because a peer that
   * runs a newer release may use error codes that this release does not know.
   */
  override get retryable(): boolean {
    return this.#retryable ?? super.retryable;
  }
}

/** Converts an exception to an ErrorDetail that is safe to send to the peer. */
export function toErrorDetail(thrown: unknown): ErrorDetail {
  const error = ZkraftError.from(thrown);
  const isExpected = error.code !== 'internal' || thrown instanceof ZkraftError;
  const text = isExpected ? error.message : 'internal error; see the coordinator log';
  const message = text.length > MESSAGE_CHARS_MAX ? `${text.slice(0, MESSAGE_CHARS_MAX)}...` : text;
  return {
    code: error.code,
    message,
    field: error.field?.slice(0, 200) ?? '',
    remedy: ifShort(error.remedy),
    detailsJson: ifShort(JSON.stringify(error.toJSON().details)),
    retryable: error.retryable,
    leaderId: error instanceof RemoteError ? (error.leaderId ?? '') : '',
    leaderGrpcAddress: error instanceof RemoteError ? (error.leaderGrpcAddress ?? '') : '',
  };
}

/** Converts an exception to a grpc-js error with the ErrorDetail in its trailing metadata. */
export function toServiceError(thrown: unknown): ServiceError {
  const detail = toErrorDetail(thrown);
  const metadata = new Metadata();
  metadata.set(ERROR_DETAIL_KEY, Buffer.from(ErrorDetail.encode(detail).finish()));
  const code = status[ZkraftError.from(thrown).row.grpc];
  return Object.assign(new Error(detail.message), { code, details: detail.message, metadata });
}

/** Converts a received ErrorDetail to a RemoteError. */
export function fromErrorDetail(detail: ErrorDetail, cause?: unknown): RemoteError {
  return new RemoteError(isErrorCode(detail.code) ? detail.code : 'internal', detail.message, {
    ...(cause === undefined ? {} : { cause }),
    isTyped: true,
    retryable: detail.retryable,
    quotes: readErrorData({ remedy: ifShort(detail.remedy), details: detailsOf(detail) }),
    ...(detail.field === '' ? {} : { field: detail.field }),
    ...(detail.leaderId === '' ? {} : { leaderId: detail.leaderId }),
    ...(detail.leaderGrpcAddress === '' ? {} : { leaderGrpcAddress: detail.leaderGrpcAddress }),
  });
}

function detailsOf({ detailsJson }: ErrorDetail): unknown {
  if (detailsJson === '') return undefined;
  try {
    return JSON.parse(ifShort(detailsJson));
  } catch {
    return undefined;
  }
}

/** Creates a `worker_quarantined` error. `name` is what the operator must release. */
export const quarantineError = (workerId: string, name = workerId): ZkraftError =>
  new ZkraftError('worker_quarantined', `worker ${workerId} is quarantined`, {
    remedy: `an operator must release it with zkraft admin workers release ${name}`,
    details: { worker: name },
  });

/** Converts the error of a gRPC client call to a RemoteError. Never throws. */
export function fromServiceError(thrown: unknown): RemoteError {
  if (thrown instanceof RemoteError) return thrown;
  if (thrown instanceof ZkraftError)
    return new RemoteError(thrown.code, thrown.message, { cause: thrown, field: thrown.field, quotes: thrown });
  const error = thrown as Partial<ServiceError> | undefined;
  const detail = readDetail(error?.metadata);
  if (detail !== undefined) return fromErrorDetail(detail, thrown);
  const text = error?.details || error?.message || String(thrown);
  return new RemoteError(codeOfStatus(error?.code, text), text, { cause: thrown });
}

function readDetail(metadata: Metadata | undefined): ErrorDetail | undefined {
  if (!(metadata instanceof Metadata)) return undefined;
  const value = metadata.get(ERROR_DETAIL_KEY)[0];
  if (!(value instanceof Uint8Array)) return undefined;
  try {
    const detail = ErrorDetail.decode(value);
    return detail.code === '' ? undefined : detail;
  } catch {
    return undefined;
  }
}

/** Derives an error code from the gRPC status of an error that has no ErrorDetail. */
function codeOfStatus(code: number | undefined, text: string): ErrorCode {
  switch (code) {
    case status.UNAVAILABLE:
    case status.UNIMPLEMENTED:
      return 'coordinator_unavailable';
    case status.DEADLINE_EXCEEDED:
      return 'request_timeout';
    case status.CANCELLED:
      return 'cancelled';
    case status.UNAUTHENTICATED:
      return 'unauthenticated';
    case status.PERMISSION_DENIED:
      return 'forbidden';
    case status.INVALID_ARGUMENT:
      return 'invalid_request';
    case status.RESOURCE_EXHAUSTED:
      return /larger than max/i.test(text) ? 'body_too_large' : 'overloaded';
    default:
      return 'internal';
  }
}
