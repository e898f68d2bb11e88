/** Converts circuit versions to API responses. */
import type { CircuitJson } from '../../api/circuits.ts';
import { setupStatusOf } from '../../common/index.ts';
import { domainSizeOf, publicInputPositions, publicPtauFor } from '../../prover/internal.ts';
import type { CircuitVersion, OwnerPools, VersionSummary } from '../../store/index.ts';
import { listInputs } from '../../tasks/index.ts';
import { verificationKeyUrl } from './cache.ts';

const describeVersion = (version: VersionSummary) => ({
  circuit_version: version.digest,
  status: version.status,
  is_default: version.isDefault,
  ...setupStatusOf(version),
  verification_key_id: version.verificationKeyId,
  created_at: version.createdAt.toISOString(),
  workers_loaded: version.workersLoaded,
  preload: version.preload && {
    workers_pending: version.preload.pending,
    workers_failed: version.preload.failed,
    workers_without_room: version.preload.withoutRoom,
  },
});

/** Builds the JSON description of a circuit version. Entries of `versions` for other circuits are ignored. */
export function describeCircuit(
  circuit: CircuitVersion,
  versions: readonly VersionSummary[],
  pools: OwnerPools,
): CircuitJson {
  const { circuitId, owner, manifest, cost, suspendedReason, timeoutMs } = circuit;
  const { zkey, wasm, r1cs, vkey } = manifest.files;
  const summary = versions.find(({ digest }) => digest === circuit.digest);
  const bound = publicInputPositions(manifest);
  const domainSize = domainSizeOf({ constraints: manifest.constraints, publics: manifest.publicSignals.length });
  const inputs = listInputs(manifest)?.map(({ name, length, dimensions, position }) => ({
    name,
    length,
    dimensions: dimensions && [...dimensions],
    public: bound.has(position),
  }));
  return {
    circuit_id: circuitId,
    circuit_type: manifest.circuitType,
    built_in: owner === undefined,
    ...describeVersion({ workersLoaded: null, ...summary, ...manifest, ...circuit, verificationKeyId: vkey.digest }),
    suspended_reason: suspendedReason,
    depth: manifest.depth,
    proof_system: manifest.proofSystem,
    curve: manifest.curve,
    setup_check: manifest.setupCheck,
    contributions: manifest.contributions,
    ptau_digest: manifest.ptauDigest,
    ceremony_ptau: { power: Math.log2(domainSize), ...publicPtauFor(domainSize) },
    inputs,
    public_signals: [...manifest.publicSignals],
    signals: manifest.publicSignals.map((name, position) => ({
      position,
      name,
      bound: wasm === undefined || bound.has(position),
    })),
    constraints: manifest.constraints,
    calculator_rewrite: cost.rewrite,
    cost: {
      measured: cost.measured,
      witness_ms: cost.witnessMs,
      prove_ms: cost.proveMs,
      load_ms: cost.loadMs,
      key_bytes: cost.keyBytes,
      proof_bytes: cost.proofBytes,
      witness_bytes: cost.witnessBytes,
    },
    timeout_ms: timeoutMs,
    pool: pools.ofCircuits.get(circuitId),
    files: { zkey, wasm, r1cs },
    manifest_id: circuit.digest,
    verification_key_url: verificationKeyUrl(circuit),
    versions: versions.filter((other) => other.circuitId === circuitId && other.owner === owner).map(describeVersion),
  };
}
