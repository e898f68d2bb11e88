/**
 * Finds the zkraft commands that error messages, help texts, comments, pages and deployment files mention, and checks
 * their subcommands, flags and required arguments against the help that the parser generates. No command is run.
 * Also checks that the sources quote the values that they put into a command.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { helpText, subcommandsOf } from '../../scripts/docs/commands.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const DIRECTORIES = ['src', 'bench', 'kernels', 'scripts', 'docs', 'docker', 'examples', 'systemd'];
const TEXT_FILE = /(\.(md|tsx?|mjs|sql|proto|ya?ml|service|sh)|Dockerfile)$/;
/** The reference is generated from the sources, which are checked instead. */
const SKIPPED = /^docs\/reference\/|node_modules/;

/** The program name and its arguments, up to the next program name or the punctuation that ends a command. */
const MENTION =
  /(?<![\w./:=-]|-n |--[a-z]+ |helm [a-z]+ )(?:zkraft(?: --(?= ))?|\$0|(?:\S*\/)?cli\/main\.js) +((?:(?!zkraft |[,.:] | #)[^`'";()|&\n])+)/g;
/** The text before a mention that marks it as a command, rather than as the subject of a sentence. */
const INTRODUCTION = /(\$ |npx |npm run -s |\b(?:[Rr]un|[Ss]ee|[Uu]se|then|as in):? )$/;
/** Words with which a sentence continues after a command. */
const PROSE =
  /^(and|or|as|must|needs|to|with|without|for|in|on|if|is|are|has|that|which|when|commands?|processes|instead|first|again)$/;

/** The text before a mention in a message that tells the user to run the command. */
const RECOMMENDATION = /\b(?:[Rr]un|[Uu]se|with|then|using) $/;

interface Mention {
  readonly words: readonly string[];
  readonly isRecommended: boolean;
}

/** Returns the commands that `text` mentions. */
function commandsIn(text: string, commands: readonly string[]): Mention[] {
  // Join continued shell lines, concatenated strings and wrapped code spans, and hide the expressions of templates.
  const joined = text
    .replaceAll(/\\\n\s*/g, '')
    .replaceAll(/['`] \+\n\s*['`]/g, '')
    .replaceAll(/\$\{shellFlag\('([\w-]+)'[^{}]*\}/g, '--$1 VALUE')
    .replaceAll(/\$\{[^{}]*\}|\$\([^()]*\)|"[^"\s]*"(?=\s)/g, 'VALUE');
  return [...joined.matchAll(MENTION)].flatMap(({ 0: mention, 1: rest = '', index }) => {
    const all = rest
      .replace(/[.,:]\s*$/, '')
      .trim()
      .split(/\s+/);
    const end = all.findIndex((word) => PROSE.test(word));
    const words = end < 0 ? all : all.slice(0, end);
    const before = joined.slice(Math.max(0, index - 20), index);
    const isCommand =
      commands.includes(words[0] ?? '') ||
      !mention.startsWith('zkraft') ||
      words.some((word) => /^--\w/.test(word)) ||
      (joined[index - 1] === '`' && words.length <= 2) ||
      INTRODUCTION.test(before);
    return isCommand && words.length > 0 ? [{ words, isRecommended: RECOMMENDATION.test(before) }] : [];
  });
}

interface Syntax {
  readonly subcommands: readonly string[];
  /** The values of the first positional argument, if the command lists them. */
  readonly choices: readonly string[] | undefined;
  readonly flags: readonly string[];
  readonly requiredFlags: readonly string[];
  readonly requiresPositional: boolean;
}

const syntaxes = new Map<string, Syntax>();

async function syntaxOf(path: readonly string[]): Promise<Syntax> {
  const known = syntaxes.get(path.join(' '));
  if (known !== undefined) return known;
  const help = await helpText([...path, '--help-all']);
  const firstPositional = /^Positionals:\n {2}\S.*(\n {3,}.*)*/m.exec(help)?.[0] ?? '';
  const syntax = {
    subcommands: await subcommandsOf(path, help),
    choices: /\[choices:([^\]]*)\]/.exec(firstPositional)?.[1]?.match(/[\w-]+/g) ?? undefined,
    flags: ['--help', '--version', '--completion', ...(help.match(/(?<=^ {2}(?:-\w, | {4})?)--[\w-]+/gm) ?? [])],
    requiredFlags: help
      .split(/^(?= {2}(?:-\w, | {4})?--|\S)/m)
      .flatMap((entry) => (entry.includes('[required]') && /^ +(?:-\w, )?(--[\w-]+)/.exec(entry)?.[1]) || []),
    requiresPositional: firstPositional.includes('[required]'),
  };
  syntaxes.set(path.join(' '), syntax);
  return syntax;
}

/**
 * Returns why the parser would reject a command, if it would. Placeholders are not checked. Required arguments may be
 * left out only where the text names a command without recommending it.
 */
async function problemOf({ words, isRecommended }: Mention): Promise<string | undefined> {
  const path: string[] = [];
  for (const word of words[0] === 'help' ? words.slice(1) : words) {
    if (!/^[a-z][a-z-]*$/.test(word)) {
      if (!word.startsWith('-') && (await syntaxOf(path)).subcommands.length > 0) return undefined;
      break;
    }
    const { subcommands, choices } = await syntaxOf(path);
    if (subcommands.length === 0 && (choices?.includes(word) ?? true)) break;
    if (!subcommands.includes(word)) return `unknown ${word}`;
    path.push(word);
  }
  const { flags, requiredFlags, requiresPositional } = await syntaxOf(path);
  const given = words.flatMap((word) => /^\[?(--[a-z][a-z0-9-]*)/.exec(word)?.[1] ?? []);
  const unknown = given.find((flag) => !flags.includes(flag) && !flags.includes(flag.replace('--no-', '--')));
  if (unknown !== undefined) return `unknown ${unknown}`;
  if (!isRecommended || given.includes('--help')) return undefined;
  if (requiresPositional && (words[path.length] ?? '-').startsWith('-')) return 'missing argument';
  const missing = requiredFlags.find((flag) => !given.includes(flag));
  return missing && `missing ${missing}`;
}

async function problemsIn(text: string): Promise<string[]> {
  const problems: string[] = [];
  for (const mention of commandsIn(text, await subcommandsOf([]))) {
    const problem = await problemOf(mention);
    if (problem !== undefined) problems.push(`zkraft ${mention.words.join(' ')}: ${problem}`);
  }
  return problems;
}

test('the check finds unknown commands, subcommands, choices and flags, and missing arguments, and ignores prose', async () => {
  const text = `zkraft proves quickly. Run zkraft keys ls, or \`zkraft tasks mine\`.
    npm run -s zkraft -- admin migrate sideways
    zkraft submit --no-wait --tree members \\
      --member 3
    Create one with zkraft admin keys create --scopes admin, then zkraft tasks show. See zkraft tasks show.
    List them with zkraft trees ls and use --tree.`;
  assert.deepEqual(await problemsIn(text), [
    'zkraft keys ls: unknown keys',
    'zkraft tasks mine: unknown mine',
    'zkraft admin migrate sideways: unknown sideways',
    'zkraft submit --no-wait --tree members --member 3: unknown --member',
    'zkraft admin keys create --scopes admin: missing --owner',
    'zkraft tasks show: missing argument',
  ]);
});

test('every command that the sources and the pages mention exists, with its flags', async () => {
  const files = [
    ...readdirSync(PACKAGE_ROOT),
    ...DIRECTORIES.flatMap((directory) =>
      readdirSync(join(PACKAGE_ROOT, directory), { recursive: true }).map((file) => `${directory}/${file}`),
    ),
  ].filter((file) => TEXT_FILE.test(file) && !SKIPPED.test(file));
  const problems: string[] = [];
  for (const file of files) {
    for (const problem of await problemsIn(readFileSync(join(PACKAGE_ROOT, file), 'utf8'))) {
      problems.push(`${file}: ${problem}`);
    }
  }
  assert.deepEqual(problems, []);
  assert.ok(syntaxes.size > 50, `only ${syntaxes.size} commands were found`);
});

/** A command in a template literal, up to the punctuation that ends it. */
const TEMPLATE_COMMAND = /\bzkraft ([a-z]+)(?:\$\{[^{}]*\}|[\w=/<>&'-]|[.:](?=\S)| (?!zkraft ))*/g;
/** The expressions that need no quotes. */
const SAFE_VALUES = [
  // IDs and names with a strict pattern, and numbers.
  /(\bid|_id|Id|[vV]ersion|depth|sync_base)$|^(name|role|tree|argv\.tree|destination\.name|development\[0\])$/,
  /^(nodeId|shortVersion|invitationName|version\.slice|missing\.slice)\(/,
  // Fixed words, and parts of a command that are already quoted.
  /[fF]lag$|^FLAGS|\? '[^']*' : ''$|needed|^(word|target|command|example|remedy|removal)$/,
  // The title of a report.
  /^html\(|^report\.bench$/,
];

function unquotedValues(source: string, commands: readonly string[]): string[] {
  return [...source.matchAll(TEMPLATE_COMMAND)].flatMap(([mention, command = '']) => {
    const words = mention.split(/ (?![^{]*\})/);
    const end = words.findIndex((word) => PROSE.test(word));
    const text = commands.includes(command) ? words.slice(0, end < 0 ? undefined : end).join(' ') : '';
    const values = [...text.matchAll(/\$\{(.*?)\}/g)].map(([, value = '']) => value);
    return values.filter(
      (value) => !/^shell(Word|Path|Flag)\(/.test(value) && !SAFE_VALUES.some((safe) => safe.test(value)),
    );
  });
}

test('every value in a printed command is quoted with shellWord, shellPath or shellFlag, or is known to be safe', async () => {
  const commands = await subcommandsOf([]);
  const sample = 'zkraft verify #{out} --circuit #{id} --vkey #{shellPath(key)} in #{dir}'.replaceAll('#', '$');
  assert.deepEqual(unquotedValues(sample, commands), ['out']);
  const problems = ['src', 'bench']
    .flatMap((dir) => readdirSync(join(PACKAGE_ROOT, dir), { recursive: true }).map((file) => `${dir}/${file}`))
    .filter((file) => /\.tsx?$/.test(file))
    .flatMap((file) =>
      unquotedValues(readFileSync(join(PACKAGE_ROOT, file), 'utf8'), commands).map((value) => `${file}: ${value}`),
    );
  assert.deepEqual(problems, []);
});
