/**
 * Validates values against the subset of JSON Schema that the settings table uses, extended with durations and paths.
 * Every command validates settings, and loading a general validator would add substantially to the run time of a short
 * command.
 */
import { parseDurationMs } from '../common/index.ts';

/** A duration such as 50ms, 1s or 5m. */
export type Duration = `${number}${'ms' | 's' | 'm' | 'h'}`;

export type JsonSchema = Readonly<
  | { type: 'boolean' }
  | { type: 'integer' | 'number'; minimum: number; maximum: number }
  | { type: 'string'; maxLength?: number; pattern?: string; enum?: readonly string[]; format?: 'path' | 'address' }
  | { type: 'duration'; minimum: Duration; maximum: Duration }
  | { type: 'array'; items: JsonSchema; maxItems: number }
  | { type: 'object'; properties: Record<string, JsonSchema>; required: readonly string[]; additionalProperties: false }
>;

/** Decoding replaces the bytes of another encoding with U+FFFD, which would make a password or a path a different one. */
const findDamage = (text: string): string | undefined =>
  text.includes('\uFFFD')
    ? 'holds a character that is not valid UTF-8; retype it, or save its file as UTF-8'
    : undefined;

/**
 * Returns the first requirement that `value` violates, such as `must be a string`, or undefined if `value` is valid.
 */
export function findViolation(schema: JsonSchema, value: unknown): string | undefined {
  switch (schema.type) {
    case 'boolean':
      return typeof value === 'boolean' ? undefined : 'must be true or false';
    case 'integer':
    case 'number': {
      const { type, minimum, maximum } = schema;
      const isInRange = typeof value === 'number' && value >= minimum && value <= maximum;
      if (isInRange && (type === 'number' || Number.isInteger(value))) return undefined;
      return `must be ${type === 'number' ? 'a number' : 'an integer'} from ${minimum} to ${maximum}`;
    }
    case 'string': {
      const { maxLength = Infinity, pattern = '' } = schema;
      if (schema.enum?.includes(value as string) === false) return `must be one of ${schema.enum.join(', ')}`;
      if (typeof value !== 'string') return 'must be a string';
      const damage = findDamage(value);
      if (damage !== undefined) return damage;
      if ([...value].length > maxLength) return `must have at most ${maxLength} characters`;
      if (!new RegExp(pattern, 'u').test(value)) return `must match the pattern ${pattern}`;
      if (schema.format === 'address' && /\s/.test(value)) return 'holds white space; remove it';
      return schema.format === 'path' ? findPathViolation(value) : undefined;
    }
    case 'duration': {
      if (typeof value !== 'string' || !/^\d{1,9}(ms|s|m|h)$/.test(value))
        return 'is not a duration such as 50ms, 1s, 5m or 2h';
      const ms = parseDurationMs(value);
      if (ms >= parseDurationMs(schema.minimum) && ms <= parseDurationMs(schema.maximum)) return undefined;
      return `must be from ${schema.minimum} to ${schema.maximum}`;
    }
    case 'array':
      if (!Array.isArray(value) || value.length > schema.maxItems)
        return `must be a list of at most ${schema.maxItems} items`;
      return value.map((item, index) => findInPart(`item ${index + 1}`, schema.items, item)).find(Boolean);
    case 'object': {
      const names = Object.keys(schema.properties);
      const given = Object.keys(value ?? {});
      if (given.some((name) => !names.includes(name)) || schema.required.some((name) => !given.includes(name))) {
        return `must be a mapping with the keys ${names.join(', ')}`;
      }
      return Object.entries(value as object)
        .map(([name, part]) => findInPart(name, schema.properties[name] as JsonSchema, part))
        .find(Boolean);
    }
  }
}

/** Returns the reason to refuse `path` if it begins with `~`, which only a shell expands, or has a control character or a damaged one. */
export function findPathViolation(path: string): string | undefined {
  if (path.startsWith('~')) return 'begins with ~, which only a shell expands; write the full path';
  if (/\p{Cc}/u.test(path))
    return 'holds a control character; remove it, or in YAML put a path with backslashes in single quotes';
  return findDamage(path);
}

function findInPart(name: string, schema: JsonSchema, value: unknown): string | undefined {
  const violation = findViolation(schema, value);
  return violation && `${name} ${violation}`;
}
