/** Helpers shared by the store tests. */
import { after, afterEach, before, beforeEach } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import type { Scope } from '../../src/common/index.ts';
import { newApiKey, openStore, type Store, type StoreOptions } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';

/** A timeout that never expires during a test. */
export const HOUR_MS = 3_600_000;

/** Opens a store whose statements do not time out on a busy machine. */
export const openTestStore = (options: StoreOptions): Promise<Store> =>
  openStore({ encryptionKeys, statementTimeoutMs: HOUR_MS, ...options });

/** Stores a new API key of an owner, and returns the key. */
export async function createApiKey(store: Store, name: string, scopes: readonly Scope[]): Promise<string> {
  const { key, hash } = newApiKey();
  await store.keys.create({ name, hash, scopes }, { actor: 'test', requestId: 'test' });
  return key;
}

interface TestDatabase {
  readonly url: string;
  readonly store: Store;
  /** A connection for the test's own SQL. */
  readonly client: Client;
}

/** Opens a new database before each test of the calling suite, passes it to `setUp`, and closes it after the test. */
export function databasePerTest(setUp: (database: TestDatabase) => unknown, options: StoreOptions = {}): void {
  let postgres: TestPostgres;
  let database: TestDatabase | undefined;
  before(async () => {
    postgres = await startTestPostgres();
  });
  after(() => postgres?.stop());
  beforeEach(async () => {
    const url = await postgres.createDatabase();
    const store = await openTestStore({ ...options, connectionString: url });
    database = { url, store, client: new Client({ connectionString: url }) };
    await database.client.connect();
    await setUp(database);
  });
  afterEach(async () => {
    await Promise.all([database?.client.end(), database?.store.close()]);
    if (database) postgres.release?.(database.url);
  });
}

/** Retries `attempt` until it stops throwing. After one minute, gives up and rethrows the last error. */
export async function eventually(attempt: () => unknown): Promise<void> {
  for (const deadline = Date.now() + 60_000; ; await sleep(10)) {
    try {
      await attempt();
      return;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}
