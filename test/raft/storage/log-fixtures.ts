/** Fixtures for storage tests: entries, and logs on LevelDB or the simulated disk. */
import {
  type CreateLogOptions,
  createLog,
  type LogStorage,
  type OpenLogOptions,
  openLog,
} from '../../../src/raft/storage/index.ts';
import { LevelDisk } from '../../../src/raft/storage/level-disk.ts';
import type { ConfState, Entry, EntryType } from '../../../src/raft/types.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { IDENTITY } from './log-identity.ts';

export { IDENTITY };

export const CONF: ConfState = {
  voters: [1, 2, 3],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};

export interface LogFixture {
  create(options?: Partial<CreateLogOptions>): Promise<LogStorage>;
  open(options?: OpenLogOptions): Promise<LogStorage>;
}

export async function freshDir(): Promise<string> {
  const dir = temporaryDirectory('raft');
  return dir;
}

export const LOG_BACKENDS: Readonly<Record<string, () => Promise<LogFixture>>> = {
  'on LevelDB': async () => {
    const dir = await freshDir();
    return {
      create: (options) => createLog(new LevelDisk(dir), { identity: IDENTITY, confState: CONF, ...options }),
      open: (options) => openLog(new LevelDisk(dir), options),
    };
  },
  'on the simulated disk': async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    return {
      create: (options) => createLog(disk, { identity: IDENTITY, confState: CONF, ...options }),
      open: (options) => openLog(disk, options),
    };
  },
};

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

export const entry = (index: number, term: number, text = `entry ${index}`, type: EntryType = 'normal'): Entry => ({
  index,
  term,
  type,
  data: bytes(text),
});

/** Creates entries with indexes `from` to `to`, inclusive, in one term. */
export const entryRange = (from: number, to: number, term: number, text = 'entry'): Entry[] =>
  Array.from({ length: to - from + 1 }, (_, i) => entry(from + i, term, `${text} ${from + i}`));

/** Formats all available entries for comparison. */
export const textOf = (log: LogStorage): string[] =>
  (log.entries(log.firstIndex(), log.lastIndex() + 1, Number.MAX_SAFE_INTEGER) ?? []).map(
    ({ index, term, type, data }) => `${index}/${term} ${type} ${new TextDecoder().decode(data)}`,
  );
