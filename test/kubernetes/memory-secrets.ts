/** A namespace's Secrets in memory. */
import assert from 'node:assert/strict';
import type { SecretData, SecretStore } from '../../src/kubernetes/secret-store.ts';

export class MemorySecrets implements SecretStore {
  readonly stored: Map<string, SecretData>;
  /** The number of writes that succeed before all further ones fail. */
  writesLeft = Number.POSITIVE_INFINITY;

  constructor(stored: Readonly<Record<string, SecretData>> = {}) {
    this.stored = new Map(Object.entries(stored));
  }

  read = async (name: string): Promise<SecretData | undefined> => this.stored.get(name);
  create = (name: string, data: SecretData): Promise<void> => this.#write(name, data, false);
  replace = (name: string, data: SecretData): Promise<void> => this.#write(name, data, true);

  async #write(name: string, data: SecretData, exists: boolean): Promise<void> {
    assert.equal(this.stored.has(name), exists, name);
    if (this.writesLeft-- <= 0) throw new Error('the API server is unavailable');
    this.stored.set(name, data);
  }
}
