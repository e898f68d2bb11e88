/**
 * One description for HTTP routes and TypeScript exports, and the rules by which a later release may differ from it.
 * docs/design/build.md gives the reasons.
 */

/** The alternatives that a value can have. A string is a `kind`, a `kind:literal`, or the `#name` of a shape. */
export type Shape = readonly (string | Variant)[];

export interface Variant {
  /** A primitive type, `object`, `function`, `unknown`, or the name of a built-in type such as `Promise`. */
  readonly kind: string;
  readonly literal?: string | undefined;
  /** Properties, elements and results by name. A parameter's name is in parentheses, and `?` follows an optional name. */
  readonly fields?: Readonly<Record<string, Shape>>;
  /** JSON Schema keywords, such as `maxLength` and `pattern`. */
  readonly limits?: Readonly<Record<string, unknown>>;
  /** True if only zkraft creates such objects, so that a new member is compatible even where one is a parameter. */
  readonly isSealed?: boolean;
}

/** Maps each type's name, prefixed with `#`, to its shape. The entry `#` is the root, whose members are the whole API. */
export type Api = Readonly<Record<string, Shape>>;

/** The only alternative of an experimental member, whose type is not recorded. */
export const EXPERIMENTAL = 'experimental';

export interface Break {
  /** The path from the root of the API, and what has changed there. */
  readonly text: string;
  /** The innermost route, export, field, error code or string value on that path. */
  readonly name?: string | undefined;
}

/** Whether applications supply a value (`input`), receive it (`output`), or only name its type (`type`). */
type Role = 'input' | 'output' | 'type';

const OPPOSITE = { input: 'output', output: 'input', type: 'type' } as const;

function variantsOf(api: Api, shape: Shape): Variant[] {
  return shape.flatMap((variant) => {
    if (typeof variant !== 'string') return [variant];
    if (variant.startsWith('#')) return variantsOf(api, api[variant] ?? []);
    const [kind = '', literal] = variant.split(/:(.*)/);
    return [{ kind, literal }];
  });
}

const fieldsOf = ({ fields = {} }: Variant) =>
  new Map(
    Object.entries(fields).map(([key, shape]) => [
      key.replace(/\?$/, ''),
      { shape, isOptional: key.endsWith('?'), isExperimental: shape.includes(EXPERIMENTAL) },
    ]),
  );

/** Returns whether applications cannot write such a value without an experimental member. */
const needsExperimental = (variant: Variant): boolean =>
  !variant.isSealed && [...fieldsOf(variant).values()].some((field) => field.isExperimental && !field.isOptional);

/** Returns the name by which applications know a field. Elements, results and positional parameters have none. */
function publicName({ kind }: Variant, field: string): string | undefined {
  if (kind !== 'object') return /^\((?:query|header|path) (.*)\)$/.exec(field)?.[1];
  return field.startsWith('[') ? undefined : field.replace(/^(type|error \d+) /, '');
}

/** Returns the keywords that now reject an input that was accepted, or that give it another meaning. */
function tightenedLimits({ limits: before = {} }: Variant, { limits: after = {} }: Variant): string[] {
  return Object.keys({ ...before, ...after }).filter((keyword) => {
    const [was, is] = [before[keyword], after[keyword]];
    if (keyword === 'default') return was !== undefined && JSON.stringify(was) !== JSON.stringify(is);
    if (is === undefined || is === was) return false;
    if (was === undefined) return true;
    return keyword.startsWith('max') ? Number(is) < Number(was) : !(Number(is) < Number(was));
  });
}

/**
 * Returns each change from `released` to `present` that can break an application. Anything may be added,
 * except a required input or another kind of value, such as null, in an output. The rules also reject a few harmless
 * changes, such as a looser `pattern`. A member that was released as experimental may change or disappear.
 */
export function breakingChanges(released: Api, present: Api): Break[] {
  const results = new Map<Variant, Map<Variant, Partial<Record<Role, Break[]>>>>();

  function compareShapes(was: Shape, is: Shape, role: Role): Break[] {
    const [before, after] = [variantsOf(released, was), variantsOf(present, is)];
    const has = (variants: Variant[], kind: string): boolean => variants.some((variant) => variant.kind === kind);
    if (role !== 'output' && has(after, 'unknown')) return [];
    if (role !== 'input' && has(before, 'unknown')) return [];
    const lost = before.flatMap((old) => {
      if (role !== 'output' && needsExperimental(old)) return [];
      if (role !== 'input' && (old.kind === 'null' || old.kind === 'undefined')) return [];
      const [closest] = after
        .filter(
          ({ kind, literal }) => kind === old.kind && (literal === old.literal || (role !== 'output' && !literal)),
        )
        .map((variant) => compareVariants(old, variant, old.isSealed && role === 'input' ? 'output' : role))
        .sort((a, b) => a.length - b.length);
      return (
        closest ?? [{ text: ` can no longer be ${old.literal ?? old.kind}`, name: old.literal?.match(/^"(.+)"$/)?.[1] }]
      );
    });
    const gained = role === 'output' ? after.filter(({ kind }) => !has(before, kind)) : [];
    const changes = [...lost, ...gained.map(({ kind }) => ({ text: ` can now be ${kind}` }))];
    return [...new Map(changes.map((change) => [change.text, change])).values()];
  }

  /** Compares each pair once. A recursive type finds the empty result of its own comparison. */
  function compareVariants(old: Variant, now: Variant, role: Role): Break[] {
    if (!old.fields && !now.fields && !old.limits && !now.limits) return [];
    const pairs = results.get(old) ?? new Map<Variant, Partial<Record<Role, Break[]>>>();
    const known = pairs.get(now) ?? {};
    results.set(old, pairs.set(now, known));
    if (known[role]) return known[role];
    known[role] = [];
    const [before, after] = [fieldsOf(old), fieldsOf(now)];
    const changes = [...new Set([...before.keys(), ...after.keys()])].flatMap((name): Break[] => {
      const [was, is] = [before.get(name), after.get(name)];
      const fieldRole = name.startsWith('type ') ? 'type' : name.startsWith('(') ? OPPOSITE[role] : role;
      const found: Break[] = [];
      if (was && !was.isExperimental) {
        if (is === undefined) found.push({ text: ' was removed' });
        else if (is.isExperimental) found.push({ text: ' is now experimental' });
        else found.push(...compareShapes(was.shape, is.shape, fieldRole));
        if (fieldRole === 'output' && is?.isOptional && !was.isOptional) found.push({ text: ' can now be absent' });
      }
      if (fieldRole === 'input' && is?.isOptional === false && (was?.isOptional ?? true))
        found.push({ text: ' is now required' });
      return found.map((change) => ({ text: ` > ${name}${change.text}`, name: change.name ?? publicName(old, name) }));
    });
    if (role === 'input')
      changes.push(...tightenedLimits(old, now).map((keyword) => ({ text: ` has a changed ${keyword}` })));
    known[role] = changes;
    return changes;
  }

  return compareShapes(['#'], ['#'], 'output').map((change) => ({ ...change, text: change.text.replace(/^ > /, '') }));
}
