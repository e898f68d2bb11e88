/** Matches IP addresses against lists of addresses and CIDR ranges. */
import { BlockList, isIP } from 'node:net';
import { ZkraftError } from './core/errors.ts';
import { unmapAddress } from './network.ts';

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
