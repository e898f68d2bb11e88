/** `zkraft admin restore`: restores a database and a Raft directory from a backup. */
import type { RestoredBackup } from '../../../backup/index.ts';
import { plural, shellPath, ZkraftError } from '../../../common/index.ts';
import { coordinatorSettings, type LocalNetwork } from '../../../dev/local-network.ts';
import { defineCommand } from '../../framework/command.ts';
import { requiredOption, stringOption } from '../../framework/options.ts';
import { partFlags, withTarget } from './backup-flags.ts';

export const restore = defineCommand(
  'restore',
  'Verify and restore a backup',
  (yargs) =>
    partFlags(yargs, 'pg_restore and psql')
      .option('from', requiredOption('Backup directory'))
      .option(
        'replace-database',
        stringOption('Name of the database, to allow dropping its contents. Revoked API keys stay revoked'),
      )
      .option(
        'replace-raft-dir',
        stringOption('Path of the Raft directory, to allow moving its contents to before-restore-*'),
      )
      .option('yes', {
        type: 'boolean',
        default: false,
        describe: 'Restore even if that undoes removals, retirements or later entries of trees',
      })
      .option('force-new-cluster', {
        type: 'boolean',
        default: false,
        describe:
          'Restore the node as a new single-node cluster that takes over the database. Required if the node had peers. With only a database, let any cluster take it over',
      })
      .option('skip-key-check', {
        type: 'boolean',
        default: false,
        describe:
          'Restore even if encryption.key (ZKRAFT_ENCRYPTION_KEY_FILE) lacks a master key that the backup requires',
      })
      .option('skip-s3-check', {
        type: 'boolean',
        default: false,
        describe: 'Neither check nor restore the circuit files in s3.bucket (ZKRAFT_S3_BUCKET)',
      })
      .example('$0 admin restore --from monday --replace-database zkraft', 'Restore a stopped local network in place')
      .example(
        '$0 admin restore --from /backups/monday --raft-dir /var/lib/zkp/raft',
        'Restore into an empty database and directory',
      ),
  async (argv, { terminal, signal }) => {
    const { databaseOptions } = await import('../../../launch/database.ts');
    const { masterKeysOf } = await import('../../../launch/encryption.ts');
    const { s3OptionsOf } = await import('../../../launch/s3.ts');
    const { restoreBackup } = await import('../../../backup/index.ts');
    const result = await withTarget(argv, terminal, async (target) => {
      const { config, local, raftDir } = target;
      checkStopped(local);
      // A local network keeps its coordinators, which take over the restored database.
      const keepsRaft = local !== undefined && raftDir === undefined;
      const progress = terminal.stages('Restoring');
      const restored = await restoreBackup({
        from: argv.from,
        only: keepsRaft ? 'database' : argv.only,
        expected: { database: argv['replace-database'] !== undefined, raft: argv['raft-dir'] !== undefined },
        database: databaseOptions(config),
        encryptionKeys: argv['skip-key-check'] ? undefined : masterKeysOf(config),
        s3: s3OptionsOf(config),
        skipS3Check: argv['skip-s3-check'],
        raftDir,
        assignTo: keepsRaft ? await intactRaftDir(local) : undefined,
        replaceDatabase: argv['replace-database'],
        confirmsLosses: argv.yes,
        replaceRaftDir: argv['replace-raft-dir'],
        forceNewCluster: argv['force-new-cluster'],
        peersListed: config.get('coordinator.raft.peers').length,
        binDir: argv['pg-bin'],
        env: process.env,
        signal,
        onProgress: progress.update,
      }).finally(progress.stop);
      return { ...restored, local };
    });
    const { manifest, database, undone, uploadedFiles, raft, local } = result;
    const recovered = raft?.recovered;
    terminal.event(
      {
        event: 'restore',
        success: true,
        taken_at: manifest.started_at,
        database: database === undefined ? null : { name: database.name, tasks: database.tasks },
        undone,
        uploaded_files: uploadedFiles,
        raft:
          raft === undefined
            ? null
            : { dir: raft.dir, kept_in: raft.previousDataDir ?? null, node: manifest.raft?.node },
        cluster_id: recovered?.clusterId ?? manifest.raft?.cluster_id ?? null,
        new_cluster: recovered !== undefined,
      },
      describe(result, local === undefined, argv['force-new-cluster']),
    );
  },
);

/** Returns the lines that say what has been restored, and what the operator must do next. */
function describe(result: RestoredBackup, isRemote: boolean, forcesNewCluster: boolean): string[] {
  const { manifest, database, undone, uploadedFiles, migratedVersion, raft } = result;
  const lines: string[] = [];
  if (database) lines.push(`restored database ${database.name} to its state at ${manifest.started_at}`);
  if (undone.length > 0) lines.push('repeat the changes that the restore has undone:');
  for (const change of undone) lines.push(`  ${change}`);
  if (uploadedFiles > 0) lines.push(`put ${plural(uploadedFiles, 'circuit file')} back into the bucket`);
  if (migratedVersion !== undefined) {
    const back = `to go back to ${manifest.zkraft_version}, restore the backup with that release instead`;
    lines.push(`migrated it from schema version ${database?.schemaVersion} to ${migratedVersion}; ${back}`);
  }
  if (raft) lines.push(`restored the Raft directory of ${manifest.raft?.node} to ${raft.dir}`);
  if (raft?.previousDataDir)
    lines.push(`the previous contents of the Raft directory were moved to ${raft.previousDataDir}`);
  if (raft?.recovered) {
    const next = 'wipe the Raft directories of the other nodes and add them with zkraft admin raft add-peer HOST:PORT';
    lines.push(`this node now forms the new cluster ${raft.recovered.clusterId}; start this node, then ${next}`);
  }
  if (database && !raft && isRemote) {
    lines.push(
      forcesNewCluster
        ? 'the first cluster that connects takes over the database, also one that starts with empty Raft directories'
        : 'coordinators that still have their Raft directories will write their task state to the restored database; see docs/guides/recover.md',
    );
  }
  return lines;
}

/** Returns the first Raft directory of the network that can be read. Without one, the restore reports on the first. */
async function intactRaftDir(local: LocalNetwork): Promise<string | undefined> {
  const { inspectDirectory } = await import('../../../launch/raft.ts');
  const dirs = coordinatorSettings(local).map((settings) => settings.get('coordinator.raft.raft_dir'));
  for (const dir of dirs) if (await inspectDirectory(dir).catch(() => undefined)) return dir;
  return dirs[0];
}

function checkStopped(local: LocalNetwork | undefined): void {
  if (local?.running === undefined) return;
  const stop = local.kind === 'dev' ? 'Ctrl-C in its terminal' : `zkraft cluster down --dir ${shellPath(local.dir)}`;
  throw new ZkraftError('already_running', 'the network must be stopped during a restore', {
    remedy: `stop it with ${stop}`,
  });
}
