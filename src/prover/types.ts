/**
 * Public types of the prover. Callers use `Prover`, which owns the threads and cached keys. A backend (see
 * backends/backend.ts) does the arithmetic.
 */
import type { Groth16Proof, MerklePath, TreeShape, VerificationKey, ZkraftError } from '../common/core/index.ts';
import type {
  BadProof,
  CircuitInput,
  ClaimLike,
  IntegerLike,
  KeyPolicy,
  PackedClaim,
  ProofLike,
  VerificationKeyLike,
} from './claims.ts';

export type {
  BadProof,
  CircuitInput,
  ClaimLike,
  IntegerLike,
  KeyPolicy,
  PackedClaim,
  ProofClaim,
  ProofLike,
  SignalValue,
  UncheckedClaim,
  VerificationKeyLike,
} from './claims.ts';
export type { MerklePath, TreeShape };

// These two defaults apply both to the library and to the services, so the settings table imports them from here.

/** Default depth of a Merkle tree whose leaves fit. */
export const DEFAULT_DEPTH = 8;
/** Default number of cached circuits: enough for the four standard Merkle depths and a few custom circuits. */
export const DEFAULT_CIRCUITS_MAX = 8;

/**
 * The mapping from wires of a built-in circuit to values of its built-in witness generator. Callers must treat the
 * mapping as opaque.
 */
export interface WireMap {
  readonly depth: number;
  /** For each wire, the index of its value in the witness generator's value table. */
  readonly sources: Uint32Array;
  /** Ascending indices of the intermediate Poseidon values that at least one wire uses. */
  readonly packs: Uint32Array;
}

/** An input signal of a circuit. The entry of a circom bus overlaps the entries of the bus's fields. */
export interface InputSignal {
  /** The 64-bit FNV-1a hash of the input's name, as 16 hex digits. A witness calculator stores only this hash. */
  readonly nameHash: string;
  readonly name?: string;
  /**
   * Zero-based index of the input's first value in circom's order of signals: outputs, public inputs, private inputs.
   * For a public input, this is also its index among the public signals.
   */
  readonly position: number;
  /** Number of values. */
  readonly length: number;
  /** The declared sizes of an array, if they are known. Their product is `length`. */
  readonly dimensions?: readonly number[];
}

/** A file given as a path, a `file:` URL or its contents. */
export type FileSource = string | URL | ArrayBufferLike | ArrayBufferView;

/** A reference to a file on disk. The reference holds no file descriptor and can be posted to threads. */
export interface DiskFile {
  readonly path: string;
  /** Size in bytes. */
  readonly length: number;
  /** The file's device, inode, size and timestamps when it was opened. Reads fail if any of these has changed. */
  readonly version: string;
  /** Name of the option that supplied the file, for error messages. */
  readonly field: string;
}

export type BinaryFile = Uint8Array | DiskFile;

/** A loaded circuit, as returned by `loadCircuit` or `circuitFromFiles`. */
export interface CircuitArtifacts {
  /** Lower-case hex SHA-256 that identifies this set of files and serves as their cache key. */
  readonly digest: string;
  readonly circuitId: string;
  /**
   * Who registered the circuit. When a prover must evict a key, it takes one of the owner that has most loaded.
   * @internal
   */
  readonly owner?: string | undefined;
  /** Groth16 proving key over BN254, in snarkjs's .zkey format. */
  readonly zkey: BinaryFile;
  /** Witness calculator compiled by circom 2. Every proving method except `Prover.proveWitness` requires it. */
  readonly wasm?: Uint8Array;
  readonly verificationKey: VerificationKey;
  /**
   * Wire map that lets the `wasm` backend use the built-in witness generator. `loadCircuit` sets this field for
   * built-in circuits.
   * @internal
   */
  readonly wireMap?: WireMap;
}

export type ProveStage = 'witness' | 'prove' | 'verify';

/** Long-running work of the `wasm` backend: loading a key, precomputing its tables, or proving in steps. */
export type ProgressPhase = 'load' | 'precompute' | 'prove';

/** Limits on each run of a witness calculator that is not trusted. See docs/design/circuits.md. */
export interface WitnessLimits {
  /** Maximum WebAssembly memory. A calculator that needs more fails with `witness_memory_exceeded`. */
  readonly memoryBytes: number;
  /** Maximum elapsed time. A calculator that runs longer fails with `witness_timeout`, or `prover_timeout` if it got almost no CPU time. */
  readonly timeoutMs: number;
}

export interface WarmOptions {
  /** @internal Only for `warm`. */
  readonly background?: BackgroundLoad | undefined;
  readonly witnessLimits?: WitnessLimits | undefined;
  /**
   * If this signal is aborted, the work stops and the call rejects with `prover_aborted`. A key continues to load if
   * another call needs it.
   */
  readonly signal?: AbortSignal;
  /** Receives the completed fraction of the current phase, from 0 to 1. If the callback throws, the operation fails. */
  readonly onProgress?: (phase: ProgressPhase, fraction: number) => void;
}

/**
 * Makes the load of a key give way to proofs. The load takes no share of the threads, and fails with
 * `overloaded` instead of waiting for memory. Until a proof has used the key, it is the first to be evicted.
 */
export interface BackgroundLoad {
  /** Digests of the circuits whose keys the load must not evict. */
  readonly kept: ReadonlySet<string>;
  /** Receives the duration of each step of the load. The next step waits for the result. */
  readonly giveWay: (workedMs: number) => Promise<void>;
  /** Called if a proof has to wait for memory. The caller must then abort the load. */
  readonly onShortage: () => void;
}

/** A value that a public signal must have. */
export interface BoundSignal {
  /** Zero-based index among the public signals. */
  readonly position: number;
  readonly value: bigint;
  /** True for a public input, and false for an output. */
  readonly isInput: boolean;
}

export interface ProveOptions extends WarmOptions {
  /** @internal As in `BatchOptions`. */
  readonly owner?: string | undefined;
  /**
   * Signals that `Prover.prove` compares with the witness before it proves. It rejects with `public_inputs_changed` for
   * a different input, and otherwise with `public_signals_mismatch` for a different output.
   */
  readonly boundSignals?: readonly BoundSignal[];
  /**
   * Time limit on waiting for a thread, memory, the GPU or a program, and separately on computing the witness and the
   * proof. It excludes key preparation. On expiry, the call rejects with `prover_timeout`. Default: 10 minutes.
   */
  readonly timeoutMs?: number;
  readonly onStage?: (stage: ProveStage) => void;
  /**
   * Receives the standard output and error of the `command` backend's program, which are otherwise discarded. They can
   * contain private values, so use this only with a public input. The callback must not throw.
   */
  readonly onOutput?: (chunk: Uint8Array) => void;
}

export interface ProveTimings {
  /** Time until the key was ready, which can overlap `witnessMs`. Present for single proofs of the `wasm` backend. */
  readonly loadMs?: number;
  readonly queueMs: number;
  readonly witnessMs: number;
  readonly proveMs: number;
  readonly verifyMs: number;
}

export interface ProveResult {
  readonly proof: Groth16Proof;
  /** The public signals as decimal strings: the circuit's outputs, followed by its public inputs. */
  readonly publicSignals: readonly string[];
  /** Name of the backend that created the proof. If a `webgpu` prover's threads did, it is `wasm`. */
  readonly backend: string;
  readonly timings: ProveTimings;
}

/** All leaves of a fixed-depth tree whose zero value is 0. */
export interface MerkleLeaves {
  /** Elements of the BN254 scalar field. Zero marks a removed leaf, which cannot be proved. */
  readonly leaves: readonly bigint[];
  readonly depth: number;
  /** Expected root. If the leaves give a different root, proving fails with `wrong_path`. */
  readonly root?: bigint;
}

/** The leaf index and external hash of one membership proof. */
export interface MerkleItem {
  readonly leafIndex: number;
  /** Public field element that binds the proof to a context, such as a vote. Pass 0n if no binding is needed. */
  readonly externalHash: bigint;
}

/** A membership statement given by a path, which must come from a fixed-depth tree whose zero value is 0. */
export interface PathStatement extends Pick<MerkleItem, 'externalHash'> {
  readonly path: MerklePath;
}

/**
 * A membership statement that lists all leaves of the tree. The prover builds a `MerkleTree` for each such statement,
 * so pass a path instead if you prove from the same tree repeatedly.
 */
export interface LeavesStatement extends MerkleLeaves, MerkleItem {}

export type MerkleStatement = PathStatement | LeavesStatement;

/** The members of a `MerkleTree` that the prover reads. */
export interface ReadonlyMerkleTree {
  readonly shape: TreeShape;
  readonly depth: number;
  readonly root: bigint;
  leaf(leafIndex: number): bigint;
  path(leafIndex: number): MerklePath;
}

/**
 * The statements of a batch, in the desired result order: either paths, or a tree and a selection of its leaves. A leaf
 * may occur more than once. The prover reads `paths` and `items` lazily, so `tree` must not change during the batch.
 *
 * With `leafIndices`, all proofs have the same public signals, so the proofs are interchangeable. Use `items`
 * or `paths` to bind each proof to its own external hash.
 */
export type MerkleBatch =
  | { readonly paths: Iterable<PathStatement> }
  | (({ readonly tree: ReadonlyMerkleTree } | MerkleLeaves) &
      (
        | { readonly items: Iterable<MerkleItem> }
        | { readonly leafIndices: readonly number[]; readonly externalHash: bigint }
      ));

/**
 * Statistics on the work that a batch item's proof reused from the previous proof. Show these statistics only to the
 * owner of the batch, because they reveal how similar the private inputs are.
 */
export interface Sharing {
  readonly wires: number;
  /** Number of wires whose values differ from those in the previous witness. */
  readonly wiresChanged: number;
  /**
   * Number of curve point additions for this proof. For comparison, `additionsAlone` estimates the number of additions
   * that the proof would need if it reused no work.
   */
  readonly additions: number;
  readonly additionsAlone: number;
  /** CPU time that the proving thread spent on this item, or elapsed time if per-thread CPU time is unavailable. */
  readonly cpuMs: number;
}

export interface BatchResult extends ProveResult {
  /** Statistics on work shared with the previous item. Absent if the item was proved independently or on the GPU. */
  readonly sharing?: Sharing;
}

/** The outcome of one batch item. `position` is the item's zero-based index in the request. */
export type BatchItem =
  | { readonly position: number; readonly result: BatchResult }
  | { readonly position: number; readonly error: ZkraftError };

export interface BatchOptions {
  /**
   * Identifies the party for which the proofs are made. Proofs of different owners never share a GPU call.
   * @internal
   */
  readonly owner?: string | undefined;
  readonly witnessLimits?: WitnessLimits | undefined;
  /** If this signal is aborted, the batch stops and the iterator throws `prover_aborted`. */
  readonly signal?: AbortSignal;
  /** @internal Called with an item's position when the prover starts to work on the item, and possibly again later. */
  readonly onItemStart?: ((position: number) => void) | undefined;
}

export interface VerifyOptions extends KeyPolicy {
  /** If this signal is aborted, verification stops and the call rejects with `prover_aborted`. */
  readonly signal?: AbortSignal;
}

/** What a prover is doing at one moment. */
export interface ProverUsage {
  /** Number of threads that are computing. */
  readonly busyThreads: number;
  /** Number of proofs and batches that wait for a thread or for memory. */
  readonly waiting: number;
  /** Memory reserved for loaded keys and running proofs. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` for keys that no proof is using, which the prover frees when it needs the room. */
  readonly idleKeyBytes: number;
}

/**
 * A Groth16 prover and verifier that computes in worker threads, unless `threads` is 0. Methods report failures as
 * `ZkraftError`. `close` terminates the threads and is idempotent.
 */
export interface Prover extends AsyncDisposable {
  /** Name of the backend. */
  readonly backend: string;
  readonly threads: number;
  /**
   * Number of proofs or batches, from 1 to 512, that keep the prover busy when they are in progress together. With a
   * GPU, it changes with the measured speeds.
   * @internal
   */
  readonly slots: number;
  /** @internal */
  readonly usage: ProverUsage;
  /**
   * Human-readable name of the device on which the backend computes, such as a GPU. Undefined for the CPU.
   * @experimental
   */
  readonly device?: string | undefined;
  /** @internal Whether `device` only emulates a GPU on the CPU. */
  readonly isSoftware?: boolean | undefined;
  /**
   * The kernel tier that computes the proofs on the CPU. If `native` was requested, this is the tier that it selected.
   * Undefined for the `snarkjs` and `command` backends.
   */
  readonly kernel?: 'avx512' | 'avx2' | 'fma2' | 'int2' | undefined;
  /** @internal Why the threads prove without the GPU: its process has died and not worked since, or it miscalculated. */
  readonly gpuFailure?: string | undefined;
  /**
   * Digests of the circuits whose keys are loaded, least recently used first. Undefined for the `snarkjs` backend.
   * @internal
   */
  readonly loadedCircuits?: readonly string[] | undefined;
  /**
   * Loads and validates the circuit, and builds its precomputed tables, so that the first proof runs at full speed.
   * Building the tables takes as long as 10 to 20 proofs. Without this call, the prover builds the tables only after
   * repeated use of the circuit. It builds none with `precompute: false`, or if the domain has more than 2^16 points.
   * It does not check the parts of the key that only a failed proof makes the prover check: B1, and the subgroup of B2.
   * The `webgpu` backend also loads the key on the GPU and measures its speed, with `precompute: false` in the background.
   */
  warm(circuit: CircuitArtifacts, options?: WarmOptions & { readonly precompute?: boolean }): Promise<void>;
  /** @internal Prepares the idle threads to verify with this key, so that their first verification is not delayed. */
  warmVerifier(verificationKey: VerificationKey): Promise<void>;
  /**
   * Creates a proof for any circom circuit and verifies the proof before returning. Rejects with `invalid_input` for a
   * missing or malformed signal, `unsatisfied_constraint`, `prover_timeout`, or `prover_aborted` if `signal` aborts.
   * If the proof is invalid, the `wasm` and `webgpu` backends reject with `key_refused` if the key has an invalid point,
   * and else with `self_check_failed`.
   */
  prove(circuit: CircuitArtifacts, input: CircuitInput, options?: ProveOptions): Promise<ProveResult>;
  /**
   * Like `prove`, but from a witness in snarkjs's .wtns format. Rejects with `wtns_invalid` if it does not fit the key.
   * The `command` backend cannot tell a violated constraint from a faulty program, and rejects with `witness_or_prover_failed`.
   */
  proveWitness(circuit: CircuitArtifacts, wtns: FileSource, options?: ProveOptions): Promise<ProveResult>;
  /**
   * Proves membership of one leaf. `circuit` must be the Merkle circuit of the tree's depth. Rejects with `wrong_path`
   * if the path does not lead to its root, or with `invalid_leaf` if the leaf was removed.
   *
   * @example
   * const circuit = await loadCircuit(await openDirectoryArtifacts('.zkraft/artifacts'), 'merkle-4');
   * const tree = await MerkleTree.build({ leaves: [11n, 22n, 33n], depth: 4 });
   * const prover = await createProver();
   * const { publicSignals } = await prover.proveMerkle(circuit, { path: tree.path(1), externalHash: 0n });
   * console.log(publicSignals[0] === `${tree.root}`); // true
   * await prover.close();
   */
  proveMerkle(circuit: CircuitArtifacts, statement: MerkleStatement, options?: ProveOptions): Promise<ProveResult>;
  /**
   * Creates one proof per input, all for one circuit. With the `wasm` backend, a proof costs less the more wire values
   * it shares with the previous proof. Inputs are read lazily, and results are delivered as for `proveMerkleBatch`.
   * `boundSignals` has one list for each input; see `ProveOptions`. With `witnessLimits`, one calculator runs at a time,
   * or with a GPU, one for the threads and one for each call.
   */
  proveBatch(
    circuit: CircuitArtifacts,
    inputs: Iterable<CircuitInput>,
    options?: BatchOptions & { readonly boundSignals?: readonly (readonly BoundSignal[])[] },
  ): AsyncIterableIterator<BatchItem>;
  /**
   * Creates a membership proof for each item. The `wasm` backend reuses work between the proofs, and saves the most if
   * the items are sorted by leaf index. Each proof has fresh blinding factors.
   *
   * Results stream in request order. An invalid or failed item yields its error without affecting the others. If the
   * tree or `leafIndices` is invalid, the first iteration throws. Leaving the loop early cancels the remaining work.
   */
  proveMerkleBatch(
    circuit: CircuitArtifacts,
    batch: MerkleBatch,
    options?: BatchOptions,
  ): AsyncIterableIterator<BatchItem>;
  /**
   * Returns whether a proof is valid. Rejects malformed input with `proof_malformed`, `public_signals_malformed` or
   * `vkey_invalid`. Rejects with `key_refused` if the key allows forged proofs (delta = +-gamma), unless
   * `allowInsecureKey` is set.
   */
  verify(
    verificationKey: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options?: VerifyOptions,
  ): Promise<boolean>;
  /**
   * Returns the invalid items in index order, or an empty array if all are valid. The `wasm` backend verifies many
   * proofs together, which is faster than calling `verify` for each. Rejects an invalid key as `verify`
   * does.
   */
  verifyBatch(
    verificationKey: VerificationKeyLike,
    items: readonly ClaimLike[],
    options?: VerifyOptions,
  ): Promise<readonly BadProof[]>;
  /**
   * The leader's `verifyBatch`, for at most `PACKED_MAX` items. A thread decodes them, and repeats its rejections with the
   * BigInt verifier, which is 50 times slower.
   * @internal
   */
  verifyPacked(
    verificationKey: VerificationKey,
    items: readonly PackedClaim[],
    signal?: AbortSignal,
  ): Promise<readonly BadProof[]>;
  close(): Promise<void>;
}
