/** The arguments and flags that several `zkraft trees` commands have. */
import type { Argv } from 'yargs';
import { POSEIDON_INPUTS_MAX } from '../../../common/index.ts';
import { argument, stringOption, usageError } from '../../framework/options.ts';
import { gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';

export const VERSION_OPTION = stringOption('A retained version of the tree [default: the current version]');
export const ROOT_OPTION = {
  ...stringOption('Use the newest retained version that has this root'),
  conflicts: 'tree-version',
};
/** Returns the option `--tag`, which conflicts with the other flags that select a version. */
export const tagOption = (...conflicts: string[]) => ({
  ...stringOption('Use the version that has this tag'),
  conflicts,
});
export const ROW_LENGTH_OPTION = stringOption('Declare that the leaves are hashes of rows of this many values');

export function rowLengthOf(argv: { readonly 'row-length'?: string | undefined }): number | undefined {
  const length = integerFlag(argv, 'row-length');
  if (length === undefined || (length >= 1 && length <= POSEIDON_INPUTS_MAX)) return length;
  throw usageError(`--row-length must be from 1 to ${POSEIDON_INPUTS_MAX}, got ${length}`, 'row-length');
}

export const LEAF_OPTION = stringOption('Leaf value. Omit it to read standard input, which other users cannot see');
export const DUPLICATES_OPTION = {
  type: 'boolean',
  describe: 'Store a leaf even if the tree would then have it twice',
} as const;
export const CIRCUITS_OPTION = stringOption(
  'Comma-separated digests of the circuit versions that transition proofs may use',
);

export const treeArgument = (yargs: Argv<object>) =>
  gatewayFlags(yargs).positional('tree', argument('Tree ID or name'));

/**
 * Adds the optional tree name of a command that also works locally. The `stored` flags apply only with the name, and the
 * `local` flags only without it.
 */
export const optionalTreeArgument = <T>(yargs: Argv<T>, stored: string[], local: string[]) =>
  gatewayFlags(yargs)
    .positional('tree', { type: 'string', describe: 'ID or name of a stored tree; omit it to work on local files' })
    .group(stored, 'With a tree name:')
    .group(local, 'Without a tree name:')
    .check((argv) => {
      const misplaced = (argv.tree === undefined ? stored : local).find((flag) => argv[flag] !== undefined);
      if (misplaced === undefined) return true;
      const rule = argv.tree === undefined ? 'requires the name of a stored tree' : 'cannot be used with a tree name';
      throw usageError(`--${misplaced} ${rule}`, misplaced);
    });
