/** Accepts the ways in which common clients say "nothing": an empty body with any content type, and a field that is null. */
import type { IncomingMessage } from 'node:http';
import type { FastifyRequest } from 'fastify';

/** The keywords of a request's schema that `removeNulls` reads. */
interface Schema {
  readonly type?: string | readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly 'x-guard'?: boolean;
  readonly anyOf?: readonly Schema[];
  /** The schemas by media type, if the route accepts several. */
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>;
}

export const needsBody = ({ routeOptions: { schema, config } }: FastifyRequest): boolean =>
  schema?.body !== undefined && !config.isBodyOptional;

/**
 * A `preParsing` hook that makes Fastify treat an empty body as no body, if the route needs none. For example, axios labels
 * a POST without data as a form. A real form of another site is rejected earlier, by `checkOrigin` in src/gateway/keyless.ts.
 */
export async function ignoreEmptyBody(request: FastifyRequest): Promise<void> {
  const { raw, method } = request;
  // The JSON parser recognizes an empty body itself, and needs the chunk that `isEmpty` would consume.
  if (['GET', 'HEAD'].includes(method) || needsBody(request) || request.mediaType === 'application/json') return;
  if (!(await isEmpty(raw))) return;
  delete raw.headers['content-type'];
  delete raw.headers['transfer-encoding'];
}

/** Returns whether a body is complete and has no bytes. Consumes the first chunk of a body whose length is not declared. */
async function isEmpty(raw: IncomingMessage): Promise<boolean> {
  if (raw.headers['transfer-encoding'] === undefined) return Number(raw.headers['content-length'] ?? 0) === 0;
  try {
    for await (const _ of raw.iterator({ destroyOnReturn: false })) return false;
    return true;
  } catch {
    return false;
  }
}

/**
 * A `preValidation` hook that removes the optional fields that are null, which many JSON libraries write for unset fields.
 * Later steps, including the hash that recognizes a retry, then see the same body as if the fields had been omitted.
 */
export async function removeNullFields({ body, routeOptions }: FastifyRequest): Promise<void> {
  const schema = routeOptions.schema?.body as Schema | undefined;
  removeNulls(body, schema?.content?.['application/json']?.schema ?? schema);
}

/**
 * Keeps a null that the schema allows, and a guard's null, which the validation then refuses. Also keeps an entry of a list or
 * a map, and anything in a free-form object such as a circuit's input.
 */
function removeNulls(value: unknown, schema: Schema | boolean | undefined): void {
  if (typeof value !== 'object' || value === null || typeof schema !== 'object') return;
  if (Array.isArray(value)) {
    for (const item of value) removeNulls(item, schema.items);
    return;
  }
  const { properties = {}, required = [], additionalProperties } = schema;
  // An object such as a Merkle path has further optional fields, which its schema does not list.
  const unnamedField = additionalProperties === true && Object.keys(properties).length > 0 ? {} : undefined;
  for (const name of Object.keys(value)) {
    const item: unknown = value[name as keyof object];
    if (typeof item !== 'object') continue;
    const field = Object.hasOwn(properties, name) ? properties[name] : unnamedField;
    const isAbsent = item === null && field !== undefined && !required.includes(name) && !keepsNull(field);
    if (isAbsent) Reflect.deleteProperty(value, name);
    else removeNulls(item, field ?? additionalProperties);
  }
}

const keepsNull = (field: Schema): boolean => field['x-guard'] === true || allowsNull(field);

const allowsNull = ({ type, anyOf = [] }: Schema): boolean => [type].flat().includes('null') || anyOf.some(allowsNull);
