/** Configures yargs: the layout of the help, the options that all commands share, and the reporting of usage errors. */

import type { Argv, CommandModule, FallbackCompletionFunction } from 'yargs';
// `yargs/yargs` loads the CommonJS build of yargs. The ES module build wraps help text in the middle of words.
import yargs from 'yargs/yargs';
import { VERSION, ZkraftError } from '../../common/index.ts';
import { checkArguments, checkFileNames } from './argument-checks.ts';
import { type ParentCommand, selectCommand } from './command.ts';
import { usageError } from './options.ts';
import { type Parsed, report } from './run.ts';
import { fill, Terminal, wrapText } from './terminal.ts';

/** Top-level commands by the title of their section in `zkraft --help`. */
export type CommandSections = Readonly<Record<string, readonly CommandModule[]>>;

type Command = Partial<ParentCommand>;

const COLUMNS_MAX = 120;
/** The space that yargs leaves free around an example: two columns on each side. */
const EXAMPLE_MARGIN = 4;

/** A word that is a number or contains a long one. It matches no name of a flag, such as `r1cs`. */
const NUMERIC_WORD = /(?<=[\s,])(?:\W?\d|[^\s,]*\d{4})[^\s,]*/g;

/** The flag with which the completion script calls the CLI. */
const COMPLETION_REQUEST = '--get-yargs-completions';

export const commandName = ({ command }: Pick<CommandModule, 'command'>): string =>
  String(command).split(' ')[0] as string;

/** Parses `args`, which exclude the program name. Prints the help, completions or usage error that they call for. */
export function parse(sections: CommandSections, args: readonly string[]): Parsed {
  try {
    checkFileNames(args);
    return selectCommand(createParser(sections, args), args);
  } catch (thrown) {
    return report(new Terminal(args.includes('--json')), ZkraftError.from(thrown));
  }
}

/** Like `parse`, but returns undefined instead of printing an error, whose advice can depend on other commands. */
export function parseIfValid(sections: CommandSections, args: readonly string[]): Parsed | undefined {
  try {
    checkFileNames(args);
    return selectCommand(createParser(sections, args), args);
  } catch {
    return undefined;
  }
}

/**
 * Builds the parser for one invocation. `args` excludes the program name, and `columns` is the width of the help text.
 * Run it with `selectCommand`, unless the arguments ask for help: a command's handler leaves the parser by throwing.
 */
export function createParser(
  sections: CommandSections,
  args: readonly string[],
  columns = process.stdout.columns || 100,
): Argv {
  const argv = standardArguments(sections, args);
  const width = Math.min(COLUMNS_MAX, columns);
  const commands = Object.values(sections).flat();
  const isCompletion = argv[0] === '--completion' || argv[0] === COMPLETION_REQUEST;
  const printsHelp = isCompletion || argv.includes('--help');
  const parser: Argv = yargs(argv)
    .scriptName('zkraft')
    .parserConfiguration({ 'camel-case-expansion': false, 'dot-notation': false, 'greedy-arrays': false })
    .exitProcess(false)
    .middleware((parsed) => {
      // yargs also calls middleware after it has printed the help or completions.
      if (printsHelp) return;
      const command = commandChain(commands, parsed._.map(String)).at(-1);
      if (command) checkArguments(argv, parser, parsed, positionalsOf(command));
    }, true)
    .recommendCommands()
    .strict()
    .wrap(width)
    // With this option, `trees root members --version 3` would print the release in place of a root.
    .version(false)
    .fail((message, error) => {
      // yargs passes a YError for arguments that it cannot parse.
      const isUsage = !error || error.name === 'YError';
      const problem = message?.replace(/^Implications failed:\s+(\S+) -> (\S+)[\s\S]*/, '--$1 requires --$2');
      throw isUsage ? usage(problem + kernelAdvice(parser, argv), commands, argv) : error;
    });
  // While this option is defined, yargs also prints the help if the last positional argument is `help`.
  if (!printsHelp) parser.help(false);
  if (isCompletion) {
    return parser
      .command(commands)
      .completion('--completion', false, complete)
      .command('$0', false, { completion: { hidden: true } }, () => void parser.showCompletionScript());
  }
  if (commands.some((command) => argv.includes(commandName(command)))) {
    return withCopyableExamples(parser, width)
      .command(commands)
      .demandCommand(1, 'a command is required; see zkraft --help');
  }
  // yargs cannot list commands in sections, so the overview is plain text. This parser accepts no command.
  return parser
    .usage('$0 COMMAND\nA zero-knowledge proving network: submit tasks, run workers, prove and verify.')
    .version(VERSION)
    .hide('version')
    .hide('help')
    .epilogue(overview(sections))
    .demandCommand(1, 0, 'a command is required; see zkraft --help');
}

/** Offers flags only after a hyphen, so that the shell completes file names elsewhere. */
const complete: FallbackCompletionFunction = (current, _, filter, done) =>
  filter((_error, words = []) => done(words.filter((word) => current.startsWith('-') || !word.startsWith('-'))));

/** Replaces `-h` with `--help`, and `worker status` with `status --worker`. */
export function withoutAliases(args: readonly string[]): string[] {
  const words = args.map((word) => (word === '-h' ? '--help' : word));
  if (words[0] !== 'worker' || words[1] !== 'status') return words;
  return ['status', '--worker', ...words.slice(2).map((word) => word.replace(/^--data-dir/, '--dir'))];
}

/**
 * Like `withoutAliases`, and also replaces the command or subcommand `help` with `--help`, and the subcommand `list`
 * with `ls`. The positional arguments of a command can be `help` or `list`, and are not replaced.
 */
export function standardArguments(sections: CommandSections, args: readonly string[]): string[] {
  const argv = withoutAliases(args);
  const chain = commandChain(Object.values(sections).flat(), argv);
  if (positionalsOf(chain.at(-1)).length === 0) {
    if (argv[chain.length] === 'help')
      return standardArguments(sections, [...argv.toSpliced(chain.length, 1), '--help']);
    // Replace `list` even after an unknown command, so that the usage error can suggest a command that has `ls`.
    const subcommand = Math.max(1, chain.length);
    if (argv[subcommand] === 'list') argv[subcommand] = 'ls';
  }
  // In yargs, --help-all unhides options but does not print the help text.
  return argv.includes('--help-all') ? [...argv, '--help'] : argv;
}

function overview(sections: CommandSections): string {
  const width = Math.max(...Object.values(sections).flatMap((section) => section.map((c) => commandName(c).length)));
  return [
    ...Object.entries(sections).flatMap(([title, commands]) => [
      `${title}:`,
      ...commands.map((command) => `  ${commandName(command).padEnd(width)}  ${command.describe}`),
      '',
    ]),
    'Run zkraft COMMAND --help for its options, or zkraft --version for the version.',
    'For tab completion, add to ~/.bashrc or ~/.zshrc: eval "$(zkraft --completion)"',
  ].join('\n');
}

/**
 * Makes `example` print the description as a shell comment above the command. By default, yargs puts the two side by
 * side and wraps both, so the command cannot be copied.
 */
function withCopyableExamples(parser: Argv, width: number): Argv {
  const addLine = parser.example.bind(parser);
  const example = (command: string, description: string): Argv => {
    const columns = width - EXAMPLE_MARGIN;
    for (const line of description === '' ? [] : wrapText(description, columns - 2)) addLine(`# ${line}`, '');
    // A command that is wider than the terminal continues after a backslash.
    const parts = command.replace('$0', 'zkraft').split(/ (?=--|zkraft )/);
    const lines = parts.join(' ').length <= columns ? [parts.join(' ')] : fill(parts, columns - 2);
    for (const [i, line] of lines.entries()) addLine(i < lines.length - 1 ? `${line} \\` : line, '');
    return parser;
  };
  return Object.assign(parser, { example });
}

/** Suggests `--zkp-kernel` for a kernel tier that was given to `--kernel` or `--backend`, if the command has that flag. */
function kernelAdvice({ parsed }: Argv, argv: readonly string[]): string {
  const tier = /--(?:kernel|backend)[= ](native|avx512|avx2|fma2|int2)\b/.exec(argv.join(' '))?.[1];
  return tier && parsed && 'zkp-kernel' in parsed.aliases ? `; did you mean --zkp-kernel ${tier}?` : '';
}

/** Builds a usage error. If the arguments start with a command name, the message refers to the relevant `--help`. */
function usage(message: string, commands: readonly CommandModule[], argv: readonly string[]): ZkraftError {
  const [name] = argv;
  if (name === undefined || name.startsWith('-')) return usageError(message);
  const path = commandPath(commands, argv);
  const meant = findElsewhere(commands, path, argv.slice(path.length)).map((words) => `zkraft ${words.join(' ')}`);
  if (meant.length > 0) {
    return usageError(
      `unknown command ${argv.slice(0, path.length + 1).join(' ')}; did you mean ${meant.join(' or ')}?`,
    );
  }
  if (path.length === 0) return usageError(`unknown command ${name}; see zkraft --help`);
  // A misplaced URL can contain a key, and a misplaced number can be a leaf.
  const text = message
    .replace(/:\/\/\S+/g, '://***')
    .replace(/^Unknown (?:argument|command)s?: .*/s, (list) => list.replace(NUMERIC_WORD, '***'))
    .replace(/^Invalid values:\s+Argument: (\S+), Given: .*?, Choices: (.*)[\s\S]*/, '$1 must be one of $2')
    .replace(/^Not enough arguments following: (.*)/, '--$1 needs a value');
  return usageError(`${text} (see zkraft ${path.join(' ')} --help)`);
}

/** Returns the commands that `rest` names under another parent than `path`, such as `admin workers ls` for `worker ls`. */
function findElsewhere(
  commands: readonly Command[],
  path: readonly string[],
  rest: readonly string[],
  parents: readonly string[] = [],
): string[][] {
  // Compare only parents with a similar name, so that `trees cancel` does not suggest cancelling a task.
  const isSimilar = (parents.at(-1) ?? '').startsWith(path.findLast((name) => name !== 'admin') ?? '');
  const found = isSimilar ? commandPath(commands, rest) : [];
  if (found.length > 0) return [[...parents, ...found]];
  return commands.flatMap((command) =>
    findElsewhere(command.subcommands ?? [], path, rest, [...parents, commandName(command)]),
  );
}

/** Returns the command that the leading words name, preceded by its parents. */
function commandChain(commands: readonly Command[], [name = '', ...rest]: readonly string[]): Command[] {
  const command = commands.find((command) => commandName(command) === name);
  return command ? [command, ...commandChain(command.subcommands ?? [], rest)] : [];
}

/** Returns the leading arguments that name a command and its subcommands. */
const commandPath = (commands: readonly Command[], words: readonly string[]): string[] =>
  commandChain(commands, words).map(commandName);

/** Returns the names of a command's positional arguments. */
const positionalsOf = (command: Command | undefined): string[] => String(command?.command).match(/(?<=[<[])\w+/g) ?? [];
