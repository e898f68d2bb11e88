/** Asks the real Git which files it would commit. */
import { execFileSync } from 'node:child_process';
import { skipWithout } from './programs.ts';

/** Excludes the user's configuration, and the variables that Git sets for a hook. */
const env = { PATH: process.env.PATH, GIT_CONFIG_NOSYSTEM: '1' };

export const skipWithoutGit = skipWithout('git');

/** Makes `dir` a repository, and returns a function that lists the paths that `git add -A` would select. */
export function initRepository(dir: string): () => string[] {
  const git = (...args: string[]) => execFileSync('git', args, { cwd: dir, env, encoding: 'utf8' });
  git('init', '--quiet');
  return () => git('ls-files', '--others', '--exclude-standard', '-z').split('\0').slice(0, -1);
}
