/** The errors that say that a tree differs from its contract. */
import { type ErrorCode, ZkraftError } from '../../common/core/index.ts';
import { rollbackCommand, shapeFlags } from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import type { Log } from './evm-node.ts';

/** An error that is final only if it recurs, because one wrong response of a node could explain it. */
export class Mismatch extends ZkraftError {
  /** A change from a later block shows that the mismatch is gone. */
  block = Number.POSITIVE_INFINITY;
  /**
   * What is wrong. Any change since the last verified version can be to blame for a `root`, and for a `misfit`, which is a
   * change that does not fit the tree. The usual cause of a misfit, however, is an omission just before it.
   */
  kind: 'root' | 'misfit' | 'other' = 'other';
}

export function rootCauses({ kind, depth, zero_value: zeroValue }: Tree): string {
  const shape = shapeFlags({ kind, depth, zeroValue: BigInt(zeroValue) });
  return `The contract may use a hash other than Poseidon, or need a new tree with another kind, depth or zero value than ${shape}. Otherwise, check the events' declarations and leaves, fromBlock (--from-block), and that the node has all logs`;
}

export const placeOf = ({ block, transactionHash, logIndex }: Log): string =>
  `block ${block.number}, transaction ${transactionHash}, log index ${logIndex}`;
/** Returns the command that undoes the changes after `version`, even if they removed members. */
export const undoCommand = (tree: Tree, version: number): string => `${rollbackCommand(tree, version)} --yes`;

export function mismatchAt(
  log: Log,
  problem: string,
  kind: Mismatch['kind'],
  code: ErrorCode = 'tree_diverged',
): Mismatch {
  const message = `the tree cannot follow the contract at ${placeOf(log)}: ${problem}`;
  return Object.assign(new Mismatch(code, message), { kind, block: log.block.number });
}

export function callMismatch(tree: Tree, block: number, root: bigint): Mismatch {
  const message = `the contract's root at block ${block} is ${root}, but its events lead to another root. ${rootCauses(tree)}`;
  return Object.assign(new Mismatch('tree_diverged', message), { kind: 'root' as const });
}
