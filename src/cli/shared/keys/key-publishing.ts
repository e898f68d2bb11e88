/** The two ways in which `zkraft setup --publish` reaches a network's keys: through its gateway or its database. */
import type { CircuitFileName, Client } from '../../../client/index.ts';
import { invariant, ZkraftError } from '../../../common/index.ts';
import { type ArtifactStore, MANIFEST_BYTES_MAX, parseManifest, publishCircuit } from '../../../prover/internal.ts';
import type { Store } from '../../../store/index.ts';

/** The keys of built-in circuits in a network. A version is the digest of a manifest. */
export interface NetworkKeys {
  /** Returns whether the network has this version of the circuit, or any version if none is given. */
  has(circuitId: string, version?: string): Promise<boolean>;
  /** Copies the network's default version to the local store, unless that store already has the circuit. */
  download(circuitId: string): Promise<void>;
  /**
   * Publishes the local keys. If the network already has the circuit, only repairs damaged copies of the same files.
   * Returns the network's default version.
   */
  publish(circuitId: string, onProgress: (fraction: number, stage: string) => void): Promise<string>;
}

export const databaseKeys = ({ artifacts }: Store, local: ArtifactStore): NetworkKeys => ({
  has: async (circuitId, version) =>
    (await artifacts.circuits.findVersion(undefined, circuitId, version)) !== undefined,
  download: async (circuitId) => void (await publishCircuit(artifacts, local, circuitId)),
  publish: async (circuitId) => (await publishCircuit(local, artifacts, circuitId)).digest,
});

/** Rejects with `forbidden` unless the client may publish keys, so that no keys are generated in vain. */
export async function gatewayKeys(client: Client, local: ArtifactStore): Promise<NetworkKeys> {
  const { is_admin, scopes } = await client.identity();
  if (!is_admin || !scopes.includes('access')) {
    const message = 'publishing keys requires an API key with the scopes admin and access';
    const remedy = 'ask the operator of the network';
    throw new ZkraftError('forbidden', message, { field: 'publish', remedy });
  }
  const find = async (circuitId: string, version?: string): Promise<string | undefined> => {
    // A request for the default version would make `zkraft dev` generate keys.
    if (version === undefined)
      return (await client.circuits()).find((circuit) => circuit.circuit_id === circuitId)?.circuit_version;
    return await client.getCircuit(circuitId, version).then(
      (circuit) => circuit.circuit_version,
      (error: ZkraftError) => (error.code === 'circuit_not_found' ? undefined : Promise.reject(error)),
    );
  };
  const downloaded = new Set<string>();
  return {
    has: async (circuitId, version) => (await find(circuitId, version)) !== undefined,
    async download(circuitId) {
      if (await local.circuits.find(circuitId)) return;
      const version = await find(circuitId);
      const read = (name: string) => client.circuitFile(circuitId, name as CircuitFileName, version);
      const bytes = await readManifest(read('manifest'));
      for (const [name, file] of Object.entries(parseManifest(bytes).files)) {
        await local.blobs.write(file, read(name === 'wireNames' ? 'wire_names' : name));
      }
      await local.circuits.pin(circuitId, await local.blobs.put(bytes));
      downloaded.add(circuitId);
    },
    async publish(circuitId, onProgress) {
      const published = await find(circuitId);
      const circuit = await local.circuits.find(circuitId);
      invariant(circuit, `the keys of ${circuitId} must exist before they are published`);
      if (published !== undefined) {
        // A download has just shown that the network's files are intact.
        const canRepair = !downloaded.has(circuitId) && (await find(circuitId, circuit.digest)) !== undefined;
        if (!canRepair) return published;
      }
      const pathOf = ({ digest }: { digest: string }) => local.blobs.pathOf?.(digest) as string;
      const files = Object.entries(circuit.manifest.files).map(([name, file]) => [name, pathOf(file)]);
      const { circuit_version } = await client.publishCircuit(
        { circuit_id: circuitId, manifest: pathOf(circuit), files: Object.fromEntries(files) },
        { onProgress: ({ phase, step, fraction }) => onProgress(fraction, `${phase} ${step}`) },
      );
      return circuit_version;
    },
  };
}

/** Collects a manifest, but stops once it is too large for `parseManifest`. */
export async function readManifest(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  let bytes = Buffer.alloc(0);
  for await (const chunk of chunks) {
    bytes = Buffer.concat([bytes, chunk]);
    if (bytes.length > MANIFEST_BYTES_MAX) break;
  }
  return bytes;
}
