/**
 * The join token, which holds everything that a new worker needs to find and authenticate a cluster. As in kubeadm's
 * token discovery, a fingerprint pins the public key of the CA.
 *
 * The text form is `zkj1.SECRET.FINGERPRINT.ENDPOINTS`, where ENDPOINTS is the base64url encoding of the JSON array
 * `[addresses, serverNames]`. It needs no quoting in a shell.
 */
import { randomBytes } from 'node:crypto';
import { ZkraftError } from './core/errors.ts';
import { sha256Hex } from './node/digest.ts';

export interface JoinToken {
  /** 32 random bytes in base64url. Coordinators store only the SHA-256 of this text. */
  readonly secret: string;
  /** Hex SHA-256 of the public key (SubjectPublicKeyInfo) of the root CA of the coordinators' gRPC certificates. */
  readonly caFingerprint: string;
  /** gRPC addresses of the coordinators, as host:port. */
  readonly addresses: readonly string[];
  /**
   * Further host names that identify a coordinator. A worker that connects through a published port or a load balancer
   * accepts a certificate for one of these names.
   */
  readonly serverNames: readonly string[];
}

/** The limits of an invitation. A worker keeps them for as long as it is joined. */
export interface WorkerLimits {
  /** The only owners whose tasks the worker receives. */
  readonly owners?: readonly string[] | undefined;
  /** Maximum number of tasks that the worker holds at once. */
  readonly slots?: number | undefined;
  /** The pool whose tasks the worker may receive. */
  readonly pool?: string | undefined;
  /** Whether it receives no other tasks. */
  readonly isPoolOnly?: boolean | undefined;
}

/** The Helm chart's description of one of its pools, so that the leader knows the pool's size while it is empty. */
export interface WorkerPool {
  readonly name: string;
  /** The slots and the memory that each worker offers. */
  readonly slots: number;
  readonly memoryBytes: number;
  /** The number of workers to which the group can grow. */
  readonly workersMax: number;
}

export const JOIN_ADDRESSES_MAX = 16;
/** Format of a coordinator address: host:port, with an IPv6 host in brackets. */
export const COORDINATOR_ADDRESS = /^(?:\[[0-9a-fA-F:]+\]|[^\s:/[\]]+):\d{1,5}$/;

const TOKEN = /^zkj1\.([\w-]{43})\.([0-9a-f]{64})\.([\w-]+)$/;

/** Generates the secret of a token. Only its hash may reach the database and the Raft log. */
export function newJoinSecret(): { secret: string; secretHash: string } {
  const secret = randomBytes(32).toString('base64url');
  return { secret, secretHash: sha256Hex(secret) };
}

/** Returns the public ID of an invitation, given the hex SHA-256 of its secret. */
export const invitationId = (secretHash: string): string => secretHash.slice(0, 12);

/** Returns the name under which an invitation is quarantined and released. No joined worker has such an ID. */
export const invitationName = (secretHash: string): string => `invitation.${invitationId(secretHash)}`;

export const isInvitationName = (name: string): boolean => /^invitation\.[0-9a-f]{12}$/.test(name);

/** Returns the host of a host:port address, without brackets. */
export const hostOf = (address: string): string => address.replace(/:\d+$/, '').replace(/^\[|\]$/g, '');

export function encodeJoinToken({ secret, caFingerprint, addresses, serverNames }: JoinToken): string {
  const endpoints = Buffer.from(JSON.stringify([addresses, serverNames])).toString('base64url');
  return `zkj1.${secret}.${caFingerprint}.${endpoints}`;
}

/** Returns whether a secret is meant as a join token. The token may still be malformed. */
export const isJoinToken = (text: string): boolean => text.trim().startsWith('zkj1.');

/** Parses a token, ignoring surrounding white space. Throws `config_invalid` without quoting the token. */
export function parseJoinToken(text: string): JoinToken {
  const [, secret = '', caFingerprint = '', endpoints = ''] = TOKEN.exec(text.trim()) ?? [];
  try {
    const [addresses, serverNames] = JSON.parse(Buffer.from(endpoints, 'base64url').toString()) as string[][];
    if (
      addresses?.[0] !== undefined &&
      addresses.length <= JOIN_ADDRESSES_MAX &&
      addresses.every((address) => typeof address === 'string' && COORDINATOR_ADDRESS.test(address)) &&
      serverNames?.every((name) => typeof name === 'string')
    ) {
      return { secret, caFingerprint, addresses, serverNames };
    }
  } catch {
    // The error below covers every malformed token.
  }
  throw new ZkraftError('config_invalid', 'the join token is malformed or incomplete', {
    field: 'worker.token',
    remedy: 'copy the whole token, starting with zkj1, from the output of zkraft admin workers invite',
  });
}
