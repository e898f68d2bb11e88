/** `zkraft admin keys`: manages the API keys that a gateway requires when `auth.mode` is `keys`. */
import type { CommandModule } from 'yargs';
import type { ApiKeyRow, Scope, Store } from '../../../store/index.ts';
import { JSON_OPTION, settingsFlags, settingsOf } from '../../options.ts';
import { auditIdentity } from '../../process-info.ts';
import { run } from '../../run.ts';
import type { Terminal } from '../../terminal.ts';

interface Args {
  readonly json: boolean;
  readonly action: 'create' | 'ls' | 'revoke';
  readonly key?: string;
  readonly name?: string;
  readonly scopes?: string;
  readonly expires?: string;
}

const PAGE_ROWS = 500;

export const keys: CommandModule<object, Args> = {
  command: 'keys <action> [key]',
  describe: 'Create, list and revoke gateway API keys',
  builder: (yargs) =>
    settingsFlags(yargs, ['database'])
      .positional('action', { choices: ['create', 'ls', 'revoke'] as const, demandOption: true })
      .positional('key', { type: 'string', describe: 'For revoke: the key ID, or at least its first 4 characters' })
      .option('name', {
        type: 'string',
        requiresArg: true,
        describe: 'For create: the owner of the tasks submitted with the key. An owner can have several keys',
      })
      .option('scopes', {
        type: 'string',
        requiresArg: true,
        describe:
          'For create: comma-separated scopes from submit, read, cancel, trees (change trees), leaves (read leaves and paths), circuits (register circuits), webhooks (manage webhooks) and admin [default: all except admin]',
      })
      .option('expires', {
        type: 'string',
        requiresArg: true,
        describe: 'For create: lifetime of the key, such as 90d or 12h [default: no expiry]',
      })
      .option('json', JSON_OPTION)
      .example('$0 admin keys create --name acme --expires 90d', 'Create a key; its secret is shown only once')
      .example('$0 admin keys ls', 'List all keys, without their secrets')
      .example('$0 admin keys revoke 1f0c7a52', 'Revoke a key (effective within seconds)'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const request = await requestOf(argv);
      const { openConfiguredStore } = await import('../../../launch/database.ts');
      const store = await openConfiguredStore(settingsOf(argv as unknown as Record<string, unknown>));
      try {
        await request(store, terminal);
      } finally {
        await store.close();
      }
      return 0;
    }),
};

type Request = (store: Store, terminal: Terminal) => Promise<void>;

/**
 * Parses the arguments and returns the action to run, so that usage errors are reported before a database connection is
 * opened.
 */
async function requestOf({ action, key, name, scopes, expires }: Args): Promise<Request> {
  const { ZkraftError } = await import('../../../common/index.ts');
  const missing = (flag: string, example: string): never => {
    throw new ZkraftError(
      'usage',
      `zkraft admin keys ${action} requires ${flag}; example: zkraft admin keys ${example}`,
      {
        field: flag,
      },
    );
  };
  if (action !== 'revoke' && key !== undefined) {
    throw new ZkraftError('usage', `zkraft admin keys ${action} does not take a key ID; only revoke does`, {
      field: 'key',
    });
  }
  if (action === 'ls') return list;
  if (action === 'revoke') {
    const id = key ?? missing('a key ID', 'revoke ID');
    return (store, terminal) => revoke(store, terminal, id);
  }
  const { parseDurationMs } = await import('../../../common/index.ts');
  const expiresInMs = expires === undefined ? undefined : (daysMs(expires) ?? parseDurationMs(expires, 'expires'));
  const newKey = {
    name: name ?? missing('--name', 'create --name acme'),
    scopes: (scopes ?? 'submit,read,cancel,trees,leaves,circuits,webhooks')
      .split(',')
      .map((scope) => scope.trim() as Scope),
    ...(expiresInMs === undefined ? {} : { expiresInMs }),
  };
  return (store, terminal) => create(store, terminal, newKey);
}

/**
 * Converts a duration in days, such as `90d`, to milliseconds; `parseDurationMs` does not support days. Returns
 * undefined for any other text.
 */
function daysMs(text: string): number | undefined {
  const days = /^(\d{1,6})d$/.exec(text)?.[1];
  return days === undefined ? undefined : Number(days) * 86_400_000;
}

async function create(
  store: Store,
  terminal: Terminal,
  newKey: { name: string; scopes: readonly Scope[]; expiresInMs?: number },
): Promise<void> {
  const { newApiKey } = await import('../../../store/index.ts');
  const { key, hash } = newApiKey();
  const row = await store.keys.create({ ...newKey, hash }, auditIdentity());
  terminal.result({ success: true, key, ...keyJson(row) }, [
    key,
    `Created a key for ${row.name} (ID ${row.id}; ${row.scopes.join(', ')}; ${expiry(row)}).`,
    'Save the key now: it cannot be shown again. Send it in the header Authorization: Bearer KEY.',
  ]);
}

async function list(store: Store, terminal: Terminal): Promise<void> {
  const rows: ApiKeyRow[] = [];
  for (;;) {
    const page = await store.keys.list(rows.at(-1), PAGE_ROWS);
    rows.push(...page);
    if (page.length < PAGE_ROWS) break;
  }
  const lines = rows.map((row) =>
    [
      row.id,
      row.name,
      row.scopes.join(','),
      stateOf(row),
      row.lastUsedAt ? `used ${formatTime(row.lastUsedAt)}` : 'never used',
    ].join('  '),
  );
  terminal.result(
    { success: true, keys: rows.map(keyJson) },
    lines.length > 0 ? lines : ['There are no keys. Create one with: zkraft admin keys create --name NAME'],
  );
}

async function revoke(store: Store, terminal: Terminal, id: string): Promise<void> {
  const row = await store.keys.revoke(id, auditIdentity());
  terminal.result({ success: true, ...keyJson(row) }, [
    `Key ${row.id} of ${row.name} is revoked. Gateways will reject it within seconds.`,
  ]);
}

function keyJson(row: ApiKeyRow): Record<string, unknown> {
  return {
    id: row.id,
    name: row.name,
    scopes: row.scopes,
    created_at: row.createdAt.toISOString(),
    expires_at: row.expiresAt?.toISOString() ?? null,
    revoked_at: row.revokedAt?.toISOString() ?? null,
    last_used_at: row.lastUsedAt?.toISOString() ?? null,
  };
}

const formatTime = (time: Date): string => time.toISOString().slice(0, 16).replace('T', ' ');
const expiry = (row: ApiKeyRow): string =>
  row.expiresAt ? `expires ${formatTime(row.expiresAt)} UTC` : 'does not expire';

function stateOf(row: ApiKeyRow): string {
  if (row.revokedAt) return `revoked ${formatTime(row.revokedAt)}`;
  if (row.expiresAt && row.expiresAt.getTime() <= Date.now()) return `expired ${formatTime(row.expiresAt)}`;
  return row.expiresAt ? `valid until ${formatTime(row.expiresAt)}` : 'valid';
}
