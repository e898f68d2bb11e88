/** Describes an OpenAPI document as shapes: each route is a function from its parameters to its responses. */
import type { Api, Shape, Variant } from './shapes.ts';

/** The members of schemas, parameters, request bodies and responses that matter to a client. */
interface Node {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly properties?: Readonly<Record<string, Node>>;
  readonly additionalProperties?: Node | boolean;
  readonly propertyNames?: Node;
  readonly items?: Node;
  readonly required?: readonly string[] | boolean;
  readonly anyOf?: readonly Node[];
  readonly oneOf?: readonly Node[];
  readonly allOf?: readonly Node[];
  readonly name?: string;
  readonly in?: string;
  readonly schema?: Node;
  readonly content?: Readonly<Record<string, Node>>;
  readonly 'x-error-codes'?: readonly string[];
}

interface Operation {
  readonly operationId?: string;
  readonly parameters?: readonly Node[];
  readonly requestBody?: Node;
  readonly responses: Readonly<Record<string, Node>>;
}

export interface OpenApi {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: Readonly<Record<string, Readonly<Record<string, Node>>>>;
}

const LIMITS = /^(min|max|pattern$|format$|uniqueItems$|default$)/;

const optional = (name: string, isRequired: unknown): string => (isRequired ? name : `${name}?`);
const mapValues = <T>(record: Readonly<Record<string, T>>, convert: (value: T) => Shape): Record<string, Shape> =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, convert(value)]));

export function httpApi({ paths, components }: OpenApi): Api {
  function resolve(node: Node): Node {
    const [, , section = '', name = ''] = node.$ref?.split('/') ?? [];
    return components[section]?.[name] ?? node;
  }

  /** Returns the alternatives of a schema, each without `allOf`. */
  function alternativesOf(reference: Node): Node[] {
    const { anyOf, oneOf, allOf, ...own } = resolve(reference);
    const union = anyOf ?? oneOf;
    const factors = [...(allOf ?? []).map(alternativesOf), ...(union ? [union.flatMap(alternativesOf)] : [])];
    const merge = (a: Node, b: Node): Node => ({
      ...a,
      ...b,
      properties: { ...a.properties, ...b.properties },
      required: [a.required ?? [], b.required ?? []].flat() as string[],
    });
    return factors.reduce((merged, factor) => merged.flatMap((a) => factor.map((b) => merge(a, b))), [own]);
  }

  function shapeOf(schema: Node): Shape {
    if (schema.$ref) return [`#${schema.$ref.split('/').at(-1)}`];
    return (schema.anyOf ?? schema.oneOf)?.flatMap(shapeOf) ?? alternativesOf(schema).flatMap(variantsOf);
  }

  function variantsOf(schema: Node): Shape {
    const literals = 'const' in schema ? [schema.const] : schema.enum;
    if (literals)
      return literals.map((value) => (value === null ? 'null' : `${typeof value}:${JSON.stringify(value)}`));
    return [schema.type ?? 'unknown'].flat().map((kind): string | Variant => {
      if (kind === 'null') return kind;
      const { properties = {}, additionalProperties, propertyNames, items, required } = schema;
      const isRequired = (name: string): boolean => Array.isArray(required) && required.includes(name);
      const members = Object.entries(properties).map(([name, property]) => [
        optional(name, isRequired(name)),
        property,
      ]);
      const others = Object.entries({ '[item]': items, '[key]?': propertyNames, '[value]?': additionalProperties });
      const fields = [...members, ...others].filter(([, child]) => typeof child === 'object');
      const limits = Object.entries(schema).filter(([keyword]) => LIMITS.test(keyword));
      if (fields.length + limits.length === 0) return kind;
      return {
        kind,
        ...(fields.length > 0 && { fields: mapValues<Node>(Object.fromEntries(fields), shapeOf) }),
        ...(limits.length > 0 && { limits: Object.fromEntries(limits) }),
      };
    });
  }

  const root: Record<string, Shape> = {};
  for (const [path, methods] of Object.entries(paths)) {
    for (const [method, { operationId, parameters = [], requestBody, responses }] of Object.entries(methods)) {
      // Generated clients name their methods after the operation ID.
      const fields: Record<string, Shape> = { operationId: [`string:${operationId}`] };
      for (const { name, in: place, required, schema = {} } of parameters.map(resolve)) {
        fields[optional(`(${place} ${name})`, required)] = shapeOf(schema);
      }
      if (requestBody) {
        // A client sends one of the media types.
        fields[optional('(body)', requestBody.required)] = Object.entries(requestBody.content ?? {}).map(
          ([type, { schema = {} }]) => ({ kind: type, fields: { content: shapeOf(schema) } }),
        );
      }
      for (const [status, response] of Object.entries(responses)) {
        const { content = {}, 'x-error-codes': codes = [] } = resolve(response);
        for (const [type, { schema = {} }] of Object.entries(content)) fields[`${status} ${type}`] = shapeOf(schema);
        if (Object.keys(content).length === 0) fields[status] = [];
        for (const code of codes) root[`error ${status} ${code}`] = [];
      }
      root[`${method.toUpperCase()} ${path}`] = [{ kind: 'function', fields }];
    }
  }
  // Webhooks send events, which no route has as a JSON response.
  root.events = shapeOf({ $ref: '#/components/schemas/TaskEvent' });
  const named = Object.entries(mapValues(components.schemas ?? {}, shapeOf)).map(([name, shape]) => [
    `#${name}`,
    shape,
  ]);
  return { '#': [{ kind: 'object', fields: root }], ...Object.fromEntries(named) };
}
