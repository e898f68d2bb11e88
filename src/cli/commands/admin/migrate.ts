/** `zkraft admin migrate`: manages the database schema. */

import { defineCommand } from '../../framework/command.ts';
import { withDatabaseSettings } from '../../shared/network/network.ts';
import { databaseFlags } from './database.ts';

export const migrate = defineCommand(
  'migrate <direction>',
  'Apply, revert or list database migrations',
  (yargs) =>
    databaseFlags(yargs)
      .positional('direction', { choices: ['up', 'down', 'status'] as const, demandOption: true })
      .option('to', {
        type: 'number',
        describe: 'Number of the last migration to apply (up) or to keep (down); down --to 0 reverts all migrations',
      })
      .example('DATABASE_URL=postgres://... $0 admin migrate up', 'Create or update the schema')
      .example('$0 admin migrate status --json', 'List applied and pending migrations'),
  async (argv, { terminal }) => {
    const { databaseOptions, withDatabaseAddress } = await import('../../../launch/database.ts');
    const { migrate: runMigrations } = await import('../../../store/index.ts');
    const onProgress = (fraction: number, step: string): void =>
      terminal.note(`Migrating (${Math.round(100 * fraction)}%): ${step}`);
    const { migrations } = await withDatabaseSettings(argv, terminal, (config) =>
      withDatabaseAddress(config, runMigrations(databaseOptions(config), argv.direction, { to: argv.to, onProgress })),
    );
    terminal.result(
      { success: true, migrations },
      migrations.map(
        (m) => `${m.name}  ${m.appliedAt === undefined ? 'pending' : `applied at ${m.appliedAt.toISOString()}`}`,
      ),
    );
  },
);
