/** Keeps a series of backups in one directory, within a number and within the space of its volume. */
import { readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { freeDiskBytes, ZkraftError } from '../common/index.ts';
import type { Backup } from './create.ts';
import { MANIFEST_FILE } from './manifest.ts';

export interface RotationOptions {
  /** Directory of the series. Only entries that are named like `2026-01-31T021700` belong to it. */
  readonly dir: string;
  /** Number of backups to keep, including the new one. */
  readonly keep: number;
  readonly now: Date;
  /** Creates a backup in `to`, as `createBackup` does. */
  readonly create: (to: string) => Promise<Backup>;
  readonly onRemove: (name: string, reason: 'incomplete' | 'space' | 'number') => void;
}

/** Limit on removals between two successes. A database that has outgrown the volume must not cost all backups. */
const REMOVALS_MAX = 2;
/** Prefix of the empty files that count those removals across runs. */
const REMOVED = '.removed-';
const NAME = /^\d{4}-\d\d-\d\dT\d{6}$/;

/** Returns the names of a series' backups, oldest first. A backup without a manifest is incomplete. */
export async function listBackups(dir: string): Promise<{ complete: string[]; incomplete: string[] }> {
  const found = { complete: [] as string[], incomplete: [] as string[] };
  for (const name of (await readdir(dir)).filter((entry) => NAME.test(entry)).sort())
    found[(await readdir(join(dir, name))).includes(MANIFEST_FILE) ? 'complete' : 'incomplete'].push(name);
  return found;
}

/**
 * Adds a backup to a series. If the volume is too full, first removes up to two of the oldest, but never the newest. Rejects
 * with `disk_full` if that is not enough, and with the errors of `create`. The caller must exclude concurrent runs.
 */
export async function rotateBackups({ dir, keep, now, create, onRemove }: RotationOptions): Promise<Backup> {
  const remove: (...args: Parameters<typeof onRemove>) => Promise<void> = async (name, reason) => {
    // Without its manifest, a partly removed backup cannot be mistaken for a complete one.
    await rm(join(dir, name, MANIFEST_FILE), { force: true });
    await rm(join(dir, name), { recursive: true });
    onRemove(name, reason);
  };
  const { complete, incomplete } = await listBackups(dir);
  for (const name of incomplete) await remove(name, 'incomplete');
  const to = join(dir, now.toISOString().slice(0, 19).replaceAll(':', ''));
  const markers = (await readdir(dir)).filter((entry) => entry.startsWith(REMOVED));
  for (;;) {
    let backup: Backup;
    try {
      backup = await create(to);
    } catch (cause) {
      if (ZkraftError.from(cause).code !== 'disk_full') throw cause;
      if (complete.length > 1 && markers.length < REMOVALS_MAX) {
        const oldest = complete.shift() as string;
        await remove(oldest, 'space');
        await writeFile(join(dir, REMOVED + oldest), '');
        markers.push(REMOVED + oldest);
        continue;
      }
      const message = `the volume of ${dir} has no room for a new backup beside the ${complete.length} that it has; enlarge the volume`;
      throw new ZkraftError('disk_full', message, { cause });
    }
    for (const marker of markers) await rm(join(dir, marker));
    while (complete.length >= keep) await remove(complete.shift() as string, 'number');
    // Make room for the next backup now. Otherwise every run on a full volume would dump the database twice.
    while (complete.length > 1 && (await freeDiskBytes(dir)) < 1.1 * backup.bytes)
      await remove(complete.shift() as string, 'space');
    return backup;
  }
}
