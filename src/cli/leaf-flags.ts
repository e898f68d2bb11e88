/** The flags that select a file of leaves: `--leaves`, `--format` and `--column`. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import { PACKAGE_ROOT } from '../common/index.ts';
import type { LeafFile, LeafFileOptions } from '../prover/index.ts';
import { stringOption } from './options.ts';

export interface LeafArgs {
  readonly leaves?: string | undefined;
  readonly format?: LeafFileOptions['format'];
  readonly column?: string | undefined;
}

/** The sample file that the examples in the help cite, relative to the root of the package. */
const SAMPLE_LEAVES = 'examples/leaves.json';

/** Adds `--leaves`, `--format` and `--column`. A command that requires the file also calls `demandOption('leaves')`. */
export const leafFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option(
      'leaves',
      stringOption(
        `File of leaves: a JSON array of strings, one leaf per line, or CSV. ${SAMPLE_LEAVES} falls back to the sample in the package`,
      ),
    )
    .option('format', {
      ...stringOption('Format of --leaves [default: csv with --column or a .csv file, otherwise detected]'),
      choices: ['json', 'lines', 'csv'] as const,
      implies: 'leaves',
    })
    .option('column', {
      ...stringOption('CSV column that holds the leaves: a header name, or a number starting at 1'),
      implies: 'leaves',
    });

/**
 * Resolves the path of a file of leaves against the working directory. If the path is `examples/leaves.json` and that
 * file does not exist, returns the package's copy, so that the examples in the help work in any directory.
 */
export const leafPathOf = (path: string): string =>
  path === SAMPLE_LEAVES && !existsSync(path) ? resolve(PACKAGE_ROOT, path) : resolve(path);

/** Returns the file that the flags select. */
export async function leafFileOf(
  { leaves, format, column }: LeafArgs & { readonly leaves: string },
  onRead?: LeafFileOptions['onRead'],
): Promise<LeafFile> {
  const { LeafFile } = await import('../prover/index.ts');
  return new LeafFile(leafPathOf(leaves), {
    name: `--leaves ${leaves}`,
    format,
    column,
    onRead,
  });
}
