/** Tests that each kind of log corruption is detected and reported, and that a torn write is tolerated. */
import assert from 'node:assert/strict';
import { readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { inspectDirectory, lockDirectory, recoverDirectory } from '../../../src/raft/index.ts';
import {
  decodeHead,
  encodeRecord,
  entryKey,
  HEAD_KEY,
  type LogHead,
  linkKey,
} from '../../../src/raft/storage/batch-record.ts';
import { decodeEntry, encodeEntry } from '../../../src/raft/storage/entry-codec.ts';
import { createLog, openLevelLog, openLog } from '../../../src/raft/storage/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { CONF, entry, entryRange, IDENTITY } from './log-fixtures.ts';
import { boot, change, createRaftDirectory, digestsOf, filesOf, setFormat } from './raft-directory.ts';

/** Creates a cleanly closed log with entries 1 to 20, written two at a time in batches 2 to 11. */
async function createDisk(text = 'entry'): Promise<SimulatedDisk> {
  const disk = new SimulatedDisk({ autoSync: true });
  const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
  for (let i = 1; i < 20; i += 2) {
    await log.append({ entries: entryRange(i, i + 1, 3, text), hardState: { term: 3, vote: 1, commit: i } });
  }
  await log.close();
  return disk;
}

const flip = (bytes: Uint8Array): Uint8Array => {
  const last = bytes.length - 1;
  bytes[last] = (bytes[last] ?? 0) ^ 1;
  return bytes;
};
const remove = (): undefined => undefined;
const headWith =
  (edit: Partial<LogHead>) =>
  (bytes: Uint8Array): Uint8Array =>
    encodeRecord({ ...decodeHead(bytes), ...edit });

describe('log corruption detection', () => {
  const damages: Readonly<Record<string, [damage: (disk: SimulatedDisk) => void, says: RegExp]>> = {
    'a missing entry': [(disk) => disk.damage(entryKey(7), remove), /entry 7 is missing/],
    'a missing last entry': [(disk) => disk.damage(entryKey(20), remove), /entry 20 is missing/],
    'a flipped bit in an entry': [(disk) => disk.damage(entryKey(7), flip), /entry 7 fails its checksum/],
    'an entry stored under the wrong index': [
      (disk) => disk.damage(entryKey(7), () => disk.get(entryKey(8))),
      /entry 7 fails its checksum/,
    ],
    'an entry that belongs to a different log': [
      (disk) => disk.damage(entryKey(7), () => encodeEntry(entry(7, 3, 'foreign'), 1234).bytes),
      /entry 7 does not match the checksum of the previous entry/,
    ],
    'an entry in a newer format': [
      (disk) =>
        disk.damage(entryKey(7), (bytes) => {
          bytes[0] = 9;
          return bytes;
        }),
      /entry 7 has format 9; this version of zkraft reads only format 2/,
    ],
    'an entry beyond the recorded last index': [
      (disk) => disk.damage(entryKey(21), () => encodeEntry(entry(21, 3), 0).bytes),
      /found entry 21 after the recorded last index 20/,
    ],
    'a missing head record': [(disk) => disk.damage(HEAD_KEY, remove), /the log's metadata record is missing/],
    'a damaged head record': [(disk) => disk.damage(HEAD_KEY, flip), /the log's metadata record fails its checksum/],
    'a missing batch': [(disk) => disk.damage(linkKey(5), remove), /batch 5 is missing/],
    'a missing first batch': [(disk) => disk.damage(linkKey(1), remove), /batch 1 is missing/],
    'a damaged batch record': [(disk) => disk.damage(linkKey(5), flip), /link0005 fails its checksum/],
    'a batch record that belongs to a different log': [
      (disk) => disk.damage(linkKey(5), () => encodeRecord({ sequence: 5, previous: 'x', digest: 'y' })),
      /batch 5 does not match the digest of the previous batch/,
    ],
    'a head record from an older batch': [
      (disk) => disk.damage(HEAD_KEY, headWith({ sequence: 10 })),
      /batch|the log is truncated/,
    ],
    'a commit index beyond the last entry': [
      (disk) => disk.damage(HEAD_KEY, headWith({ hardState: { term: 3, vote: 1, commit: 25 } })),
      /the log is truncated: entry 25 was committed, but the last index is 20/,
    ],
    "a hard state term lower than the last entry's": [
      (disk) => disk.damage(HEAD_KEY, headWith({ hardState: { term: 2, vote: 1, commit: 19 } })),
      /the last entry has term 3, but the node's stored current term is only 2/,
    ],
    "another node's database": [
      (disk) => disk.damage(HEAD_KEY, headWith({ nodeId: 77 })),
      /belongs to node 77 .* but identity.json specifies node 4503599627370497/,
    ],
    'a missing identity file': [
      (disk) => disk.damage('identity.json', remove),
      /identity.json is missing, although the directory contains log data/,
    ],
    'an identity file with an altered digit': [
      (disk) =>
        disk.damage('identity.json', (bytes) => Buffer.from(Buffer.from(bytes).toString().replace('7d7f', '7d7e'))),
      /identity.json fails its checksum/,
    ],
    'an identity file whose format number is damaged': [
      (disk) => disk.damage('identity.json', (bytes) => Buffer.from(Buffer.from(bytes).toString().replace(/\d/, '0'))),
      /identity.json fails its checksum/,
    ],
    'an identity file with invalid JSON': [
      (disk) => disk.damage('identity.json', () => Buffer.from('{')),
      /is not valid JSON/,
    ],
  };
  for (const [description, [damage, pattern]] of Object.entries(damages)) {
    test(`openLog fails with log_corrupt and recovery instructions if it finds ${description}`, async () => {
      const disk = await createDisk();
      damage(disk);
      for (let again = 0; again < 2; again += 1) {
        await assert.rejects(openLog(disk), isCodedError('log_corrupt', pattern));
        await assert.rejects(openLog(disk), isCodedError('log_corrupt', /remove-peer.*recover\.md/));
      }
    });
  }

  for (const [age, version] of Object.entries({ 'an older': 1, 'a newer': 3 })) {
    test(`a directory of ${age} format is refused by a node and by the offline commands, and is not changed`, async () => {
      const { dir } = await createRaftDirectory(false, 2);
      await setFormat(dir, version);
      const found = await digestsOf(dir);
      const message = new RegExp(`has format ${version}, .* needs format 2 .* use the release that created it`);
      for (const open of [boot, inspectDirectory, lockDirectory, () => recoverDirectory({ dir, consent: true })])
        await assert.rejects(open(dir), isCodedError('config_invalid', message));
      assert.deepEqual(await digestsOf(dir), found);
    });
  }

  test('openLog tolerates damage to one of the two slots of the end.mark file, but not to both', async () => {
    const disk = await createDisk();
    await disk.writeMark(0, flip(Uint8Array.from((await disk.readMarks())?.[0] ?? [])), true);
    await (await openLog(disk.clone())).close();
    await disk.writeMark(1, new Uint8Array(64), true);
    await assert.rejects(
      openLog(disk),
      isCodedError('log_corrupt', /end\.mark, .* has no record with a valid checksum/),
    );
  });

  test('openLog rejects a log whose last batch is newer than the batch recorded in its clean-shutdown mark', async () => {
    const disk = await createDisk();
    const marks = await disk.readMarks();
    const log = await openLog(disk);
    await log.append({ entries: [entry(21, 3)] });
    disk.crash({ keepsMark: true });
    for (const slot of [0, 1] as const) await disk.writeMark(slot, marks?.[slot] ?? new Uint8Array(0), true);
    await assert.rejects(
      openLog(disk),
      isCodedError('log_corrupt', /closed after batch 11, but the log ends with batch 12/),
    );
  });

  test('reading an entry that was corrupted after startup throws log_corrupt, and so does the next append', async () => {
    const disk = await createDisk();
    const log = await openLog(disk, { residentBytesMax: 40 });
    disk.damage(entryKey(3), flip);
    assert.throws(() => log.entries(1, 5, 1e6), isCodedError('log_corrupt', /entry 3 fails its checksum/));
    await assert.rejects(log.append({ entries: [entry(21, 3)] }), isCodedError('log_corrupt'));
    await log.close();
  });

  test('entries() throws log_corrupt if the disk returns the old version of an overwritten entry', async () => {
    const disk = await createDisk();
    const old = disk.get(entryKey(20));
    const log = await openLog(disk, { residentBytesMax: 40 });
    await log.append({ entries: entryRange(20, 30, 4), hardState: { term: 4, vote: 1, commit: 19 } });
    disk.damage(entryKey(20), () => old);
    assert.throws(() => log.entries(20, 22, 1e6), isCodedError('log_corrupt', /entry 20 has term 3, expected 4/));
    await log.close();
  });
});

test('decodeEntry rejects a wrong index and a flipped bit in any byte after the format byte', () => {
  for (const data of ['seven', '']) {
    const { bytes } = encodeEntry(entry(7, 2, data, 'conf-change'), 99);
    assert.equal(decodeEntry(7, bytes).entry.term, 2);
    assert.throws(() => decodeEntry(8, bytes), isCodedError('log_corrupt'));
    for (let i = 1; i < bytes.length; i += 1) {
      const corrupted = Uint8Array.from(bytes);
      corrupted[i] = (corrupted[i] ?? 0) ^ 1;
      assert.throws(() => decodeEntry(7, corrupted), isCodedError('log_corrupt'), `byte ${i}`);
    }
  }
});

describe('LevelDB directory damage', () => {
  test('the log opens with a partially written LevelDB record only if that write was never acknowledged', async () => {
    const directory = await createRaftDirectory(false);
    const log = await openLevelLog(directory.dir);
    const last = log.lastIndex();
    await log.append({ entries: entryRange(last + 1, last + 2, 50), hardState: { term: 50, vote: 1, commit: last } });
    await log.close();
    const wal = (await readdir(join(directory.dir, 'log'))).filter((name) => name.endsWith('.log')).at(-1) ?? '';
    const path = join(directory.dir, 'log', wal);
    const { size } = await stat(path);
    await change(path, (bytes) => bytes.subarray(0, size - 5));
    // The end.mark file, which records the last durable batch, shows that the truncated batch was acknowledged.
    await assert.rejects(
      boot(directory.dir),
      isCodedError('log_corrupt', /the end of the log is missing or unreadable/),
    );

    const other = await createRaftDirectory(false);
    const walFiles = (await filesOf(join(other.dir, 'log'))).filter(({ name }) => name.endsWith('.log'));
    const torn = Buffer.from('a partial batch left by a power failure');
    await change(join(other.dir, 'log', walFiles.at(-1)?.name ?? ''), (bytes) => Buffer.concat([bytes, torn]));
    assert.deepEqual((await boot(other.dir)).entries, other.acknowledged.entries);
  });

  test('every attempt to open the log fails with log_corrupt if log/, log/CURRENT or end.mark is missing', async () => {
    for (const [name, pattern] of [
      ['log', /the subdirectory log\/ is missing/],
      ['end.mark', /end\.mark, .* is missing/],
      ['log/CURRENT', /is damaged/],
    ] as const) {
      const { dir } = await createRaftDirectory(true, 2);
      await rm(join(dir, name), { recursive: true });
      for (let again = 0; again < 2; again += 1) await assert.rejects(boot(dir), isCodedError('log_corrupt', pattern));
    }
  });
});
