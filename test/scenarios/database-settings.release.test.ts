/** A real proof on a database with hostile default settings, by the commands that `zkraft dev` prints. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { callCli, succeeded } from '../support/cli.ts';
import { proveAsPrinted } from '../support/dev-banner.ts';
import { hostileDatabase, LEVELS } from '../support/hostile-settings.ts';
import { WITHOUT_PGBOUNCER } from '../support/pgbouncer.ts';
import { type DedicatedPostgres, NEEDS_SERVER, startDedicatedPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

describe('hostile default settings', NEEDS_SERVER, () => {
  let postgres: DedicatedPostgres;
  before(async () => {
    postgres = await startDedicatedPostgres();
  });
  after(() => postgres?.stop());

  for (const level of LEVELS) {
    for (const isPooled of [false, true]) {
      const title = `tasks are proved under those of the ${level}${isPooled ? ', behind PgBouncer' : ''}`;
      it(title, { skip: isPooled && WITHOUT_PGBOUNCER }, async (t) => {
        const url = await hostileDatabase(t, postgres, level, { isPooled });
        const migrated = succeeded(await callCli(['admin', 'migrate', 'up'], { DATABASE_URL: url }));
        assert.match(migrated.stdout, /applied at/);
        await using dev = await proveAsPrinted(join(temporaryDirectory('hostile-settings'), 'data'), url);
        const client = createClient({ url: dev.url, apiKey: dev.apiKey, retry: { retriesMax: 0 } });
        const { tree_id } = await client.createTree({ depth: 4 });
        await client.appendLeaves(tree_id, ['5', '6', '7']);
        assert.equal((await client.prove({ tree_id, leaf_index: 2 })).status, 'completed');
      });
    }
  }
});
