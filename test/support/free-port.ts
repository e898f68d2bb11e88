/**
 * Loopback ports for tests that cannot listen on port 0, because they need the port before the server starts or again
 * after a restart.
 *
 * A test process reserves a block of ports by listening on the block's first port until it exits. No other test process
 * uses the block meanwhile. The blocks are below the range of `zkraft bench`, and below the ephemeral range, from which
 * the operating system assigns ports to other sockets.
 */
import { createServer } from 'node:net';
import { isPortFree } from '../../src/common/index.ts';

const BLOCKS = { first: 10_100, size: 100, count: 109 } as const;

/** The ports of this process that have not been handed out. */
let unused = { next: 0, end: 0 };
let previous: Promise<unknown> = Promise.resolve();

/** Returns a port that no other call returns, in any running test process. */
export function freePort(): Promise<number> {
  return freePorts(1);
}

/** Like `freePort`, but returns the first of `count` consecutive ports. `count` is at most 99. */
export function freePorts(count: number): Promise<number> {
  const first = previous.then(async () => {
    for (;;) {
      if (unused.next + count > unused.end) unused = await reserveBlock();
      const ports = Array.from({ length: count }, () => unused.next++);
      // A program other than the tests may be listening.
      if ((await Promise.all(ports.map((port) => isPortFree(port)))).every(Boolean)) return ports[0] as number;
    }
  });
  previous = first;
  return first;
}

async function reserveBlock(): Promise<typeof unused> {
  // Start at random, so that a block is rarely reused while the children of a killed test are still exiting.
  const offset = Math.floor(Math.random() * BLOCKS.count);
  for (let i = 0; i < BLOCKS.count; i++) {
    const first = BLOCKS.first + ((offset + i) % BLOCKS.count) * BLOCKS.size;
    const isReserved = await new Promise((resolve) => {
      const lock = createServer((socket) => socket.destroy()).once('error', () => resolve(false));
      lock.listen(first, '127.0.0.1', () => resolve(lock.unref()));
    });
    if (isReserved) return { next: first + 1, end: first + BLOCKS.size };
  }
  throw new Error(`all ${BLOCKS.count} blocks of test ports from ${BLOCKS.first} are reserved by running tests`);
}
