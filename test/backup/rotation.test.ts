import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import type { Backup } from '../../src/backup/create.ts';
import { rotateBackups } from '../../src/backup/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const nameOf = (day: number): string => `2026-01-0${day}T021700`;

/** Adds the backup of day 9 to a volume that has those of `days`, and room for `room` of them. */
function rotate(days: number[], { keep = 30, room = 99, bytes = 1, code = 'disk_full' as ZkraftError['code'] }) {
  const dir = temporaryDirectory('rotation');
  const add = (to: string, file = 'manifest.json'): void => {
    mkdirSync(to);
    writeFileSync(join(to, file), '');
  };
  // A negative day stands for a backup that was killed.
  for (const day of days) add(join(dir, nameOf(Math.abs(day))), day < 0 ? 'database.dump' : undefined);
  mkdirSync(join(dir, 'lost+found'));
  const entries = () => readdirSync(dir).filter((name) => !name.startsWith('.'));
  const create = async (to: string): Promise<Backup> => {
    if (entries().length > room) throw new ZkraftError(code, 'failed');
    add(to);
    return { bytes } as Backup;
  };
  const run = () => rotateBackups({ dir, keep, now: new Date('2026-01-09T02:17:00.5Z'), create, onRemove: () => {} });
  const expect = (left: number[]) => assert.deepEqual(entries().sort(), [...left.map(nameOf), 'lost+found']);
  return { done: run(), run, expect };
}

describe('rotateBackups', () => {
  for (const [title, days, options, left] of [
    ['keeps the newest backups, and removes incomplete ones', [1, 2, 3, -4], { keep: 3 }, [2, 3, 9]],
    ['removes the oldest backups from a full volume until the new one fits', [1, 2, 3, 4], { room: 3 }, [3, 4, 9]],
    ['makes room for the next backup, but keeps two', [1, 2, 3], { bytes: 2 ** 60 }, [3, 9]],
  ] as const) {
    it(title, async () => {
      const { done, expect } = rotate([...days], options);
      await done;
      expect([...left]);
    });
  }

  it('never removes the newest complete backup to make room', async () => {
    const { done, expect } = rotate([1, 2, -3], { room: 1, keep: 1 });
    await assert.rejects(done, { code: 'disk_full', message: /beside the 1 that it has; enlarge/ });
    expect([2]);
  });

  it('a backup that can never fit costs at most two others over all runs', async () => {
    const { done, run, expect } = rotate([1, 2, 3, 4, 5], { room: 0 });
    await assert.rejects(done, { code: 'disk_full' });
    await assert.rejects(run(), { code: 'disk_full' });
    expect([3, 4, 5]);
  });

  it('removes no complete backup after any other failure', async () => {
    const { done, expect } = rotate([1, 2, 3], { room: 0, keep: 1, code: 'database_unavailable' });
    await assert.rejects(done, { code: 'database_unavailable' });
    expect([1, 2, 3]);
  });
});
