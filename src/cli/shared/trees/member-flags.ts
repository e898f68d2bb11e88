/** Reads the flags that name a member of a tree: `--leaf`, `--row` and `--key`. */
import { checkRowLength, hashLeaf, parseTreeValue, ZkraftError } from '../../../common/index.ts';
import { parsePastedRow } from '../../../common/inputs/pasted-rows.ts';
import { type InputContext, readStdin } from '../../framework/stdin.ts';

/** A leaf, and the number of values in its row if `--row` gave it. */
export interface Member {
  readonly leaf: bigint;
  readonly rowLength?: number;
}

type MemberArgs = { readonly [Flag in 'leaf' | 'row' | 'hash-columns']?: string | undefined };

/**
 * Returns the hash of `--row`, or else the leaf of `--leaf`. Reads standard input if the flag is `-`, or if both are absent.
 * Errors quote no value.
 */
export async function readMember(argv: MemberArgs, context: InputContext): Promise<Member> {
  const { leaf = '-', row } = argv;
  if (row === undefined) {
    const text = leaf === '-' ? await readStdin('leaf', context) : leaf;
    const field = leaf === '-' ? 'the leaf on standard input' : '--leaf';
    if (!/[,;\t]/.test(text)) return { leaf: parseTreeValue(text, field, 'invalid_leaf') };
    const remedy = `to name a member by the values of its row, use --row${leaf === '-' ? ' -' : ' in place of --leaf'}`;
    throw new ZkraftError('invalid_leaf', `${field} has a separator, but a leaf is one number`, { field, remedy });
  }
  const text = row === '-' ? await readStdin('row', context) : row;
  const values = await parsePastedRow(text, '--row');
  checkRowLength(argv['hash-columns']?.split(',').length ?? null, values.length, '--row');
  return { leaf: hashLeaf(values), rowLength: values.length };
}

export const readKey = async (flag: string, context: InputContext): Promise<bigint> =>
  parseTreeValue(flag === '-' ? await readStdin('key', context) : flag, '--key', 'invalid_entry');
