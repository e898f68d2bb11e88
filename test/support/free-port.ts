/** Free loopback ports for tests. */
import { isPortFree } from '../../src/common/index.ts';

const FREE_PORTS = { first: 10_100, count: 9_900 } as const;
let nextPortOffset = Math.floor(Math.random() * FREE_PORTS.count);

/**
 * Returns a free loopback port. Consecutive calls return different ports. The port is below the ephemeral range, so the
 * operating system does not assign the port to another socket in the meantime.
 */
export async function freePort(): Promise<number> {
  const { first, count } = FREE_PORTS;
  for (let attempt = 0; attempt < count; attempt++) {
    const port = first + (nextPortOffset++ % count);
    if (await isPortFree(port)) return port;
  }
  throw new Error(`no loopback port from ${first} to ${first + count - 1} is free`);
}
