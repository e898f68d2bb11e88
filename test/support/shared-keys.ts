/** Merkle circuit keys from the fixture cache. The keys for each tree depth are generated on first use. */
import { join } from 'node:path';
import {
  type ArtifactStore,
  openDirectoryArtifacts,
  publishCircuit,
  setUpMerkleCircuit,
} from '../../src/prover/index.ts';
import { fixtureDirectory } from './fixture-cache.ts';

/** Fills the artifact directory `dir` as `zkraft setup` would for these depths. */
export async function putMerkleKeys(dir: string, depths: readonly number[]): Promise<ArtifactStore> {
  const store = await openDirectoryArtifacts(dir);
  const cache = await openDirectoryArtifacts(join(fixtureDirectory(), 'merkle'));
  for (const depth of depths) {
    const { circuitId } = await setUpMerkleCircuit({ depth, artifacts: cache });
    await publishCircuit(cache, store, circuitId);
  }
  return store;
}
