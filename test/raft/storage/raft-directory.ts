/** Creates, corrupts and reopens real Raft directories for corruption tests. */
import { cp, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { sha256Hex } from '../../../src/common/index.ts';
import {
  chooseSnapshot,
  createLevelLog,
  FileSnapshotDirectory,
  type LogStorage,
  openLevelLog,
  SnapshotStore,
} from '../../../src/raft/storage/index.ts';
import { CONF, entryRange, freshDir, IDENTITY, textOf } from './log-fixtures.ts';

export interface RecoveredState {
  readonly entries: readonly string[];
  readonly state: unknown;
  readonly snapshot: number;
}

const storeOf = (dir: string): SnapshotStore =>
  new SnapshotStore(new FileSnapshotDirectory(join(dir, 'snapshots')), { clusterId: IDENTITY.clusterId });

const found = (log: LogStorage, snapshot: number): RecoveredState => ({
  entries: textOf(log),
  state: [log.initialState().hardState, log.identity, log.firstIndex(), log.lastIndex()],
  snapshot,
});

export interface RaftDirectory {
  readonly dir: string;
  readonly acknowledged: RecoveredState;
}

/**
 * Creates a log that spans several LevelDB tables and the write-ahead log, with overwritten entries, two snapshots and
 * a compaction. Unless `closed` is true, the directory looks as if its process had been killed.
 */
export async function createRaftDirectory(closed: boolean, rounds = 6): Promise<RaftDirectory> {
  const dir = await freshDir();
  const store = storeOf(dir);
  await store.open();
  let log = await createLevelLog(dir, { identity: IDENTITY, confState: CONF });
  for (let round = 0; round < rounds; round += 1) {
    const [from, term] = [Math.max(1, log.lastIndex() - 2), round + 1];
    const commit = Math.max(0, from - 1);
    await log.append({
      entries: entryRange(from, from + 30, term, `round ${round} ${'x'.repeat(100)}`),
      hardState: { term, vote: 2, commit },
    });
    for (let i = 0; i < 3; i += 1) {
      const next = log.lastIndex() + 1;
      await log.append({ entries: entryRange(next, next + 3, term), hardState: { term, vote: 2, commit: next - 1 } });
    }
    if (round === 1 || round === 3) {
      const metadata = { index: log.initialState().hardState.commit - 3, term, confState: CONF };
      const writer = await store.create(metadata);
      await writer.write(Buffer.from(`state of ${metadata.index} `.repeat(30)));
      await writer.finish();
      await log.recordSnapshot(metadata);
      if (round === 3) await log.compact(log.recordedSnapshots()[0]?.index ?? 0);
    }
    if (round < rounds - 1) {
      await log.close();
      // Reopening makes LevelDB flush its write-ahead log to a table.
      log = await openLevelLog(dir);
    }
  }
  const acknowledged = found(log, log.recordedSnapshots().at(-1)?.index ?? 0);
  if (closed) {
    await log.close();
    return { dir, acknowledged };
  }
  // A copy of the open directory matches the state after SIGKILL, because the page cache survives a kill.
  const copy = await freshDir();
  await cp(dir, copy, { recursive: true });
  await log.close();
  return { dir: copy, acknowledged };
}

/** Lists all non-empty files under `dir` with their sizes. */
export async function filesOf(dir: string): Promise<readonly { readonly name: string; readonly bytes: number }[]> {
  const names = (await readdir(dir, { recursive: true })).sort();
  const files: { name: string; bytes: number }[] = [];
  for (const name of names) {
    const file = await stat(join(dir, name));
    if (file.isFile() && file.size > 0) files.push({ name, bytes: file.size });
  }
  return files;
}

export async function change(path: string, edit: (bytes: Buffer) => Buffer): Promise<void> {
  await writeFile(path, edit(await readFile(path)));
}

/** Gives a directory another format number, with a valid checksum. */
export const setFormat = (dir: string, version: number): Promise<void> =>
  change(join(dir, 'identity.json'), (bytes) => {
    const { sha256: _, ...fields } = JSON.parse(bytes.toString());
    fields.version = version;
    return Buffer.from(JSON.stringify({ ...fields, sha256: sha256Hex(JSON.stringify(Object.values(fields))) }));
  });

/** Lists all non-empty files under `dir` with their digests. */
export const digestsOf = async (dir: string): Promise<string[]> =>
  Promise.all((await filesOf(dir)).map(async ({ name }) => `${name} ${sha256Hex(await readFile(join(dir, name)))}`));

/** Opens a directory as a starting node would, and returns the recovered state. */
export async function boot(dir: string): Promise<RecoveredState> {
  const store = storeOf(dir);
  const log = await openLevelLog(dir);
  try {
    const verified = await chooseSnapshot(log, store, () => {});
    return found(log, verified?.metadata.index ?? 0);
  } finally {
    await log.close();
  }
}
