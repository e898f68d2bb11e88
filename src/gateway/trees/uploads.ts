/** Reads the leaves of an append, and limits the memory that tree changes hold while they are received and queued. */
import type { IncomingMessage } from 'node:http';
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import { ELEMENT_BYTES, packElements, parseElement, ZkraftError } from '../../common/index.ts';
import { APPEND_LEAVES_MAX } from '../../store/index.ts';

const APPEND_BYTES_MAX = APPEND_LEAVES_MAX * ELEMENT_BYTES;
const TOTAL_BYTES_MAX = 12 * APPEND_BYTES_MAX;
const OWNER_BYTES_MAX = 4 * APPEND_BYTES_MAX;
/** Minimum memory reserved for one change. This minimum limits an owner to 256 concurrent changes. */
const CHANGE_BYTES_MIN = OWNER_BYTES_MAX / 256;
/** Maximum length of a line: up to 78 characters for the leaf, plus an allowance for white space. */
const LINE_LENGTH_MAX = 128;
/** Number of leaves that are parsed before yielding to the event loop. */
const SLICE_LEAVES = 2_048;

/**
 * Returns an upper bound on the packed size of a request's leaves. The bound assumes the shortest possible lines, which
 * have two bytes: a digit and a line feed.
 */
function packedBytesMax({ headers }: IncomingMessage): number {
  const length = headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : Infinity;
  return Math.min(APPEND_BYTES_MAX, Math.ceil(length / 2) * ELEMENT_BYTES);
}

export class ChangeLimiter {
  readonly #ownerBytes = new Map<string, number>();
  #totalBytes = 0;

  /**
   * Runs `change` with memory reserved for the request's leaves. Rejects with `rate_limited` if the reservation would
   * exceed the owner's limit, or with `overloaded` if the reservation would exceed the gateway's limit.
   */
  run<T>({ owner, raw }: { owner: string; raw: IncomingMessage }, change: () => Promise<T>): Promise<T> {
    return this.runWithBytes(owner, packedBytesMax(raw), change);
  }

  /**
   * Works like `run`, for a request whose body does not indicate how much memory it needs. A request that needs more
   * than the owner's limit reserves that whole limit, and so runs alone.
   */
  async runWithBytes<T>(owner: string, neededBytes: number, change: () => Promise<T>): Promise<T> {
    const bytes = Math.min(OWNER_BYTES_MAX, Math.max(CHANGE_BYTES_MIN, neededBytes));
    if ((this.#ownerBytes.get(owner) ?? 0) + bytes > OWNER_BYTES_MAX) {
      throw new ZkraftError(
        'rate_limited',
        'too many of your tree changes are in progress; retry after one of them finishes',
      );
    }
    if (this.#totalBytes + bytes > TOTAL_BYTES_MAX) {
      throw new ZkraftError('overloaded', 'too many tree changes are in progress on this gateway; retry later');
    }
    this.#reserve(owner, bytes);
    try {
      return await change();
    } finally {
      this.#reserve(owner, -bytes);
    }
  }

  #reserve(owner: string, bytes: number): void {
    this.#totalBytes += bytes;
    const reserved = (this.#ownerBytes.get(owner) ?? 0) + bytes;
    if (reserved === 0) this.#ownerBytes.delete(owner);
    else this.#ownerBytes.set(owner, reserved);
  }
}

/** Validates and packs the `leaves` array of a JSON body. */
export async function readLeafArray(leaves: readonly string[]): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for (let at = 0; at < leaves.length; at += SLICE_LEAVES) {
    const slice = leaves.slice(at, at + SLICE_LEAVES);
    parts.push(packElements(slice.map((leaf, i) => parseElement(leaf, `leaves[${at + i}]`, 'invalid_leaf'))));
    await yieldToEventLoop();
  }
  return Buffer.concat(parts);
}

/** Validates and packs a body with one leaf per line. Resolves only if the complete body was received. */
export async function readLeafLines(request: IncomingMessage): Promise<Uint8Array> {
  if ((request.headers['content-encoding'] ?? 'identity') !== 'identity') {
    throw new ZkraftError('unsupported_media_type', 'Content-Encoding is not supported; send the leaves uncompressed');
  }
  const packed = Buffer.alloc(packedBytesMax(request));
  let count = 0;
  const add = (line: string): void => {
    if (count === APPEND_LEAVES_MAX) {
      throw new ZkraftError(
        'body_too_large',
        `an append may have at most ${APPEND_LEAVES_MAX} lines; split the leaves into several requests, as zkraft trees import does`,
      );
    }
    const leaf = parseElement(line.length > LINE_LENGTH_MAX ? line : line.trim(), `line ${count + 1}`, 'invalid_leaf');
    packed.write(leaf.toString(16).padStart(2 * ELEMENT_BYTES, '0'), count * ELEMENT_BYTES, 'hex');
    count += 1;
  };
  let partial = '';
  try {
    // Keep the connection open after an invalid line, so that the client receives the error response.
    for await (const chunk of request.iterator({ destroyOnReturn: false })) {
      const lines = `${partial}${chunk}`.split('\n');
      partial = lines.pop() as string;
      // Reject an overlong line without waiting for its end.
      if (partial.length > LINE_LENGTH_MAX) lines.push(partial);
      for (const line of lines) {
        add(line);
        if (count % SLICE_LEAVES === 0) await yieldToEventLoop();
      }
    }
  } catch (thrown) {
    if (thrown instanceof ZkraftError) throw thrown;
    throw new ZkraftError(
      'invalid_request',
      'the connection closed before the request was complete; no leaves were appended',
    );
  }
  if (partial !== '') add(partial);
  if (count === 0) throw new ZkraftError('invalid_leaves', 'the request body is empty; send one leaf per line');
  return packed.subarray(0, count * ELEMENT_BYTES);
}
