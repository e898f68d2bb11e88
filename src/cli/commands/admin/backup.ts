/** `zkraft admin backup`: copies the database and a node's Raft directory to a backup directory. */
import type { CommandModule } from 'yargs';
import { ZkraftError } from '../../../common/index.ts';
import { checkPartFlags, type PartArgs, partFlags, raftDirOf, stageProgress } from '../../backup-flags.ts';
import { settingsOf } from '../../options.ts';
import { run } from '../../run.ts';
import { table } from '../../terminal.ts';

interface Args extends PartArgs {
  readonly to: string;
}

export const backup: CommandModule<object, Args> = {
  command: 'backup',
  describe: "Back up the database and a stopped node's Raft directory",
  builder: (yargs) =>
    partFlags(yargs, 'pg_dump')
      .option('to', {
        type: 'string',
        requiresArg: true,
        demandOption: true,
        describe: 'Backup directory (must be new or empty)',
      })
      .example('$0 admin backup --to /backups/monday', 'Back up the database while it is in use')
      .example(
        '$0 admin backup --to /backups/monday --raft-dir /var/lib/zkp/raft',
        'Also back up a stopped coordinator',
      )
      .example(
        '$0 admin backup --to /backups/c1 --only raft --config c1.yaml',
        'Back up only the configured Raft directory',
      ),
  handler: (argv) =>
    run(argv.json, async ({ terminal, signal }) => {
      checkPartFlags(argv);
      const { databaseOptions, withDatabaseAddress } = await import('../../../launch/database.ts');
      const { createBackup } = await import('../../../ops/backup/index.ts');
      const config = settingsOf(argv as unknown as Record<string, unknown>);
      const { only } = argv;
      const raftDir = only === 'database' ? undefined : raftDirOf(argv, config);
      if (only === 'raft' && raftDir === undefined) {
        throw new ZkraftError('usage', '--only raft requires --raft-dir or the coordinator.raft.raft_dir setting', {
          field: 'raft-dir',
        });
      }
      const progress = stageProgress(terminal, 'Backing up');
      const work = createBackup({
        to: argv.to,
        database: only === 'raft' ? undefined : databaseOptions(config),
        raftDir,
        binDir: argv['pg-bin'],
        env: process.env,
        signal,
        onProgress: progress.update,
      });
      const { dir, manifest, bytes } = await withDatabaseAddress(config, work).finally(progress.stop);
      const { database, raft, files } = manifest;
      terminal.event({ event: 'backup', success: true, dir, bytes, files: files.length, database, raft }, [
        `Backup complete: ${dir}, ${files.length} files, ${(bytes / 1e6).toFixed(1)} MB`,
        ...table(undefined, [
          ...(database === null
            ? []
            : [
                ['database', `${database.name}, schema version ${database.schema_version}, ${tasksOf(database.tasks)}`],
              ]),
          ...(raft === null
            ? []
            : [['Raft directory', `${raft.node}, generation ${raft.generation}, up to log entry ${raft.last_index}`]]),
        ]),
        ...(database !== null && raft === null
          ? ['The backup does not include a Raft directory; see docs/guides/recover.md']
          : []),
        ...(database?.s3_keys.length
          ? [
              `The backup does not contain the ${database.s3_keys.length} circuit files in S3 (s3_keys in manifest.json). Back up the bucket separately.`,
            ]
          : []),
        ...(database?.master_key_ids ?? []).map(
          (id) =>
            `The backup requires the master key with ID ${id}, which it does not contain. Store that key separately.`,
        ),
      ]);
      return 0;
    }),
};

const tasksOf = (tasks: Readonly<Record<string, number>>): string => {
  const counts = Object.entries(tasks).map(([status, count]) => `${count} ${status}`);
  return counts.length === 0 ? 'no tasks' : `tasks: ${counts.join(', ')}`;
};
