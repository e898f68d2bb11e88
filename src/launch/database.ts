/** Opens the PostgreSQL store from the `database` settings. */
import { type Logger, ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { openStore, type Store, type StoreOptions } from '../store/index.ts';
import { masterKeysOf } from './encryption.ts';
import { s3OptionsOf } from './s3.ts';

export function databaseOptions(config: Config) {
  const url = config.get('database.url');
  const pool = {
    maxConnections: config.get('database.max_open_conns'),
    idleConnections: config.get('database.max_idle_conns'),
    connectionLifetimeMs: config.settings['database.conn_max_lifetime'],
  };
  if (url !== '') return { connectionString: url, ...pool };
  return {
    host: config.get('database.host'),
    port: config.get('database.port'),
    database: config.get('database.database'),
    user: config.get('database.user'),
    password: config.get('database.password'),
    sslMode: config.get('database.ssl_mode'),
    ...pool,
  };
}

/**
 * Awaits `work`. If it rejects with `database_unavailable`, adds the configured host and port to the message. A
 * connection URL may contain a password, so the message shows the name DATABASE_URL instead of the URL.
 */
export async function withDatabaseAddress<T>(config: Config, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    const mayBeWrongAddress = error.code === 'database_unavailable' && error.field !== 'default_transaction_read_only';
    if (!mayBeWrongAddress) throw thrown;
    const address = describeAddress(config);
    throw new ZkraftError(
      error.code,
      `${error.message} (connecting to ${address}; check DATABASE_URL or database.host)`,
      {
        field: 'database',
        cause: error,
      },
    );
  }
}

export function openConfiguredStore(config: Config, more: StoreOptions = {}): Promise<Store> {
  const options = { ...databaseOptions(config), encryptionKeys: masterKeysOf(config), s3: s3OptionsOf(config) };
  return withDatabaseAddress(config, openStore({ ...options, ...more }));
}

/** Opens the store for a long-running service, which must be able to start while the database is unavailable or empty. */
export const openServiceStore = (config: Config, logger: Logger): Promise<Store> =>
  openConfiguredStore(config, {
    logger: logger.child({ database: describeAddress(config) }),
    startsWithoutDatabase: true,
    createsSchema: true,
  });

/** A value from a settings file is not shown, because YAML joins a wrongly indented line, such as a password, to it. */
function describeAddress(config: Config): string {
  if (config.get('database.url') !== '') return 'DATABASE_URL';
  const origin = config.sourceOf('database.host');
  if (origin.startsWith('file ')) return `database.host of the ${origin}`;
  return `${config.get('database.host')}:${config.get('database.port')}`;
}
