/** Options shared by `zkraft admin backup` and `zkraft admin restore`. */
import type { Argv } from 'yargs';
import { ZkraftError } from '../../../common/index.ts';
import type { Config } from '../../../config/index.ts';
import type { LocalNetwork } from '../../../dev/local-network.ts';
import type { ArgsOf } from '../../framework/command.ts';
import { settingsFlags, settingsOf, stringOption, usageError } from '../../framework/options.ts';
import type { Terminal } from '../../framework/terminal.ts';
import { dirFlag, withDatabaseSettings } from '../../shared/network/network.ts';

export const partFlags = (yargs: Argv<object>, executable: string) =>
  dirFlag(settingsFlags(yargs, ['database']))
    .option('raft-dir', stringOption('Raft directory of a stopped node [default: coordinator.raft.raft_dir, if set]'))
    .option('only', {
      choices: ['database', 'raft'] as const,
      requiresArg: true,
      describe: 'Process only the database or only the Raft directory',
    })
    .option('pg-bin', stringOption(`Directory of ${executable} [default: detected]`))
    .option('json', { type: 'boolean', default: false, describe: 'Print progress and the result as JSON lines' });

export interface BackupTarget {
  readonly config: Config;
  readonly local: LocalNetwork | undefined;
  /** `--raft-dir`, or else `coordinator.raft.raft_dir` if that setting was given for a network that is not local. */
  readonly raftDir: string | undefined;
}

/** Runs `body` with the network to back up or restore. `--only raft` needs no database, so it looks for no network. */
export async function withTarget<T>(
  argv: ArgsOf<typeof partFlags>,
  terminal: Terminal,
  body: (target: BackupTarget) => Promise<T>,
): Promise<T> {
  const { only, 'raft-dir': flag } = argv;
  if (only === 'database' && flag !== undefined) {
    throw usageError('--only database cannot be combined with --raft-dir', 'only', 'remove one of them');
  }
  const { databaseOptions, withDatabaseAddress } = await import('../../../launch/database.ts');
  const { installServer } = await import('../../../deploy/postgres-programs.ts');
  const { isEmbedded } = await import('../../../store/index.ts');
  const runBody = (config: Config, local?: LocalNetwork): Promise<T> => {
    if (only !== 'raft' && isEmbedded(databaseOptions(config))) {
      throw new ZkraftError(
        'postgres_missing',
        `backups need a PostgreSQL server, but this network has the embedded database: ${installServer()}, stop this network, rename its directory, and start a new one with zkraft dev --database server. To save the embedded network, stop it and copy its directory`,
      );
    }
    const key = 'coordinator.raft.raft_dir';
    const setting = local || config.sourceOf(key) === 'default' ? undefined : config.get(key);
    const raftDir = only === 'database' ? undefined : (flag ?? setting);
    return withDatabaseAddress(config, body({ config, local, raftDir }));
  };
  return await (only === 'raft' ? runBody(settingsOf(argv)) : withDatabaseSettings(argv, terminal, runBody));
}
