/** Tests that a shell passes on the arguments of a printed command unchanged. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { printable, shellFlag, shellPath, shellWord } from '../../src/common/index.ts';

const ORDINARY = [
  '',
  'a.csv',
  'Q3 drop $(echo changed)',
  `it's "x"`,
  '`id`',
  '~',
  '*',
  'a;b',
  '\\n',
  '!!',
  '[::1]',
  '=ls',
];
const WITH_CONTROLS = ['a\nb\n', "\x1b[2K\r'\\!$HOME", '\x017', '\u202e\u00e9\x9b\u{1f600}'];

for (const [shell, words] of [
  ['sh', ORDINARY],
  ['bash', [...ORDINARY, ...WITH_CONTROLS]],
] as const) {
  test(`${shell} reads each printed word as it was given`, { skip: spawnSync(shell, ['-c', '']).status !== 0 }, () => {
    const command = printable(words.map(shellWord).join(' '));
    const { stdout } = spawnSync(shell, ['-c', `printf '%s\\0' ${command}`], { encoding: 'utf8' });
    assert.deepEqual(stdout.split('\0').slice(0, -1), words);
  });
}

test('a path or a value is not taken for an option or a home directory', () => {
  assert.deepEqual(['-x', '~/a', 'a-b'].map(shellPath), ['./-x', "'./~/a'", 'a-b']);
  assert.deepEqual([shellFlag('column', '-x'), shellFlag('column', 'a b')], ['--column=-x', "--column 'a b'"]);
});
