/**
 * Generates the SDK reference from the declarations and doc comments of the package's entry points.
 *
 * TypeDoc does not support TypeScript 7. This script uses the compiler only to resolve names, and quotes each
 * declaration from its source file, without bodies, private members and members that are tagged as internal.
 */
import { join } from 'node:path';
import { type Node, SyntaxKind } from 'typescript/unstable/ast';
import {
  API,
  type Checker,
  type Project,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
} from 'typescript/unstable/sync';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { anchorOf, fenced, groupBy, link, page, table } from './page.ts';
import { type Entry, SharedEntries } from './shared-entries.ts';

interface EntryPoint {
  readonly name: string;
  readonly file: string;
  readonly summary: string;
}

const ENTRY_POINTS: readonly EntryPoint[] = [
  {
    name: 'zkraft/client',
    file: 'src/client/index.ts',
    summary: 'The client of a gateway, for Node.js and browsers. Also packed as `@zkraft/client`.',
  },
  {
    name: 'zkraft/client/node',
    file: 'src/client/node.ts',
    summary:
      'All of `zkraft/client`, and jobs, circuit exports and the contract follower. Also packed as `@zkraft/client/node`.',
  },
  {
    name: 'zkraft/verifier',
    file: 'src/prover/verifier/index.ts',
    summary:
      'Verifies proofs and transition chains, in Node.js and browsers. Also packed as `@zkraft/client/verifier`.',
  },
  {
    name: 'zkraft/prover',
    file: 'src/prover/index.ts',
    summary:
      'Proves, verifies, builds trees and runs ceremonies locally, in Node.js. Also packed as `@zkraft/prover`, without `setUpCircuit`.',
  },
  {
    name: 'zkraft/prover/browser',
    file: 'src/prover/browser/index.ts',
    summary: 'Proves and verifies in the Web Workers of a page. Also packed as `@zkraft/prover/browser`.',
  },
  {
    name: 'zkraft/snarkjs',
    file: 'src/prover/drop-in/index.ts',
    summary:
      'A replacement for snarkjs. It implements `groth16` and the ceremony functions of `zKey`, and forwards everything else. The default export is an object with the same members. Also packed as `@zkraft/snarkjs`.',
  },
  {
    name: 'zkraft/testing',
    file: 'src/testing/index.ts',
    summary: 'Starts a development network for the tests of an application, in Node.js.',
  },
];

/** The interfaces whose methods get their own headings, as those of a class do. */
const SERVICES = /Client$|^(Browser)?Prover$|^ProofVerifier$/;

const LITERALS_MAX = 16;

const EXPERIMENTAL_LINK = '[Experimental](../guides/upgrade.md#experimental-features)';

/** The fields of the syntax nodes that this script reads. Which of them exist depends on the node's kind. */
interface Declaration extends Node {
  readonly name?: Node;
  readonly body?: Node;
  readonly initializer?: Declaration;
  readonly equalsGreaterThanToken?: Node;
  readonly members?: readonly Declaration[];
}

/** A declaration without its implementation, and the declarations that it refers to. */
interface Signature {
  readonly doc: string;
  readonly code: string;
  readonly uses: readonly Item[];
}

/** A declaration that has a heading. */
interface Item {
  readonly title: string;
  readonly entry: EntryPoint;
  /** The entry points that export the item by name. */
  readonly exporters: string[];
  signatures: readonly Signature[];
  /** The members of a class, or of an interface that has methods. Each has its own heading. */
  members: readonly Item[];
  /** Whether the item is listed under its entry point, rather than with the types. */
  isCallable: boolean;
}

/** Collects the exports of the entry points, and every declaration of ours that their signatures name. */
class Collector {
  readonly items = new Map<number, Item>();
  readonly #checker: Checker;
  readonly #anchors = new Set<string>();

  constructor(checker: Checker) {
    this.#checker = checker;
  }

  addExports(entry: EntryPoint, file: Node): void {
    const exported = this.#checker.getExportsOfModule(this.#checker.getSymbolAtLocation(file) as TsSymbol);
    const rank = ({ name }: TsSymbol): number => Number(!name.startsWith('create'));
    for (const alias of exported.filter(({ name }) => name !== 'default').sort((a, b) => rank(a) - rank(b))) {
      const symbol = this.#resolve(alias);
      // The functions of a namespace, such as `groth16`, each get a heading.
      const isNamespace = (symbol.flags & SymbolFlags.ValueModule) !== 0;
      for (const member of isNamespace ? this.#checker.getExportsOfModule(symbol) : [symbol]) {
        const item = this.#add(member, entry, isNamespace ? `${alias.name}.` : '');
        if (item === undefined || (member.flags & SymbolFlags.Value && item.signatures[0]?.doc === '')) {
          throw new Error(`${entry.name} exports ${alias.name}, which needs a declaration with a doc comment`);
        }
        item.exporters.push(entry.name);
      }
    }
  }

  #resolve(symbol: TsSymbol): TsSymbol {
    return symbol.flags & SymbolFlags.Alias ? this.#checker.getAliasedSymbol(symbol) : symbol;
  }

  #add(symbol: TsSymbol, entry: EntryPoint, prefix = ''): Item | undefined {
    if (this.items.has(symbol.id)) return this.items.get(symbol.id);
    if (symbol.flags & SymbolFlags.TypeParameter) return undefined;
    if (symbol.declarations.every(({ path }) => path.includes('/node_modules/'))) return undefined;
    const nodes = symbol.declarations.map((handle) => handle.resolve() as Declaration);
    const isValue = (symbol.flags & SymbolFlags.Value) !== 0;
    const item = this.#item((isValue ? prefix : '') + symbol.name, entry);
    this.items.set(symbol.id, item);
    const members = nodes[0]?.members?.filter(isPublic) ?? [];
    const hasMethods = isValue || SERVICES.test(symbol.name);
    // The class `Reference` is exported only as a type.
    item.isCallable = hasMethods && symbol.name !== 'Reference';
    item.signatures = this.#signatures(nodes, entry, hasMethods);
    if (!hasMethods) return item;
    // The methods of a client are spread over several interfaces, but called on one object.
    const instance = symbol.name.replace(/.*Client$/, 'client').replace(/^./, (letter) => letter.toLowerCase());
    const titleOf = (member: Declaration): string => {
      const owner = member.getText().startsWith('static ') ? symbol.name : instance;
      return member.name ? `${owner}.${member.name.getText()}` : `new ${symbol.name}`;
    };
    item.members = [...new Set(members.map(titleOf))].map((title) => {
      const overloads = members.filter((member) => titleOf(member) === title);
      return { ...this.#item(title, entry), isCallable: true, signatures: this.#signatures(overloads, entry, false) };
    });
    return item;
  }

  /** Creates an item whose heading has a unique anchor. */
  #item(name: string, entry: EntryPoint): Item {
    const title = [name, `${name} (${entry.name})`].find((text) => !this.#anchors.has(anchorOf(text)));
    if (title === undefined) throw new Error(`${entry.name} has too many declarations named ${name}`);
    this.#anchors.add(anchorOf(title));
    return { title, entry, exporters: [], signatures: [], members: [], isCallable: false };
  }

  /** Spells out a type that is derived from a table, unless it has too many values. */
  #literals(alias: Declaration): string | undefined {
    const type = this.#checker.getTypeAtLocation(alias.name as Node);
    const members = type?.isUnionType() ? type.getTypes() : [];
    const values = members.map((member) => this.#checker.typeToString(member).replaceAll('"', "'"));
    return values.length > 0 && values.length <= LITERALS_MAX ? `= ${values.join(' | ')}` : undefined;
  }

  /** Returns the signatures of one name. Of an overloaded function, it omits the implementation's. */
  #signatures(nodes: readonly Declaration[], entry: EntryPoint, omitsMembers: boolean): Signature[] {
    const declared = nodes.filter(({ body }) => nodes.length === 1 || body === undefined);
    return declared.map((node) => this.#signature(node, entry, omitsMembers));
  }

  /** Lists the functions of an object, such as `plonk`. */
  #functionTable(node: Declaration): Signature {
    const name = node.name as Node;
    const functions = this.#checker.getPropertiesOfType(this.#checker.getTypeAtLocation(name) as Type);
    const lines = functions.map((member) => `  ${member.name}(...)\n`).sort();
    return { doc: docOf(node), code: `const ${name.getText()}: {\n${lines.join('')}}`, uses: [] };
  }

  #signature(node: Declaration, entry: EntryPoint, omitsMembers: boolean): Signature {
    const { text } = node.getSourceFile();
    const arrow = node.initializer?.equalsGreaterThanToken;
    const omitted = arrow ?? node.body ?? (omitsMembers ? node.members?.[0] : undefined);
    const end = omitted?.getFullStart() ?? node.getEnd();
    if (node.kind === SyntaxKind.VariableDeclaration && arrow === undefined) return this.#functionTable(node);
    const names: Node[] = [];
    let quoted = text.slice(node.getStart(), end);
    const visit = (child: Node): void => {
      if (child.getStart() >= end) return;
      if (MEMBERS.includes(child.kind) && !isPublic(child) && child !== node) {
        quoted = quoted.replace(child.getFullText(), '');
        return;
      }
      if (child.kind === SyntaxKind.Identifier && TYPE_USES.includes(child.parent.kind)) names.push(child);
      child.forEachChild(visit);
    };
    visit(node);
    const uses = this.#checker
      .getSymbolAtLocation(names)
      .flatMap((used) => (used && this.#add(this.#resolve(used), entry)) ?? []);
    const indent = /[ ]*$/.exec(text.slice(node.getFullStart(), node.getStart()))?.[0] ?? '';
    const code = quoted
      .replace(arrow ? /^(\w+) = (async )?/ : /^export /, arrow ? '$2function $1' : '')
      .replace(/( \{|;)$/, '')
      .replace(/= (keyof typeof \w+|\(typeof \w+\)\[number\])$/, (type) => this.#literals(node) ?? type)
      .replaceAll(`\n${indent}`, '\n')
      .replaceAll(/(?<=^|^override |\n +|[{;] )readonly (?=\w+\??:)|(?<=\?: .*) \| undefined(?=;| \})/g, '');
    return { doc: docOf(node), code, uses: [...new Set(uses)] };
  }
}

/** The kinds of node in which an identifier names a type. */
const TYPE_USES = [SyntaxKind.TypeReference, SyntaxKind.ExpressionWithTypeArguments];
const MEMBERS = [SyntaxKind.PropertySignature, SyntaxKind.MethodSignature];

const isPublic = (member: Declaration): boolean =>
  member.kind !== SyntaxKind.ClassStaticBlockDeclaration &&
  !/^((static|override|async|readonly) )*(\*?#|private |\[)/.test(member.getText()) &&
  !docOf(member).includes('@internal');

/** Returns a declaration's doc comment as Markdown. */
function docOf(node: Node): string {
  const owner = node.kind === SyntaxKind.VariableDeclaration ? node.parent.parent : node;
  const trivia = owner.getSourceFile().text.slice(owner.getFullStart(), owner.getStart());
  // A module's comment is separated from the first declaration by an empty line.
  const comment = /\/\*\*((?:(?!\*\/)[\s\S])*)\*\/\n *$/.exec(trivia)?.[1] ?? '';
  const [prose = '', ...examples] = comment.replaceAll(/^ *\* ?/gm, '').split('@example');
  const text = prose.replace(/\s*@experimental/, `\n\n**${EXPERIMENTAL_LINK}.**`);
  return [text.trim(), ...examples.map((example) => `Example:\n\n${fenced('ts', example.trim())}`)].join('\n\n');
}

/** Matches a doc comment in a declaration, and captures its text and the name of the field that follows. */
const FIELD_COMMENT = /^ +\/\*\*((?:(?!\*\/)[\s\S])*)\*\/\n(?= +(\w+)\??:)/gm;

const fieldOf = (name: string, comment: string): Entry => ({ name, text: comment.replaceAll(/\n *\*?/g, '').trim() });

const commentedFields = ({ code }: Signature): Entry[] =>
  [...code.matchAll(FIELD_COMMENT)].map(([, comment = '', name = '']) => fieldOf(name, comment));

function render(item: Item, level: string, shared: SharedEntries<Entry>): string[] {
  const blocks = item.signatures.flatMap((signature) => {
    const code = signature.code.replaceAll(FIELD_COMMENT, (whole, comment, name) =>
      shared.has(fieldOf(name, comment)) ? '' : whole,
    );
    const fields = shared.links(commentedFields(signature));
    const others = signature.uses.filter((used) => used !== item).map(({ title }) => link(title));
    return [
      fenced('ts', code),
      signature.doc,
      fields.length > 0 ? `Shared fields: ${fields.join(', ')}.` : '',
      others.length > 0 ? `See ${others.join(', ')}.` : '',
    ];
  });
  return [
    `${level} ${item.title}`,
    ...blocks,
    ...item.members.flatMap((member) => render(member, `${level}#`, shared)),
  ];
}

/** Returns the heading under which a type is listed. */
const typeHeading = ({ exporters }: Item): string =>
  exporters.length > 0 ? `Types of ${exporters.join(', ')}` : 'Types that are not exported by name';

/** Loads files, given relative to the repository, into the compiler. That is much faster than the whole repository. */
export function withProject<T>(files: readonly string[], use: (project: Project) => T): T {
  const config = join(PACKAGE_ROOT, 'tsconfig.sdk.json');
  const text = JSON.stringify({ extends: './tsconfig.json', include: files });
  const api = new API({ cwd: PACKAGE_ROOT, fs: { readFile: (path) => (path === config ? text : undefined) } });
  try {
    const [project] = api.updateSnapshot({ openProjects: [config] }).getProjects();
    if (project === undefined) throw new Error('the compiler did not load the entry points');
    return use(project);
  } finally {
    api.close();
  }
}

export function sdkPage(): string {
  const files = ENTRY_POINTS.map(({ file }) => file);
  const items = withProject(files, ({ checker, program }) => {
    const collector = new Collector(checker);
    for (const entry of ENTRY_POINTS) {
      collector.addExports(entry, program.getSourceFile(join(PACKAGE_ROOT, entry.file)) as Node);
    }
    return [...collector.items.values()];
  });
  const signatures = items.flatMap((item) => [item, ...item.members]).flatMap((item) => item.signatures);
  const sharedFields = new SharedEntries('Field', signatures.map(commentedFields));
  const renderAll = (list: readonly Item[]): string[] => list.flatMap((item) => render(item, '###', sharedFields));
  const sections = ENTRY_POINTS.flatMap((entry) => {
    const own = items.filter((item) => item.entry === entry && item.isCallable);
    // Error classes are collected where a signature first names them, but belong at the end.
    own.sort((a, b) => Number(a.title.endsWith('Error')) - Number(b.title.endsWith('Error')));
    const shared = items.filter(
      (item) => item.entry !== entry && item.isCallable && item.exporters.includes(entry.name),
    );
    const index = own.map(({ title, members }) =>
      members.length > 0
        ? `- ${link(title)}: ${members.map((member) => link(member.title)).join(', ')}`
        : `- ${link(title)}`,
    );
    if (shared.length > 0) index.push(`- Also exported: ${shared.map(({ title }) => link(title)).join(', ')}`);
    return [`## ${entry.name}`, entry.summary, index.join('\n'), ...renderAll(own)];
  });
  const types = items.filter((item) => !item.isCallable).sort((a, b) => a.title.localeCompare(b.title, 'en'));
  const typeGroups = [...groupBy(types, typeHeading)].sort(([a], [b]) => a.localeCompare(b, 'en'));
  const blocks = [
    ...sections,
    '## Types',
    'The types are grouped by the entry points that export them.',
    typeGroups.map(([heading]) => `- ${link(heading)}`).join('\n'),
    ...typeGroups.flatMap(([heading, group]) => [`## ${heading}`, ...renderAll(group)]),
    '## Shared fields',
    'Each description applies to the types that link to it. In another type, a field of the same name can differ.',
    ...sharedFields.sections((fields) => fields.map(({ name, text }) => `\`${name}\`: ${text}`)),
  ];
  return page('SDK', 'the TypeScript declarations', [
    ...table(
      ['Import', 'Contents'],
      ENTRY_POINTS.map(({ name, summary }) => [link(name), summary.split('. ')[0]?.replace(/\.$/, '') ?? '']),
    ),
    'Requests and results of the client are the JSON of the [HTTP API](http.md), in snake_case. Options that only the library',
    'interprets are in camelCase. Responses give field elements as decimal strings, and times in RFC 3339. Failures are',
    `reported as a ${link('ZkraftError')}, whose \`code\` is one of the [error codes](errors.md).`,
    `The ${link('Types')} are at the end, followed by the ${link('Shared fields', 'fields that several types share')}.`,
    `${EXPERIMENTAL_LINK} declarations have the tag \`@experimental\`, and can change in any release.`,
    'For examples, see [Submit Merkle tasks](../guides/merkle-tasks.md#prove-from-typescript).',
    '',
    blocks.filter((block) => block !== '').join('\n\n'),
  ]);
}
