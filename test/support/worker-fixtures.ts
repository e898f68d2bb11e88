/** Fixtures for worker tests: a fake prover, fake circuits and assignments. */
import { randomUUID } from 'node:crypto';
import type { Groth16Proof } from '../../src/common/index.ts';
import { fromHex, sha256Hex, ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { AssignmentItem, Lease, TaskAssignment } from '../../src/common/rpc/index.ts';
import type {
  CircuitManifest,
  LocalArtifactStore,
  LocalBlobStore,
  PinnedCircuit,
} from '../../src/prover/artifacts/types.ts';
import { proveSequentially } from '../../src/prover/backends/backend.ts';
import { collectChunks, encodeManifest, MERKLE_PUBLIC_SIGNALS } from '../../src/prover/internal.ts';
import type { PathStatement, ProveOptions, ProveResult, Prover } from '../../src/prover/types.ts';
import { merkleTask } from '../../src/tasks/index.ts';
import { startWorker, type Worker, type WorkerOptions } from '../../src/worker/index.ts';

/** A placeholder proof made of the G1 and G2 generators. It can be encoded, but does not verify. */
const PLACEHOLDER_PROOF: Groth16Proof = {
  pi_a: ['1', '2', '1'],
  pi_b: [
    [
      '10857046999023057135944570762232829481370756359578518086990519993285655852781',
      '11559732032986387107991004021392285783925812861821192530917403151452391805634',
    ],
    [
      '8495653923123431417604973247489272438418190587263600148770280649306958101930',
      '4082367875863433681332203403145435568316851327593401208105741076214120093531',
    ],
    ['1', '0'],
  ],
  pi_c: ['1', '2', '1'],
  protocol: 'groth16',
  curve: 'bn128',
};

export interface FakeProver extends Prover {
  readonly statements: PathStatement[];
  /** Number of proofs in progress. `activeMax` records the highest value reached. */
  active: number;
  activeMax: number;
  /** Hook that `proveMerkle` awaits before returning. By default, it resolves immediately. */
  onProve: (statement: PathStatement, options: ProveOptions) => Promise<void>;
}

const resultOf = (statement: PathStatement): ProveResult => ({
  proof: PLACEHOLDER_PROOF,
  publicSignals: [String(statement.path.root), String(statement.externalHash)],
  backend: 'snarkjs',
  timings: { queueMs: 0, witnessMs: 1.4, proveMs: 2, verifyMs: 3 },
});

export function fakeProver(threads = 2): FakeProver {
  const unused = (): never => {
    throw new Error('not used by workers');
  };
  const prover: FakeProver = {
    backend: 'snarkjs',
    threads,
    slots: threads,
    usage: { busyThreads: 0, waiting: 0, memoryBytes: 0, idleKeyBytes: 0 },
    statements: [],
    active: 0,
    activeMax: 0,
    onProve: async () => undefined,
    async proveMerkle(_circuit, statement, options = {}) {
      if (!('path' in statement)) return unused();
      options.onStage?.('witness');
      prover.statements.push(statement);
      prover.active += 1;
      prover.activeMax = Math.max(prover.activeMax, prover.active);
      try {
        await prover.onProve(statement, options);
      } finally {
        prover.active -= 1;
      }
      return resultOf(statement);
    },
    proveMerkleBatch: (circuit, batch, options) =>
      proveSequentially(
        'paths' in batch ? batch.paths : unused(),
        (statement, limits) => prover.proveMerkle(circuit, statement, limits),
        options,
      ),
    warmVerifier: unused,
    warm: unused,
    prove: unused,
    proveWitness: unused,
    proveBatch: unused,
    verify: unused,
    verifyBatch: unused,
    verifyPacked: unused,
    close: async () => undefined,
    [Symbol.asyncDispose]: async () => undefined,
  };
  return prover;
}

/** Returns a gate whose `wait` resolves once `open` is called, or rejects with `prover_aborted` on an abort. */
export function gate(): { readonly open: () => void; readonly wait: (options?: ProveOptions) => Promise<void> } {
  let open: () => void = () => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return {
    open: () => open(),
    wait: ({ signal } = {}) =>
      new Promise((resolve, reject) => {
        const stop = (): void => reject(new ZkraftError('prover_aborted', 'aborted'));
        if (signal?.aborted) stop();
        signal?.addEventListener('abort', stop, { once: true });
        void opened.then(resolve);
      }),
  };
}

/** Returns a prover whose proofs block until `open` is called, or reject when they are aborted. */
export function gatedProver(): { readonly prover: FakeProver; readonly open: () => void } {
  const prover = fakeProver();
  const { open, wait } = gate();
  prover.onProve = (_statement, options) => wait(options);
  return { prover, open };
}

export interface MemoryArtifacts extends LocalArtifactStore {
  readonly stored: Map<string, Uint8Array>;
  readonly pinned: Map<string, string>;
}

export function memoryArtifacts(): MemoryArtifacts {
  const stored = new Map<string, Uint8Array>();
  const pinned = new Map<string, string>();
  const found = (digest: string): Uint8Array => {
    const blob = stored.get(digest);
    if (blob === undefined) throw new ZkraftError('artifact_not_found', digest);
    return blob;
  };
  const blobs: LocalBlobStore = {
    async put(bytes) {
      stored.set(sha256Hex(bytes), bytes);
      return sha256Hex(bytes);
    },
    write: async (file, chunks) => void stored.set(file.digest, await collectChunks(file, chunks)),
    resume: (file, open) => blobs.write(file, open(0)),
    list: async () => [...stored].map(([digest, { length }]) => ({ digest, bytes: length, writtenAtMs: 0 })),
    remove: async (digest) => void stored.delete(digest),
    has: async (digest) => stored.has(digest),
    size: async (digest) => found(digest).length,
    async *read(digest, offset = 0) {
      yield found(digest).subarray(offset);
    },
    async get(digest) {
      const blob = found(digest);
      if (sha256Hex(blob) !== digest) throw new ZkraftError('artifact_corrupt', digest);
      return blob;
    },
  };
  const circuitOf = (circuitId: string, digest: string): PinnedCircuit => ({
    circuitId,
    digest,
    manifest: JSON.parse(new TextDecoder().decode(found(digest))) as CircuitManifest,
  });
  return {
    stored,
    pinned,
    blobs,
    circuits: {
      async pin(circuitId, digest) {
        if (!pinned.has(circuitId)) pinned.set(circuitId, digest);
        return circuitOf(circuitId, pinned.get(circuitId) ?? digest);
      },
      find: async (circuitId) => {
        const digest = pinned.get(circuitId);
        return digest === undefined ? undefined : circuitOf(circuitId, digest);
      },
      list: async () => [...pinned].map(([circuitId, digest]) => circuitOf(circuitId, digest)),
    },
  };
}

export interface FakeCircuit {
  readonly circuitId: string;
  readonly depth: number;
  readonly digest: string;
  /** The manifest and all circuit files, by digest. */
  readonly blobs: Map<string, Uint8Array>;
  readonly zkeyDigest: string;
}

/** Builds a circuit with a valid manifest and arbitrary bytes as its files. */
export function fakeCircuit(depth = 4, zkeyBytes = 200_000): FakeCircuit {
  const blobs = new Map<string, Uint8Array>();
  const file = (bytes: Uint8Array): { digest: string; bytes: number } => {
    blobs.set(sha256Hex(bytes), bytes);
    return { digest: sha256Hex(bytes), bytes: bytes.length };
  };
  const noise = (length: number, seed: number): Uint8Array =>
    Uint8Array.from({ length }, (_, i) => (Math.imul(i + seed, 2654435761) >>> 13) & 0xff);
  const files = {
    r1cs: file(noise(100, depth)),
    wasm: file(noise(5_000, depth + 1)),
    vkey: file(noise(900, depth + 2)),
    zkey: file(noise(zkeyBytes, depth + 3)),
  };
  const circuitId = `merkle-${depth}`;
  const manifest: CircuitManifest = {
    version: 1,
    circuitId,
    circuitType: 'merkle',
    depth,
    proofSystem: 'groth16',
    curve: 'bn254',
    trustedSetup: 'single-party',
    setupCheck: 'made-here',
    publicSignals: MERKLE_PUBLIC_SIGNALS,
    constraints: 10,
    wires: 10,
    createdAt: '2026-01-01T00:00:00.000Z',
    files,
  };
  const { digest } = file(encodeManifest(manifest));
  return { circuitId, depth, digest, blobs, zkeyDigest: files.zkey.digest };
}

/** Replaces the prover's `loadCircuit`, which would reject the fake keys. */
export const loadFakeCircuit: NonNullable<WorkerOptions['loadCircuit']> = async (
  artifacts,
  { circuitId, digest, manifest },
) => ({
  digest,
  circuitId,
  zkey: await artifacts.blobs.get(manifest.files.zkey.digest),
  wasm: await artifacts.blobs.get(manifest.files.wasm?.digest ?? ''),
  verificationKey: {} as never,
});

let epoch = 100n;

const leaseFor = (workerId: string, taskId: string = randomUUID()): Lease => {
  epoch += 1n;
  return { taskId, workerId, attempt: 1, epoch };
};

/** Builds a well-formed statement for the fake prover. The Merkle path does not hash to the stated root. */
export const fakeStatement = (depth: number, leafIndex = 1, leaf = 6n): PathStatement => ({
  path: { root: 1234n, leaf, leafIndex, siblings: Array(depth).fill(5n) },
  externalHash: 0n,
});

export function itemFor({ taskId, attempt }: Lease, { path, externalHash }: PathStatement): AssignmentItem {
  const { payload, input } = merkleTask(path, externalHash);
  return { taskId, attempt, requestId: 'req-1', payload: JSON.stringify(payload), input };
}

/** Builds an assignment of one task. The result also contains the task's lease. */
export function assignmentFor(
  workerId: string,
  circuit: Pick<FakeCircuit, 'circuitId' | 'depth' | 'digest'>,
  statement = fakeStatement(circuit.depth),
  lease = leaseFor(workerId),
): TaskAssignment & { readonly lease: Lease } {
  return {
    lease,
    workerId,
    epoch: lease.epoch,
    timeoutMs: 60_000n,
    preparationMs: 60_000n,
    witnessLimits: undefined,
    ownerTag: 'tag',
    circuit: { circuitId: circuit.circuitId, manifestDigest: fromHex(circuit.digest) },
    items: [itemFor(lease, statement)],
  };
}

export type StartOverrides = Partial<WorkerOptions> & { readonly coordinatorAddresses: readonly string[] };

/** Starts a worker with a short reconnect backoff. Dependencies that `overrides` omits are replaced by fakes. */
export function startTestWorker(overrides: StartOverrides): Promise<Worker> {
  return startWorker({
    id: 'w1',
    prover: fakeProver(),
    artifacts: memoryArtifacts(),
    loadCircuit: loadFakeCircuit,
    softwareVersion: '0.0.0',
    logger: silentLogger,
    backoff: { initialMs: 5, capMs: 40 },
    'worker.drain_timeout': 1_000,
    flushMs: 60_000,
    ...overrides,
  });
}
