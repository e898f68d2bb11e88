/** Configures yargs: the options that all commands share, and the reporting of usage errors. */
import type { Argv, CommandModule } from 'yargs';
// `yargs/yargs` loads the CommonJS build of yargs. The ES module build wraps help text in the middle of words.
import yargs from 'yargs/yargs';
import { VERSION, ZkraftError } from '../common/index.ts';
import { flagOf, SETTING_KEYS, SETTINGS } from '../config/index.ts';
import { report } from './run.ts';
import { Terminal } from './terminal.ts';

/**
 * Builds the parser for one invocation. `argv` excludes the program name, and `columns` is the width of the help text.
 */
export function createParser(
  commands: CommandModule[],
  argv: readonly string[],
  columns = process.stdout.columns ?? 100,
): Argv {
  const wantsJson = argv.includes('--json');
  // In yargs, --help-all unhides options but does not print the help text, so append --help.
  return yargs(argv.includes('--help-all') ? [...argv, '--help'] : [...argv])
    .scriptName('zkraft')
    .usage('$0 <command>\nA zero-knowledge proving network: submit tasks, run workers, prove and verify.')
    .parserConfiguration({ 'camel-case-expansion': false, 'greedy-arrays': false, 'duplicate-arguments-array': true })
    .command(commands)
    .middleware((parsed) => rejectRepeatedFlags(parsed, argv), true)
    .demandCommand(1, 'a command is required; see zkraft --help')
    .recommendCommands()
    .strict()
    .wrap(Math.min(120, columns))
    .version(VERSION)
    .help()
    .fail((message, error) => {
      process.exit(report(new Terminal(wantsJson), ZkraftError.from(error ?? usage(message, commands, argv))));
    });
}

/** Builds a usage error. If the arguments start with a command name, the message refers to the relevant `--help`. */
function usage(message: string, commands: readonly CommandModule[], [name]: readonly string[]): ZkraftError {
  if (name === undefined || name.startsWith('-')) return new ZkraftError('usage', message);
  if (!commands.some(({ command }) => String(command).split(' ')[0] === name)) {
    return new ZkraftError('usage', `unknown command ${name}; see zkraft --help`);
  }
  return new ZkraftError('usage', `${message} (see zkraft ${name} --help)`);
}

/**
 * Exits with a usage error if a single-valued flag is repeated. yargs would otherwise turn the flag's values into an
 * array.
 */
function rejectRepeatedFlags(parsed: Record<string, unknown>, argv: readonly string[]): void {
  const settings = SETTING_KEYS.filter((key) => Array.isArray(SETTINGS[key].default)).map(flagOf);
  const lists = argv[0] === 'top' ? [...settings, 'coordinator', 'gateway', 'worker'] : settings;
  for (const [flag, value] of Object.entries(parsed)) {
    if (!Array.isArray(value) || flag === '_' || lists.includes(flag)) continue;
    const error = new ZkraftError('usage', `--${flag} was specified ${value.length} times but is allowed only once`, {
      field: flag,
    });
    process.exit(report(new Terminal(argv.includes('--json')), error));
  }
}
