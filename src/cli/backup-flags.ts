/** Options and progress reporting shared by `zkraft admin backup` and `zkraft admin restore`. */
import type { Argv } from 'yargs';
import { ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { settingsFlags } from './options.ts';
import type { Terminal } from './terminal.ts';

export type BackupPart = 'database' | 'raft';

export interface PartArgs {
  readonly json: boolean;
  readonly only?: BackupPart;
  readonly 'raft-dir'?: string;
  readonly 'pg-bin'?: string;
}

export const partFlags = <T>(yargs: Argv<T>, executable: string) =>
  settingsFlags(yargs, ['database'])
    .option('raft-dir', {
      type: 'string',
      requiresArg: true,
      describe: 'Raft directory of a stopped node [default: coordinator.raft.raft_dir, if set]',
    })
    .option('only', {
      choices: ['database', 'raft'] as const,
      requiresArg: true,
      describe: 'Process only the database or only the Raft directory',
    })
    .option('pg-bin', {
      type: 'string',
      requiresArg: true,
      describe: `Directory containing ${executable} [default: detected automatically]`,
    })
    .option('json', { type: 'boolean', default: false, describe: 'Print progress and the result as JSON lines' });

/** Returns `--raft-dir`, or else `coordinator.raft.raft_dir` if that setting was given explicitly. */
export function raftDirOf(argv: PartArgs, config: Config): string | undefined {
  if (argv['raft-dir'] !== undefined) return argv['raft-dir'];
  const key = 'coordinator.raft.raft_dir';
  return config.sourceOf(key) === 'default' ? undefined : config.get(key);
}

/** Throws a `usage` error if `--only database` is combined with `--raft-dir`. */
export function checkPartFlags({ only, ...argv }: PartArgs): void {
  if (only !== 'database' || argv['raft-dir'] === undefined) return;
  throw new ZkraftError('usage', '--only database cannot be combined with --raft-dir; remove one of them', {
    field: 'only',
  });
}

/**
 * Returns a progress reporter. It prints one JSON object per stage under `--json`. Otherwise it draws a bar if standard
 * error is a terminal, or prints one line per stage.
 */
export function stageProgress(terminal: Terminal, title: string) {
  const progress = terminal.progress(title);
  let last = '';
  return {
    update: (fraction: number, stage: string): void => {
      progress.update(fraction, stage);
      const name = stage.split(':')[0] ?? stage;
      if (name === last) return;
      last = name;
      if (terminal.json) terminal.event({ event: 'progress', fraction: Number(fraction.toFixed(3)), stage: name }, []);
      else if (process.stderr.isTTY !== true) terminal.note(name);
    },
    stop: () => progress.stop(),
  };
}
