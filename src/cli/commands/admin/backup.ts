/** `zkraft admin backup`: copies the database and a node's Raft directory to a backup directory. */

import { formatBytes, plural } from '../../../common/index.ts';
import { encryptionKeyFile } from '../../../dev/local-network.ts';
import { defineCommand } from '../../framework/command.ts';
import { requiredOption, usageError } from '../../framework/options.ts';
import { facts } from '../../framework/terminal.ts';
import { partFlags, withTarget } from './backup-flags.ts';

export const backup = defineCommand(
  'backup',
  "Back up the database and a stopped node's Raft directory",
  (yargs) =>
    partFlags(yargs, 'pg_dump')
      .option('to', requiredOption('Backup directory (must be new or empty)'))
      .option('without-files', {
        type: 'boolean',
        default: false,
        describe: 'Leave out the circuit files that are in s3.bucket (ZKRAFT_S3_BUCKET)',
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
  async (argv, { terminal, signal }) => {
    const { databaseOptions } = await import('../../../launch/database.ts');
    const { s3OptionsOf } = await import('../../../launch/s3.ts');
    const { createBackup } = await import('../../../backup/index.ts');
    const { dir, manifest, bytes, local } = await withTarget(argv, terminal, async ({ config, local, raftDir }) => {
      const isRaftOnly = argv.only === 'raft';
      if (isRaftOnly && raftDir === undefined) {
        throw usageError('--only raft requires --raft-dir or the coordinator.raft.raft_dir setting', 'raft-dir');
      }
      const progress = terminal.stages('Backing up');
      const created = await createBackup({
        to: argv.to,
        database: isRaftOnly ? undefined : databaseOptions(config),
        s3: s3OptionsOf(config),
        withoutFiles: argv['without-files'],
        raftDir,
        binDir: argv['pg-bin'],
        env: process.env,
        signal,
        onProgress: progress.update,
      }).finally(progress.stop);
      return { ...created, local };
    });
    const keyLocation = local ? `Keep a copy of ${encryptionKeyFile(local.dir)}.` : 'Store that key separately.';
    const { database, raft, files } = manifest;
    terminal.event({ event: 'backup', success: true, dir, bytes, files: files.length, database, raft }, [
      `Backup complete: ${dir}, ${plural(files.length, 'file')}, ${formatBytes(bytes)}`,
      ...facts({
        database: database && `${database.name}, schema version ${database.schema_version}, ${tasksOf(database.tasks)}`,
        'circuit files from S3': database?.s3_copies && String(database.s3_keys.length),
        'Raft directory': raft && `${raft.node}, generation ${raft.generation}, up to log entry ${raft.last_index}`,
      }),
      ...(database !== null && raft === null && !local
        ? ['The backup does not include a Raft directory; see docs/guides/recover.md']
        : []),
      ...(database?.s3_keys.length && database.s3_copies === undefined
        ? [
            `The backup does not contain the ${plural(database.s3_keys.length, 'circuit file')} in S3 (s3_keys in manifest.json). Back up the bucket separately.`,
          ]
        : []),
      ...(database?.master_key_ids ?? []).map(
        (id) => `The backup requires the master key with ID ${id}, which it does not contain. ${keyLocation}`,
      ),
    ]);
  },
);

const tasksOf = (tasks: Readonly<Record<string, number>>): string => {
  const counts = Object.entries(tasks).map(([status, count]) => `${count} ${status}`);
  return counts.length === 0 ? 'no tasks' : `tasks: ${counts.join(', ')}`;
};
