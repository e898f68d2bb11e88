/**
 * Converts errors to the HTTP error response, `{success: false, error, code, field?, remedy?, details?, request_id}`.
 *
 * The status comes from the error table. Fastify, Ajv and socket errors are mapped to error codes. Any other exception
 * without a known code becomes `internal`, with a generic message that reveals no details.
 *
 * The schema of a field can set `x-error-code` to choose the error code for an invalid value. The schema's
 * `description` is appended to the message.
 */

import { randomUUID } from 'node:crypto';
import { type IncomingMessage, STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import type { FastifySchemaValidationError } from 'fastify';
import { type ErrorCode, isErrorCode } from '../core/error-table.ts';
import { type ErrorDetails, ZkraftError } from '../core/errors.ts';
import type { Logger } from '../logging/index.ts';
import type { ListLimit } from './json-body.ts';

export interface ErrorResponse {
  readonly success: false;
  readonly error: string;
  readonly code: string;
  /** The part of the request that caused the error, such as `items[3].leaf_index`. */
  readonly field?: string;
  readonly remedy?: string;
  readonly details?: ErrorDetails;
  readonly request_id: string;
}

export function errorResponse(error: ZkraftError, requestId: string): ErrorResponse {
  const { code, message, field, remedy, details } = error.toJSON();
  // Only client errors (4xx) include `field` and `details`, which in a server error can reveal a setting or file name.
  const facts = error.row.http < 500 && { field: field || undefined, details };
  return { success: false, error: message, code, remedy, request_id: requestId, ...facts };
}

interface FrameworkError {
  readonly code?: unknown;
  readonly statusCode?: unknown;
  readonly validation?: unknown;
}

/**
 * Maps an exception to the error that the client receives. An `internal` error has the original exception as its cause,
 * for logging.
 */
export function codedError(thrown: unknown, bodyLimitBytes: number, listLimit?: ListLimit): ZkraftError {
  const framework: FrameworkError = typeof thrown === 'object' && thrown !== null ? thrown : {};
  if (Array.isArray(framework.validation)) return validationError(framework.validation, '', listLimit);
  switch (framework.code) {
    case 'FST_ERR_CTP_BODY_TOO_LARGE':
      return bodyTooLarge(bodyLimitBytes);
    case 'FST_ERR_CTP_INVALID_MEDIA_TYPE':
    case 'FST_ERR_CTP_EMPTY_TYPE':
      return new ZkraftError('unsupported_media_type', 'the Content-Type is missing or unsupported', {
        remedy: 'send the body as application/json or, to append a list of leaves, as text/plain (curl: --data-binary)',
      });
    case 'FST_ERR_CTP_INVALID_CONTENT_LENGTH':
      return new ZkraftError('invalid_request', 'the body length does not match Content-Length');
    case 'FST_ERR_BAD_URL':
      return new ZkraftError('invalid_request', 'the URL path is not valid percent-encoded UTF-8');
    case 'FST_ERR_MAX_PARAM_LENGTH':
      return new ZkraftError('invalid_request', 'a URL path segment exceeds the limit of 256 characters');
  }
  if (thrown instanceof ZkraftError || (typeof framework.code === 'string' && isErrorCode(framework.code))) {
    const coded = ZkraftError.from(thrown);
    return coded.code === 'internal' ? internalError(thrown) : coded;
  }
  if (typeof framework.statusCode === 'number' && framework.statusCode >= 400 && framework.statusCode < 500) {
    return new ZkraftError(
      'invalid_request',
      'the request is malformed, or the connection closed before the request was complete',
    );
  }
  return internalError(thrown);
}

export function bodyTooLarge(limitBytes: number, listLimit?: ListLimit): ZkraftError {
  const rule = listLimit ? `; within that size, ${listLimit.rule}` : '';
  const message = `the request body is larger than the limit of ${limitBytes} bytes${rule}`;
  return new ZkraftError('body_too_large', message, { remedy: listLimit?.remedy });
}

const internalError = (cause: unknown): ZkraftError =>
  new ZkraftError('internal', 'internal error', { cause, remedy: 'search the server log for the request ID' });

interface AnnotatedSchema {
  readonly 'x-error-code'?: unknown;
  readonly 'x-guard'?: unknown;
  readonly description?: unknown;
  readonly properties?: Readonly<Record<string, unknown>>;
}

/**
 * Describes the first schema violation, naming the field and the requirement without quoting the value. `pointer` is the
 * JSON pointer of the validated value, if that is only a part of the body.
 */
export function validationError(
  violations: readonly (FastifySchemaValidationError & { parentSchema?: unknown; data?: unknown })[],
  pointer = '',
  listLimit?: ListLimit,
): ZkraftError {
  const violation = violations[0];
  if (violation === undefined) return new ZkraftError('invalid_request', 'the request is malformed');
  const schema: AnnotatedSchema = (violation.parentSchema ?? {}) as AnnotatedSchema;
  const path = fieldName(pointer + violation.instancePath);
  if (violation.keyword === 'additionalProperties') {
    const name = childPath(path, violation.params.additionalProperty);
    const known = Object.keys(schema.properties ?? {}).join(', ');
    return new ZkraftError('invalid_request', `${name} is an unknown field; allowed fields: ${known || 'none'}`, {
      field: name,
    });
  }
  if (violation.keyword === 'required') {
    const missing = String(violation.params.missingProperty);
    const propertySchema = (schema.properties?.[missing] ?? {}) as AnnotatedSchema;
    const name = childPath(path, missing);
    return new ZkraftError('invalid_request', `${name} is missing${remedy(propertySchema)}`, { field: name });
  }
  const named = schema['x-error-code'];
  const code = typeof named === 'string' && isErrorCode(named) ? named : 'invalid_request';
  if (violation.data === null && schema['x-guard'] === true) {
    return new ZkraftError(code, `${path} must not be null, because the request would be less strict without it`, {
      field: path,
      remedy: 'give its value, or omit the field if you do not want it',
    });
  }
  const isListTooLong = violation.keyword === 'maxItems' && /^\w+$/.test(path);
  if (listLimit && isListTooLong) {
    return new ZkraftError(code, `${path} is too long: ${listLimit.rule}`, { field: path, remedy: listLimit.remedy });
  }
  const lacksQuotes =
    violation.keyword === 'type' && violation.params.type === 'string' && typeof violation.data === 'number';
  if (lacksQuotes)
    return new ZkraftError(code, `${path} must be a string, not a number`, { field: path, remedy: 'put it in quotes' });
  const problem =
    violation.keyword === 'pattern' || violation.keyword === 'format' ? 'is malformed' : violation.message;
  return new ZkraftError(
    code,
    `${path || 'the body'} ${problem ?? 'is malformed'}${remedy(schema)}`,
    path ? { field: path } : {},
  );
}

const remedy = (schema: AnnotatedSchema): string =>
  typeof schema.description === 'string' ? `: ${schema.description}` : '';

/** Converts a JSON pointer to a field name, for example `/leaves/3` to `leaves[3]`. */
function fieldName(pointer: string): string {
  return pointer
    .split('/')
    .slice(1)
    .map((part) => part.replaceAll('~1', '/').replaceAll('~0', '~').slice(0, 64))
    .reduce((path, part) => (/^\d+$/.test(part) ? `${path}[${part}]` : childPath(path, part)), '');
}

const childPath = (path: string, name: unknown): string => {
  const shown = String(name).slice(0, 64);
  return path ? `${path}.${shown}` : shown;
};

const REASONS: Readonly<Record<string, readonly [ErrorCode, string]>> = {
  ERR_HTTP_REQUEST_TIMEOUT: ['request_timeout', 'the complete request was not received within the read timeout'],
  HPE_HEADER_OVERFLOW: ['header_too_large', 'the request headers are larger than the limit (16 KiB by default)'],
  HPE_CHUNK_EXTENSIONS_OVERFLOW: [
    'body_too_large',
    'the chunk extensions in the request body are larger than the limit of 16 KiB',
  ],
};

interface ExtendedRead {
  readonly request: IncomingMessage;
  readonly deadlineMs: number;
  readonly idleMs: number;
}

const extendedReads = new WeakMap<Socket, ExtendedRead>();

/**
 * Allows `timeoutMs` from now to receive the rest of `request`, even if the server's read timeout expires earlier. Once
 * the read timeout has expired, the client must send data in every period of `idleMs`.
 */
export function extendReadTimeout(request: IncomingMessage, timeoutMs: number, idleMs: number): void {
  extendedReads.set(request.socket, { request, deadlineMs: performance.now() + timeoutMs, idleMs });
}

/** Calls `expire` if the request is still incomplete at its deadline, or if its client stalls. */
function watchRead({ request, deadlineMs, idleMs }: ExtendedRead, expire: () => void): void {
  let timer: NodeJS.Timeout;
  const watch = (): void => {
    const { bytesRead } = request.socket;
    const leftMs = deadlineMs - performance.now();
    const check = (): void => {
      if (request.complete) return;
      // Unread data means that the server is slow, not the client.
      const isStalled = request.socket.bytesRead === bytesRead && request.readableLength === 0;
      if (isStalled || leftMs <= idleMs) expire();
      else watch();
    };
    timer = setTimeout(check, Math.max(0, Math.min(leftMs, idleMs))).unref();
  };
  watch();
  request.once('close', () => clearTimeout(timer));
}

/**
 * Responds to an error raised by the Node.js HTTP server, such as invalid HTTP, oversized headers or a read timeout.
 * Then closes the connection, because the start of the next request cannot be determined.
 */
export function handleSocketError(error: { readonly code?: string }, socket: Socket, logger: Logger): void {
  const extended = extendedReads.get(socket);
  extendedReads.delete(socket);
  if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && extended?.request.complete === false) {
    // Node.js reports the timeout of a request only once, so a timer enforces the extended deadline.
    watchRead(extended, () => handleSocketError(error, socket, logger));
    return;
  }
  // No response can be sent after a TLS error, so just close the connection.
  if (/^ERR_(SSL|TLS)_/.test(error.code ?? '')) {
    socket.destroy();
    return;
  }
  // Close the connection without an error response if the peer has disconnected or another response has started.
  const current = (socket as Socket & { _httpMessage?: { headersSent: boolean } | null })._httpMessage;
  if (error.code === 'ECONNRESET' || !socket.writable || current?.headersSent === true) {
    socket.destroy();
    return;
  }
  const [code, message] = REASONS[error.code ?? ''] ?? [
    'invalid_request',
    'this is not a well-formed HTTP/1.1 request',
  ];
  const rejection = new ZkraftError(code, message);
  const requestId = randomUUID();
  const body = JSON.stringify(errorResponse(rejection, requestId));
  const status = rejection.row.http;
  logger.info(
    { request_id: requestId, code, reason: error.code, status },
    'rejected a malformed, oversized or timed-out HTTP request',
  );
  const head = [
    `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? 'Error'}`,
    'Content-Type: application/json; charset=utf-8',
    `Content-Length: ${Buffer.byteLength(body)}`,
    `X-Request-ID: ${requestId}`,
    'X-Content-Type-Options: nosniff',
    'Cache-Control: no-store',
    'Connection: close',
  ].join('\r\n');
  socket.end(`${head}\r\n\r\n${body}`, () => socket.destroy());
  // `end` waits until the data is flushed, so bound the wait in case the peer does not read.
  socket.setTimeout(1_000, () => socket.destroy());
}
