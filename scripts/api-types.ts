/**
 * Generates the SDK's request and response types from the schemas in src/api (`npm run gen`).
 *
 * Every schema with a `title` becomes one declaration. src/api/common.ts describes the annotations, which this script
 * rewrites to the keywords of json-schema-to-typescript.
 */

import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compile, type JSONSchema } from 'json-schema-to-typescript';
import { ELEMENT } from '../src/api/common.ts';
import { expandVariants, type Schema } from '../src/api/json-schema.ts';
import { merkleBody } from '../src/api/submissions.ts';
import { PACKAGE_ROOT } from '../src/common/index.ts';
import { DEFAULT_DEPTH, MERKLE_LEAVES_MAX } from '../src/prover/internal.ts';

export const API_TYPES_PATH = 'src/client/api-types.ts';

const HEADER = `/**
 * The requests and responses of the HTTP API. Timestamps are RFC 3339 in UTC, and responses give field elements as
 * decimal strings.
 *
 * Generated from src/api by \`npm run gen\`. Do not edit.
 */
import type { CalldataJson, Groth16Proof } from '../common/core/index.ts';
import type { CircuitInput, FieldElement, HexString, Metadata } from './values.ts';
`;
/** The schema of a Merkle request depends on the gateway's options. The SDK documents it with their defaults. */
const DEFAULT_MERKLE_BODY = merkleBody(MERKLE_LEAVES_MAX, DEFAULT_DEPTH);
/** Line width of doc comments, which leaves room for their indentation. */
const COMMENT_LINE = /(.{1,104})(?: |$)/g;

/** Returns the text of the generated module. */
export async function apiTypes(): Promise<string> {
  const directory = new URL('../src/api/', import.meta.url);
  const files = readdirSync(directory).filter((file) => /(?<!\.d)\.[jt]s$/.test(file));
  const modules = await Promise.all(files.sort().map((file) => import(new URL(file, directory).href)));
  const titled = new Map<string, Schema>();
  collectTitled([modules, DEFAULT_MERKLE_BODY], titled);
  const declarations = [HEADER];
  for (const schema of [...titled.values()].flatMap(expandVariants)) {
    const text = await compile({ ...convert(schema), title: schema.title } as JSONSchema, '', {
      additionalProperties: false,
      bannerComment: '',
      style: { bracketSpacing: true, printWidth: 120, singleQuote: true },
    });
    declarations.push(text.replace(/\/\*\*\n *\* (.*)\n *\*\//g, '/** $1 */'));
  }
  return declarations.join('\n');
}

/** Adds the schemas in `value` that have a title to `titled`. Throws if two different types have the same title. */
function collectTitled(value: unknown, titled: Map<string, Schema>): void {
  if (typeof value !== 'object' || value === null) return;
  const { title } = value as Schema;
  if (typeof title === 'string') {
    const first = titled.get(title) ?? value;
    const [a, b] = [first, value].map((schema) => JSON.stringify({ ...schema, description: undefined }));
    if (a !== b) throw new Error(`two different schemas in src/api have the title ${title}`);
    titled.set(title, { ...value, ...first });
  }
  for (const child of Object.values(value)) collectTitled(child, titled);
}

/** Converts a schema for json-schema-to-typescript. Nested schemas that have a title are referred to by name. */
function convert(schema: Schema): Schema {
  const { properties, additionalProperties, items, anyOf, allOf } = schema;
  const description = commentOf(schema);
  const tsType = overrideOf(schema);
  if (tsType !== undefined) return { description, tsType };
  const nested = (child: Schema): Schema =>
    child.title === undefined ? convert(child) : { description: commentOf(child), tsType: child.title };
  const member = (child: Schema): Schema => ({ ...nested(child), description: undefined });
  const { type, required, enum: values, const: literal } = schema;
  const converted = {
    description,
    type,
    required,
    enum: literal === undefined ? values : [literal],
    properties: properties && Object.fromEntries(Object.entries(properties).map(([name, p]) => [name, nested(p)])),
    additionalProperties: typeof additionalProperties === 'object' ? member(additionalProperties) : undefined,
    items: items && member(items),
    anyOf: anyOf?.map(member),
    allOf: allOf?.map(member),
  };
  return JSON.parse(JSON.stringify(converted));
}

/** Returns the type of a schema if json-schema-to-typescript cannot derive it. */
function overrideOf(schema: Schema): string | undefined {
  if (schema['x-sdk-type'] !== undefined) return schema['x-sdk-type'];
  if (schema.pattern === ELEMENT) return 'FieldElement';
  if (schema.not !== undefined) return 'undefined';
  if (schema.items === undefined) return undefined;
  // Arrays are read-only, so that a request accepts both kinds of array.
  const { title, type, enum: values } = schema.items;
  const scalar = values ? undefined : { string: 'string', integer: 'number' }[String(type)];
  const item = title ?? overrideOf(schema.items) ?? scalar;
  return item && `readonly ${item}[]${Array.isArray(schema.type) ? ' | null' : ''}`;
}

/** Turns a description into a wrapped sentence. A first word that is an identifier keeps its case. */
function commentOf({ description }: Schema): string | undefined {
  const sentence = description?.replace(/^[a-z](?=[a-z-]*[ ,;](?!\())/, (letter) => letter.toUpperCase());
  return sentence?.replace(/\.?$/, '.').replace(COMMENT_LINE, '$1\n').trimEnd();
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  writeFileSync(join(PACKAGE_ROOT, API_TYPES_PATH), await apiTypes());
}
