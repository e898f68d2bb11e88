/**
 * The rule for connections without TLS: they carry secrets only within this machine, unless the user allows more. The rule
 * reads the host as it is written and resolves no name, so it applies before anything is sent, also in a browser.
 */
import { ZkraftError } from './errors.ts';

/** Also matches 127.0.0.0/8 mapped to IPv6, which a URL writes in hexadecimal. */
const LOOPBACK =
  /^(localhost|::1|(::ffff:)?127(\.(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)){3}|::ffff:7f[\da-f]{2}:[\da-f]{1,4})$/i;

/** Returns true if a listener on `host` is reachable only from this machine. */
export const isLoopback = (host: string): boolean => LOOPBACK.test(host.replace(/^\[|\]$/g, ''));

/** Returns true if a listener on `host` accepts connections on every interface. */
export const isWildcard = (host: string): boolean => ['0.0.0.0', '::', '[::]', ''].includes(host);

/** Returns true if a connection to `host` may leave this machine. One to a wildcard address goes to loopback. */
export const isRemote = (host: string): boolean => !isLoopback(host) && !isWildcard(host);

/** Returns true if others on the network can read a request to `url`. */
export const isPlaintextUrl = ({ protocol, hostname }: URL): boolean => protocol === 'http:' && isRemote(hostname);

/** Describes a refused connection. Each text is a clause of the error's message. */
export interface PlaintextRefusal {
  /** The setting or option that names the address. */
  readonly field: string;
  /** What would be exposed, and to which connection, as in "the headers would reach the endpoint". */
  readonly exposure: string;
  /** How to use TLS. */
  readonly secure: string;
  /** How to allow plaintext. */
  readonly allow: string;
}

export const plaintextRefused = ({ field, exposure, secure, allow }: PlaintextRefusal): ZkraftError =>
  new ZkraftError('plaintext_refused', `${exposure} without TLS, beyond loopback`, {
    field,
    remedy: `${secure} or, on a network that you trust, ${allow}`,
  });
