/** Decides who may use a `zkraft dev` or `zkraft cluster up` network: its own user, with a key only if that is unavoidable. */
import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { canTellUsers, replaceFile, sha256 } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { admitsOwnUser } from '../launch/gateway.ts';
import { ANONYMOUS_OWNER, newApiKey, type Store } from '../store/index.ts';
import { apiKeyFile, readOwnKey } from './local-network.ts';

const STARTUP = { actor: 'local network', requestId: 'startup' };

/**
 * Returns the API key of the network's own user, or undefined if the gateway with these settings lets that user in without
 * one or has another mode than `local`. The key is kept in `dir`, where the commands find it. A revoked key is replaced,
 * and one that is no longer needed is revoked.
 */
export async function ensureOwnKey(dir: string, store: Store, gateway: Config): Promise<string | undefined> {
  const file = apiKeyFile(dir);
  const isRecognized = admitsOwnUser(gateway.settings) && (await canTellUsers());
  const saved = readOwnKey(dir);
  const stored = saved === undefined ? undefined : await store.keys.findLive(sha256(saved));
  if (gateway.get('auth.mode') !== 'local' || isRecognized) {
    if (stored) await store.keys.revoke(stored.id, STARTUP);
    await rm(file, { force: true });
    return undefined;
  }
  if (stored) return saved;
  const { key, hash } = newApiKey();
  await store.keys.create({ name: ANONYMOUS_OWNER, hash, scopes: ['admin', 'access'] }, STARTUP);
  await replaceFile(file, `${key}\n`);
  return key;
}

/** Adds a random `worker.token` if the coordinator could not otherwise recognize the worker of `zkraft dev`. */
export async function withWorkerToken(config: Config): Promise<Config> {
  const needsToken = config.get('worker.token') === '' && !config.get('coordinator.private_network');
  return needsToken && !(await canTellUsers()) ? config.with('worker.token', randomUUID()) : config;
}
