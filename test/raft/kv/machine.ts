/**
 * A string-to-string map as a replicated state machine. Each command returns the key's previous value, or '' if the key
 * was missing.
 *
 * A write with an ID is applied at most once (Ongaro's thesis, section 6.3). The map keeps the sequence number and the
 * result of each client's last write under a reserved key, so snapshots include them.
 *
 * A snapshot consists of these fields, with big-endian integers:
 * - the format version (u8);
 * - the number of key-value pairs (u32);
 * - for each pair, the byte lengths of the key and the value (u32 each), then the key and the value in UTF-8.
 *
 * Keys are sorted by UTF-16 code units, so equal states have identical snapshots.
 */
import { sha256Hex, ZkraftError } from '../../../src/common/index.ts';
import type { LogEntry, StateMachine } from '../../../src/raft/index.ts';
import { decodeKvCommand, type KvCommand, splitWriteId } from './command.ts';

const FORMAT = 1;
const HEADER_BYTES = 5;
const LENGTHS_BYTES = 8;

export class KvMachine implements StateMachine<string> {
  #values = new Map<string, string>();
  /** Cached result of `hash()`, cleared whenever a command is applied or a snapshot is restored. */
  #hash: string | undefined;

  get size(): number {
    return this.#values.size;
  }

  /** Returns the local value of a key, or '' if it is missing. */
  get(key: string): string {
    return this.#values.get(key) ?? '';
  }

  /**
   * Applies a command. A repeated write returns its first result. An empty or malformed entry, or a write that a later
   * one of the same client has overtaken, changes nothing and returns ''.
   */
  apply(entry: LogEntry): string {
    const { id, command } = splitWriteId(entry.data);
    if (id === undefined) return this.#execute(command);
    const key = `\0client ${id.client}`;
    const [sequence, result]: [number, string] = JSON.parse(this.get(key) || '[0, ""]');
    if (id.sequence <= sequence) return id.sequence === sequence ? result : '';
    const before = this.#execute(command);
    this.#values.set(key, JSON.stringify([id.sequence, before]));
    this.#hash = undefined;
    return before;
  }

  #execute(bytes: Uint8Array): string {
    const command = decodeKvCommand(bytes);
    if (command === undefined) return '';
    const before = this.get(command.key);
    this.#hash = undefined;
    if (command.kind === 'delete') this.#values.delete(command.key);
    else this.#values.set(command.key, valueAfter(before, command));
    return before;
  }

  snapshot(): Uint8Array {
    const header = Buffer.alloc(HEADER_BYTES);
    header.writeUInt8(FORMAT);
    header.writeUInt32BE(this.#values.size, 1);
    const pieces = [header];
    for (const key of [...this.#values.keys()].sort()) {
      const lengths = Buffer.alloc(LENGTHS_BYTES);
      const keyBytes = Buffer.from(key);
      const valueBytes = Buffer.from(this.get(key));
      lengths.writeUInt32BE(keyBytes.length);
      lengths.writeUInt32BE(valueBytes.length, 4);
      pieces.push(lengths, keyBytes, valueBytes);
    }
    return Buffer.concat(pieces);
  }

  /** Replaces the state. For a malformed snapshot, throws `log_corrupt` and leaves the state unchanged. */
  restore(snapshot: Uint8Array): void {
    const bytes = Buffer.from(snapshot.buffer, snapshot.byteOffset, snapshot.byteLength);
    if (bytes.length < HEADER_BYTES || bytes.readUInt8() !== FORMAT) throw corrupt('has an unknown format');
    const values = new Map<string, string>();
    let at = HEADER_BYTES;
    for (let left = bytes.readUInt32BE(1); left > 0; left -= 1) {
      if (at + LENGTHS_BYTES > bytes.length) throw corrupt('is truncated before its last key-value pair');
      const keyFrom = at + LENGTHS_BYTES;
      const valueFrom = keyFrom + bytes.readUInt32BE(at);
      const end = valueFrom + bytes.readUInt32BE(at + 4);
      if (end > bytes.length) throw corrupt('is truncated within a key-value pair');
      values.set(bytes.toString('utf8', keyFrom, valueFrom), bytes.toString('utf8', valueFrom, end));
      at = end;
    }
    if (at !== bytes.length) throw corrupt('has trailing bytes');
    this.#values = values;
    this.#hash = undefined;
  }

  /** Returns the SHA-256 of the snapshot in hex, for comparing the states of nodes. */
  hash(): string {
    this.#hash ??= sha256Hex(this.snapshot());
    return this.#hash;
  }
}

/** Returns the value of the command's key after the command is applied. */
export function valueAfter(before: string, command: KvCommand): string {
  if (command.kind === 'delete') return '';
  return command.kind === 'put' ? command.value : before + command.value;
}

const corrupt = (problem: string): ZkraftError =>
  new ZkraftError('log_corrupt', `the key-value snapshot ${problem}; restore the node from its peers`);
