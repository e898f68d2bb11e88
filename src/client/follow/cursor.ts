/** The cursor that a follower stores with each version of its tree. It is the follower's only durable state. */
import { sha256Hex } from '../../common/node/index.ts';
import type { TreeVersion } from '../api-types.ts';
import type { BlockId, Log, LogPosition } from './evm-node.ts';

/** The place of the last change that a tree has. */
export interface Position extends LogPosition {
  /** The number of the event's changes that come after this one. */
  readonly changesLeft: number;
  /** A hash of the log's contents. */
  readonly digest: string;
}

export interface Cursor extends Position {
  /** The chain ID and a hash of `treeIdentity`. */
  readonly source: string;
  /** A hash of `eventsIdentity`. */
  readonly events: string;
  /** The version with which the cursor was written. A change by another client keeps the cursor, and so differs. */
  readonly version: number;
  /** The newest version up to this one whose root was the contract's, or else the version before the first event. */
  readonly verified: number;
  /** A later block up to which the logs had no further event. */
  readonly scanned?: BlockId | undefined;
}

const CURSOR = /^follow:(\d+:\w+):(\w+):(\w+):((?:\d+:){6})(0x\w+)(?::(\d+):(0x\w+))?$/;

export function formatCursor(cursor: Cursor): string {
  const { source, events, digest, version, verified, transactionIndex, logIndex, changesLeft, block, scanned } = cursor;
  const blocks = [block, scanned].flatMap((id) => (id === undefined ? [] : [id.number, id.hash]));
  const numbers = [version, verified, transactionIndex, logIndex, changesLeft];
  return ['follow', source, events, digest, ...numbers, ...blocks].join(':');
}

export function parseCursor(text: string | null): Cursor | undefined {
  const [, source, events = '', digest = '', numbers = '', hash = '', scannedNumber, scannedHash] =
    CURSOR.exec(text ?? '') ?? [];
  if (source === undefined) return undefined;
  const [version = 0, verified = 0, transactionIndex = 0, logIndex = 0, changesLeft = 0, number = 0] = numbers
    .split(':')
    .map(Number);
  const scanned = scannedHash === undefined ? undefined : { number: Number(scannedNumber), hash: scannedHash };
  const position = { block: { number, hash }, transactionIndex, logIndex, changesLeft, digest };
  return { source, events, version, verified, ...position, scanned };
}

export const shortHash = (text: string): string => sha256Hex(text).slice(0, 12);
export const digestOf = ({ topics, data }: Log): string => shortHash(`${topics}${data}`);

/** Returns whether a follower wrote `version`, or another client only rolled back to a version that a follower wrote. */
export const isIntact = ({ version, change }: TreeVersion, cursor: Cursor): boolean =>
  cursor.version === version || (change.type === 'rollback' && cursor.version === change.to_version);
