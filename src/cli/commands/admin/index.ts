/** `zkraft admin`: the commands that administer a network. */
import type { CommandModule } from 'yargs';
import { JSON_OPTION } from '../../options.ts';
import { backup } from './backup.ts';
import { certs } from './certs.ts';
import { encryption } from './encryption.ts';
import { keys } from './keys.ts';
import { migrate } from './migrate.ts';
import { owners } from './owners.ts';
import { raft } from './raft.ts';
import { restore } from './restore.ts';
import { tasks } from './tasks.ts';
import { workers } from './workers.ts';

export const admin: CommandModule = {
  command: 'admin',
  describe: 'Administer keys, owners, workers, coordinators and backups',
  builder: (yargs) =>
    yargs
      .command(keys)
      .command(owners)
      .command(workers)
      .command(tasks)
      .command(raft)
      .command(migrate)
      .command(encryption)
      .command(certs)
      .command(backup)
      .command(restore)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 admin keys create --name acme', 'Create an API key'),
  handler: () => {},
};
