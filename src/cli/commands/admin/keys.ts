/**
 * `zkraft admin keys`: manages the API keys of a gateway. The commands use the
 * gateway, or the database if they are given database settings, which is how a network gets its first key.
 */
import type { Arguments, Argv, CommandModule } from 'yargs';
import type { ApiKey, NewApiKey, Scope } from '../../../client/index.ts';
import { DEFAULT_SCOPES, parseDurationMs } from '../../../common/index.ts';
import type { Store } from '../../../store/index.ts';
import { defineCommand, parentCommand } from '../../framework/command.ts';
import { argument, requiredOption, settingsFlags, stringOption } from '../../framework/options.ts';
import { auditIdentity } from '../../framework/process-info.ts';
import { type Terminal, table } from '../../framework/terminal.ts';
import { connectUnlessDirect, type GatewayArgs, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { withStore } from './database.ts';

const PAGE_KEYS = 1_000;

/** The methods of the SDK that these commands use. */
interface Keys {
  createKey(key: NewApiKey): Promise<ApiKey & { readonly key: string; readonly new_owner: boolean }>;
  keys(query: { limit: number; cursor: string | undefined }): Promise<{ readonly keys: readonly ApiKey[] }>;
  revokeKey(id: string): Promise<ApiKey>;
}

async function databaseKeys({ keys }: Store): Promise<Keys> {
  const { apiKeyJson, newApiKey } = await import('../../../store/index.ts');
  return {
    async createKey({ name, scopes = DEFAULT_SCOPES, expires_in: lifetime }) {
      const { key, hash } = newApiKey();
      const expiresInMs = lifetime === undefined ? undefined : parseDurationMs(lifetime);
      return {
        key,
        new_owner: await keys.isNewOwner(name),
        ...apiKeyJson(await keys.create({ name, hash, scopes, expiresInMs }, auditIdentity())),
      };
    },
    keys: async ({ limit, cursor }) => ({ keys: (await keys.list(cursor, limit)).map(apiKeyJson) }),
    revokeKey: async (id) => apiKeyJson(await keys.revoke(id, auditIdentity())),
  };
}

/** Defines a command that runs `body` with the gateway or with the database. */
function keysCommand<Args>(
  command: string,
  describe: string,
  builder: (yargs: Argv<GatewayArgs>) => Argv<Args & GatewayArgs>,
  body: (argv: Arguments<Args & GatewayArgs>, keys: Keys, terminal: Terminal) => Promise<void>,
): CommandModule {
  const flags = (yargs: Argv<object>) => builder(gatewayFlags(settingsFlags(yargs, ['database'])));
  return defineCommand(command, describe, flags, async (argv, { terminal, signal }) => {
    const client = await connectUnlessDirect(argv, signal);
    if (client !== undefined) await body(argv, client, terminal);
    else await withStore(argv, terminal, async (store) => body(argv, await databaseKeys(store), terminal));
  });
}

const create = keysCommand(
  'create',
  'Create a key, whose secret is shown only once',
  (yargs) =>
    yargs
      .option('owner', {
        ...requiredOption('Owner whose circuits, trees and tasks the key uses. An owner can have several keys'),
        alias: 'name',
      })
      .option(
        'scopes',
        stringOption(
          'Comma-separated scopes from submit, read, cancel, trees (change trees), leaves (read leaves and paths), circuits (register circuits), webhooks, admin and access (create keys and invite workers) [default: all except admin and access]',
        ),
      )
      .option('expires', stringOption('Lifetime of the key, such as 90d or 12h [default: no expiry]'))
      .example('$0 admin keys create --owner acme --expires 90d', 'Create a key for a team')
      .example(
        'DATABASE_URL=postgres://... $0 admin keys create --owner operator --scopes admin,access',
        'Create the first key of a network',
      ),
  async ({ owner: name, scopes, expires }, keys, terminal) => {
    // Check the flag here, so that an error names it.
    if (expires !== undefined) parseDurationMs(expires, 'expires');
    const requested = scopes?.split(',').map((scope) => scope.trim() as Scope);
    const created = await keys.createKey({ name, scopes: requested, expires_in: expires });
    const expiry = created.expires_at === null ? 'does not expire' : `expires ${formatTime(created.expires_at)} UTC`;
    terminal.result({ success: true, ...created }, [created.key]);
    terminal.note(`Created a key for ${name} (ID ${created.id}; ${created.scopes.join(', ')}; ${expiry}).`);
    terminal.note('Save the key now: it cannot be shown again. Send it in the header Authorization: Bearer KEY.');
    if (created.new_owner) {
      terminal.note(
        `${name} is a new owner, and cannot use the circuits, trees or tasks of other owners. For a key that can, pass their owner with --owner; zkraft admin keys ls lists the owners.`,
      );
    }
  },
);

const ls = keysCommand(
  'ls',
  'List the keys, without their secrets',
  (yargs) => yargs.example('$0 admin keys ls', 'Find the ID of a key'),
  async (_argv, keys, terminal) => {
    const all: ApiKey[] = [];
    for (let isFull = true; isFull; ) {
      const page = await keys.keys({ limit: PAGE_KEYS, cursor: all.at(-1)?.id });
      all.push(...page.keys);
      isFull = page.keys.length === PAGE_KEYS;
    }
    const rows = all.map((key) => [
      key.id,
      key.name,
      stateOf(key),
      key.last_used_at === null ? 'never' : formatTime(key.last_used_at),
      key.scopes.join(','),
    ]);
    terminal.result(
      { success: true, keys: all },
      all.length > 0
        ? table(['ID', 'OWNER', 'STATE', 'LAST USED', 'SCOPES'], rows)
        : ['There are no keys. Create one with: zkraft admin keys create --owner OWNER'],
    );
  },
);

const revoke = keysCommand(
  'revoke <id>',
  'Revoke a key',
  (yargs) =>
    yargs
      .positional('id', argument('Key ID, or at least its first 4 characters'))
      .example('$0 admin keys revoke 1f0c7a52', 'Revoke a key (effective within seconds)'),
  async ({ id }, keys, terminal) => {
    const key = await keys.revokeKey(id);
    terminal.result({ success: true, ...key }, [
      `Key ${key.id} of ${key.name} is revoked. Gateways will reject it within seconds.`,
    ]);
  },
);

export const keys = parentCommand(
  'keys',
  'Create, list and revoke gateway API keys',
  [create, ls, revoke],
  ['$0 admin keys create --owner acme', 'Create a key'],
);

const formatTime = (time: string): string => time.slice(0, 16).replace('T', ' ');

function stateOf({ revoked_at, expires_at }: ApiKey): string {
  if (revoked_at !== null) return `revoked ${formatTime(revoked_at)}`;
  if (expires_at === null) return 'valid';
  return `${Date.parse(expires_at) <= Date.now() ? 'expired' : 'valid until'} ${formatTime(expires_at)}`;
}
