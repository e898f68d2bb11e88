/** The hash by which the gateway recognizes the retry of a submission. See "Repeated requests" in docs/design/gateway.md. */
import type { FastifyRequest } from 'fastify';
import { ELEMENT } from '../../api/common.ts';
import type { Schema } from '../../api/json-schema.ts';
import { canonicalHash } from '../../common/index.ts';

/** Fields of a submission that do not affect its proof, and are left out of its hash. */
const IGNORED = { priority: undefined, fresh: undefined, expires_at: undefined, expires_in: undefined };

/**
 * Hashes the whole body of a validated submission, so that a new field needs no code here. `parsedFields` replace the
 * fields of the same names. A retry may change the fields in `IGNORED`.
 */
export async function requestHash(request: FastifyRequest, parsedFields: object): Promise<Uint8Array> {
  const { routeOptions, itemChecks, admission } = request;
  const body = { ...(request.body as object), ...parsedFields, ...IGNORED };
  // A rejected item may have been replaced with a valid one, but the request must not equal a valid request.
  const hash = () =>
    canonicalHash([routeOptions.url, parseElements(body, routeOptions.schema?.body as Schema), itemChecks.rejected]);
  return itemChecks.isBatch ? await admission.parse(hash) : hash();
}

/** Copies a value, with a bigint in place of each string that its schema declares to be a field element. */
function parseElements(value: unknown, schema: Schema | boolean | undefined): unknown {
  if (typeof schema !== 'object' || value instanceof Uint8Array) return value;
  if (typeof value === 'string') return schema.pattern === ELEMENT ? BigInt(value) : value;
  if (Array.isArray(value)) return value.map((item) => parseElements(item, schema.items));
  if (typeof value !== 'object' || value === null) return value;
  const { properties, additionalProperties } = schema;
  const copy: Record<string, unknown> = { ...value };
  for (const name of Object.keys(copy))
    copy[name] = parseElements(copy[name], properties?.[name] ?? additionalProperties);
  return copy;
}
