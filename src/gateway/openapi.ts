/**
 * Builds and serves the OpenAPI document.
 *
 * The routes keep their schemas inline, which is the form that validation and serialization use. Client generators need
 * one named definition of each type instead, so this module moves the definitions to `components`.
 */

import { isDeepStrictEqual } from 'node:util';
import swagger from '@fastify/swagger';
import type { FastifyContextConfig, FastifySchema } from 'fastify';
import { errorFields, serviceErrorResponses, text } from '../api/common.ts';
import { taskEvent } from '../api/events.ts';
import { expandVariants, type Schema } from '../api/json-schema.ts';
import { status as taskStatus } from '../api/tasks.ts';
import { Type } from '../api/typebox.ts';
import type { HttpServer } from '../common/http/index.ts';
import { VERSION } from '../common/index.ts';
import type { Settings } from '../config/index.ts';
import { documentMetadataFilter } from './tasks/metadata.ts';

type Content = Readonly<Record<string, { readonly schema: Schema }>>;

interface Response {
  readonly description: string;
  readonly content?: Content;
}

interface Operation {
  readonly operationId: string;
  readonly parameters?: readonly { readonly name: string; readonly schema: Schema }[];
  readonly requestBody?: { readonly content: Content };
  readonly responses: Readonly<Record<string, Response>>;
}

interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components?: object;
}

const JSON_TYPE = 'application/json';
/** The large objects that other schemas extend with a few fields. */
const EXTENDED = ['Tree', 'TreeVersion', 'ClusterWorker'];

/** The one error type of a generated client. `code` is not an enumeration, so that the client can read a later version's codes. */
const ERROR_RESPONSE = Type.Object(
  {
    ...errorFields(
      text('machine-readable error code; each response lists its codes, and docs/reference/errors.md explains them'),
    ),
    status: Type.Optional({ ...taskStatus, description: 'the status of the task, if it does not allow the operation' }),
  },
  { title: 'ErrorResponse' },
) as unknown as Schema;

/** Adds `/openapi.json` (OpenAPI 3.1), generated from the schemas of all routes added after this call. */
export async function addOpenApiRoute(app: HttpServer, mode: Settings['auth.mode']): Promise<void> {
  // The generator marks every body as required.
  const optionalBodies = new Set<string | undefined>();
  await app.register(swagger, {
    transform: ({ schema, url, route }) => {
      if (route.config?.isBodyOptional) optionalBodies.add(schema.operationId);
      return { schema: documentScope(documentMetadataFilter(schema), route.config), url };
    },
    transformObject: (generated) => withComponents(Reflect.get(generated, 'openapiObject'), optionalBodies),
    openapi: {
      openapi: '3.1.0',
      info: {
        title: 'zkraft gateway',
        version: VERSION,
        description:
          'Submit proving tasks and fetch Groth16 proofs over BN254. In a request, an optional field that is null counts as ' +
          'absent, unless its description gives null a meaning, or it has the mark x-guard and so refuses null. Every error response has the form ' +
          '{success: false, error, code, field?, remedy?, details?, request_id}, even if the request is not valid HTTP.',
        license: { name: 'MIT', identifier: 'MIT' },
      },
      servers: [{ url: '/' }],
      tags: [
        { name: 'tasks', description: 'Submit and manage proving tasks' },
        { name: 'owners', description: 'Usage, weights and quotas' },
        { name: 'trees', description: 'Stored Merkle trees, their versions and their paths' },
        { name: 'circuits', description: 'Available circuits and their verification keys' },
        { name: 'monitoring', description: 'Your identity, statistics, and the coordinators and workers' },
        { name: 'notifications', description: 'The event stream and webhooks' },
        { name: 'keys', description: 'API keys' },
        { name: 'workers', description: 'Invitations and the administration of workers' },
        { name: 'service', description: 'Service information, health and metrics' },
      ],
      ...(mode !== 'none'
        ? {
            components: { securitySchemes: { apiKey: { type: 'http' as const, scheme: 'bearer' } } },
            // An empty requirement makes the key optional.
            security: [{ apiKey: [] }, ...(mode === 'local' ? [{}] : [])],
          }
        : {}),
    },
  });
  let body: Buffer | undefined;
  const schema = {
    operationId: 'openapi',
    summary: 'Get the OpenAPI document',
    tags: ['service'],
    security: [],
    response: {
      200: { description: 'The OpenAPI 3.1 document.', content: { 'application/json': { schema: Type.Unknown() } } },
      ...serviceErrorResponses,
    },
  };
  app.get('/openapi.json', { schema }, async (_request, reply) => {
    // All responses share one buffer. A string would be copied for each slow reader.
    body ??= Buffer.from(JSON.stringify(app.swagger()));
    return reply
      .type('application/json; charset=utf-8')
      .header('cache-control', 'public, max-age=300')
      .send(body as never);
  });
}

/** Ends the description of an operation with the scope that its route requires. */
function documentScope(schema: FastifySchema, { scope }: FastifyContextConfig = {}): FastifySchema {
  if (scope === undefined || scope === 'any') return schema;
  const sentence = `Requires the ${[scope].flat().join(' or ')} scope.`;
  return { ...schema, description: schema.description ? `${schema.description} ${sentence}` : sentence };
}

/** Returns the document with its named schemas, parameters and error responses in `components`. */
function withComponents(document: Document, optionalBodies: ReadonlySet<string | undefined>): object {
  const components = new Components();
  // No route has this schema, but the event stream and webhooks send such objects.
  components.schema(taskEvent as unknown as Schema);
  const paths = mapValues(document.paths, (methods) =>
    mapValues(methods, (one) => components.operation(one, optionalBodies.has(one.operationId))),
  );
  const { parameters, responses } = components;
  const schemas = mapValues(components.schemas, (schema) => asExtension(schema, components.schemas));
  return { ...document, paths, components: { ...document.components, schemas, parameters, responses } };
}

/** Rewrites an object that has all fields of one in `EXTENDED` as a reference to that one, and the remaining fields. */
function asExtension(schema: Schema, schemas: Readonly<Record<string, Schema>>): object {
  const { description, properties = {}, required = [], ...rest } = schema;
  // Under `allOf`, this keyword would also apply to the inherited fields.
  if (schema.additionalProperties !== undefined) return schema;
  for (const name of EXTENDED) {
    const base = schemas[name] as Schema;
    const inherited = base.properties ?? {};
    const isInherited = (field: string): boolean =>
      isDeepStrictEqual(properties[field], inherited[field]) &&
      required.includes(field) === base.required?.includes(field);
    if (schema === base || !Object.keys(inherited).every(isInherited)) continue;
    const own = {
      ...rest,
      properties: Object.fromEntries(Object.entries(properties).filter(([field]) => !(field in inherited))),
      required: required.filter((field) => !(field in inherited)),
    };
    return { description, allOf: [{ $ref: `#/components/schemas/${name}` }, own] };
  }
  return schema;
}

/**
 * Collects definitions. Each method returns its argument with references in place of the definitions.
 *
 * oapi-codegen puts the types of all sections in one namespace, together with a type `NameResponse` for each operation. The
 * generated names have suffixes that keep them apart.
 */
class Components {
  readonly schemas: Record<string, Schema> = {};
  readonly parameters: Record<string, object> = {};
  readonly responses: Record<string, object> = {};

  operation(operation: Operation, isBodyOptional: boolean): object {
    const { operationId, parameters, requestBody, responses } = operation;
    const name = pascalCase(operationId);
    // Some generators reject a text body. If a route also accepts JSON, only its description mentions the text.
    const json = requestBody?.content[JSON_TYPE];
    return {
      ...operation,
      parameters: parameters?.map((parameter) =>
        this.#share('parameters', `${pascalCase(parameter.name)}Param`, {
          ...parameter,
          schema: this.schema(parameter.schema),
        }),
      ),
      requestBody: requestBody && {
        ...requestBody,
        required: !isBodyOptional,
        content: this.#content(json ? { [JSON_TYPE]: json } : requestBody.content, `${name}Body`),
      },
      responses: mapValues(responses, (response, status) =>
        Number(status) >= 400
          ? this.#error(response, status)
          : { ...response, content: response.content && this.#content(response.content, `${name}ResponseBody`) },
      ),
    };
  }

  /** Defines each schema that has a name. Throws if two different schemas have the same name. */
  schema(given: Schema): object {
    const { title, 'x-sdk-type': sdkType, ...unnamed } = given;
    // An object whose SDK type is written by hand, such as Groth16Proof, has the name of that type.
    const name = title ?? (given.type === 'object' ? sdkType?.match(/^\w+$/)?.[0] : undefined);
    if (name === undefined) return this.#convert(unnamed);
    // These annotations can differ between the uses of a schema.
    const { description, examples, 'x-error-code': _, ...shared } = unnamed;
    const [expanded] = expandVariants({ title: name, ...shared });
    const { title: _title, ...definition } = expanded as Schema;
    const converted = JSON.parse(JSON.stringify(this.#convert(definition)));
    const known = this.schemas[name] ?? { description, ...converted };
    if (!isDeepStrictEqual(known, { description: known.description, ...converted })) {
      throw new Error(`two different schemas have the name ${name}`);
    }
    this.schemas[name] = { ...known, description: known.description === description ? description : undefined };
    return { $ref: `#/components/schemas/${name}`, description, examples };
  }

  #convert(given: Schema): object {
    const schema = withOneType(given);
    const { const: literal, properties = {}, required, items, additionalProperties, allOf, anyOf } = schema;
    const values = literal === undefined ? schema.enum : [literal];
    // `not` marks a field that a variant lacks.
    const fields = Object.fromEntries(Object.entries(properties).filter(([, field]) => field.not === undefined));
    const mandatory = required?.filter((name) => name in fields);
    return {
      ...schema,
      type: schema.type ?? (values && typeof values[0]),
      const: undefined,
      enum: values,
      properties: Object.keys(fields).length > 0 ? mapValues(fields, (field) => this.schema(field)) : undefined,
      required: mandatory?.length ? [...new Set(mandatory)] : undefined,
      items: items && this.schema(items),
      additionalProperties:
        typeof additionalProperties === 'object' ? this.schema(additionalProperties) : additionalProperties,
      allOf: allOf?.map((part) => this.schema(part)),
      anyOf: undefined,
      ...(anyOf && this.#union(anyOf)),
    };
  }

  /** Converts a union. The members that a field distinguishes form a `oneOf` with that field as its discriminator. */
  #union(members: readonly Schema[]): object {
    const tagsOf = (member: Schema, field: string) => {
      const { title, const: literal, enum: values } = ownFields(member)[field] ?? {};
      // A named enumeration is the field's whole range.
      return title !== undefined ? [] : literal === undefined ? (values ?? []) : [literal];
    };
    const [first = {}] = members;
    const propertyName = Object.keys(ownFields(first)).find((field) => {
      const tags = members.flatMap((member) => tagsOf(member, field));
      return tags.length > 1 && new Set(tags).size === tags.length;
    });
    const refer = (list: readonly Schema[]) =>
      list.map((member) => ({ ...this.schema(member), description: undefined }));
    if (propertyName === undefined) return { anyOf: refer(members) };
    const tagged = members.filter((member) => tagsOf(member, propertyName).length > 0);
    const mapping = tagged.flatMap((member) =>
      tagsOf(member, propertyName).map((tag) => [tag, `#/components/schemas/${member.title}`]),
    );
    const union = { oneOf: refer(tagged), discriminator: { propertyName, mapping: Object.fromEntries(mapping) } };
    // A batch has the same statuses as a task. It comes first, because generated parsers take the first member that fits.
    const others = members.filter((member) => !tagged.includes(member));
    return others.length === 0 ? union : { anyOf: [...refer(others), union] };
  }

  /** Converts the bodies of a request or a response. An object without a title gets the name `fallback`. */
  #content(content: Content, fallback: string): object {
    return mapValues(content, (media, type) => {
      const { schema } = media;
      if (type === 'application/octet-stream') return { schema: { ...schema, format: 'binary' } };
      const named = schema.type === 'object' ? { title: fallback, ...schema, description: undefined } : schema;
      return { ...media, schema: this.schema(named) };
    });
  }

  #error({ description, content }: Response, status: string): object {
    const schema = content?.[JSON_TYPE]?.schema ?? {};
    const codes = schema.properties?.code?.enum ?? [];
    const isUsual = schema.title === undefined;
    return this.#share('responses', `Error${status}`, {
      // The explanations of the codes would be repeated in dozens of responses.
      description: isUsual ? codes.join(', ') : description,
      'x-error-codes': codes,
      content: this.#content({ [JSON_TYPE]: { schema: isUsual ? ERROR_RESPONSE : schema } }, ''),
    });
  }

  /** Refers to the definition that equals `value`. Different values with the same `name` are numbered. */
  #share(section: 'parameters' | 'responses', name: string, value: object): object {
    for (let number = 1; ; number++) {
      const key = number === 1 ? name : `${name}_${number}`;
      this[section][key] ??= value;
      if (isDeepStrictEqual(this[section][key], value)) return { $ref: `#/components/${section}/${key}` };
    }
  }
}

/** Rewrites a schema that allows a list or another type as `anyOf`, because oapi-codegen rejects a list of two types. */
function withOneType(schema: Schema): Schema {
  const types = [schema.type].flat();
  const other = types.find((type) => type !== 'array' && type !== 'null');
  if (!types.includes('array') || other === undefined) return schema;
  const { description, examples, 'x-guard': isGuard, items, maxItems, ...rest } = schema;
  return {
    description,
    examples,
    'x-guard': isGuard,
    anyOf: [
      { ...rest, type: other },
      { type: 'array', items, maxItems },
    ],
  };
}

const pascalCase = (name: string): string => name.replace(/(?:^|[-_])(.)/g, (_, letter) => letter.toUpperCase());

/** Returns the fields of a union's member, without those that it shares with the other members. */
const ownFields = (member: Schema) => (member.allOf?.at(-1) ?? member).properties ?? {};

const mapValues = <T, U>(record: Readonly<Record<string, T>>, map: (value: T, key: string) => U): Record<string, U> =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value, key)]));
