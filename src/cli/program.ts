/** The table of commands. docs/reference/commands.md is generated from the CLI's help output. */
import type { CommandModule } from 'yargs';
import { VERSION } from '../common/index.ts';
import type { CommandSections } from './framework/parser.ts';
import { type Parsed, runAsProcess } from './framework/run.ts';

/** The top-level commands, by the title of their section in `zkraft --help`. */
const COMMANDS: Record<string, Record<string, () => Promise<CommandModule>>> = {
  Start: {
    dev: async () => (await import('./commands/dev.ts')).dev,
    login: async () => (await import('./commands/login.ts')).login,
    status: async () => (await import('./commands/status.ts')).status,
  },
  'Use a network': {
    submit: async () => (await import('./commands/submit.ts')).submit,
    tasks: async () => (await import('./commands/tasks/index.ts')).tasks,
    circuits: async () => (await import('./commands/circuits/index.ts')).circuits,
    trees: async () => (await import('./commands/trees/index.ts')).trees,
    webhooks: async () => (await import('./commands/webhooks.ts')).webhooks,
  },
  'Work locally': {
    setup: async () => (await import('./commands/setup.ts')).setup,
    ceremony: async () => (await import('./commands/ceremony.ts')).ceremony,
    prove: async () => (await import('./commands/prove.ts')).prove,
    verify: async () => (await import('./commands/verify.ts')).verify,
    calldata: async () => (await import('./commands/calldata.ts')).calldata,
    bench: async () => (await import('./commands/bench.ts')).bench,
    info: async () => (await import('./commands/info/index.ts')).info,
  },
  'Run a network': {
    gateway: async () => (await import('./commands/gateway.ts')).gateway,
    coordinator: async () => (await import('./commands/coordinator.ts')).coordinator,
    worker: async () => (await import('./commands/worker/index.ts')).worker,
    cluster: async () => (await import('./commands/cluster.ts')).cluster,
    admin: async () => (await import('./commands/admin/index.ts')).admin,
  },
};

/** Loads the definitions of all commands, or of the one with the name `only`. */
export async function loadCommands(only?: string): Promise<CommandSections> {
  const sections: Record<string, CommandModule[]> = {};
  for (const [title, commands] of Object.entries(COMMANDS)) {
    const selected = Object.entries(commands).filter(([name]) => name === (only ?? name));
    sections[title] = await Promise.all(selected.map(([, load]) => load()));
  }
  return sections;
}

/** Parses a command line. Only the overview, completions and usage errors need more than the command that it names. */
async function parseLine(args: readonly string[]): Promise<Parsed> {
  if (args.join() === '--version') {
    process.stdout.write(`${VERSION}\n`);
    return 0;
  }
  const { parse, parseIfValid, withoutAliases } = await import('./framework/parser.ts');
  const [name = ''] = withoutAliases(args);
  const isCommand = Object.values(COMMANDS).some((commands) => Object.hasOwn(commands, name));
  const parsed = isCommand ? parseIfValid(await loadCommands(name), args) : undefined;
  return parsed ?? parse(await loadCommands(), args);
}

/**
 * Runs a command line and resolves to its exit code. It neither ends the process nor handles signals. The command uses
 * the working directory, environment and standard streams of the process, so calls must not overlap.
 */
export async function main(argv: readonly string[]): Promise<number> {
  (await import('./shared/network/network.ts')).resetAnnouncement();
  const parsed = await parseLine(argv);
  return typeof parsed === 'number' ? parsed : await parsed(new AbortController().signal);
}

/** Runs a command line as the `zkraft` executable, which handles signals and ends the process. */
export async function runExecutable(argv: readonly string[]): Promise<void> {
  // Proving threads start on other cores while this thread loads the command and reads its settings.
  const needsThreads = argv[0] === 'prove' && !argv.some((word) => /^(-h$|help$|--help|--threads)/.test(word));
  if (needsThreads) (await import('../prover/create-prover.ts')).startThreadsEarly();
  await runAsProcess(parseLine(argv));
}
