/** Adds owners to a benchmark's cluster, and finds its leader. */
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../../src/client/index.ts';
import { DEFAULT_SCOPES } from '../../../src/common/index.ts';
import { raftStates } from '../../../src/dev/cluster/control.ts';
import { newApiKey, openStore } from '../../../src/store/index.ts';
import type { BenchCluster } from '../../cluster/launch.ts';
import { failure } from '../../harness/benchmark.ts';

const LEADER_MS_MAX = 60_000;
const POLL_MS = 50;

/** Creates an owner's API key, sets its weight, and returns the key and a client. */
export async function addOwner({ databaseUrl, gatewayUrl }: BenchCluster, owner: string, weight = 1) {
  const store = await openStore({ connectionString: databaseUrl });
  try {
    const { key: apiKey, hash } = newApiKey();
    const by = { actor: 'bench', requestId: 'bench' };
    await store.keys.create({ name: owner, hash, scopes: DEFAULT_SCOPES }, by);
    await store.owners.update(owner, { weight }, by);
    return { apiKey, client: createClient({ url: gatewayUrl, apiKey }) };
  } finally {
    await store.close();
  }
}

/** Waits until one coordinator leads and the others follow, and returns the leader's name. */
export async function settledLeader({ processes }: BenchCluster, signal: AbortSignal): Promise<string> {
  const coordinators = processes.filter(({ kind }) => kind === 'coordinator');
  const endMs = performance.now() + LEADER_MS_MAX;
  while (performance.now() < endMs) {
    const states = await raftStates(coordinators.map(({ url }) => url));
    const leader = coordinators[states.indexOf('Leader')];
    if (leader && states.filter((state) => state !== 'Follower').length === 1) return leader.name;
    await sleep(POLL_MS, undefined, { signal });
  }
  throw failure(`the coordinators did not agree on a leader within ${LEADER_MS_MAX} ms`);
}
