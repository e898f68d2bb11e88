/** Network helpers: client address normalization, CIDR ranges, bind address checks and free port discovery. */
import { BlockList, createServer, isIP } from 'node:net';
import { ZkraftError } from './core/errors.ts';
import { isLoopback } from './core/plaintext.ts';

export { isLoopback };

/** Converts an IPv4-mapped IPv6 address to IPv4. Other addresses are returned unchanged. */
export const unmapAddress = (address: string): string => /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(address)?.[1] ?? address;

/**
 * Returns the key that identifies a client in per-client limits: the IPv4 address, or the /64 prefix of an IPv6
 * address.
 *
 * An address taken from X-Forwarded-For can be arbitrary text. All invalid addresses share the key `unknown`, so a
 * client cannot invent invalid addresses to fill the rate limiter's table or to evade a limit.
 */
export function addressKey(address: string): string {
  const plain = unmapAddress(address);
  if (isIP(plain) !== 6) return isIP(plain) === 4 ? plain : 'unknown';
  const [head = '', tail] = (plain.split('%', 1)[0] ?? '').split('::');
  const hextets = head === '' ? [] : head.split(':');
  if (tail !== undefined) {
    const tailHextets = tail === '' ? [] : tail.split(':');
    // A trailing IPv4 address takes the place of two of the eight hextets (16-bit fields) of an IPv6 address.
    const hextetCount = tail.includes('.') ? 7 : 8;
    while (hextets.length + tailHextets.length < hextetCount) hextets.push('0');
    hextets.push(...tailHextets);
  }
  const prefix = hextets.slice(0, 4).map((hextet) => Number.parseInt(hextet, 16).toString(16));
  return `${prefix.join(':')}::/64`;
}

/**
 * Throws `bind_unauthenticated` if an unauthenticated listener would bind to a non-loopback `host`. The message names
 * `setting` and suggests `remedy`.
 */
export function checkBindAddress(host: string, setting: string, isAuthenticated: boolean, remedy: string): void {
  if (isAuthenticated || isLoopback(host)) return;
  throw new ZkraftError(
    'bind_unauthenticated',
    `${setting} is an address that other machines can reach, but authentication is disabled`,
    { field: setting, remedy: `${remedy}, or use 127.0.0.1` },
  );
}

/**
 * Tests whether a loopback port can be bound. Another process can take the port afterwards, so callers must still
 * handle a bind failure.
 */
export function isPortFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });
}

/** Returns the first of the largest groups of connections. There must be at least one group. */
export const largestOf = <T extends { readonly size: number }>(groups: Iterable<T>): T =>
  [...groups].reduce((most, group) => (group.size > most.size ? group : most));

const familyOf = (address: string) => (isIP(address) === 6 ? 'ipv6' : 'ipv4');

/** Adds an IP address or a CIDR range to `list`. Returns false if `entry` is neither. */
function addRange(list: BlockList, entry: string): boolean {
  const [, network = entry, prefix] = /^(.*)\/(\d{1,3})$/.exec(entry) ?? [];
  const bitsMax = isIP(network) === 6 ? 128 : 32;
  const bits = Number(prefix ?? bitsMax);
  if (isIP(network) === 0 || bits > bitsMax) return false;
  list.addSubnet(network, bits, familyOf(network));
  return true;
}

/** Returns whether `entry` is an IP address or a CIDR range that contains `address` and has its IP version. */
export function isInRange(address: string, entry: string): boolean {
  const list = new BlockList();
  const isSameVersion = entry.includes(':') === address.includes(':');
  return isSameVersion && addRange(list, entry) && list.check(address, familyOf(address));
}

/**
 * Builds a predicate that matches the given IP addresses and CIDR ranges. Throws `config_invalid` for an invalid entry.
 */
export function addressMatcher(entries: readonly string[], setting: string): (address: string) => boolean {
  const list = new BlockList();
  for (const [i, entry] of entries.entries()) {
    if (addRange(list, entry)) continue;
    const message = `${setting}[${i}] must be an IP address or a CIDR range such as 10.0.0.0/8`;
    throw new ZkraftError('config_invalid', message, { field: setting });
  }
  return (address) => {
    const plain = unmapAddress(address);
    return isIP(plain) !== 0 && list.check(plain, familyOf(plain));
  };
}
