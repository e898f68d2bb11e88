/**
 * Interfaces and limits of artifact stores.
 *
 * A manifest lists a circuit's files by SHA-256. The manifest is itself stored as a blob, whose digest identifies the
 * circuit in leases. `BlobStore` holds the blobs, and `CircuitRegistry` permanently maps each circuit ID to one
 * manifest.
 */

import type { InputSignal } from '../types.ts';

/**
 * How a proving key was generated:
 * - `single-party`: one party knew the setup secrets and can forge proofs unless the secrets were destroyed.
 * - `ceremony`: the key has at least two verified phase 2 contributions. The key does not prove who made them.
 * - `unknown`: the key's contributions, if any, were not verified.
 */
export type TrustedSetup = 'single-party' | 'ceremony' | 'unknown';

export interface ManifestFile {
  /** SHA-256 digest of the file, in lower-case hex. */
  readonly digest: string;
  readonly bytes: number;
}

/** The resources that a circuit needs. Times are the CPU time of one thread. */
export interface CircuitCost {
  /** True if the values come from a sample proof, and false if they are estimates. */
  readonly measured: boolean;
  readonly witnessMs: number;
  readonly proveMs: number;
  readonly loadMs: number;
  /** Memory of the loaded key without optional precomputed tables. A worker's threads share this memory. */
  readonly keyBytes: number;
  /** Memory of each running proof, including the most that its witness calculator may use. */
  readonly proofBytes: number;
  /** WebAssembly memory of one instance of the witness calculator. */
  readonly witnessBytes: number;
  /** Whether the validation replaced the calculator's field routines, and if not, why. */
  readonly rewrite: 'applied' | 'unrecognized' | 'off' | 'none';
}

export const PUBLIC_SIGNALS_MAX = 4096;
/** Maximum number of entries in `privateInputs`. It keeps a manifest with the longest names below 2 MiB. */
export const PRIVATE_INPUTS_MAX = 2048;

export interface CircuitManifest {
  readonly version: 1;
  /** Circuit name, for example `merkle-20`. */
  readonly circuitId: string;
  /** Owner of a registered circuit. */
  readonly owner?: string;
  /** The family of a built-in circuit, such as `merkle`, or `custom` for any other circuit. */
  readonly circuitType: string;
  /** Tree depth. Present only for the built-in circuits that have one. */
  readonly depth?: number;
  readonly proofSystem: 'groth16';
  readonly curve: 'bn254';
  readonly trustedSetup: TrustedSetup;
  /**
   * How the proving key's origin was established:
   * - `made-here`: zkraft generated the key.
   * - `verified`: the key was checked against its r1cs and powers-of-tau files.
   * - `unverified`: neither applies.
   */
  readonly setupCheck: 'made-here' | 'verified' | 'unverified';
  /** Number of phase 2 contributions that an imported key records, excluding random beacons. */
  readonly contributions?: number;
  /** SHA-256 of the powers-of-tau file against which the key was verified. */
  readonly ptauDigest?: string;
  /**
   * The powers-of-tau file from which the key was generated or against which it was verified: the published name of a
   * recognized public file, or `unrecognized`.
   */
  readonly ptauFile?: string;
  /** The public inputs of a registered circuit. All other public signals are outputs. */
  readonly publicInputs?: readonly InputSignal[];
  /** All other inputs of a registered circuit. Absent if they are unknown or more than 2,048. */
  readonly privateInputs?: readonly InputSignal[];
  /** Names of the public signals, in order. If the name of signal i is unknown, the entry is `public[i]`. */
  readonly publicSignals: readonly string[];
  readonly constraints: number;
  readonly wires: number;
  /** RFC 3339 timestamp in UTC. Present only if zkraft generated the key. */
  readonly createdAt?: string;
  readonly files: {
    readonly r1cs?: ManifestFile;
    /** The witness calculator. A registered circuit without one takes only witnesses. */
    readonly wasm?: ManifestFile;
    readonly zkey: ManifestFile;
    readonly vkey: ManifestFile;
    /** File that lists each wire's signal name for the built-in witness generator. Only built-in circuits have it. */
    readonly wireNames?: ManifestFile;
  };
}

export type ByteChunks = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

export interface BlobStore {
  /** Stores a blob and returns its digest. Storing the same blob again is harmless. */
  put(bytes: Uint8Array): Promise<string>;
  /** Stores a blob from a stream. Rejects with `artifact_corrupt`, and adds no blob, if the size or digest is wrong. */
  write(file: ManifestFile, chunks: ByteChunks): Promise<void>;
  has(digest: string): Promise<boolean>;
  /** Returns the size in bytes, or rejects with `artifact_not_found`. */
  size(digest: string): Promise<number>;
  /**
   * Streams chunks of at most 256 KiB from byte `offset`. The caller must verify the digest. A store that several owners
   * share counts the read against the share of `owner`.
   */
  read(digest: string, offset?: number, owner?: string): AsyncIterable<Uint8Array>;
  /** Reads the entire blob. Rejects with `artifact_corrupt` if it does not match its digest. */
  get(digest: string): Promise<Uint8Array>;
  /** @internal Returns whether the stored copy is or may be damaged, in which case `write` replaces it. */
  needsRepair?(digest: string): Promise<boolean>;
  /** Returns a short-lived URL if the blob is in S3. The URL grants access to the blob and must not be logged. */
  downloadUrl?(digest: string): Promise<string | undefined>;
  /** Returns the path of the blob if the store keeps it in a local file. */
  pathOf?(digest: string): string | undefined;
}

/** A blob store in which the caller can list and remove blobs. */
export interface LocalBlobStore extends BlobStore {
  /**
   * Like `write`, but keeps the partial blob if the stream fails, and continues it in a later call. `open` returns the
   * content from byte `offset`. Removes the partial blob after `artifact_corrupt`, or if the disk becomes full.
   */
  resume(file: ManifestFile, open: (offset: number) => ByteChunks): Promise<void>;
  /** Lists all whole and partial blobs, each with the time at which it was written, in milliseconds since the Unix epoch. */
  list(): Promise<(ManifestFile & { readonly writtenAtMs: number; readonly isPartial?: boolean })[]>;
  /** Removes a whole or partial blob if it exists. */
  remove(digest: string): Promise<void>;
}

export interface PinnedCircuit {
  readonly circuitId: string;
  /** Digest of the manifest blob. */
  readonly digest: string;
  readonly manifest: CircuitManifest;
}

export interface CircuitRegistry {
  /**
   * Permanently maps (pins) the circuit ID to a manifest digest, unless the ID already has a mapping. Returns the
   * circuit to which the ID now refers.
   * @internal
   */
  pin(circuitId: string, digest: string): Promise<PinnedCircuit>;
  find(circuitId: string): Promise<PinnedCircuit | undefined>;
  list(): Promise<readonly PinnedCircuit[]>;
}

export interface ArtifactStore {
  /** @internal */
  readonly blobs: BlobStore;
  readonly circuits: CircuitRegistry;
}

export interface LocalArtifactStore extends ArtifactStore {
  /** @internal */
  readonly blobs: LocalBlobStore;
}

/** Maximum size of a chunk from `BlobStore.read`. */
export const CHUNK_BYTES = 256 * 1024;
