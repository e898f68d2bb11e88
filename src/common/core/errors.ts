/**
 * The error type for all expected failures.
 *
 * A ZkraftError has a code from the error table and a human-readable message. The error is sent between threads and
 * processes as JSON (`toJSON`, `fromJSON`). An exception without a known code is treated as a bug and reported as
 * `internal`.
 */
import { ERROR_TABLE, type ErrorCode, type ErrorRow, isErrorCode } from './error-table.ts';

export interface ErrorJson {
  readonly code: ErrorCode;
  readonly message: string;
  readonly field?: string;
}

export interface ErrorOptions {
  /** The setting, JSON field, flag or file that caused the error. */
  readonly field?: string;
  readonly cause?: unknown;
}

const BRAND = Symbol.for('zkraft.error');

/** An expected failure. Test `code`, which is stable; `message` is for people and never quotes private input. */
export class ZkraftError extends Error {
  static {
    Object.defineProperty(ZkraftError.prototype, BRAND, { value: true });
  }

  /** Each of the package's bundles has a copy of this class. `instanceof ZkraftError` holds for the errors of all copies. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore lint/complexity/noThisInStatic: subclasses inherit this method, and must keep the usual check.
    return this === ZkraftError ? BRAND in Object(value) : super[Symbol.hasInstance](value);
  }

  override readonly name = 'ZkraftError';
  readonly code: ErrorCode;
  /** The setting, JSON field, flag or file that caused the error. */
  readonly field: string | undefined;

  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.field = options.field;
  }

  /** @internal */
  get row(): ErrorRow {
    return ERROR_TABLE[this.code];
  }

  /** Whether the same request may succeed later. */
  get retryable(): boolean {
    return ERROR_TABLE[this.code].retryable;
  }

  toJSON(): ErrorJson {
    return { code: this.code, message: this.message, ...(this.field === undefined ? {} : { field: this.field }) };
  }

  /** @internal */
  static fromJSON(json: { code: string; message: string; field?: string }): ZkraftError {
    return new ZkraftError(
      isErrorCode(json.code) ? json.code : 'internal',
      json.message,
      json.field ? { field: json.field } : {},
    );
  }

  /**
   * Converts any thrown value to a ZkraftError. A failed allocation becomes `out_of_memory`. Any other value without a
   * known code becomes `internal`, with the thrown value as the cause.
   * @internal
   */
  static from(thrown: unknown): ZkraftError {
    if (thrown instanceof ZkraftError) return thrown;
    // An error that is not an instance of this class can still carry a known `code` and a `field`. Preserve both.
    if (thrown instanceof Error && 'code' in thrown && typeof thrown.code === 'string' && isErrorCode(thrown.code)) {
      const field = 'field' in thrown && typeof thrown.field === 'string' ? thrown.field : undefined;
      return new ZkraftError(thrown.code, thrown.message, { cause: thrown, ...(field ? { field } : {}) });
    }
    return allocationError(thrown) ?? new ZkraftError('internal', messageOf(thrown), { cause: thrown });
  }
}

/** V8's messages for a failure to create or grow a WebAssembly memory, or to create an ArrayBuffer. */
const ALLOCATION_FAILURE =
  /^WebAssembly\.[\w.]+\(\): (could not allocate memory|Out of memory|Unable to grow)|^Array buffer allocation failed/;

/** Returns an `out_of_memory` error if `thrown` reports a failed memory allocation, and otherwise undefined. */
export function allocationError(thrown: unknown): ZkraftError | undefined {
  if (!(thrown instanceof Error && ALLOCATION_FAILURE.test(thrown.message))) return undefined;
  return new ZkraftError(
    'out_of_memory',
    `the process could not allocate memory (${thrown.message}). Node reserves up to 10 GiB of address space for each ` +
      'WebAssembly memory; under an address-space limit (ulimit -v), raise the limit or set ' +
      'NODE_OPTIONS=--disable-wasm-trap-handler. Otherwise, free memory or use fewer threads',
    { cause: thrown },
  );
}

/** Throws `internal` if `condition` is false. Use this function to detect bugs, not to validate input. */
export function invariant(condition: unknown, message: string): asserts condition {
  if (!condition) throw new ZkraftError('internal', `invariant violated: ${message}`);
}

/**
 * Returns the `code` property of a thrown value, such as `ENOENT`. The value need not be an instance of `Error`,
 * because under Jest the errors of Node's own modules belong to another realm.
 */
export const systemCodeOf = (thrown: unknown): unknown => (thrown as { code?: unknown } | null | undefined)?.code;

/** Returns why `fetch` rejected a server's certificate, if that caused `error`. Browsers do not give the reason. */
export function certificateFault(error: { readonly cause?: unknown }): 'untrusted' | 'expired' | undefined {
  const code = String(systemCodeOf((error.cause as Error | undefined)?.cause));
  if (code === 'CERT_HAS_EXPIRED') return 'expired';
  // Node.js has no name for a violation of the CA's name constraints, and reports it as UNSPECIFIED.
  return /UNABLE_TO_(GET|VERIFY)|SELF_SIGNED|CERT_SIGNATURE_FAILURE|SUBTREE_VIOLATION|UNSPECIFIED/.test(code)
    ? 'untrusted'
    : undefined;
}

/** Returns the message of an `Error`, or any other thrown value as a string. */
export const messageOf = (thrown: unknown): string => (thrown instanceof Error ? thrown.message : String(thrown));

/**
 * Describes a `JSON.parse` error by its position only, because the error's own message quotes the parsed text, which
 * may be private.
 */
export function describeJsonError(thrown: unknown): string {
  const match = thrown instanceof Error ? /at position (\d+)/.exec(thrown.message) : null;
  return match ? `syntax error at character ${match[1]}` : 'it is truncated or malformed';
}
