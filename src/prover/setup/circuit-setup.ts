/**
 * The setup pipeline: compile a circuit, generate and validate its key, store the files, and pin the circuit (bind its
 * ID to the manifest that lists those files).
 *
 * Concurrent setups of one circuit each generate a key, and all return the first key to be pinned. The heavy work runs
 * off the calling thread. An aborted setup pins nothing, but may leave unreferenced files in the artifact store.
 */

import { basename, dirname, join } from 'node:path';
import { requireObject, ZkraftError } from '../../common/core/index.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../common/node/index.ts';
import {
  type ArtifactStore,
  type CircuitManifest,
  checkCircuitFiles,
  checkCircuitId,
  encodeManifest,
  type ManifestFile,
  type PinnedCircuit,
} from '../artifacts/index.ts';
import { builtInCircuit, requireBuiltInCircuit } from '../circuits/built-in.ts';
import { signalLengths } from '../circuits/ids.ts';
import { encodeWireNames, wireNamesOf } from '../circuits/wire-names.ts';
import { parseR1cs, type VerificationKey } from '../formats/index.ts';
import type { KernelModule } from '../kernels/index.ts';
import { selectKernels } from '../node/index.ts';
import { runInChild } from '../threads/child.ts';
import { allowedThreads, checkThreads } from '../threads/thread-count.ts';
import { type CircomSource, compileCircuit, mainFileText } from './compile.ts';
import { phase2Setup } from './phase2.ts';
import { recognizePtau } from './public-ptau.ts';
import { singlePartySetup } from './single-party.ts';

export type SetUpStage = 'compile' | 'key' | 'check' | 'store' | 'done';

/** Input of a setup: circom source, or already compiled r1cs and wasm files. */
export type CircuitSource =
  | { readonly circom: CircomSource }
  | {
      readonly r1cs: Uint8Array;
      readonly wasm: Uint8Array;
      /** Names of the public signals in wire order. The default names are `public[0]`, `public[1]` and so on. */
      readonly publicSignals?: readonly string[];
    };

export interface SetUpOptions {
  /** The ID of a built-in circuit, such as `merkle-20`, or a name for the circuit in `source`. */
  readonly circuitId: string;
  /** Omit the source for a built-in circuit. */
  readonly source?: CircuitSource;
  readonly artifacts: ArtifactStore;
  /**
   * Path of a powers-of-tau file that has been prepared for phase 2. If set, a ceremony with one contribution
   * replaces the single-party setup.
   */
  readonly ptauPath?: string;
  /**
   * Number of threads for key generation, from 0 to 256. Default: the number of CPUs
   * available to the process.
   */
  readonly threads?: number;
  readonly signal?: AbortSignal;
  /** Progress callback. `fraction` covers the entire setup and rises monotonically from 0 to 1. */
  readonly onProgress?: (stage: SetUpStage, fraction: number) => void;
}

export interface SetUpResult extends PinnedCircuit {
  /**
   * True if this call pinned the circuit; false if the circuit was already pinned or a concurrent setup finished first.
   */
  readonly created: boolean;
}

/** Fraction of the total setup time that precedes each stage, measured for the Merkle circuit of depth 20. */
const STAGE_STARTS: Readonly<Record<SetUpStage, number>> = { compile: 0, key: 0.52, check: 0.76, store: 0.99, done: 1 };

/**
 * Returns the pinned circuit, first generating its keys if the ID is not yet pinned. Keys are never replaced: for a
 * pinned ID, `ptauPath` is not used, and a `source` that compiles to other files rejects with `already_set_up`.
 *
 * Rejects with `invalid_request` if the circuit ID is malformed, is built in although `source` is given, or is not
 * built in although `source` is omitted. Also rejects with `invalid_input` for an invalid `threads`,
 * `artifact_not_found` if a pinned circuit's file is missing, `compile_failed` or `cancelled`. Errors from key
 * generation, the check of the new files and the artifact store are passed on.
 *
 * @example
 * const artifacts = await openDirectoryArtifacts('.zkraft/artifacts');
 * const circuit = await loadCircuit(artifacts, await setUpCircuit({ circuitId: 'merkle-4', artifacts }));
 */
export async function setUpCircuit(options: SetUpOptions): Promise<SetUpResult> {
  requireObject(options, 'options', '{ circuitId, artifacts }');
  const { artifacts, circuitId, signal } = options;
  checkCircuitId(circuitId);
  const builtIn = builtInCircuit(circuitId);
  if (builtIn && options.source) {
    const message = `${circuitId} is reserved for a built-in circuit`;
    throw new ZkraftError('invalid_request', message, { field: 'circuitId', remedy: 'choose another circuit ID' });
  }
  const source = options.source ?? { circom: builtInSource(circuitId) };
  if (options.threads !== undefined) checkThreads(options.threads, 'invalid_input');
  requireObject(artifacts, 'artifacts', 'the awaited result of openDirectoryArtifacts');
  const report = (stage: SetUpStage, fraction = 0): void => {
    const next = { compile: STAGE_STARTS.key, key: STAGE_STARTS.check, check: STAGE_STARTS.store, store: 1, done: 1 }[
      stage
    ];
    options.onProgress?.(stage, STAGE_STARTS[stage] + (next - STAGE_STARTS[stage]) * fraction);
  };
  const step = (stage: SetUpStage): void => {
    if (signal?.aborted) throw new ZkraftError('cancelled', `the setup of ${circuitId} was cancelled`);
    report(stage);
  };

  const existing = await artifacts.circuits.find(circuitId);
  if (existing) {
    await checkFilesExist(artifacts, existing);
    if (options.source) {
      const { r1cs, wasm } = await resolveSource(source, signal);
      const { files } = existing.manifest;
      if (files.wasm?.digest !== sha256Hex(wasm) || (files.r1cs && files.r1cs.digest !== sha256Hex(r1cs))) {
        const message = `${circuitId} already has keys for another source`;
        const remedy = 'choose another circuit ID or artifact store';
        throw new ZkraftError('already_set_up', message, { field: 'source', remedy });
      }
    }
    report('done');
    return { ...existing, created: false };
  }
  step('compile');
  const compiled = await resolveSource(source, signal);
  step('key');
  const key = await generateKey(compiled.r1cs, options, (fraction) => report('key', fraction));
  step('check');
  const vkey = new TextEncoder().encode(`${JSON.stringify(key.verificationKey, null, 1)}\n`);
  const names = builtIn?.witnesses?.generator && compiled.wireNames?.(key.wires);
  const wireNames = names && { circuitId, names };
  // Phase 2 has already validated the points of its key.
  const checksPoints = options.ptauPath === undefined;
  await checkCircuitFiles(
    { zkey: key.zkey, wasm: compiled.wasm, vkey, checksPoints, ...(wireNames ? { wireNames } : {}) },
    signal,
  );
  step('store');
  const put = async (bytes: Uint8Array): Promise<ManifestFile> => ({
    digest: await artifacts.blobs.put(bytes),
    bytes: bytes.length,
  });
  const manifest: CircuitManifest = {
    version: 1,
    circuitId,
    circuitType: builtIn?.type ?? 'custom',
    ...(builtIn?.depth === undefined ? {} : { depth: builtIn.depth }),
    proofSystem: 'groth16',
    curve: 'bn254',
    // A key generated from a .ptau file is also marked single-party, because phase 2 has only one contribution. The
    // operator who runs this setup could keep the secret delta and forge proofs.
    trustedSetup: 'single-party',
    setupCheck: 'made-here',
    ...(options.ptauPath && { ptauFile: (await recognizePtau(options.ptauPath, { signal })).ptauFile }),
    publicSignals: compiled.publicSignals(key.publics),
    constraints: key.constraints,
    wires: key.wires,
    createdAt: new Date().toISOString(),
    files: {
      r1cs: await put(compiled.r1cs),
      wasm: await put(compiled.wasm),
      zkey: await put(key.zkey),
      vkey: await put(vkey),
      ...(names ? { wireNames: await put(names) } : {}),
    },
  };
  const digest = await artifacts.blobs.put(encodeManifest(manifest));
  const pinned = await artifacts.circuits.pin(circuitId, digest);
  report('done');
  return { ...pinned, created: pinned.digest === digest };
}

interface Compiled {
  readonly r1cs: Uint8Array;
  readonly wasm: Uint8Array;
  publicSignals(count: number): readonly string[];
  /** Encodes the wire name file. Available only if the circuit was compiled from source. */
  wireNames?(wires: number): Uint8Array;
}

async function resolveSource(source: CircuitSource, signal: AbortSignal | undefined): Promise<Compiled> {
  if ('circom' in source) {
    const { r1cs, wasm, symbols } = await compileCircuit(source.circom, { signal });
    return {
      r1cs,
      wasm,
      publicSignals: (count) => publicNames(symbols, count),
      wireNames: (wires) => encodeWireNames(symbols, wires),
    };
  }
  const { r1cs, wasm, publicSignals } = source;
  return {
    r1cs,
    wasm,
    publicSignals: (count) => publicSignals ?? Array.from({ length: count }, (_, i) => `public[${i}]`),
  };
}

/** Returns the names of wires 1 to `count` (outputs, then public inputs) without the `main.` prefix. */
function publicNames(symbols: string, count: number): string[] {
  const [, ...names] = wireNamesOf(symbols, count + 1);
  return names.map((name, i) => name?.replace(/^main\./, '') ?? `public[${i}]`);
}

interface GeneratedKey {
  readonly zkey: Uint8Array;
  readonly verificationKey: VerificationKey;
  readonly constraints: number;
  readonly wires: number;
  readonly publics: number;
}

/** Timeout for key generation. The largest circuits can take hours on one core. */
const KEY_TIMEOUT_MS = 6 * 3_600_000;

async function generateKey(
  r1cs: Uint8Array,
  options: SetUpOptions,
  onFraction: (fraction: number) => void,
): Promise<GeneratedKey> {
  const { ptauPath, signal } = options;
  const threads = options.threads ?? allowedThreads();
  // The single-party setup runs in a thread of its own, which starts further threads.
  if (ptauPath === undefined) {
    // Select the kernels before starting that thread, because the selection may set process-wide V8 flags.
    const request: KeyRequest = { r1cs, threads, kernel: (await selectKernels()).kernel };
    return await runInChild<typeof runKeyGeneration>(
      { moduleUrl: import.meta.url, exportName: 'runKeyGeneration', args: request },
      { child: 'thread', activity: 'the key generation', signal, timeoutMs: KEY_TIMEOUT_MS, onProgress: onFraction },
    );
  }
  const { constraints, wires, publics } = parseR1cs(r1cs);
  const key = await phase2Setup(r1cs, ptauPath, { threads, signal, onProgress: (_, fraction) => onFraction(fraction) });
  return { ...key, constraints, wires, publics };
}

interface KeyRequest {
  readonly r1cs: Uint8Array;
  readonly threads: number;
  readonly kernel: KernelModule;
}

/** Runs the single-party setup inside its thread. */
export async function runKeyGeneration(request: KeyRequest, report: (fraction: number) => void): Promise<GeneratedKey> {
  const { constraints, wires, publics } = parseR1cs(request.r1cs);
  const { zkey, verificationKey } = await singlePartySetup(request.r1cs, {
    threads: request.threads,
    kernel: request.kernel,
    onProgress: ({ done, total }) => report(total > 0 ? done / total : 0),
  });
  return { zkey, verificationKey, constraints, wires, publics };
}

/**
 * Throws `artifact_not_found` if a required file of a pinned circuit is missing. The file is not regenerated: repeating
 * the setup would produce different keys, under which existing proofs would not verify.
 */
async function checkFilesExist({ blobs }: ArtifactStore, { circuitId, manifest }: PinnedCircuit): Promise<void> {
  for (const [name, { digest }] of Object.entries(manifest.files)) {
    // The r1cs file is optional: proving does not need it, and workers do not store it.
    if (name === 'r1cs' || (await blobs.has(digest))) continue;
    throw new ZkraftError(
      'artifact_not_found',
      `the ${name} file of ${circuitId} is missing (blob ${digest}) and cannot be regenerated without invalidating existing proofs`,
      { field: 'circuitId', remedy: 'restore it from a backup, or use another --data-dir' },
    );
  }
}

/** Returns the circom source of a built-in circuit. Throws `invalid_request` for any other ID. */
export function builtInSource(circuitId: string): CircomSource {
  const { file, main, poseidonInputs, publicInputs = [] } = requireBuiltInCircuit(circuitId, 'circuitId');
  const names = [...signalLengths(publicInputs).keys()];
  return {
    text: mainFileText(basename(file), { template: main, publicInputs: names }),
    includePaths: [join(PACKAGE_ROOT, 'circuits', dirname(file))],
    ...(poseidonInputs === undefined ? {} : { poseidonInputs }),
    simplification: 2,
  };
}
