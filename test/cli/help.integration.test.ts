/** Tests the CLI's help output, and that the entry point loads services only when a command needs them. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { commandPaths, helpText } from '../../scripts/docs/commands.ts';
import { standardArguments } from '../../src/cli/framework/parser.ts';
import { loadCommands } from '../../src/cli/program.ts';
import { TUNING_NOTES, VERSION } from '../../src/common/index.ts';
import { flagOf, SETTING_KEYS } from '../../src/config/index.ts';
import { callCli } from '../support/cli.ts';

const COMMAND_SECTIONS = await loadCommands();
const SCREEN_LINES = 40;
/** The CLI itself, the tables of backends and benchmarks, and the search for a local network. */
const LIGHT_MODULES =
  /^(src\/(cli|common|config)\/|src\/prover\/(types|backends\/registry)|bench\/(\w+\.js|harness\/)|src\/deploy\/postgres-programs|src\/dev\/(local-network|postgres\/(layout|account|orphans)))/;

test('--help fits on one screen for every command and subcommand', async () => {
  const paths = await commandPaths();
  assert.ok(
    paths.some((words) => words.join(' ') === 'admin certs issue'),
    'subcommands must be discovered',
  );
  const tooLong: string[] = [];
  for (const words of paths) {
    const lines = (await helpText(words)).split('\n').length;
    if (lines > SCREEN_LINES) tooLong.push(`zkraft ${words.join(' ')}: ${lines} lines`);
  }
  assert.deepEqual(tooLong, []);
});

test('the commands that run a worker list in --help every flag that a tuning note names', async () => {
  const flags = JSON.stringify(TUNING_NOTES).match(/--[a-z-]+/g) ?? assert.fail();
  for (const command of ['worker', 'dev']) {
    const help = await helpText([command]);
    assert.deepEqual(
      flags.filter((flag) => !help.includes(`\n  ${flag} `)),
      [],
      command,
    );
  }
});

test('zkraft --help lists the commands in four groups', async () => {
  const groups = [...(await helpText([])).matchAll(/^(\w.*):\n((?: {2}\w.*\n)+)/gm)].map(
    ([, title, lines = '']) => `${title}: ${lines.match(/(?<=^ {2})\w+/gm)?.join(' ')}`,
  );
  assert.deepEqual(groups, [
    'Start: dev login status',
    'Use a network: submit tasks circuits trees webhooks',
    'Work locally: setup ceremony prove verify calldata bench info',
    'Run a network: gateway coordinator worker cluster admin',
  ]);
});

test('-h and help COMMAND print the help, and list means ls', async () => {
  for (const [args, expected] of [
    [['-h'], /^Use a network:/m],
    [['help', 'prove'], /^zkraft prove/],
    [['trees', 'root', '--leaves', 'x', '-h'], /^With a tree name:/m],
    [['trees', 'list', '-h'], /^zkraft trees ls/],
  ] as const) {
    const { code, stdout, stderr } = await callCli(args);
    assert.equal(code, 0, stderr);
    assert.match(stdout, expected);
  }
  assert.deepEqual(standardArguments(COMMAND_SECTIONS, ['admin', 'keys', 'list']), ['admin', 'keys', 'ls']);
  assert.deepEqual(standardArguments(COMMAND_SECTIONS, ['trees', 'create', 'list']), ['trees', 'create', 'list']);
  assert.deepEqual(standardArguments(COMMAND_SECTIONS, ['admin', 'help', 'keys']), ['admin', 'keys', '--help']);
  assert.deepEqual(standardArguments(COMMAND_SECTIONS, ['trees', 'help', 'import']), ['trees', 'import', '--help']);
  assert.deepEqual(standardArguments(COMMAND_SECTIONS, ['admin', '--dir', 'help']), ['admin', '--dir', 'help']);
});

test('a repeated flag is a usage error, unless the command line asks for help', async () => {
  const args = ['trees', 'root', '--depth', '4', '--depth', '8'];
  const [repeated, help] = [await callCli(args), await callCli([...args, '--help'])];
  assert.match(repeated.stderr, /^zkraft: --depth was specified several times.*\n$/);
  assert.deepEqual([repeated.code, help.code, help.stderr], [2, 0, '']);
});

test('a command in the wrong group suggests its full name, and a kernel in the wrong flag suggests --zkp-kernel', async () => {
  const cases = {
    'workers ls': 'zkraft admin workers ls',
    'keys list --url https://secret@host': 'zkraft admin keys ls',
    'worker invite': 'zkraft admin workers invite',
    'tasks prune': 'zkraft admin tasks prune',
    'admin trees ls': 'zkraft trees ls',
    init: 'zkraft ceremony init or zkraft cluster init or zkraft admin certs init',
    'worker --kernel native': '--zkp-kernel native',
    'worker --backend=avx512': '--zkp-kernel avx512',
    'tasks ls --kernel avx2': undefined,
    nothing: undefined,
  };
  const checks = Object.entries(cases).map(async ([line, expected]) => {
    const { code, stderr } = await callCli(line.split(' '));
    assert.deepEqual([code, /did you mean (.*)\?/.exec(stderr)?.[1]], [2, expected], line);
  });
  await Promise.all(checks);
});

test('every example can be pasted into a shell from a terminal of 80 columns', async () => {
  for (const words of (await commandPaths()).slice(1)) {
    const block = (await helpText(words, 80)).split('\n\n').find((text) => text.startsWith('Examples:')) ?? '';
    for (const line of block
      .replaceAll(/\\\n +/g, '')
      .split('\n')
      .slice(1)) {
      assert.match(line, /^ {2}(# |(\w+=\S+ )*zkraft )/, `zkraft ${words.join(' ')}: ${line}`);
    }
  }
});

test('zkraft gateway --help shows only the main settings and points to --help-all', async () => {
  const help = await helpText(['gateway']);
  assert.match(help, /--server-port/);
  assert.match(help, /--help-all/);
  assert.doesNotMatch(help, /--server-idle-timeout/);
});

test('every setting appears in the --help-all output of at least one service', async () => {
  let help = '';
  for (const service of ['gateway', 'coordinator', 'worker']) help += await helpText([service, '--help-all']);
  assert.deepEqual(
    SETTING_KEYS.filter((key) => !help.includes(`--${flagOf(key)} `)),
    [],
  );
});

test('--help-all without --help prints the help instead of running the command', async () => {
  const { code, stdout, stderr } = await callCli(['admin', 'tasks', 'prune', '--help-all']);
  assert.equal(code, 0, stderr);
  assert.match(stdout, /--database-max-open-conns/);
});

test('the command definitions load no service, prover or network library until a command runs', () => {
  const program = new URL('../../src/cli/program.js', import.meta.url);
  const definitions = readFileSync(program, 'utf8').match(/(?<=import\(["'])\.\/(commands|framework)\/[^"']+/g) ?? [];
  assert.equal(definitions.length, Object.values(COMMAND_SECTIONS).flat().length + 1);
  const modules = new Set([program.href, ...definitions.map((path) => new URL(path, program).href)]);
  const packages = new Set<string>();
  for (const module of modules) {
    assert.match(module.split('/dist/').at(-1) ?? '', LIGHT_MODULES);
    const source = readFileSync(new URL(module), 'utf8');
    for (const [, specifier = ''] of source.matchAll(/^(?:import|export) (?:[^;'"]*from )?['"]([^'"]+)/gm)) {
      if (specifier.startsWith('.')) modules.add(new URL(specifier, module).href);
      else if (!specifier.startsWith('node:')) packages.add(specifier);
    }
  }
  assert.deepEqual([...packages].sort(), ['yargs/yargs']);
});

test('--version prints the version, alone or beside another option', async () => {
  for (const args of [['--version'], ['--json', '--version']]) {
    assert.equal((await callCli(args)).stdout, `${VERSION}\n`, args.join(' '));
  }
});
