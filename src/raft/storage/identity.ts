/** Encodes and decodes `identity.json`, which names the node and cluster that own a log. A checksum detects damage. */
import { join } from 'node:path';
import { sha256Hex, tryReadFile, ZkraftError } from '../../common/index.ts';
import type { LogIdentity } from './log-storage.ts';

export const IDENTITY_FILE = 'identity.json';
/**
 * Format of the whole Raft directory. This file is read first, so a directory of another format is never opened. A later
 * format must keep this file's fields and checksum, or this release will report the directory as damaged.
 */
const FORMAT_VERSION = 2;
const NAME_MAX = 128;

export function checkIdentity(identity: LogIdentity): void {
  const { clusterId, nodeName, nodeId, incarnationId } = identity;
  for (const [field, value] of Object.entries({ clusterId, nodeName, incarnationId })) {
    if (typeof value !== 'string' || value.length < 1 || value.length > NAME_MAX) {
      throw new ZkraftError('config_invalid', `${field} must be a string of 1 to ${NAME_MAX} characters`, { field });
    }
  }
  if (!Number.isSafeInteger(nodeId) || nodeId < 1) {
    throw new ZkraftError('config_invalid', `nodeId must be an integer from 1 to 2^53 - 1, not ${nodeId}`, {
      field: 'nodeId',
    });
  }
}

const canonical = ({ clusterId, nodeName, nodeId, incarnationId }: LogIdentity, version: number): string =>
  JSON.stringify([version, clusterId, nodeName, nodeId, incarnationId]);

export function encodeIdentity(identity: LogIdentity): Uint8Array {
  const { clusterId, nodeName, nodeId, incarnationId } = identity;
  const checksum = sha256Hex(canonical(identity, FORMAT_VERSION));
  const json = { version: FORMAT_VERSION, clusterId, nodeName, nodeId, incarnationId, sha256: checksum };
  return Buffer.from(`${JSON.stringify(json, null, 2)}\n`);
}

/** Decodes the file of the directory `dir`. Throws `config_invalid` for another format, and otherwise `log_corrupt`. */
export function decodeIdentity(bytes: Uint8Array, dir: string): LogIdentity {
  const damaged = (reason: string): ZkraftError => new ZkraftError('log_corrupt', `${IDENTITY_FILE} ${reason}`);
  let json: Partial<LogIdentity> & { readonly version?: unknown; readonly sha256?: unknown };
  try {
    json = JSON.parse(Buffer.from(bytes).toString('utf8'));
  } catch {
    throw damaged('is not valid JSON');
  }
  const { version, clusterId, nodeName, nodeId, incarnationId } = json;
  if (typeof version !== 'number' || !clusterId || !nodeName || !nodeId || !incarnationId)
    throw damaged('is missing a required field');
  const identity: LogIdentity = { clusterId, nodeName, nodeId, incarnationId };
  if (json.sha256 !== sha256Hex(canonical(identity, version))) throw damaged('fails its checksum');
  // The checksum comes first, so that a damaged number is not mistaken for another format.
  if (version !== FORMAT_VERSION) {
    throw new ZkraftError(
      'config_invalid',
      `the Raft directory ${dir} has format ${version}, but this release needs format ${FORMAT_VERSION} and cannot convert it. The directory was not changed`,
      {
        field: 'raft_dir',
        remedy:
          'use the release that created it, or start a new network with an empty database and empty Raft directories',
      },
    );
  }
  return identity;
}

/** Throws `config_invalid`, with the caller's field and remedy, if `dir` is a Raft directory of another format. */
export function checkDirectoryFormat(dir: string, advice: { readonly field: string; readonly remedy: string }): void {
  const identity = tryReadFile(join(dir, IDENTITY_FILE));
  if (identity === undefined) return;
  try {
    decodeIdentity(Buffer.from(identity), dir);
  } catch (thrown) {
    const { code, problem } = ZkraftError.from(thrown);
    // Damage is reported when the log is opened, with the steps of a recovery.
    if (code === 'config_invalid') throw new ZkraftError(code, problem, advice);
  }
}
