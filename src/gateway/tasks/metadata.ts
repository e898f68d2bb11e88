/** Task metadata in requests: the `metadata` field of a submission, and the `metadata.KEY` parameters of a list. */
import type { FastifyRequest, FastifySchema } from 'fastify';
import { METADATA_VALUE_BYTES_MAX } from '../../api/common.ts';
import type { TObject } from '../../api/typebox.ts';
import { ZkraftError } from '../../common/index.ts';
import type { Metadata } from '../../store/index.ts';

const PREFIX = 'metadata.';

/** Returns the metadata of a submission with sorted keys, so that equal objects have equal JSON. `{}` counts as none. */
export function readMetadata(given: Metadata = {}): { metadata?: Metadata } {
  const pairs = Object.entries(given).sort(([a], [b]) => (a < b ? -1 : 1));
  const [long] = pairs.find(([, value]) => Buffer.byteLength(value) > METADATA_VALUE_BYTES_MAX) ?? [];
  if (long !== undefined) {
    const message = `${PREFIX}${long} is longer than ${METADATA_VALUE_BYTES_MAX} bytes in UTF-8`;
    const remedy = 'send a reference instead of the data';
    throw new ZkraftError('invalid_request', message, { field: PREFIX + long, remedy });
  }
  return pairs.length === 0 ? {} : { metadata: Object.fromEntries(pairs) };
}

/** A `preValidation` hook that collects the query parameters `metadata.KEY` into one object, which the schema checks. */
export async function collectMetadata(request: FastifyRequest): Promise<void> {
  const parameters = Object.entries(request.query as object);
  if (parameters.some(([name]) => name === 'metadata')) {
    throw new ZkraftError('invalid_request', 'metadata needs a key', {
      field: 'metadata',
      remedy: 'write the filter as metadata.KEY=VALUE',
    });
  }
  const pairs = parameters.filter(([name]) => name.startsWith(PREFIX));
  if (pairs.length === 0) return;
  request.query = {
    ...Object.fromEntries(parameters.filter(([name]) => !name.startsWith(PREFIX))),
    metadata: Object.fromEntries(pairs.map(([name, value]) => [name.slice(PREFIX.length), value])),
  };
}

/** Returns a route's schema for OpenAPI, with the filter as it appears in the URL, before `collectMetadata`. */
export function documentMetadataFilter(schema: FastifySchema): FastifySchema {
  const query = schema?.querystring as TObject | undefined;
  const { metadata, ...others } = query?.properties ?? {};
  if (metadata === undefined) return schema;
  // OpenAPI sends each entry of an object in the query as a parameter of its own.
  const filter = {
    title: 'MetadataFilter',
    type: 'object',
    propertyNames: { pattern: '^metadata\\.' },
    additionalProperties: { type: 'string' },
    description: Reflect.get(metadata, 'description'),
    // Without an example, Swagger UI would send entries of its own invention.
    examples: [{}],
  };
  return { ...schema, querystring: { ...query, properties: { ...others, metadata: filter } } };
}
