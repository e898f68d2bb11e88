/** Finds the mutants that a change affects. */
import { execFileSync } from 'node:child_process';
import { posix } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { build, type Plugin } from 'esbuild';
import type { Mutant } from './checkout.ts';

/**
 * Returns the mutants whose edited files, test file or edits differ between the working tree of `root` and its last
 * common commit with `ref`.
 */
export async function affectedMutants(
  mutants: readonly Mutant[],
  testFileOf: (mutant: Mutant) => string,
  root: string,
  ref: string,
): Promise<Mutant[]> {
  const git = (...args: string[]) => execFileSync('git', args, { cwd: root, encoding: 'utf8', stdio: 'pipe' });
  const base = git('merge-base', ref, 'HEAD').trim();
  const listed = git('diff', '--name-only', base, '--') + git('ls-files', '--others', '--exclude-standard');
  const changed = new Set(listed.split('\n'));
  const before = await definitionsOf((path) => git('show', `${base}:${path}`));
  return mutants.filter(
    (mutant) =>
      mutant.edits.some(({ file }) => changed.has(file)) ||
      changed.has(testFileOf(mutant)) ||
      !isDeepStrictEqual(mutant.edits, before.find(({ id }) => id === mutant.id)?.edits),
  );
}

/** Evaluates mutants.ts, and the modules that it imports, as `read` returns them. */
async function definitionsOf(read: (path: string) => string): Promise<readonly Mutant[]> {
  const plugin: Plugin = {
    name: 'read',
    setup: ({ onResolve, onLoad }) => {
      onResolve({ filter: /./ }, ({ path, importer }) => ({
        path: posix.join(posix.dirname(importer), path),
        namespace: 'read',
      }));
      onLoad({ filter: /./ }, ({ path }) => ({ contents: read(path), loader: 'ts' }));
    },
  };
  const entryPoints = ['test/mutation/mutants.ts'];
  const { outputFiles } = await build({ entryPoints, bundle: true, format: 'esm', write: false, plugins: [plugin] });
  return (await import(`data:text/javascript,${encodeURIComponent(outputFiles[0]?.text ?? '')}`)).MUTANTS;
}
