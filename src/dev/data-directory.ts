/** Prepares the data directory of `zkraft dev` and `zkraft cluster up`. */

import { existsSync, readFileSync } from 'node:fs';
import { ZkraftError } from '../common/index.ts';
import { createKeyFile, parseMasterKeys } from '../launch/encryption.ts';
import { merkleCircuitId, openDirectoryArtifacts, publishCircuit, setUpCircuit } from '../prover/index.ts';
import { generateMasterKey, openStore, type Store, type StoreOptions } from '../store/index.ts';
import { encryptionKeyFile } from './local-network.ts';

/**
 * Opens the store with the master keys in the directory's key file. If the key file is missing, creates it, but only if
 * the database has no encrypted data. Rejects with `encryption_key_missing` or `encryption_key_wrong` if the file lacks
 * a required key.
 */
export async function openStoreWithKeyFile(dir: string, options: StoreOptions): Promise<Store> {
  const file = encryptionKeyFile(dir);
  const exists = existsSync(file);
  const text = exists ? readFileSync(file, 'utf8') : generateMasterKey();
  const encryptionKeys = parseMasterKeys(text, `file ${file}`);
  const store = await openStore({ ...options, encryptionKeys });
  try {
    const absent = (await store.encryption.status()).find((key) => !key.configured);
    if (absent !== undefined) {
      throw new ZkraftError(
        exists ? 'encryption_key_wrong' : 'encryption_key_missing',
        `the database in ${dir} requires the master key with ID ${absent.id}, but ${file} ${exists ? 'does not contain that key' : 'is missing'}; restore the file from your copy, or move ${dir} aside to start without the stored trees and tasks`,
      );
    }
    if (encryptionKeys.length === 0) {
      throw new ZkraftError('encryption_key_missing', `${file} is empty; delete the file to generate a new key`);
    }
    if (!exists) await createKeyFile(file, text);
    return store;
  } catch (error) {
    await store.close();
    throw error;
  }
}

export interface KeyOptions {
  readonly dir: string;
  readonly store: Store;
  readonly depths: readonly number[];
  /** Progress callback, with `fraction` from 0 to 1. */
  readonly onProgress: (fraction: number, stage: string) => void;
  readonly signal?: AbortSignal;
}

/** Generates any Merkle circuit keys that are missing from `dir`, and publishes the circuits to the database. */
export async function publishKeys({ dir, store, depths, onProgress, signal }: KeyOptions): Promise<void> {
  const local = await openDirectoryArtifacts(dir);
  const share = 1 / depths.length;
  for (const [i, depth] of depths.entries()) {
    const circuit = await setUpCircuit({
      circuitId: merkleCircuitId(depth),
      artifacts: local,
      onProgress: (stage, fraction) => {
        if (stage !== 'done') onProgress(share * (i + fraction), `keys for depth ${depth}: ${stage}`);
      },
      ...(signal === undefined ? {} : { signal }),
    });
    await publishCircuit(local, store.artifacts, circuit.circuitId);
    onProgress(share * (i + 1), `keys for depth ${depth}`);
    signal?.throwIfAborted();
  }
}
