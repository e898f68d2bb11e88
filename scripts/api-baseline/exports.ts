/** Describes the built declarations of the package's entry points, and the types that are stored, as shapes. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Node } from 'typescript/unstable/ast';
import {
  type Checker,
  type Signature,
  SignatureKind,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
  TypeFlags,
} from 'typescript/unstable/sync';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { withProject } from '../docs/sdk.ts';
import { type Api, EXPERIMENTAL, type Shape } from './shapes.ts';

/** The types that are parameters, but whose objects only zkraft creates. */
const SEALED =
  /Client$|^(Failed|Cancelled)Task$|^(Browser)?Prover$|^ProofVerifier$|^CircuitArtifacts$|ArtifactStore$|^PinnedCircuit$|^WorkerActions$/;

/** The types whose JSON one release writes and another reads, by their modules in `src`. */
const STORED = {
  'api/webhooks': ['DeliveryAttempt'],
  'cli/shared/network/saved-login': ['Login'],
  'common/join-token': ['JoinToken'],
  'common/service-exit': ['ServiceExit'],
  'prover/artifacts/types': ['CircuitCost', 'CircuitManifest'],
  'prover/circuits/transition/link': ['TransitionLink'],
  'store/admin/status': ['PublishedStatus', 'ServiceReport'],
  'store/admin/worker-requests': ['WorkerActions', 'WorkerResponse'],
  'store/circuits/registrations': ['RegistrationRequest'],
  'store/notifications/webhooks': ['WebhookEndpoint'],
  'store/tasks/submission-types': ['TreeReference'],
  'tasks/index': ['FailureHistory', 'TaskPayload'],
  'worker/link/joined-identity': ['StoredIdentity'],
};

/** The experimental members of unions of strings, which cannot have a tag. */
const EXPERIMENTAL_VALUES: Shape = ['string:"webgpu"'];

const isBuiltIn = ({ declarations }: TsSymbol): boolean =>
  declarations.length > 0 && declarations.every(({ path }) => path.includes('/node_modules/'));

class Describer {
  readonly shapes: Record<string, Shape> = {};
  readonly #names = new Map<number, string>();
  readonly #checker: Checker;
  /** Stored types are described in full, because data must stay readable even if an experimental feature wrote it. */
  readonly #isStored: boolean;

  constructor(checker: Checker, { isStored = false } = {}) {
    this.#checker = checker;
    this.#isStored = isStored;
  }

  module(file: Node): Shape {
    const checker = this.#checker;
    const fields: Record<string, Shape> = {};
    for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(file) as TsSymbol)) {
      const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      const { name } = exported;
      if (symbol.flags & SymbolFlags.Value) fields[name] = this.#promised(symbol, checker.getTypeOfSymbol(symbol));
      if (symbol.flags & SymbolFlags.Type)
        fields[`type ${name}`] = this.#promised(symbol, checker.getDeclaredTypeOfSymbol(symbol));
    }
    return [{ kind: 'object', fields }];
  }

  /** Describes a type that a module exports, and nothing else of that module. */
  type(file: Node, name: string): Shape {
    const checker = this.#checker;
    const exported = checker.getMemberInModuleExports(checker.getSymbolAtLocation(file) as TsSymbol, name);
    if (exported === undefined) throw new Error(`the type ${name} has moved; update STORED`);
    const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    return this.#shapeOf(checker.getDeclaredTypeOfSymbol(symbol));
  }

  /** Returns the shape of an export or a member, or a placeholder if it is tagged as experimental. */
  #promised(symbol: TsSymbol, type: Type | undefined): Shape {
    const tags = this.#isStored ? [] : symbol.getJsDocTags(this.#checker);
    return tags.some(({ name }) => name === 'experimental') ? [EXPERIMENTAL] : this.#shapeOf(type);
  }

  /** Returns a reference for a type that has a name of ours, which ends the recursion. Names are never compared. */
  #shapeOf(type: Type | undefined): Shape {
    if (type === undefined || type.isErrorType()) throw new Error('the built declarations name an unknown type');
    const known = this.#names.get(type.id);
    if (known) return [known];
    const symbol =
      type.isUnionType() || type.isIntersectionType() || type.isObjectType()
        ? (type.getAliasSymbol() ?? type.getSymbol())
        : undefined;
    if (!symbol || !(symbol.flags & SymbolFlags.Type) || symbol.name.startsWith('__') || isBuiltIn(symbol))
      return this.#expand(type, false);
    let name = `#${symbol.name}`;
    while (name in this.shapes) name += "'";
    this.#names.set(type.id, name);
    this.shapes[name] = [];
    this.shapes[name] = this.#expand(type, SEALED.test(symbol.name) || (symbol.flags & SymbolFlags.Class) !== 0);
    return [name];
  }

  #expand(type: Type, isSealed: boolean): Shape {
    const checker = this.#checker;
    if (type.isUnionType()) {
      const members = type.getTypes().flatMap((member) => this.#shapeOf(member));
      return members.filter((member) => this.#isStored || !EXPERIMENTAL_VALUES.includes(member));
    }
    if (type.isLiteralType()) return [`${typeof type.value}:${checker.typeToString(type)}`];
    if (type.isTemplateLiteralType()) return [`string:${checker.typeToString(type)}`];
    if (type.flags & TypeFlags.Any) return ['unknown'];
    if (type.isTypeParameter() || type.isSubstitutionType()) {
      return this.#shapeOf(checker.getBaseConstraintOfType(type) ?? checker.getUnknownType());
    }
    if (!type.isObjectType() && !type.isIntersectionType()) return [checker.typeToString(type)];

    const symbol = type.getSymbol();
    const isTuple = checker.isTupleType(type);
    if (isTuple || (symbol && symbol.flags & SymbolFlags.Type && symbol.name !== '__type' && isBuiltIn(symbol))) {
      // The later arguments of built-in types, such as the buffer of a Uint8Array, vary with the compiler's version.
      const elements = type.isTypeReference() ? checker.getTypeArguments(type).slice(0, isTuple ? undefined : 1) : [];
      const kind = symbol?.name ?? `tuple of ${elements.length}`;
      if (!isTuple && !/^(Readonly)?(Array|Set|Map)$|Promise|Itera|Generator|Stream/.test(kind)) return [kind];
      return [{ kind, fields: Object.fromEntries(elements.map((element, i) => [`<${i}>`, this.#shapeOf(element)])) }];
    }

    const fields: Record<string, Shape> = {};
    for (const property of checker.getPropertiesOfType(type)) {
      // Skip private members, and what our errors inherit. A name such as `__@iterator@12` ends with a varying number.
      if (/^(__)?#/.test(property.name) || (isBuiltIn(property) && !property.name.includes('@'))) continue;
      const name = property.name.replace(/@\d+$/, '');
      const shape = this.#promised(property, checker.getTypeOfSymbol(property));
      Object.assign(fields, this.#field(name, shape, (property.flags & SymbolFlags.Optional) !== 0));
    }
    for (const { valueType } of checker.getIndexInfosOfType(type)) fields['[value]?'] = this.#shapeOf(valueType);
    const signatures = [SignatureKind.Call, SignatureKind.Construct].flatMap((kind) =>
      checker.getSignaturesOfType(type, kind),
    );
    const isObject = signatures.length === 0 || Object.keys(fields).length > 0;
    return [
      ...(isObject ? [{ kind: 'object', fields, ...(isSealed && { isSealed }) }] : []),
      ...signatures.map((signature) => ({ kind: 'function', fields: this.#signature(signature) })),
    ];
  }

  #field(name: string, shape: Shape, isOptional: boolean): Record<string, Shape> {
    return isOptional ? { [`${name}?`]: shape.filter((variant) => variant !== 'undefined') } : { [name]: shape };
  }

  #signature(signature: Signature): Record<string, Shape> {
    const parameters = signature.getParameters().map((parameter, i) => {
      const node = parameter.valueDeclaration?.resolve() as { questionToken?: Node; dotDotDotToken?: Node } | undefined;
      const isOptional = (node?.questionToken ?? node?.dotDotDotToken) !== undefined;
      return this.#field(`(parameter ${i + 1})`, this.#shapeOf(this.#checker.getTypeOfSymbol(parameter)), isOptional);
    });
    return Object.assign({}, ...parameters, {
      result: this.#shapeOf(this.#checker.getReturnTypeOfSignature(signature)),
    });
  }
}

/** Describes every entry point in package.json. The build must be up to date. */
export function exportsApi(): Api {
  const { exports } = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8'));
  const entries = Object.entries<{ types?: string }>(exports);
  const files = entries.flatMap(([, { types }]) => types ?? []);
  return withProject(files, ({ checker, program }) => {
    const describer = new Describer(checker);
    const fields = entries.map(([subpath, { types }]) => [
      `zkraft${subpath.slice(1)}`,
      types ? describer.module(program.getSourceFile(join(PACKAGE_ROOT, types)) as Node) : [],
    ]);
    return { '#': [{ kind: 'object', fields: Object.fromEntries(fields) }], ...describer.shapes };
  });
}

/** Describes each stored type as both an output and an input, because an older release may be its reader or its writer. */
export function storedApi(): Api {
  const fileOf = (module: string): string => `src/${module}.ts`;
  return withProject(Object.keys(STORED).map(fileOf), ({ checker, program }) => {
    const describer = new Describer(checker, { isStored: true });
    const fields: Record<string, Shape> = {};
    for (const [module, names] of Object.entries(STORED)) {
      const file = program.getSourceFile(join(PACKAGE_ROOT, fileOf(module))) as Node;
      for (const name of names) fields[name] = fields[`(${name})?`] = describer.type(file, name);
    }
    return { '#': [{ kind: 'object', fields }], ...describer.shapes };
  });
}
