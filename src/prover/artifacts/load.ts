/**
 * Loads circuits from a store or from files, and copies circuits between stores.
 *
 * Stored data is not trusted. Loading checks blob digests, the sizes and counts in the manifest, and the header of the
 * proving key. A prover checks the key's coefficients, and that its points are on their curves, when it first uses the key.
 */

import { requireObject, ZkraftError } from '../../common/core/index.ts';
import { DIGEST_HEX, sha256Hex, slicedSha256Hex } from '../../common/node/index.ts';
import { builtInCircuit } from '../circuits/built-in.ts';
import type { KeyPolicy } from '../claims.ts';
import {
  type BinaryFile,
  type FileSource,
  isOnDisk,
  openZkey,
  parseVerificationKey,
  readRange,
} from '../formats/index.ts';
import { checkKeyHeader } from '../formats/proving-key.ts';
import { openFile } from '../node/index.ts';
import type { CircuitArtifacts } from '../types.ts';
import { readCalculator } from '../witness/index.ts';
import { type CheckedFiles, parseVkeyJson } from './check.ts';
import { checkCircuitFiles } from './check-thread.ts';
import { checkCircuitId, parseManifest } from './manifest.ts';
import { verifyBlob } from './streams.ts';
import type { ArtifactStore, CircuitManifest, ManifestFile, PinnedCircuit } from './types.ts';

export interface LoadOptions {
  readonly signal?: AbortSignal;
  /** @internal The store has just verified the key while writing it, so a key on disk is not hashed again. */
  readonly isKeyVerified?: boolean;
}

/**
 * Loads and validates a circuit. `circuitRef` is a pinned circuit, a circuit ID or a manifest digest. The r1cs file is
 * not required. Rejects with `circuit_not_found`, `artifact_not_found`, `artifact_corrupt`, `zkey_invalid`,
 * `key_refused`, `circuit_wasm_invalid` or `vkey_invalid`.
 *
 * The key of an inclusion circuit is small and is read into memory. Any other key in a local store stays on disk. The
 * witness calculator of a custom circuit, which may be untrusted, does not run until a prover uses the circuit.
 *
 * @example
 * // `zkraft setup --depth 4` writes this store.
 * const store = await openDirectoryArtifacts('.zkraft/artifacts');
 * const circuit = await loadCircuit(store, 'merkle-4');
 */
export async function loadCircuit(
  store: ArtifactStore,
  circuitRef: PinnedCircuit | string,
  options: LoadOptions = {},
): Promise<CircuitArtifacts> {
  const { digest, manifest } = await resolveManifest(store, circuitRef);
  const { zkey, wasm, vkey, wireNames } = manifest.files;
  const circuit = builtInCircuit(manifest.circuitId);
  const files = {
    zkey: await (wireNames && circuit?.type === 'merkle' ? fetchFile(store, zkey) : openKey(store, zkey, options)),
    wasm: wasm && (await fetchFile(store, wasm)),
    vkey: await fetchFile(store, vkey),
    ...(wireNames ? { wireNames: { circuitId: manifest.circuitId, names: await fetchFile(store, wireNames) } } : {}),
  };
  const { verificationKey, wires, wireMap } =
    files.wasm && files.wireNames
      ? await checkCircuitFiles({ ...files, wasm: files.wasm }, options.signal)
      : checkKeys(files.zkey, files.vkey);
  if (wires !== manifest.wires || verificationKey.nPublic !== manifest.publicSignals.length) {
    throw new ZkraftError(
      'artifact_corrupt',
      `the manifest ${digest} declares ${manifest.wires} wires and ${manifest.publicSignals.length} public signals; ` +
        `its zkey has ${wires} and ${verificationKey.nPublic}`,
      { field: 'manifest' },
    );
  }
  return {
    digest,
    circuitId: manifest.circuitId,
    ...(manifest.owner === undefined ? {} : { owner: manifest.owner }),
    zkey: files.zkey,
    ...(files.wasm ? { wasm: files.wasm } : {}),
    verificationKey,
    ...(wireMap ? { wireMap } : {}),
  };
}

/** Lists the files that `loadCircuit` reads. */
export const provingFiles = ({ files }: CircuitManifest): ManifestFile[] =>
  [files.vkey, files.wasm, files.zkey, files.wireNames].filter((file) => file !== undefined);

/** Returns whether a circuit must be loaded again because its key on disk was removed, replaced or modified. */
export function hasKeyChanged({ zkey }: CircuitArtifacts): boolean {
  try {
    readRange(zkey, { offset: 0, length: 0 });
    return false;
  } catch {
    return true;
  }
}

async function openKey(store: ArtifactStore, file: ManifestFile, { isKeyVerified }: LoadOptions): Promise<BinaryFile> {
  const path = store.blobs.pathOf?.(file.digest);
  if (path === undefined || !(await store.blobs.has(file.digest))) return fetchFile(store, file);
  // Open the file before verifying it, so that later reads detect any change after this point.
  const key = openFile(path, 'zkey');
  if (!isKeyVerified) await verifyBlob(store.blobs, file);
  return key;
}

function checkKeys(zkey: BinaryFile, vkey: Uint8Array): CheckedFiles {
  const key = openZkey(zkey);
  const verificationKey = checkKeyHeader(key, { verificationKey: parseVerificationKey(parseVkeyJson(vkey)) });
  return { verificationKey, wires: key.header.wires };
}

async function resolveManifest(
  store: ArtifactStore,
  circuitRef: PinnedCircuit | string,
): Promise<{ digest: string; manifest: CircuitManifest }> {
  // Read the manifest from the store, because the caller's `circuitRef.manifest` might not match the digest.
  if (typeof circuitRef !== 'string')
    return { digest: circuitRef.digest, manifest: await manifestAt(store, circuitRef.digest) };
  if (DIGEST_HEX.test(circuitRef)) return { digest: circuitRef, manifest: await manifestAt(store, circuitRef) };
  const pinned = await store.circuits.find(circuitRef);
  if (!pinned) throw noKeys(circuitRef);
  return { digest: pinned.digest, manifest: pinned.manifest };
}

async function manifestAt(store: ArtifactStore, digest: string): Promise<CircuitManifest> {
  return parseManifest(await store.blobs.get(digest));
}

async function fetchFile(store: ArtifactStore, file: ManifestFile): Promise<Uint8Array> {
  const bytes = await store.blobs.get(file.digest);
  if (bytes.length !== file.bytes) {
    throw new ZkraftError('artifact_corrupt', `the blob ${file.digest} has ${bytes.length} bytes, not ${file.bytes}`);
  }
  return bytes;
}

export interface CircuitFromFilesOptions extends KeyPolicy {
  /**
   * The Groth16 proving key. A key on disk can have any size and is read in parts when a prover needs it. Whether on
   * disk or in memory, the key must remain unchanged while the circuit is in use.
   */
  readonly zkey: FileSource;
  /** The circom 2 witness calculator. Without it, the circuit works only with `Prover.proveWitness`. */
  readonly wasm?: FileSource | undefined;
  /** ID to give the loaded circuit. Defaults to `custom`. `proveMerkle` needs that of the built-in circuit, such as `merkle-20`. */
  readonly circuitId?: string;
}

/**
 * Opens any circom circuit and validates the header of its key. Rejects with `file_not_found`, `file_invalid`,
 * `zkey_invalid`, `zkey_curve_unsupported`, `key_refused` or `circuit_wasm_invalid`. The rest of the key and of the witness
 * calculator is validated when a prover first uses the circuit. Pass a compressed or chunked file through `unpackFile` first.
 *
 * @example
 * const circuit = await circuitFromFiles({ zkey: 'circuit.zkey', wasm: 'circuit.wasm' });
 * console.log(circuit.verificationKey.protocol); // groth16
 */
export async function circuitFromFiles(options: CircuitFromFilesOptions): Promise<CircuitArtifacts> {
  requireObject(options, 'options', '{ zkey, wasm }');
  const { circuitId = 'custom', allowInsecureKey = false } = options;
  checkCircuitId(circuitId);
  const zkey = openFile(options.zkey, 'zkey');
  const wasm = options.wasm === undefined ? undefined : readCalculator(openFile(options.wasm, 'wasm'));
  const verificationKey = checkKeyHeader(openZkey(zkey), { allowInsecureKey });
  // Hashing a key takes longer than loading it, so identify a key on disk by its path and file metadata.
  const keyId = isOnDisk(zkey) ? sha256Hex(`${zkey.version} ${zkey.path}`) : await slicedSha256Hex(zkey);
  const digest = sha256Hex('zkraft circuit files\n', keyId, wasm ? await slicedSha256Hex(wasm) : '');
  return { digest, circuitId, zkey, ...(wasm ? { wasm } : {}), verificationKey };
}

/**
 * Copies a circuit's files from the store `from` to the store `to`, and pins the circuit ID in `to`. Blobs that `to`
 * already has are skipped, unless they need repair; the others are checked against their digests. If `to` already pins
 * this ID, only repairs, and returns the circuit that is pinned there. Rejects with `circuit_not_found` if neither store has the circuit.
 */
export async function publishCircuit(
  from: ArtifactStore,
  to: ArtifactStore,
  circuitId: string,
): Promise<PinnedCircuit> {
  const existing = await to.circuits.find(circuitId);
  if (existing && !to.blobs.needsRepair) return existing;
  const pinned = await from.circuits.find(circuitId);
  if (!pinned) return existing ?? Promise.reject(noKeys(circuitId));
  const { r1cs, ...files } = pinned.manifest.files;
  // Copy the r1cs file only if `from` has it. Proving does not need this file, and workers do not store it.
  const hasR1cs = r1cs !== undefined && (await from.blobs.has(r1cs.digest));
  const manifest = { digest: pinned.digest, bytes: await from.blobs.size(pinned.digest) };
  for (const file of [...Object.values(files), ...(hasR1cs ? [r1cs] : []), manifest]) {
    const isMissing = !existing && !(await to.blobs.has(file.digest));
    if (isMissing || (await to.blobs.needsRepair?.(file.digest)))
      await to.blobs.write(file, from.blobs.read(file.digest));
  }
  return to.circuits.pin(circuitId, pinned.digest);
}

const noKeys = (circuitId: string): ZkraftError =>
  new ZkraftError('circuit_not_found', `no keys found for circuit ${circuitId}`, {
    field: 'circuitId',
    remedy: 'generate them with zkraft setup',
  });
