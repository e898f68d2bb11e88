/** Merkle circuits with cached keys, and a naive tree over circomlibjs's Poseidon as a test oracle. */
import { rm } from 'node:fs/promises';
import { readInteger, writeInteger } from '../../src/common/index.ts';
import { type ArtifactStore, type CircuitArtifacts, loadCircuit, merkleCircuitId } from '../../src/prover/internal.ts';
import { cachedFixture, codeDigest } from './fixture-cache.ts';
import { putMerkleKeys } from './shared-keys.ts';
import { temporaryDirectory } from './temporary-directory.ts';

export type MerkleCircuit = CircuitArtifacts & { readonly zkey: Uint8Array; readonly wasm: Uint8Array };

export interface MerkleKeys {
  readonly store: ArtifactStore;
  readonly dir: string;
  readonly circuits: ReadonlyMap<number, MerkleCircuit>;
  remove(): Promise<void>;
}

/** Copies the cached keys for these depths into a temporary artifact directory and loads the circuits. */
export async function makeMerkleKeys(...depths: readonly number[]): Promise<MerkleKeys> {
  const dir = temporaryDirectory('artifacts');
  const store = await putMerkleKeys(dir, depths);
  const circuits = new Map<number, MerkleCircuit>();
  for (const depth of depths) {
    const pinned = await store.circuits.find(merkleCircuitId(depth));
    if (pinned !== undefined) circuits.set(depth, await loadCached(store, pinned.digest));
  }
  return { store, dir, circuits, remove: () => rm(dir, { recursive: true, force: true }) };
}

/** Caches the result of `loadCircuit`, which starts a thread to check the files. */
async function loadCached(store: ArtifactStore, digest: string): Promise<MerkleCircuit> {
  const {
    zkey,
    wasm,
    wireMap: map,
    ...rest
  } = await cachedFixture([digest, await codeDigest('src/prover/artifacts/load.ts')], () => loadCircuit(store, digest));
  // Copy the cached arrays. They are views of one large buffer, and sending a view to a thread clones the whole buffer.
  return {
    ...rest,
    zkey: (zkey as Uint8Array).slice(),
    wasm: (wasm as Uint8Array).slice(),
    ...(map ? { wireMap: { ...map, sources: map.sources.slice(), packs: map.packs.slice() } } : {}),
  };
}

type OracleHash = (...inputs: bigint[]) => bigint;

/** The functions of circomlibjs's WebAssembly module. Their arguments are addresses and counts of field elements. */
interface PoseidonExports {
  poseidon(state: number, inputs: number, inputCount: number, outputs: number, outputCount: number): void;
  frm_toMontgomery(from: number, to: number): void;
  frm_fromMontgomery(from: number, to: number): void;
}

let oracle: Promise<OracleHash> | undefined;

/** Loads the Poseidon hash of circomlibjs, for 1 to 16 field elements. */
export function oraclePoseidon(): Promise<OracleHash> {
  oracle ??= loadPoseidon();
  return oracle;
}

/** circomlibjs takes seconds to generate its WebAssembly module, so the module is cached and called directly. */
async function loadPoseidon(): Promise<OracleHash> {
  const { code, memoryBytes } = await cachedFixture('poseidon', async () => {
    const { F } = await (await import('circomlibjs')).buildPoseidon();
    const { code, u8 } = Reflect.get(F, 'tm') as Record<'code' | 'u8', Uint8Array<ArrayBuffer>>;
    return { code, memoryBytes: u8.length };
  });
  // The arguments are in an additional page.
  const memory = new WebAssembly.Memory({ initial: memoryBytes / 2 ** 16 + 1 });
  const [zeroAt, outputAt, inputsAt] = [memoryBytes, memoryBytes + 32, memoryBytes + 64];
  const instance = new WebAssembly.Instance(new WebAssembly.Module(code), { env: { memory } });
  const wasm = instance.exports as unknown as PoseidonExports;
  const view = new DataView(memory.buffer);
  return (...inputs) => {
    for (const [i, input] of inputs.entries()) {
      const at = inputsAt + 32 * i;
      writeInteger(view, at, input);
      wasm.frm_toMontgomery(at, at);
    }
    wasm.poseidon(zeroAt, inputsAt, inputs.length, outputAt, 1);
    wasm.frm_fromMontgomery(outputAt, outputAt);
    return readInteger(view, outputAt);
  };
}

/** Pads `leaves` with zeros to 2^depth entries, builds the full tree, and returns its levels from the leaves up. */
export function naiveLevels(hash: OracleHash, leaves: readonly bigint[], depth: number): bigint[][] {
  let level = Array.from({ length: 2 ** depth }, (_, i) => leaves[i] ?? 0n);
  const levels = [level];
  while (level.length > 1) {
    const below = level;
    level = Array.from({ length: below.length / 2 }, (_, i) => hash(below[2 * i] ?? 0n, below[2 * i + 1] ?? 0n));
    levels.push(level);
  }
  return levels;
}
