/**
 * The error type for all expected failures.
 *
 * A ZkraftError has a code from the error table, typed details for programs, and a message and a remedy for people. The
 * error is sent between threads and processes as JSON (`toJSON`, `fromJSON`). An exception without a known code is treated
 * as a bug and reported as `internal`.
 */
import { ERROR_TABLE, type ErrorCode, type ErrorRow, isErrorCode } from './error-table.ts';

/** A line of circom source. */
export interface TemplateLine {
  /** Template name, without circom's instance number. Empty if the entry stands for omitted callers. */
  readonly template: string;
  readonly line: number;
}

const REASONS = [
  // An input is not an object, has a wrong total number of values, has a value that is null, undefined, other text or a
  // fraction.
  ...(['shape', 'total', 'null', 'undefined', 'text', 'fraction'] as const),
  // An input causes a division by zero, an index beyond its array or beyond 32 bits, or perhaps an invalid proof.
  ...(['division', 'index', 'large_index', 'invalid_proof'] as const),
  // What is wrong with a file. With `wires`, `expected` is the key's number of wires, and `given` the file's.
  ...(['signature', 'version', 'truncated', 'curve', 'wires', 'small', 'unprepared'] as const),
];

/** Facts about an error. Each is present only if it is known, and none holds a private value. */
export interface ErrorDetails {
  /** `invalid_input`: the number of values that the circuit expects for `field`, or 0 if it has no such input. */
  readonly expected?: number;
  /** `invalid_input`: the number of values that `field` has. */
  readonly given?: number;
  /** `public_signals_mismatch`, `public_inputs_changed`: the position of the public signal, from 0. */
  readonly position?: number;
  /** `unsatisfied_constraint`: the failed constraint, then at most 32 callers, innermost first. */
  readonly chain?: readonly TemplateLine[];
  /** The other field, or the kind of file (`r1cs`, `ptau`), with which `field` disagrees. */
  readonly conflict?: string;
  /** `duplicate_leaf`, with the `leaves` scope: two positions of the leaf. The change or the sync writes the second. */
  readonly leaf_indices?: readonly number[];
  /** `duplicate_leaf`, with the `leaves` scope: the same for up to 99 other leaves that would be duplicates, if there are any. */
  readonly other_duplicates?: readonly (readonly number[])[];
  /** `change_restores_members`, `change_reuses_positions`: the number of members that would return without consent. */
  readonly returning_members?: number;
  /** `change_restores_members`, `change_reuses_positions`: the number of indices that would be reused without consent. */
  readonly reused_positions?: number;
  /** `worker_quarantined`: the worker ID or the identity that an operator must release. */
  readonly worker?: string;
  /** `rate_limited`: the requests per second that the rate limit allows. Absent if another limit was reached. */
  readonly rate?: number;
  /** `body_too_large`: the size of a request body that a proxy refused. Absent if the gateway refused the request. */
  readonly refused_bytes?: number;
  /**
   * A batch that was rejected because of its items: every such item, by ascending position from 0. The error itself
   * is that of the first one. No task was created, so submit the other items again.
   */
  readonly rejected_items?: readonly { readonly position: number; readonly code: ErrorCode }[];
  /** The message of each of `rejected_items`, for people. */
  readonly item_errors?: readonly string[];
  /** @internal Distinguishes the faults that share a code, but for which snarkjs has different messages. */
  readonly reason?: (typeof REASONS)[number];
  /** @internal circom's instance number for each template of `chain`. */
  readonly instances?: readonly number[];
}

const isCount = (value: unknown): boolean => typeof value === 'number' && value === value >>> 0;
const isPair = (value: unknown): boolean => Array.isArray(value) && value.length === 2 && value.every(isCount);
const matches = (pattern: RegExp) => (value: unknown) => typeof value === 'string' && pattern.test(value);
const isTemplate = matches(/^[\w$]{0,64}$/);
const isLine = (entry: TemplateLine | null): boolean =>
  isTemplate(entry?.template) && isCount(entry?.line) && Object.keys(entry as object).length === 2;
const isRemedy = matches(/^\P{Cc}{1,1000}$/u);
/** A newer gateway can send a code that the error table lacks. */
const isCode = matches(/^\w{1,64}$/);

/** Length at which each of `ErrorDetails.item_errors` is cut. */
export const ITEM_ERROR_CHARS_MAX = 500;
const isItemMessage = (value: unknown): boolean => typeof value === 'string' && value.length <= ITEM_ERROR_CHARS_MAX;

const DETAIL_CHECKS: Readonly<Record<keyof ErrorDetails, (value: unknown) => boolean>> = {
  expected: isCount,
  given: isCount,
  position: isCount,
  refused_bytes: isCount,
  returning_members: isCount,
  reused_positions: isCount,
  rate: (value) => typeof value === 'number' && value >= 0.01 && value <= 1e9,
  reason: (value) => REASONS.some((reason) => reason === value),
  leaf_indices: isPair,
  other_duplicates: (value) => Array.isArray(value) && value.every(isPair),
  instances: (value) => Array.isArray(value) && value.length <= 33 && value.every(isCount),
  chain: (value) => Array.isArray(value) && value.length <= 33 && value.every(isLine),
  rejected_items: (value) =>
    Array.isArray(value) && value.every((item) => isCount(item?.position) && isCode(item.code)),
  item_errors: (value) => Array.isArray(value) && value.every(isItemMessage),
  conflict: matches(/^[\w.[\]]{1,128}$/),
  worker: matches(/^[\w.-]{1,128}$/),
};

type ErrorData = Pick<ErrorOptions, 'remedy' | 'details' | 'requestId' | 'status'>;

/** Reads the remedy and the details of a received error. Drops whatever is unknown, malformed or too long. */
export function readErrorData({ remedy, details }: { remedy?: unknown; details?: unknown }): ErrorData {
  const given = Object(details);
  const valid = Object.entries(DETAIL_CHECKS).filter(([name, isValid]) => isValid(given[name]));
  return {
    remedy: isRemedy(remedy) ? (remedy as string) : undefined,
    details: Object.fromEntries(valid.map(([name]) => [name, given[name]])),
  };
}

export interface ErrorJson {
  readonly code: ErrorCode;
  readonly message: string;
  readonly field?: string;
  readonly remedy?: string;
  readonly details?: ErrorDetails;
  readonly request_id?: string;
  readonly status?: number;
}

export interface ErrorOptions {
  /** The setting, JSON field, flag or file that caused the error. */
  readonly field?: string;
  readonly cause?: unknown;
  /** What to do, as a clause without a final period. The message becomes `PROBLEM; REMEDY`. */
  readonly remedy?: string;
  readonly details?: ErrorDetails;
  /** Default: that of `cause`, if it is a `ZkraftError`. The same applies to `status`. */
  readonly requestId?: string;
  readonly status?: number;
  /**
   * An error whose message the new one repeats. Its remedy and details are kept, and nothing is added to the message.
   * @internal
   */
  readonly quotes?: ErrorData;
}

const BRAND = Symbol.for('zkraft.error');

/**
 * An expected failure. Test `code`, `field` and `details`, which are stable. `message`, `problem` and `remedy` are for
 * people, and their wording can change. `message` is complete by itself. No property quotes private input.
 */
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
  /** What to do, such as `retry later`: advice for this error, or else the general advice for `code`, if it has any. */
  readonly remedy: string | undefined;
  readonly details: ErrorDetails;
  /** The `X-Request-ID` of the request that got the error response, by which an operator finds it in the logs. */
  declare readonly requestId?: string;
  /** The HTTP status of the error response, also from a proxy. Absent if the error has another source. */
  declare readonly status?: number;

  readonly #hasLines: boolean;

  /** `problem` is a list for a message of several lines. */
  constructor(code: ErrorCode, problem: string | readonly string[], options: ErrorOptions = {}) {
    const { field, cause, remedy, details, quotes } = options;
    const isList = typeof problem !== 'string';
    const text = isList ? problem.map((line) => line.replaceAll('\n', '\\n')).join('\n') : problem;
    super(remedy ? `${text}; ${remedy}` : text, cause === undefined ? undefined : { cause });
    this.#hasLines = isList || (quotes instanceof ZkraftError && quotes.lines.length > 1);
    this.code = code;
    this.field = field;
    this.remedy = remedy || (quotes?.remedy ?? ERROR_TABLE[code]?.remedy);
    this.details = details ?? quotes?.details ?? {};
    const source = quotes ?? (cause instanceof ZkraftError ? cause : undefined);
    const { requestId = source?.requestId, status = source?.status } = options;
    if (requestId !== undefined) this.requestId = requestId;
    if (status !== undefined) this.status = status;
  }

  /**
   * The lines of `message`. It has several only if it was given as a list, or quotes such an error. Any other line break
   * comes from a name, and stays inside its line.
   * @internal
   */
  get lines(): string[] {
    return this.#hasLines ? this.message.split('\n') : [this.message];
  }

  /** What failed: `message` without the `remedy` at its end. */
  get problem(): string {
    const suffix = `; ${this.remedy}`;
    return this.message.endsWith(suffix) ? this.message.slice(0, -suffix.length) : this.message;
  }

  /**
   * Returns a copy of this error that names `field` as the invalid field, such as `inputs[3]` in place of `input`.
   * If the message starts with the old name, the new name replaces it. Otherwise, the new name is added as a prefix.
   * @internal
   */
  withField(field: string): ZkraftError {
    const { code, message, field: own } = this;
    const rest = own && message.startsWith(own) ? message.slice(own.length) : `: ${message}`;
    return new ZkraftError(code, field + rest, { field, quotes: this });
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
    const { code, message, field, remedy, details, requestId, status } = this;
    return {
      code,
      message,
      ...(field !== undefined && { field }),
      ...(remedy !== undefined && { remedy }),
      ...(Object.keys(details).length > 0 && { details }),
      ...(requestId !== undefined && { request_id: requestId }),
      ...(status !== undefined && { status }),
    };
  }

  /** @internal */
  static fromJSON(json: Omit<ErrorJson, 'code'> & { code: string }): ZkraftError {
    const options = { field: json.field || undefined, quotes: readErrorData(json) };
    return new ZkraftError(isErrorCode(json.code) ? json.code : 'internal', json.message, options);
  }

  /**
   * Converts any thrown value to a ZkraftError. A failed allocation becomes `out_of_memory`. Any other value without a
   * known code becomes `internal`, with the thrown value as the cause.
   * @internal
   */
  static from(thrown: unknown): ZkraftError {
    if (thrown instanceof ZkraftError) return thrown;
    // An error that is not an instance of this class can still carry a known `code` and a `field`. Preserve both.
    if (isError(thrown) && 'code' in thrown && typeof thrown.code === 'string' && isErrorCode(thrown.code)) {
      const field = 'field' in thrown && typeof thrown.field === 'string' ? thrown.field : undefined;
      return new ZkraftError(thrown.code, thrown.message, { cause: thrown, ...(field ? { field } : {}) });
    }
    return allocationError(thrown) ?? new ZkraftError('internal', messageOf(thrown), { cause: thrown });
  }
}

/** Under Jest, the errors of Node's own modules belong to another realm, so `instanceof` alone misses them. */
const isError = (thrown: unknown): thrown is Error =>
  thrown instanceof Error || Object.prototype.toString.call(thrown) === '[object Error]';

/** The messages of V8, SpiderMonkey and JavaScriptCore for a failure to create or grow a memory or an ArrayBuffer. */
const ALLOCATION_FAILURE =
  /^WebAssembly\.[\w.]+\(\): (could not allocate memory|Out of memory|Unable to grow)|^Array buffer allocation failed|^[Oo]ut of memory$|^failed to grow memory$/;

/** Returns an `out_of_memory` error if `thrown` reports a failed memory allocation, and otherwise undefined. */
export function allocationError(thrown: unknown): ZkraftError | undefined {
  // SpiderMonkey throws a string.
  const message = isError(thrown) ? thrown.message : thrown;
  if (typeof message !== 'string' || !ALLOCATION_FAILURE.test(message)) return undefined;
  return new ZkraftError(
    'out_of_memory',
    `the process could not allocate memory (${message}). Node reserves up to 10 GiB of address space for each ` +
      'WebAssembly memory; under an address-space limit (ulimit -v), raise the limit or set ' +
      'NODE_OPTIONS=--disable-wasm-trap-handler. Otherwise, free memory, raise any data limit (ulimit -d) or use fewer threads',
    { cause: thrown },
  );
}

/** Throws `internal` if `condition` is false. Use this function to detect bugs, not to validate input. */
export function invariant(condition: unknown, message: string): asserts condition {
  if (!condition) throw new ZkraftError('internal', `invariant violated: ${message}`);
}

/** Throws `usage` unless a required argument or option of a library call is an object. `expected` describes that object. */
export function requireObject(value: unknown, field: string, expected: string): void {
  if (typeof value === 'object' && value !== null) return;
  throw new ZkraftError('usage', `${field} is missing or has the wrong type`, { field, remedy: `pass ${expected}` });
}

/** Returns the `code` property of any thrown value, such as `ENOENT`. */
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
export const messageOf = (thrown: unknown): string => (isError(thrown) ? thrown.message : String(thrown));

/**
 * Describes a `JSON.parse` error by its position only, because the error's own message quotes the parsed text, which
 * may be private.
 */
export function describeJsonError(thrown: unknown): string {
  const match = isError(thrown) ? /at position (\d+)/.exec(thrown.message) : null;
  return match ? `syntax error at character ${match[1]}` : 'it is truncated or malformed';
}
