import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { skipWithoutGit } from '../support/git.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { affectedMutants } from './affected.ts';

it('a change affects the mutants whose source, test or edits it changes', { skip: skipWithoutGit }, async () => {
  const root = temporaryDirectory('affected');
  const env = { PATH: process.env.PATH, GIT_CONFIG_NOSYSTEM: '1' };
  const git = (...args: string[]) =>
    execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...args], { cwd: root, env });
  const write = (path: string, text = 'changed') => writeFileSync(join(root, path), text);
  const commit = () => git('add', '.') && git('commit', '--quiet', '--message=change');
  const mutant = (id: string, replace = '') => ({ id, description: id, edits: [{ file: id, find: 'a', replace }] });
  const kept = ['untouched', 'upstream', 'committed', 'uncommitted', 'tested'].map((id) => mutant(id));

  git('init', '--quiet', '--initial-branch=main');
  mkdirSync(join(root, 'test/mutation'), { recursive: true });
  write('test/mutation/mutants.ts', "export { MUTANTS } from './list.ts';");
  write('test/mutation/list.ts', `export const MUTANTS: unknown = ${JSON.stringify([...kept, mutant('redefined')])};`);
  for (const { id } of kept) write(id, 'a');
  commit();
  git('branch', 'topic');
  write('upstream');
  commit();
  git('checkout', '--quiet', 'topic');
  write('committed');
  commit();
  write('uncommitted');
  write('tested.test');

  const affected = async (ref: string) => {
    const mutants = [...kept, mutant('redefined', 'b'), mutant('added')];
    return (await affectedMutants(mutants, ({ id }) => `${id}.test`, root, ref)).map(({ id }) => id);
  };
  assert.deepEqual(await affected('main'), ['committed', 'uncommitted', 'tested', 'redefined', 'added']);
  assert.deepEqual(await affected('HEAD'), ['uncommitted', 'tested', 'redefined', 'added']);
});
