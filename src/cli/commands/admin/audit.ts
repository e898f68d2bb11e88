/** `zkraft admin audit`: reads the audit log through the gateway, or all of it from the database. */
import type { AuditEntry } from '../../../client/index.ts';
import { AUDIT_CURSOR } from '../../../common/index.ts';
import { defineCommand } from '../../framework/command.ts';
import { PAGE_OPTIONS, parseTimeFlag, settingsFlags, stringOption, usageError } from '../../framework/options.ts';
import { table } from '../../framework/terminal.ts';
import { connectUnlessDirect, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { withStore } from './database.ts';

const LIMIT_MAX = 100;

export const audit = defineCommand(
  'audit',
  'List who did what, and with which outcome',
  (yargs) =>
    gatewayFlags(settingsFlags(yargs, ['database']))
      .option('action', stringOption('Filter by an action (worker.drain) or a subject (worker)'))
      .option('actor', stringOption('Filter by actor'))
      .option('since', stringOption('Only entries since a time (2026-03-01T14:00Z) or within an age (2h)'))
      .option('until', stringOption('Only entries before a time or an age'))
      .options(PAGE_OPTIONS)
      .example('$0 admin audit --action key --since 7d', 'See who created or revoked keys')
      .example('$0 admin audit --config settings.yaml', "Read the database, which also shows other owners' entries"),
  async (argv, { terminal, signal }) => {
    const { action, actor, limit, cursor } = argv;
    const since = argv.since === undefined ? undefined : parseTimeFlag(argv.since, 'since');
    const until = argv.until === undefined ? undefined : parseTimeFlag(argv.until, 'until');
    if (since && until && since > until) throw usageError('--until is before --since', 'until');
    // The settings of a local network name no database, which `withStore` then finds itself.
    const client = argv.config === undefined ? await connectUnlessDirect(argv, signal) : undefined;
    const range = { created_after: since, created_before: until };
    const page = client
      ? await client.auditLog({ action, actor, limit, cursor, ...range })
      : await withStore(argv, terminal, async (store) => {
          checkPage(limit, cursor);
          return await store.audit.list(undefined, {
            action,
            actor,
            limit,
            cursor,
            createdAfter: since,
            createdBefore: until,
          });
        });
    const { entries, next_cursor } = page;
    if (client) terminal.note("Showing administrative entries and your own. For other owners' entries, add --config.");
    const head = ['TIME', 'ACTOR', 'ACTION', 'TARGET', 'OUTCOME', 'DETAIL'];
    const lines = entries.length > 0 ? table(head, entries.map(rowOf)) : ['No entry matches.'];
    terminal.page({ success: true, entries, next_cursor }, lines);
  },
);

/** Checks the flags that the gateway would otherwise check. */
function checkPage(limit: number, cursor: string | undefined): void {
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX) {
    throw usageError(`--limit must be from 1 to ${LIMIT_MAX}, got ${limit}`, 'limit');
  }
  if (cursor !== undefined && !new RegExp(AUDIT_CURSOR).test(cursor)) {
    throw usageError('--cursor must be the cursor that the previous page printed', 'cursor');
  }
}

function rowOf({ created_at, actor, action, target, outcome, code, detail }: AuditEntry): string[] {
  const fields = Object.entries(detail).map(
    ([name, value]) => `${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
  );
  return [created_at, actor, action, target, outcome === 'failed' ? `failed (${code})` : outcome, fields.join(' ')];
}
