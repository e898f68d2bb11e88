/** Command lines that must not run a command with other arguments than they appear to have. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { selectCommand } from '../../src/cli/framework/command.ts';
import { createParser } from '../../src/cli/framework/parser.ts';
import { loadCommands } from '../../src/cli/program.ts';

const sections = await loadCommands();

/** Parses a command line without running it. Two quotes stand for an empty word. */
function select(line: string) {
  const args = line.split(' ').map((word) => word.replace('""', ''));
  return selectCommand(createParser(sections, args), args);
}

function assertRejected(cases: Readonly<Record<string, string | undefined>>): void {
  for (const [line, field] of Object.entries(cases)) assert.throws(() => select(line), { code: 'usage', field }, line);
}

test('a switch with a value other than true or false is rejected', () => {
  assertRejected({
    'admin tasks requeue --since 1h --dry-run=1': 'dry-run',
    'admin owners set acme --dedicated-workers=yes': 'dedicated-workers',
    'submit --tree t --index 0 --wait=': 'wait',
  });
});

test('an empty or missing value is rejected', () => {
  assertRejected({
    'admin migrate down --to ""': 'to',
    'admin migrate down --to=': 'to',
    'admin migrate down --to': 'to',
    'admin migrate down --to --json': 'to',
    'admin raft transfer-leadership --to ""': 'to',
    'admin backup --to b --database-url ""': 'database-url',
    'submit --tree t --index 0 --no-out': 'out',
    'setup --no-data-dir': 'data-dir',
    'submit --tree t --index 0 --priority high': 'priority',
    'trees show ""': undefined,
  });
});

test('an argument that would be ignored or changed is rejected', () => {
  assertRejected({
    'verify a --paths b': 'paths',
    'trees rm a --tree=b': 'tree',
    'trees ls --limit 5 --limit 1': 'limit',
    'admin keys create --owner a --name b': 'name',
    'verify a -- b': undefined,
    'verify a -': undefined,
    'trees root t --version 3': undefined,
    'trees root t --out.x y': undefined,
    'admin certs node init': undefined,
  });
});

test('a path whose ~ the shell has not expanded is rejected', () => {
  assertRejected({ 'submit --tree t --index 0 --out=~/proofs': undefined, 'verify ~/proofs': undefined });
});

test('help and list are ordinary values of positional arguments', () => {
  for (const line of ['verify help --saved-keys', 'verify a help --saved-keys', 'trees rm help']) {
    assert.equal(typeof select(line), 'function', line);
  }
  assert.equal(typeof select('verify list --paths list --saved-keys'), 'function');
});

test('lists, explicit switches, standard input and values that clear a setting are accepted', () => {
  for (const line of [
    'submit --tree t --leaf - --metadata a=1 --metadata b=2 --no-wait --fresh=true --json --json',
    'setup --circom c.circom --out keys --include a -l b --include c',
    'gateway --cors-allowed-origins a --cors-allowed-origins b --tls-cert-file ""',
    'gateway --no-rate-limit-enabled',
    'webhooks update ID --description= --enabled=false',
    'login --url http://gateway',
  ]) {
    assert.equal(typeof select(line), 'function', line);
  }
});
