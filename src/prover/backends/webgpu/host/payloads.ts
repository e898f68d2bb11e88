/**
 * Moves payloads from the parent's memory into staging buffers of the GPU process. libuv's thread pool does all copying
 * and wiping. See docs/design/prover.md#the-gpu-driver-runs-in-a-child-process.
 *
 * A lane is an inherited socket pair that carries one stripe of each payload, and then one byte. That byte is 0 if the
 * call ended in the parent during the write, because the stripe can then hold whatever its memory was reused for.
 */
import { openSync, read, write } from 'node:fs';
import type { Socket } from 'node:net';
import { promisify } from 'node:util';
import { ZkraftError } from '../../../../common/core/index.ts';
import type { StagingPool } from '../device/staging.ts';
import type { Payload } from './protocol.ts';

/** The lanes' descriptors in the GPU process. Each can block one of the four threads of libuv's pool. */
export const LANE_FDS = [4, 5];
/** Node limits one read or write to less than 2 GiB. */
const IO_BYTES_MAX = 2 ** 30;
const DISCARD_BYTES = 2 ** 16;

const readSome = promisify(read);
const writeSome = promisify(write);

function stripeOf(bytes: number, lane: number): [start: number, end: number] {
  return [Math.floor((bytes * lane) / LANE_FDS.length), Math.floor((bytes * (lane + 1)) / LANE_FDS.length)];
}

/** The parent's end of a lane. */
export class LaneWriter {
  readonly #socket: Socket;
  readonly #lane: number;
  #last: Promise<unknown> = Promise.resolve();

  constructor(socket: Socket, lane: number) {
    // The child's 'close' event reports why the socket broke.
    this.#socket = socket.on('error', () => undefined);
    this.#lane = lane;
    // Node closes the socket when the child exits. A pending write would then go to whatever reuses the descriptor.
    const destroy = socket._destroy.bind(socket);
    socket._destroy = (error, done) => void this.#last.then(() => destroy(error, done));
  }

  /** Writes this lane's stripe after the earlier ones. A failure closes the lane, which ends the GPU process. */
  write(payload: Uint8Array, isIntact: () => boolean): Promise<unknown> {
    this.#last = this.#last
      .then(() => this.#writeAll(payload.subarray(...stripeOf(payload.length, this.#lane))))
      .then(() => this.#writeAll(Uint8Array.of(isIntact() ? 1 : 0)))
      .catch(() => this.#socket.destroy());
    return this.#last;
  }

  async #writeAll(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length && this.#socket.writable; ) {
      // Node has no public access to a socket's descriptor.
      const { _handle } = this.#socket as unknown as { _handle: { fd: number; setBlocking(on: boolean): void } };
      _handle.setBlocking(true);
      at += (await writeSome(_handle.fd, bytes, at, Math.min(IO_BYTES_MAX, bytes.length - at))).bytesWritten;
    }
  }
}

/**
 * Reads the next payload into a buffer of `pool`, to which the caller must release it. Calls must not overlap. The
 * payload is consumed even if this function rejects. `onBroken` must end the process.
 */
export async function receivePayload(pool: StagingPool, bytes: number, onBroken: () => void): Promise<Payload> {
  const { buffer, mapped } = pool.take(bytes);
  const memory = await mapped.catch(() => undefined);
  const readStripe = async (fd: number, lane: number): Promise<boolean> => {
    const [start, end] = stripeOf(bytes, lane);
    const target = memory?.subarray(start, end) ?? new Uint8Array(DISCARD_BYTES);
    for (let at = start; at < end; at += target.length) await readAll(fd, target.subarray(0, end - at));
    if (memory === undefined) target.fill(0);
    const isIntact = new Uint8Array(1);
    await readAll(fd, isIntact);
    return isIntact[0] === 1;
  };
  const intact = await Promise.all(LANE_FDS.map((fd, lane) => readStripe(fd, lane).catch(onBroken)));
  await mapped;
  buffer.unmap();
  if (intact.every(Boolean)) return { buffer, bytes };
  pool.release(buffer, bytes);
  throw new ZkraftError('prover_aborted', 'the GPU call was cancelled');
}

let zeroFd: number | undefined;

/** Overwrites memory with zeros, on another thread if possible. */
export async function wipeInBackground(memory: Uint8Array): Promise<void> {
  try {
    zeroFd ??= openSync('/dev/zero', 'r');
    await readAll(zeroFd, memory);
  } catch {
    memory.fill(0);
  }
}

async function readAll(fd: number, target: Uint8Array): Promise<void> {
  for (let at = 0; at < target.length; ) {
    const { bytesRead } = await readSome(fd, target, at, Math.min(IO_BYTES_MAX, target.length - at), null);
    if (bytesRead === 0) throw new Error('unexpected end of file');
    at += bytesRead;
  }
}
