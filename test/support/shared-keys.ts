/** Keys of built-in circuits from the fixture cache. The keys of each circuit are generated on first use. */
import {
  type ArtifactStore,
  merkleCircuitId,
  openDirectoryArtifacts,
  type PinnedCircuit,
  publishCircuit,
  setUpCircuit,
} from '../../src/prover/internal.ts';
import { cachedDirectory, circuitsDigest, codeDigest } from './fixture-cache.ts';

/** Fills the artifact directory `dir` as `zkraft setup` would for these depths. */
export async function putMerkleKeys(dir: string, depths: readonly number[]): Promise<ArtifactStore> {
  const store = await openDirectoryArtifacts(dir);
  for (const depth of depths) await putBuiltInKeys(store, merkleCircuitId(depth));
  return store;
}

/** Adds a built-in circuit to `store` as `zkraft setup --circuit` would. */
export async function putBuiltInKeys(store: ArtifactStore, circuitId: string): Promise<PinnedCircuit> {
  const key = [circuitId, circuitsDigest(), await codeDigest('src/prover/setup/circuit-setup.ts')];
  const cache = await cachedDirectory(key, async (directory) =>
    setUpCircuit({ circuitId, artifacts: await openDirectoryArtifacts(directory) }),
  );
  return await publishCircuit(await openDirectoryArtifacts(cache), store, circuitId);
}
