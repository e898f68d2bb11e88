/**
 * Encoding of key-value commands. A command consists of:
 * - the kind (u8): 1 for put, 2 for append or 3 for delete;
 * - the length of the key in bytes (u32, big-endian);
 * - the key, in UTF-8;
 * - the value, in UTF-8, except in a delete command.
 *
 * A command that a client may retry has a prefix: the byte 4, and the client and sequence numbers (u32 each).
 *
 * Keys and values may be any well-formed Unicode string, including the empty string. The Raft node limits the size of a
 * command.
 */
import { ZkraftError } from '../../../src/common/index.ts';

export type KvCommand =
  | { readonly kind: 'put'; readonly key: string; readonly value: string }
  | { readonly kind: 'append'; readonly key: string; readonly value: string }
  | { readonly kind: 'delete'; readonly key: string };

/** Identifies a write, so that it is applied at most once. A client numbers its writes in ascending order. */
export interface WriteId {
  readonly client: number;
  readonly sequence: number;
}

const WRITE_ID_TAG = 4;
const WRITE_ID_BYTES = 9;
const KINDS = ['put', 'append', 'delete'] as const;
const PREFIX_BYTES = 5;
const LONE_SURROGATE = /\p{Surrogate}/u;

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Encodes a command. Throws `invalid_request` for a lone surrogate, which has no UTF-8 encoding. */
export function encodeKvCommand(command: KvCommand): Uint8Array {
  const value = command.kind === 'delete' ? '' : command.value;
  if (LONE_SURROGATE.test(command.key) || LONE_SURROGATE.test(value)) {
    throw new ZkraftError('invalid_request', 'the key or value contains a lone surrogate; send well-formed Unicode');
  }
  const keyBytes = encoder.encode(command.key);
  const valueBytes = encoder.encode(value);
  const bytes = new Uint8Array(PREFIX_BYTES + keyBytes.length + valueBytes.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, KINDS.indexOf(command.kind) + 1);
  view.setUint32(1, keyBytes.length);
  bytes.set(keyBytes, PREFIX_BYTES);
  bytes.set(valueBytes, PREFIX_BYTES + keyBytes.length);
  return bytes;
}

/** Prefixes an encoded command with the ID of its write. */
export function withWriteId({ client, sequence }: WriteId, command: Uint8Array): Uint8Array {
  const prefix = Buffer.alloc(WRITE_ID_BYTES, WRITE_ID_TAG);
  prefix.writeUInt32BE(client, 1);
  prefix.writeUInt32BE(sequence, 5);
  return Buffer.concat([prefix, command]);
}

/** Splits an entry into the ID of its write, if it has one, and the encoded command. */
export function splitWriteId(bytes: Uint8Array): { readonly id?: WriteId; readonly command: Uint8Array } {
  if (bytes[0] !== WRITE_ID_TAG || bytes.length < WRITE_ID_BYTES) return { command: bytes };
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return { id: { client: view.getUint32(1), sequence: view.getUint32(5) }, command: bytes.subarray(WRITE_ID_BYTES) };
}

/** Decodes a command. Returns `undefined` for malformed input and never throws. */
export function decodeKvCommand(bytes: Uint8Array): KvCommand | undefined {
  if (bytes.length < PREFIX_BYTES) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const kind = KINDS[view.getUint8(0) - 1];
  const valueFrom = PREFIX_BYTES + view.getUint32(1);
  if (kind === undefined || valueFrom > bytes.length) return undefined;
  const key = decodeText(bytes.subarray(PREFIX_BYTES, valueFrom));
  if (key === undefined) return undefined;
  if (kind === 'delete') return valueFrom === bytes.length ? { kind, key } : undefined;
  const value = decodeText(bytes.subarray(valueFrom));
  return value === undefined ? undefined : { kind, key, value };
}

function decodeText(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}
