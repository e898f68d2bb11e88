/**
 * Looks up circuit versions and their verification keys, and decides which versions accept tasks.
 *
 * Submissions use a short-lived cache. A request that replaces, suspends or retires a version responds only when that
 * cache has expired in every gateway, so no later submission gets the version. Rejections are never cached.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { FairCache, ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import { merkleCircuitId, reservingFamily, sparseCircuitId } from '../../prover/internal.ts';
import {
  ANONYMOUS_OWNER,
  type CircuitVersion,
  type NetworkArtifacts,
  statusError,
  type TaskRow,
} from '../../store/index.ts';
import type { GatewayOptions } from '../options.ts';
import { requestKeys } from './key-provider.ts';

/** Time for which submissions share a lookup, counted from its start. */
export const CACHE_TTL_MS = 100;
/** A timer can fire slightly early. */
const TIMER_MARGIN_MS = 5;
const VERSIONS_MAX = 512;
const KEYS_MAX = 64;
/** Limit on the signals that the manifests in one cache list. A signal takes up to about 300 bytes. */
const SIGNALS_MAX = 2 ** 17;

const sizeOf = ({ manifest: { publicSignals, publicInputs = [], privateInputs = [] } }: PinnedCircuit): number =>
  publicSignals.length + publicInputs.length + privateInputs.length;

/** Resolves when no gateway uses a lookup that began before the call. Call it after a change has been committed. */
export const untilCachesExpire = (): Promise<void> => sleep(CACHE_TTL_MS + TIMER_MARGIN_MS);

interface Lookup {
  readonly circuit: Promise<PinnedCircuit>;
  readonly expiresMs: number;
}

export class Circuits {
  readonly #artifacts: NetworkArtifacts;
  readonly #allowsSingleParty: boolean;
  readonly #keyProvider: GatewayOptions['keyProvider'];
  /** Versions that accept tasks, by circuit ID, requested version and owner. */
  readonly #usable = new FairCache<Lookup>({ max: VERSIONS_MAX, sizeMax: SIGNALS_MAX });
  /**
   * Lookups in flight, shared by concurrent requests. The lookups are kept outside `#usable`, so that requests for
   * unknown IDs cannot evict cached versions.
   */
  readonly #lookups = new Map<string, Lookup>();
  /** Circuit versions by manifest digest. Entries do not expire, because a manifest never changes. */
  readonly #manifests = new FairCache<PinnedCircuit>({ max: VERSIONS_MAX, sizeMax: SIGNALS_MAX });
  readonly #keys = new FairCache<Uint8Array>({ max: KEYS_MAX });

  constructor(
    artifacts: NetworkArtifacts,
    options: { allowsSingleParty: boolean } & Pick<GatewayOptions, 'keyProvider'>,
  ) {
    this.#artifacts = artifacts;
    this.#allowsSingleParty = options.allowsSingleParty;
    this.#keyProvider = options.keyProvider;
  }

  /**
   * Returns the circuit version to use for a new task. Rejects with `circuit_not_found`, `circuit_suspended`,
   * `circuit_retired` or `single_party_key`. Without an owner, only built-in circuits are found.
   */
  async forTask(owner: string | undefined, circuitId: string, version?: string): Promise<PinnedCircuit> {
    const key = [circuitId, version, owner].join(' ');
    const nowMs = performance.now();
    const shared = this.#lookups.get(key) ?? this.#usable.get(key);
    if (shared && nowMs < shared.expiresMs) return await shared.circuit;
    const lookup = { circuit: this.#readUsable(owner, circuitId, version), expiresMs: nowMs + CACHE_TTL_MS };
    this.#lookups.set(key, lookup);
    try {
      const circuit = await lookup.circuit;
      this.#usable.set(key, lookup, owner, sizeOf(circuit));
      return circuit;
    } finally {
      if (this.#lookups.get(key) === lookup) this.#lookups.delete(key);
    }
  }

  async #readUsable(owner: string | undefined, circuitId: string, version?: string): Promise<PinnedCircuit> {
    const circuit = await this.get(owner, circuitId, version);
    const error = statusError(circuit) ?? this.#setupError(circuit);
    if (error) throw error;
    return circuit;
  }

  #setupError({ circuitId, manifest }: PinnedCircuit): ZkraftError | undefined {
    if (this.#allowsSingleParty || manifest.trustedSetup !== 'single-party') return undefined;
    return new ZkraftError(
      'single_party_key',
      `one party generated the keys of this version of ${circuitId} and could forge proofs`,
      {
        remedy:
          `install a ceremony key with zkraft circuits set-key ${circuitId} --zkey FILE --ptau FILE, or set ` +
          'circuits.allow_single_party_keys to true on the gateway if every verifier trusts that party',
      },
    );
  }

  /**
   * Calls `forTask` for the built-in circuit that proves paths of this kind of tree. Rejects with `circuit_unavailable`
   * if `version` is omitted and no keys are published for that depth.
   */
  async merkle(depth: number, version?: string, kind: 'fixed' | 'sparse' = 'fixed'): Promise<PinnedCircuit> {
    const circuitId = (kind === 'sparse' ? sparseCircuitId : merkleCircuitId)(depth);
    try {
      return await this.forTask(undefined, circuitId, version);
    } catch (error) {
      if (version !== undefined || ZkraftError.from(error).code !== 'circuit_not_found') throw error;
    }
    const remedy =
      kind === 'sparse'
        ? `--circuit ${circuitId} --publish`
        : `--depth ${depth} --publish, or request a depth that GET /api/v1/circuits lists (--depth on the command line)`;
    const message = `no keys are published for depth ${depth}`;
    throw new ZkraftError('circuit_unavailable', message, { field: 'depth', remedy: `run zkraft setup ${remedy}` });
  }

  /**
   * Reads a circuit version of any status from the database. If `version` is omitted, reads the default version.
   * Rejects with `circuit_not_found` if the version does not exist. With `mayGenerate`, a missing default version is first
   * passed to `requestKeys`, which throws if `zkraft dev` will generate it.
   */
  async get(
    owner: string | undefined,
    circuitId: string,
    version?: string,
    mayGenerate = true,
  ): Promise<CircuitVersion> {
    const circuit = await this.#artifacts.circuits.findVersion(owner, circuitId, version);
    if (circuit) {
      this.#manifests.set(circuit.digest, circuit, circuit.owner, sizeOf(circuit));
      return circuit;
    }
    if (version === undefined && mayGenerate) requestKeys(this.#keyProvider, circuitId);
    // The message is the same whether or not another owner has such a circuit.
    const ownership =
      owner === undefined || owner === ANONYMOUS_OWNER || reservingFamily(circuitId) !== undefined
        ? ''
        : `. This API key belongs to the owner ${owner}, and cannot use the circuits of other owners: use a key of the circuit's owner, or register an export with zkraft circuits add ${circuitId} --from DIRECTORY`;
    throw new ZkraftError(
      'circuit_not_found',
      version === undefined
        ? `circuit not found; zkraft circuits ls or GET /api/v1/circuits lists the available circuits${ownership}`
        : `circuit_version is not a version of ${circuitId}; zkraft circuits show ${circuitId} or GET /api/v1/circuits lists the available versions${ownership}`,
      { field: version === undefined ? 'circuit_id' : 'circuit_version' },
    );
  }

  /** Returns the version that an existing task or batch pinned. */
  async pinnedBy(task: Pick<TaskRow, 'owner' | 'circuit_id' | 'circuit_digest'>): Promise<PinnedCircuit | undefined> {
    const { owner, circuit_id: circuitId, circuit_digest: digest } = task;
    const cached = this.#manifests.get(digest);
    if (cached) return cached;
    const circuit = await this.#artifacts.circuits.findVersion(owner, circuitId, digest);
    if (circuit) this.#manifests.set(digest, circuit, circuit.owner, sizeOf(circuit));
    return circuit;
  }

  hasAny(): Promise<boolean> {
    return this.#artifacts.circuits.hasAny();
  }

  /** Returns the published bytes of the verification key. The store verifies their digest. */
  async verificationKey(circuit: PinnedCircuit): Promise<Uint8Array> {
    const { digest } = circuit.manifest.files.vkey;
    const cached = this.#keys.get(digest);
    if (cached) return cached;
    const bytes = await requireArtifacts(this.#artifacts.blobs.get(digest));
    this.#keys.set(digest, bytes, circuit.manifest.owner);
    return bytes;
  }
}

/**
 * Converts `artifact_not_found` to `artifact_corrupt`: a missing file of a published circuit is a server error, not a
 * 404.
 */
export async function requireArtifacts<T>(read: Promise<T>): Promise<T> {
  try {
    return await read;
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (error.code !== 'artifact_not_found') throw thrown;
    throw new ZkraftError('artifact_corrupt', 'a file of a published circuit is missing', {
      cause: thrown,
      remedy: "publish the circuit's keys again",
    });
  }
}

/** Returns the URL of a verification key. The URL names the circuit version, so a key rotation does not affect it. */
export const verificationKeyUrl = ({ circuitId, digest }: PinnedCircuit): string =>
  `/api/v1/circuits/${circuitId}/verification-key?version=${digest}`;
