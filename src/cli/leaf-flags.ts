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

/** Adds `--leaves`, `--format` and `--column`. A command that requires the file also calls `demandOption('leaves')`. */
export const leafFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option('leaves', stringOption('File of leaves: a JSON array of strings, one leaf per line, or CSV'))
    .option('format', {
      ...stringOption('Format of --leaves [default: csv with --column or a .csv file, otherwise detected]'),
      choices: ['json', 'lines', 'csv'] as const,
      implies: 'leaves',
    })
    .option('column', {
      ...stringOption('CSV column that holds the leaves: a header name, or a number starting at 1'),
      implies: 'leaves',
    });

/** Returns the file that the flags select. */
export async function leafFileOf(
  { leaves, format, column }: LeafArgs & { readonly leaves: string },
  onRead?: LeafFileOptions['onRead'],
): Promise<LeafFile> {
  const { LeafFile } = await import('../prover/index.ts');
  // The help cites the package's sample file, so find that file from any directory.
  const isSample = leaves === 'examples/leaves.json' && !existsSync(leaves);
  return new LeafFile(resolve(isSample ? PACKAGE_ROOT : '.', leaves), {
    name: `--leaves ${leaves}`,
    format,
    column,
    onRead,
  });
}
