/** Generates the command reference from the CLI's help output. */
import { commandName, createParser, standardArguments } from '../../src/cli/framework/parser.ts';
import { loadCommands } from '../../src/cli/program.ts';
import { fenced, link, page } from './page.ts';
import { type Entry, SharedEntries } from './shared-entries.ts';

/** A line at the end of the help of most commands that call a gateway. The page prints it once, in the introduction. */
const API_KEY_NOTE = 'If the gateway requires an API key, use zkraft login or set ZKRAFT_API_KEY.';

const OUTPUT_FILES = `## Output files

A mistyped file name must not destroy a file. Every command therefore follows these rules for \`--out\` and the other flags that name an output.

- **A command replaces only an earlier output of the same kind**, or an empty file such as that of \`mktemp\`. Otherwise it fails with \`file_exists\`,
  and changes nothing. It checks before any slow work if the file's name and kind are known by then, and again before it writes.
- **What cannot be made again is never replaced:** the keys of \`setup\` and \`ceremony\`, master keys, join tokens, benchmark reports, exports of tasks and backups.
  \`admin certs\` replaces files only with \`--force\`.
- **A symbolic link** must lead to an earlier output of the same kind, or to a pipe or device.
- **If a command fails, the old file stays intact.** The command writes \`NAME.RANDOM.tmp\` and then renames it.
  The first Ctrl-C or SIGTERM makes \`zkraft\` remove that file. After a kill or a crash, it remains until you delete it, and does not hinder the next run.
  An interrupted \`prove --indices\` or local \`trees prove\` therefore saves none of its proofs. For a long run, use a job, such as \`prove --items\`.
  A file that cannot be renamed over, such as one that is mounted alone into a container, is overwritten once the new contents are complete.
  Only a crash during that copy can damage it.
- **Pipes and devices** work wherever a flag names a file, also as \`/dev/stdout\` or \`>(COMMAND)\`. If the output goes to standard output,
  the command prints its result on standard error. If the reader closes the pipe early, as \`head\` does, the command fails.
  \`/dev/fd/N\` needs a redirection such as \`N> FILE\`. Only on Linux does the command check that it has one.
- **Private output has mode 0600**, also if it replaces a file. That applies to leaves, paths, sample inputs, a job's results, exports of tasks, tokens and secret keys.
  The file belongs to the user who ran the command. Private output does not go to another user's named pipe or device.
  Without an output flag, a file that you create with \`>\` has the mode that the shell gives it.
- **In an output directory**, the rules apply to each file that the command writes. A job resumes in its directory, and
  \`cluster init\` and \`trees export --blocks\` update theirs. \`admin backup\` and \`bench page\` need a new or empty one.

zkraft recognizes an earlier output by its contents. \`trees export\` therefore also replaces a list of your own that has exactly the format of an export.
No command needs a file system with hard links. A second \`trees export\` to the same file waits up to a minute for the first.

If standard output is a file on a full disk, the command fails with \`disk_full\`. Exports, keys and contracts reach a file or a pipe unchanged.
In all other output, control characters and invisible characters appear as escapes such as \`\\u001b\`.
A printed command quotes its arguments for a POSIX shell. For a name with such characters, it uses \`$'...'\`, which needs a shell such as bash or zsh.
`;

export async function commandsPage(): Promise<string> {
  const helps = new Map<string, string>();
  for (const words of await commandPaths()) {
    helps.set(['zkraft', ...words].join(' '), await helpText([...words, '--help-all']));
  }
  // A required option stays in the section of its command, so that the section suffices for a first call.
  const optional = [...helps.values()].map((help) =>
    optionsOf(help).filter(({ text }) => !text.includes('[required]')),
  );
  const shared = new SharedEntries('Option', optional);
  const topLevel = await subcommandsOf([]);
  return page('Commands', 'the CLI help', [
    `- Commands: ${topLevel.map((name) => link(`zkraft ${name}`, name)).join(', ')}`,
    `- ${link('Output files')}: what a command may replace`,
    `- ${link('Shared options')}, which several commands accept`,
    '',
    'In a clone, run `zkraft COMMAND` as `npm run -s zkraft -- COMMAND`. `--help` shows the main options of a command, and',
    '`--help-all` adds the other options, which this page includes, and the [settings](settings.md). With `--json`, standard',
    'output contains only JSON. Exit codes are listed in [errors.md](errors.md). `zkraft --completion` prints a tab',
    'completion script for the shell that `SHELL` names, bash or zsh.',
    '',
    `Many commands call a gateway. ${API_KEY_NOTE}`,
    '',
    OUTPUT_FILES,
    ...[...helps].flatMap(([title, help]) => section(title, help, shared)),
    '## Shared options',
    '',
    'Each description applies to the commands that link to it. In another command, an option of the same name can differ.',
    '',
    ...shared.sections((options) => [fenced('text', options.map(({ text }) => text).join('\n')), '']),
  ]);
}

/** Splits the block "Options:" of a command's help into options. An option continues on lines that are indented further. */
export function optionsOf(help: string): Entry[] {
  const block = help.split('\n\n').find((text) => text.startsWith('Options:')) ?? '';
  const options = block.matchAll(/^ {2}(?:-\w, | {4})?(--[\w-]+).*(?:\n {7}.*)*/gm);
  return [...options].map(([text, name = '']) => ({ name, text }));
}

function section(title: string, help: string, shared: SharedEntries<Entry>): string[] {
  const moved = optionsOf(help).filter((option) => shared.has(option));
  let rest = help;
  for (const text of [...moved.map((option) => option.text), API_KEY_NOTE]) rest = rest.replace(`\n${text}`, '');
  const blocks = rest.split('\n\n').filter((block) => block !== 'Options:' && !block.startsWith('Settings ('));
  const settings = [...help.matchAll(/^Settings \((\w+)\):$/gm)].map(([, name]) => `[${name}](settings.md#${name})`);
  return [
    `## ${title}`,
    '',
    fenced('text', blocks.join('\n\n').trimEnd()),
    '',
    ...(moved.length > 0 ? [`Shared options: ${shared.links(moved).join(', ')}.`, ''] : []),
    ...(settings.length > 0 ? [`Also accepts these settings as flags: ${settings.join(', ')}.`, ''] : []),
  ];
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
  if (words.length === 0) return Object.values(await loadCommands()).flatMap((commands) => commands.map(commandName));
  const block = (help ?? (await helpText(words))).split('\n\n').find((text) => text.startsWith('Commands:')) ?? '';
  return [...block.matchAll(/^ {2}zkraft(?: ([a-z-]+))+/gm)].map(([, name = '']) => name);
}

/** Returns the output of `zkraft WORDS --help` on a terminal that is `columns` wide. */
export async function helpText(words: readonly string[], columns = 100): Promise<string> {
  const sections = await loadCommands();
  const args = standardArguments(sections, [...words, '--help']);
  // Unset ZKRAFT_URL, because it would change the default that the help shows for --url.
  delete process.env.ZKRAFT_URL;
  const printed = await new Promise<string>((resolve, reject) => {
    void createParser(sections, args, columns).parse(args, {}, (error, _, output) =>
      error ? reject(error) : resolve(output),
    );
  });
  return printed.trimEnd().replaceAll(/[ \t]+$/gm, '');
}
