/** Generates the command reference from the CLI's help output. */
import { commandName, standardArguments } from '../../src/cli/parser.ts';
import { COMMAND_SECTIONS, program } from '../../src/cli/program.ts';
import { page } from './page.ts';

export async function commandsPage(): Promise<string> {
  const sections: string[] = [];
  for (const words of await commandPaths()) {
    const fullHelp = await helpText([...words, '--help-all']);
    const blocks = fullHelp.split('\n\n').filter((block) => !block.startsWith('Settings ('));
    sections.push(`## ${['zkraft', ...words].join(' ')}`, '', '```text', blocks.join('\n\n'), '```', '');
    const links = [...fullHelp.matchAll(/^Settings \((\w+)\):$/gm)].map(([, name]) => `[${name}](settings.md#${name})`);
    if (links.length > 0) sections.push(`Also accepts these settings as flags: ${links.join(', ')}.`, '');
  }
  return page('Commands', 'the CLI help', [
    'In a clone, run `zkraft COMMAND` as `npm run -s zkraft -- COMMAND`. `--help` shows the main options of a command, and',
    '`--help-all` adds the other options, which this page includes, and the [settings](settings.md). With `--json`, standard',
    'output contains only JSON. Exit codes are listed in [errors.md](errors.md). `zkraft --completion` prints a tab',
    'completion script for the shell that `SHELL` names, bash or zsh.',
    '',
    ...sections,
  ]);
}

/**
 * Lists a command and all its subcommands, depth first, each as an array of words such as `['admin', 'raft', 'status']`. The
 * empty array stands for `zkraft` itself.
 */
export async function commandPaths(words: string[] = []): Promise<string[][]> {
  const paths = [words];
  for (const name of await subcommandsOf(words)) paths.push(...(await commandPaths([...words, name])));
  return paths;
}

/** Lists the direct subcommands of a command. A caller that already has the command's `help` can pass it. */
export async function subcommandsOf(words: readonly string[], help?: string): Promise<string[]> {
  if (words.length === 0) return Object.values(COMMAND_SECTIONS).flatMap((commands) => commands.map(commandName));
  const block = (help ?? (await helpText(words))).split('\n\n').find((text) => text.startsWith('Commands:')) ?? '';
  return [...block.matchAll(/^ {2}zkraft(?: ([a-z-]+))+/gm)].map(([, name = '']) => name);
}

/** Returns the output of `zkraft WORDS --help` on a terminal that is `columns` wide. */
export async function helpText(words: readonly string[], columns = 100): Promise<string> {
  const args = standardArguments([...words, '--help']);
  // Unset ZKRAFT_URL, because it would change the default that the help shows for --url.
  delete process.env.ZKRAFT_URL;
  const printed = await new Promise<string>((resolve, reject) => {
    void program(args, columns).parse(args, {}, (error, _, output) => (error ? reject(error) : resolve(output)));
  });
  return printed.trimEnd().replaceAll(/[ \t]+$/gm, '');
}
