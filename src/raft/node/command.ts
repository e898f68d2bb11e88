/**
 * The envelope of a normal log entry: a one-byte tag followed by a payload.
 *
 * | Tag | Payload | Meaning |
 * |---|---|---|
 * | (no bytes) | | No-op, such as the first entry of a new leader |
 * | 0 | command | Command that is applied each time it is committed |
 * | 1 | session and sequence (varints), command | Session command, applied at most once |
 * | 2 | | Opens a session, whose ID is the entry's index |
 * | 3 | session (varint) | Closes a session |
 *
 * Decoding never throws. Input that matches no row of the table decodes as `unknown`, which every node treats as a
 * no-op.
 */
export type Command =
  | { readonly kind: 'empty' }
  | { readonly kind: 'plain'; readonly data: Uint8Array }
  | { readonly kind: 'session'; readonly session: number; readonly sequence: number; readonly data: Uint8Array }
  | { readonly kind: 'open-session' }
  | { readonly kind: 'close-session'; readonly session: number }
  | { readonly kind: 'unknown' };

const PLAIN = 0;
const IN_SESSION = 1;
const OPEN_SESSION = 2;
const CLOSE_SESSION = 3;
const UNKNOWN: Command = { kind: 'unknown' };

export function encodeCommand(command: Exclude<Command, { kind: 'empty' | 'unknown' }>): Uint8Array {
  switch (command.kind) {
    case 'plain':
      return concat([PLAIN], command.data);
    case 'session':
      return concat([IN_SESSION, ...varint(command.session), ...varint(command.sequence)], command.data);
    case 'open-session':
      return Uint8Array.of(OPEN_SESSION);
    case 'close-session':
      return Uint8Array.from([CLOSE_SESSION, ...varint(command.session)]);
  }
}

export function decodeCommand(bytes: Uint8Array): Command {
  if (bytes.length === 0) return { kind: 'empty' };
  if (bytes[0] === PLAIN) return { kind: 'plain', data: bytes.subarray(1) };
  if (bytes[0] === OPEN_SESSION) return bytes.length === 1 ? { kind: 'open-session' } : UNKNOWN;
  const session = readVarint(bytes, 1);
  if (session === undefined) return UNKNOWN;
  if (bytes[0] === CLOSE_SESSION) {
    return session.end === bytes.length ? { kind: 'close-session', session: session.value } : UNKNOWN;
  }
  if (bytes[0] !== IN_SESSION) return UNKNOWN;
  const sequence = readVarint(bytes, session.end);
  if (sequence === undefined) return UNKNOWN;
  return { kind: 'session', session: session.value, sequence: sequence.value, data: bytes.subarray(sequence.end) };
}

function concat(head: readonly number[], tail: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(head.length + tail.length);
  bytes.set(head);
  bytes.set(tail, head.length);
  return bytes;
}

function varint(value: number): number[] {
  const bytes: number[] = [];
  let rest = value;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push((rest % 128) + 128);
  bytes.push(rest);
  return bytes;
}

/** Reads a base-128 varint. Returns `undefined` if it is truncated or not a safe integer. */
function readVarint(bytes: Uint8Array, from: number): { readonly value: number; readonly end: number } | undefined {
  let value = 0;
  for (let at = from, scale = 1; at < bytes.length && scale <= 2 ** 49; at += 1, scale *= 128) {
    const byte = bytes[at] ?? 0;
    value += (byte % 128) * scale;
    if (byte < 128) return Number.isSafeInteger(value) ? { value, end: at + 1 } : undefined;
  }
  return undefined;
}
