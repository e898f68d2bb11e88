/**
 * Configuration changes and their encoding as entry data (Raft thesis, sections 4.1 and 4.3).
 *
 * A change consists of steps, each an operation on one node. A version 1 change has a single step. A version 2 change
 * has any number of steps and uses joint consensus when necessary. A version 2 change without steps ends the joint
 * configuration.
 *
 * The encoding is protobuf, compatible with etcd's `ConfChange` and `ConfChangeV2`. The change that ends a joint
 * configuration has an empty encoding, so that the leader can append that change even when the `maxUncommittedBytes`
 * limit is reached.
 */
import type { EntryType, NodeId } from '../types.ts';
import { varintBytes } from './entry-size.ts';
import { RaftConfigError } from './errors.ts';

/**
 * Operation on one node. `update` changes no role; it only replicates the change's `context`, such as a new address.
 */
export type ConfChangeKind = 'add-voter' | 'remove' | 'update' | 'add-learner';

export interface ConfChangeStep {
  readonly kind: ConfChangeKind;
  readonly nodeId: NodeId;
}

/**
 * Determines when a configuration change uses joint consensus.
 *
 * - `auto`: uses joint consensus only if the change has several steps. The leader leaves the joint configuration
 *   automatically.
 * - `joint-implicit`: always uses joint consensus. The leader leaves the joint configuration automatically.
 * - `joint-explicit`: always uses joint consensus. The host must propose an empty change to leave the joint
 *   configuration.
 */
export type Transition = 'auto' | 'joint-implicit' | 'joint-explicit';

export interface ConfChangeV1 {
  readonly version: 1;
  readonly change: ConfChangeStep;
  readonly context: Uint8Array;
}

export interface ConfChangeV2 {
  readonly version: 2;
  readonly transition: Transition;
  readonly changes: readonly ConfChangeStep[];
  readonly context: Uint8Array;
}

export type ConfChange = ConfChangeV1 | ConfChangeV2;

const NO_BYTES = new Uint8Array(0);

export const LEAVE_JOINT: ConfChangeV2 = { version: 2, transition: 'auto', changes: [], context: NO_BYTES };

export const stepsOf = (change: ConfChange): readonly ConfChangeStep[] =>
  change.version === 1 ? [change.change] : change.changes;

/** The ways in which a committed change can be applied: directly, or by entering or leaving a joint configuration. */
export type ChangePath = 'simple' | 'leave-joint' | 'enter-joint' | 'enter-joint-auto-leave';

export function pathOf(change: ConfChange): ChangePath {
  if (change.version === 1) return 'simple';
  if (change.transition === 'joint-explicit') return 'enter-joint';
  if (change.transition === 'joint-implicit' || change.changes.length > 1) return 'enter-joint-auto-leave';
  return change.changes.length === 0 ? 'leave-joint' : 'simple';
}

// In both arrays, the position of each name is its protobuf enum value.
const KINDS: readonly ConfChangeKind[] = ['add-voter', 'remove', 'update', 'add-learner'];
const TRANSITIONS: readonly Transition[] = ['auto', 'joint-implicit', 'joint-explicit'];

const VARINT = 0;
const BYTES = 2;

class Writer {
  readonly #bytes: number[] = [];

  varint(field: number, value: number): this {
    this.#bytes.push(field * 8 + VARINT);
    this.#push(value);
    return this;
  }

  bytes(field: number, bytes: Uint8Array): this {
    this.#bytes.push(field * 8 + BYTES);
    this.#push(bytes.length);
    for (const byte of bytes) this.#bytes.push(byte);
    return this;
  }

  done(): Uint8Array {
    return Uint8Array.from(this.#bytes);
  }

  /**
   * Appends a varint. Uses division because node IDs have up to 53 bits and JavaScript's bitwise operators handle only
   * 32 bits.
   */
  #push(value: number): void {
    let rest = value;
    for (let left = varintBytes(value); left > 1; left--) {
      this.#bytes.push((rest % 128) + 128);
      rest = Math.floor(rest / 128);
    }
    this.#bytes.push(rest);
  }
}

/** Encodes a configuration change as the type and data of a log entry. */
export function encodeConfChange(change: ConfChange): { readonly type: EntryType; readonly data: Uint8Array } {
  if (change.version === 1) {
    const { kind, nodeId } = change.change;
    const writer = new Writer().varint(1, 0).varint(2, KINDS.indexOf(kind)).varint(3, nodeId);
    if (change.context.length > 0) writer.bytes(4, change.context);
    return { type: 'conf-change', data: writer.done() };
  }
  if (pathOf(change) === 'leave-joint' && change.context.length === 0)
    return { type: 'conf-change-v2', data: NO_BYTES };
  const writer = new Writer().varint(1, TRANSITIONS.indexOf(change.transition));
  for (const { kind, nodeId } of change.changes)
    writer.bytes(2, new Writer().varint(1, KINDS.indexOf(kind)).varint(2, nodeId).done());
  if (change.context.length > 0) writer.bytes(3, change.context);
  return { type: 'conf-change-v2', data: writer.done() };
}

/** Iterates over the fields of a protobuf message. Throws `RaftConfigError` if the data is malformed. */
function* fieldsOf(data: Uint8Array): Generator<{ readonly field: number; readonly value: number | Uint8Array }> {
  let at = 0;
  const varint = (): number => {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = data[at];
      at += 1;
      if (byte === undefined || scale > 2 ** 49)
        throw new RaftConfigError('configuration change: truncated or overlong varint');
      value += (byte % 128) * scale;
      if (byte < 128) break;
    }
    if (!Number.isSafeInteger(value)) throw new RaftConfigError('configuration change: varint exceeds 2^53 - 1');
    return value;
  };
  while (at < data.length) {
    const tag = varint();
    const field = Math.floor(tag / 8);
    if (tag % 8 === VARINT) {
      yield { field, value: varint() };
      continue;
    }
    if (tag % 8 !== BYTES)
      throw new RaftConfigError(`configuration change: field ${field} has an unsupported wire type`);
    const length = varint();
    if (at + length > data.length) throw new RaftConfigError(`configuration change: field ${field} is truncated`);
    yield { field, value: data.subarray(at, at + length) };
    at += length;
  }
}

function decodeEnum<Name>(names: readonly Name[], value: number | Uint8Array, label: string): Name {
  const name = typeof value === 'number' ? names[value] : undefined;
  if (name === undefined) throw new RaftConfigError(`configuration change: unknown ${label} ${value}`);
  return name;
}

const numeric = (value: number | Uint8Array): number => (typeof value === 'number' ? value : 0);
const binary = (value: number | Uint8Array): Uint8Array => (typeof value === 'number' ? NO_BYTES : value);

function decodeStep(data: Uint8Array, kindField: number, idField: number): ConfChangeStep {
  let kind: ConfChangeKind = 'add-voter';
  let nodeId = 0;
  for (const { field, value } of fieldsOf(data)) {
    if (field === kindField) kind = decodeEnum(KINDS, value, 'kind');
    if (field === idField) nodeId = numeric(value);
  }
  return { kind, nodeId };
}

/**
 * Decodes the configuration change in an entry, ignoring unknown fields. Returns `undefined` for a normal entry. Throws
 * `RaftConfigError` if the data is malformed.
 */
export function decodeConfChange(entry: {
  readonly type: EntryType;
  readonly data: Uint8Array;
}): ConfChange | undefined {
  if (entry.type === 'normal') return undefined;
  let context: Uint8Array = NO_BYTES;
  if (entry.type === 'conf-change') {
    for (const { field, value } of fieldsOf(entry.data)) if (field === 4) context = binary(value);
    return { version: 1, change: decodeStep(entry.data, 2, 3), context };
  }
  let transition: Transition = 'auto';
  const changes: ConfChangeStep[] = [];
  for (const { field, value } of fieldsOf(entry.data)) {
    if (field === 1) transition = decodeEnum(TRANSITIONS, value, 'transition');
    if (field === 2) changes.push(decodeStep(binary(value), 1, 2));
    if (field === 3) context = binary(value);
  }
  return { version: 2, transition, changes, context };
}
