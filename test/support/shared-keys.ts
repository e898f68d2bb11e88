/** Keys of built-in circuits from the fixture cache. The keys of each circuit are generated on first use. */
import { join } from 'node:path';
import {
  type ArtifactStore,
  merkleCircuitId,
  openDirectoryArtifacts,
  type PinnedCircuit,
  publishCircuit,
  setUpCircuit,
} from '../../src/prover/internal.ts';
import { fixtureDirectory } from './fixture-cache.ts';

/** Fills the artifact directory `dir` as `zkraft setup` would for these depths. */
export async function putMerkleKeys(dir: string, depths: readonly number[]): Promise<ArtifactStore> {
  const store = await openDirectoryArtifacts(dir);
  for (const depth of depths) await putBuiltInKeys(store, merkleCircuitId(depth));
  return store;
}

/** Adds a built-in circuit to `store` as `zkraft setup --circuit` would. */
export async function putBuiltInKeys(store: ArtifactStore, circuitId: string): Promise<PinnedCircuit> {
  const cache = await openDirectoryArtifacts(join(fixtureDirectory(), 'merkle'));
  await setUpCircuit({ circuitId, artifacts: cache });
  return await publishCircuit(cache, store, circuitId);
}
