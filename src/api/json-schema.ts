/** The schemas as plain JSON Schema, from which the SDK's types and the OpenAPI document are generated. */
import type { Variant } from './common.ts';

/** The keywords that the generators read or write. */
export interface Schema {
  readonly title?: string;
  readonly description?: string;
  readonly type?: string | readonly string[];
  readonly enum?: readonly string[];
  readonly const?: string;
  readonly pattern?: string;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly maxItems?: number;
  readonly anyOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
  readonly not?: Schema;
  readonly tsType?: string;
  readonly examples?: readonly unknown[];
  readonly 'x-error-code'?: string;
  readonly 'x-guard'?: boolean | undefined;
  readonly 'x-sdk-type'?: string;
  readonly 'x-variants'?: Readonly<Record<string, Variant>>;
}

/** Splits an object with variants into the fields that they share, one schema for each variant, and their union. */
export function expandVariants(schema: Schema): Schema[] {
  const { title, description, properties = {}, required = [], 'x-variants': byTitle } = schema;
  if (byTitle === undefined) return [schema];
  const fieldsOf = ({ when = {}, has = [], mayHave = [] }: Variant) => [...Object.keys(when), ...has, ...mayHave];
  const varying = [...new Set(Object.values(byTitle).flatMap(fieldsOf))];
  const unknown = varying.find((name) => !(name in properties));
  if (unknown !== undefined) throw new Error(`a variant of ${title} lists ${unknown}, which is not one of its fields`);
  const shared = {
    title: `${title}Fields`,
    type: 'object',
    properties: Object.fromEntries(Object.entries(properties).filter(([name]) => !varying.includes(name))),
    required,
  };
  const hasShared = Object.keys(shared.properties).length > 0;
  const members = Object.entries(byTitle).map(([name, variant]): Schema => {
    const narrow = (field: string): Schema => {
      const values = variant.when?.[field];
      if (values !== undefined) return { enum: values };
      return required.includes(field) || fieldsOf(variant).includes(field)
        ? (properties[field] as Schema)
        : { not: {} };
    };
    const own = {
      type: 'object',
      properties: Object.fromEntries(varying.map((field) => [field, narrow(field)])),
      required: [...required, ...(variant.has ?? [])],
    };
    return { title: name, description: variant.description, ...(hasShared ? { allOf: [shared, own] } : own) };
  });
  return [{ title, description, anyOf: members }, ...(hasShared ? [shared] : []), ...members];
}
