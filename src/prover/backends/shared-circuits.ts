/**
 * An LRU cache of circuits in shared memory, so that all threads use one copy of each key. Eviction is safe at any
 * time, because a running call holds its own reference to the buffers. A key on disk is not copied.
 */
import { LRUCache } from 'lru-cache';
import { isOnDisk, normalizeVerificationKey, openZkey, type ZkeyFile } from '../formats/index.ts';
import type { CircuitArtifacts, WireMap, WitnessLimits } from '../types.ts';

/** A circuit in a form that can be sent to a thread without copying its files. */
export interface SharedCircuit extends Pick<CircuitArtifacts, 'digest' | 'circuitId' | 'verificationKey'> {
  readonly owner?: string | undefined;
  readonly wireMap?: WireMap;
  readonly key: ZkeyFile;
  /** The witness calculator. */
  readonly wasm?: SharedArrayBuffer;
  readonly witnessLimits?: WitnessLimits | undefined;
}

const CACHE_BYTES_MAX = 1024 * 1024 * 1024;
/** Upper limit on `circuitsMax`, needed because `lru-cache` allocates a slot for every possible entry up front. */
const CACHE_ENTRIES_MAX = 4_096;
/** Maximum bytes copied per iteration of the event loop, so that copying a large key does not delay timers and I/O. */
const SLICE_BYTES = 4 * 1024 * 1024;

export class SharedCircuits {
  readonly #cache: LRUCache<string, Promise<SharedCircuit>>;
  /** Circuits whose key is on disk. The copy of such a circuit's calculator lives only as long as the caller's object. */
  readonly #onDisk = new WeakMap<CircuitArtifacts, Promise<SharedCircuit>>();

  constructor(circuitsMax: number) {
    this.#cache = new LRUCache({ max: Math.min(circuitsMax, CACHE_ENTRIES_MAX), maxSize: CACHE_BYTES_MAX });
  }

  get(circuit: CircuitArtifacts): Promise<SharedCircuit> {
    const { digest, zkey, wasm } = circuit;
    const cached = isOnDisk(zkey) ? this.#onDisk.get(circuit) : this.#cache.get(digest);
    if (cached) return cached;
    const shared = share(circuit);
    // Do not cache a failed allocation, which may succeed later.
    shared.catch(() => {
      if (this.#onDisk.has(circuit)) this.#onDisk.delete(circuit);
      else this.#cache.delete(digest);
    });
    if (isOnDisk(zkey)) {
      this.#onDisk.set(circuit, shared);
      return shared;
    }
    const bytes = zkey.length + (wasm?.length ?? 0);
    // Clamp the size so that an oversized circuit is still cached. Such a circuit evicts all other entries.
    this.#cache.set(digest, shared, { size: Math.min(CACHE_BYTES_MAX, Math.max(1, bytes)) });
    return shared;
  }

  clear(): void {
    this.#cache.clear();
  }
}

async function share(circuit: CircuitArtifacts): Promise<SharedCircuit> {
  const { digest, circuitId, owner, verificationKey, wireMap, zkey, wasm } = circuit;
  return {
    digest,
    circuitId,
    owner,
    // In this form, the key lacks `vk_alphabeta_12`, and a thread's verifier prepares it once for all uses.
    verificationKey: normalizeVerificationKey(verificationKey),
    ...(wireMap ? { wireMap } : {}),
    key: openZkey(isOnDisk(zkey) ? zkey : new Uint8Array(await shareBytes(zkey))),
    ...(wasm ? { wasm: await shareBytes(wasm) } : {}),
  };
}

async function shareBytes(bytes: Uint8Array): Promise<SharedArrayBuffer> {
  if (bytes.buffer instanceof SharedArrayBuffer && bytes.byteLength === bytes.buffer.byteLength) return bytes.buffer;
  const shared = new SharedArrayBuffer(bytes.length);
  const target = new Uint8Array(shared);
  for (let at = 0; at < bytes.length; at += SLICE_BYTES) {
    if (at > 0) await new Promise((resolve) => setImmediate(resolve));
    target.set(bytes.subarray(at, at + SLICE_BYTES), at);
  }
  return shared;
}
