/**
 * Building blocks of the request and response schemas, which serve validation, serialization and /openapi.json.
 *
 * A request that violates a schema is rejected with that schema's `x-error-code` (default `invalid_request`), and the
 * schema's description is appended to the error message. The routes perform the checks that a schema cannot
 * express.
 *
 * `npm run gen` turns every schema that has a `title` into a type of the SDK, and descriptions into its doc
 * comments. `x-sdk-type` overrides the type of a value, and `variants` makes the type of an object a union.
 *
 * The store imports only types from this directory, so that a coordinator does not load TypeBox.
 */

import { DUPLICATES_LISTED_MAX, ERROR_TABLE, type ErrorCode, explainCode, UUID_PATTERN } from '../common/index.ts';
import { type TObject, type TObjectOptions, type TProperties, type TSchema, Type } from './typebox.ts';

/**
 * Pattern of a field element: a decimal or 0x hexadecimal integer. The range check against the BN254 scalar field is in
 * `parseElement`.
 */
export const ELEMENT = '^(0|[1-9][0-9]{0,77}|0x[0-9a-fA-F]{1,64})$';
export const DECIMAL = '^(0|[1-9][0-9]*)$';
export const UUID = UUID_PATTERN.source;

export const DIGEST = '^[0-9a-f]{64}$';

/** A circuit version in a request: its digest, or a prefix that no other version shares. */
export const VERSION_PREFIX = '^[0-9a-f]{4,64}$';

export const closed = { additionalProperties: false };

/**
 * Builds an optional field of a request whose absence omits a check, a limit on access or a binding of the proof. Unlike other optional
 * fields, it refuses null, which is what a program sends for a value that it has failed to set.
 */
export const guard = <T extends TSchema>(schema: T) => Object.assign(Type.Optional(schema), { 'x-guard': true });

/** One of the forms that an object can have. */
export interface Variant {
  readonly description: string;
  /** The values that each discriminating field has in this variant. */
  readonly when?: Readonly<Record<string, readonly string[]>>;
  /** The optional fields of the object that are always present in this variant. */
  readonly has?: readonly string[];
  /** The fields that may be present. A field that only other variants list is absent. */
  readonly mayHave?: readonly string[];
}

/**
 * Returns the schema options that declare the variants of an object, by type name. Unlike `anyOf`, the annotation costs
 * nothing at run time: the serializer would validate a response against each branch of an `anyOf`.
 */
export const variants = (byTitle: Readonly<Record<string, Variant>>) => ({ 'x-variants': byTitle });

/** Builds the `limit` query parameter of a list of `entries`. The validator fills in the default. */
export const pageLimit = (entries: string, defaultLimit: number, max: 100 | 1_000 = 100) =>
  Type.Optional(
    Type.String({
      pattern: max === 100 ? '^([1-9][0-9]?|100)$' : '^([1-9][0-9]{0,2}|1000)$',
      default: String(defaultLimit),
      'x-sdk-type': 'number',
      description: `maximum number of ${entries} per page, 1 to ${max} (default ${defaultLimit})`,
    }),
  );

/** Builds the `cursor` query parameter of a list. The default pattern fits an opaque cursor. */
export const pageCursor = (pattern = '^[A-Za-z0-9_-]{1,128}$') =>
  Type.Optional(
    Type.String({ pattern, description: 'the next_cursor value of the previous page; omit for the first page' }),
  );

/** Builds a query parameter that `readTimeRange` reads. */
export const timeFilter = (description: string) =>
  Type.Optional(Type.String({ maxLength: 64, 'x-sdk-type': 'string | Date', description }));

export const nextCursor = Type.Optional(
  Type.String({ description: 'cursor for the next page; absent on the last page' }),
);

/** Builds the headers of a request that takes an idempotency key. `effect` says what a repeated request does. */
export const idempotencyHeaders = (effect: string) =>
  Type.Object({
    'idempotency-key': Type.Optional(
      Type.String({
        pattern: '^[\\x20-\\x7e]{1,128}$',
        'x-error-code': 'invalid_idempotency_key',
        description: `1 to 128 printable ASCII characters; repeating a request with the same key ${effect}`,
      }),
    ),
  });

export const noQuery = Type.Object({}, closed);

export const count = (description: string) => Type.Integer({ minimum: 0, description });
export const text = (description: string) => Type.String({ description });
export const flag = (description: string) => Type.Boolean({ description });
export const nullable = <T extends TSchema>(schema: T, description: string) =>
  Type.Union([Type.Null(), schema], { description });
export const duration = (description: string) => Type.String({ pattern: '^\\d{1,9}(ms|s|m|h|d)$', description });

export const requestId = Type.String({ description: 'X-Request-ID, as in the logs' });
export const time = (description: string) => Type.String({ format: 'date-time', description: `${description} (UTC)` });
export const trustedSetup = Type.Enum(['single-party', 'ceremony', 'unknown'], {
  title: 'TrustedSetup',
  description:
    'origin of the circuit keys; with single-party, the party that generated the keys could have retained the secrets needed to forge proofs',
});
export const ptauFile = Type.Optional(
  Type.String({
    description:
      "the key's powers-of-tau file: the name of a public Hermez or ppot_0080 file that zkraft recognizes, or unrecognized for any other file, whose creator may be able to forge proofs; absent if zkraft has seen no such file for the key",
  }),
);

export const METADATA_VALUE_BYTES_MAX = 256;
/** Builds the schema of a task's metadata. The pattern of a value excludes what PostgreSQL or a terminal would interpret. */
export const metadata = (description: string) =>
  Type.Optional(
    Type.Unsafe<Readonly<Record<string, string>>>({
      type: 'object',
      maxProperties: 16,
      propertyNames: {
        pattern: '^[A-Za-z0-9_.:/-]{1,64}$',
        description: 'a key has 1 to 64 ASCII letters, digits or characters from _.:/-',
      },
      additionalProperties: Type.String({
        pattern: '^[^\\p{Cc}\\p{Cs}\\u202a-\\u202e\\u2066-\\u2069]*$',
        description: `one string of at most ${METADATA_VALUE_BYTES_MAX} bytes in UTF-8, without control characters`,
      }),
      'x-sdk-type': 'Metadata',
      description,
    }),
  );
export const submittedMetadata = metadata('the metadata of the submission, if it had any');

export const decimal = Type.String({ pattern: DECIMAL });
export const g1 = Type.Array(decimal, { minItems: 3, maxItems: 3 });
export const g2 = Type.Array(Type.Array(decimal, { minItems: 2, maxItems: 2 }), { minItems: 3, maxItems: 3 });

/** Errors that any route can return. */
const COMMON_ERRORS: readonly ErrorCode[] = [
  'invalid_request',
  'request_timeout',
  'host_not_allowed',
  'header_too_large',
  'shutting_down',
  'internal',
];

/** Errors that any route under /api/v1 can return. */
const API_ERRORS: readonly ErrorCode[] = [
  ...COMMON_ERRORS,
  'unauthenticated',
  'forbidden',
  'rate_limited',
  'database_unavailable',
  'schema_outdated',
  'overloaded',
  'artifact_corrupt',
];

/** Errors of a route that takes a JSON body. */
export const BODY_ERRORS: readonly ErrorCode[] = ['invalid_json', 'body_too_large', 'unsupported_media_type'];

/** Errors of a route that reads or writes encrypted data. */
export const ENCRYPTION_ERRORS: readonly ErrorCode[] = [
  'encryption_key_missing',
  'encryption_key_wrong',
  'data_corrupt',
];

/** Errors for a circuit version that accepts no tasks. */
export const CIRCUIT_TASK_ERRORS: readonly ErrorCode[] = [
  'circuit_not_found',
  'circuit_suspended',
  'circuit_retired',
  'single_party_key',
  'pool_not_found',
];

export const poolName = (description: string) =>
  Type.String({
    pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$',
    description: `${description}; the name has 1 to 64 letters, digits, dots, underscores or hyphens, and begins with a letter or digit`,
  });

/** Builds the schema of a successful response with the given fields. */
export const successResponse = <T extends TProperties>(
  description: string,
  properties: T,
  options: TObjectOptions = {},
) => Type.Object({ success: Type.Literal(true), ...properties, request_id: requestId }, { description, ...options });

/** Builds the body that a `successResponse` describes. */
export const successBody = <T extends object>(request: { readonly id: string }, fields: T) => ({
  success: true as const,
  ...fields,
  request_id: request.id,
});

/** Builds the error response schemas of a route under /api/v1 that can also return `codes`. */
export const apiErrorResponses = (...codes: ErrorCode[]) => errorResponses([...new Set([...API_ERRORS, ...codes])]);

export const errorRemedy = Type.Optional(Type.String({ description: 'what to do, for people' }));

const errorDetails = Type.Partial(
  Type.Object({
    expected: Type.Integer({
      description: 'number of values that the circuit expects for the field; 0 if it has no such input',
    }),
    given: Type.Integer({ description: 'number of values that the field has' }),
    position: Type.Integer({ description: 'position of the public signal, from 0' }),
    rate: Type.Number({ description: 'requests per second that the rate limit allows, if that limit was reached' }),
    leaf_indices: Type.Array(Type.Integer(), {
      description: 'with the leaves scope, two positions of a duplicate; the change or the sync writes the second',
    }),
    other_duplicates: Type.Array(Type.Array(Type.Integer()), {
      description: `the same for up to ${DUPLICATES_LISTED_MAX - 1} other leaves that would be duplicates, if there are any`,
    }),
    returning_members: Type.Integer({ description: 'number of members for which the change lacks restore_members' }),
    reused_positions: Type.Integer({ description: 'number of indices for which the change lacks reuse_positions' }),
    conflict: Type.String({ description: 'the other field with which the field disagrees' }),
    rejected_items: Type.Array(Type.Object({ position: Type.Integer(), code: Type.String() }), {
      description: 'every rejected item of a batch, by ascending position from 0; the error is that of the first one',
    }),
    item_errors: Type.Array(Type.String(), { description: 'the message of each of rejected_items, for people' }),
  }),
  { description: 'facts about the error, for programs' },
);

/** Builds the fields of an error response. */
export const errorFields = (code: TSchema) => ({
  success: Type.Literal(false),
  error: Type.String({ description: 'human-readable description of the error' }),
  code,
  field: Type.Optional(Type.String({ description: 'the part of the request that caused the error' })),
  remedy: errorRemedy,
  details: Type.Optional(errorDetails),
  request_id: requestId,
});

/** Most routes have the same codes for a status, so they share one schema. */
const errorSchemas = new Map<string, TObject>();

function errorSchema(codes: ErrorCode[]): TObject {
  const schema =
    errorSchemas.get(codes.join()) ??
    Type.Object(errorFields(Type.Enum(codes, { description: 'machine-readable error code' })), {
      description: codes.map((code) => `${code}: ${explainCode(code)}`).join(' '),
    });
  errorSchemas.set(codes.join(), schema);
  return schema;
}

/** Builds the response schemas for a list of error codes, grouped by HTTP status. */
export function errorResponses(codes: readonly ErrorCode[]): Record<number, TObject> {
  const byStatus: Record<number, ErrorCode[]> = {};
  for (const code of codes) {
    const { http } = ERROR_TABLE[code];
    byStatus[http] = [...(byStatus[http] ?? []), code];
  }
  return Object.fromEntries(Object.entries(byStatus).map(([http, list]) => [http, errorSchema(list)]));
}

export const serviceErrorResponses = errorResponses(COMMON_ERRORS);
