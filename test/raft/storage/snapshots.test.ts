/** The `SnapshotStore` contract, tested on both real and simulated files. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import {
  chooseSnapshot,
  createLog,
  FileSnapshotDirectory,
  type LogStorage,
  openLog,
  type SnapshotDirectory,
  SnapshotStore,
  type SnapshotStoreOptions,
} from '../../../src/raft/storage/index.ts';
import type { SnapshotMetadata } from '../../../src/raft/types.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { SimulatedDirectory } from '../support/simulated-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { CONF, entryRange, freshDir, IDENTITY } from './log-fixtures.ts';

type Change = (bytes: Uint8Array) => Uint8Array | undefined;
interface DirectoryFixture {
  readonly directory: SnapshotDirectory;
  damage(name: string, change: Change): Promise<void>;
}

const DIRECTORY_BACKENDS: Readonly<Record<string, () => Promise<DirectoryFixture>>> = {
  'in files': async () => {
    const dir = await freshDir();
    return {
      directory: new FileSnapshotDirectory(dir),
      damage: async (name, change) => {
        const changed = change(new Uint8Array(await readFile(join(dir, name))));
        await (changed === undefined ? rm(join(dir, name)) : writeFile(join(dir, name), changed));
      },
    };
  },
  'in simulated files': async () => {
    const directory = new SimulatedDirectory({ autoSync: true });
    return { directory, damage: async (name, change) => directory.damage(name, change) };
  },
};

const at = (index: number, term = 1): SnapshotMetadata => ({ index, term, confState: CONF });
const storeOf = async (
  directory: SnapshotDirectory,
  options: Partial<SnapshotStoreOptions> = {},
): Promise<SnapshotStore> => {
  const store = new SnapshotStore(directory, { clusterId: IDENTITY.clusterId, ...options });
  await store.open();
  return store;
};
const flip =
  (position: number): Change =>
  (bytes) => {
    bytes[position] = (bytes[position] ?? 0) ^ 1;
    return bytes;
  };

async function save(store: SnapshotStore, metadata: SnapshotMetadata, ...chunks: Uint8Array[]): Promise<void> {
  const writer = await store.create(metadata);
  for (const chunk of chunks) await writer.write(chunk);
  await writer.finish();
}

async function stateOf(store: SnapshotStore, metadata: SnapshotMetadata): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of store.read(metadata)) {
    assert.ok(chunk.length <= 1024 * 1024);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** Creates a log of 100 entries with snapshots at indexes 40 and 80, compacted up to `compactTo`. */
async function logWithSnapshots(
  store: SnapshotStore,
  compactTo: number,
): Promise<{ log: LogStorage; disk: SimulatedDisk }> {
  const disk = new SimulatedDisk({ autoSync: true });
  const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
  await log.append({ entries: entryRange(1, 100, 1), hardState: { term: 1, vote: 1, commit: 90 } });
  for (const index of [40, 80]) {
    await save(store, at(index), Buffer.from(`state ${index}`));
    await log.recordSnapshot(at(index));
    await store.keepOnly(log.recordedSnapshots());
  }
  await log.compact(compactTo);
  return { log, disk };
}

for (const [name, createFixture] of Object.entries(DIRECTORY_BACKENDS)) {
  describe(`snapshots ${name}`, () => {
    test('a snapshot is read back unchanged in chunks of at most 1 MiB', async () => {
      const { directory } = await createFixture();
      const store = await storeOf(directory);
      const big = Buffer.alloc(2_500_000, 'abcdefg');
      await save(store, at(7), Buffer.from('head'), big, new Uint8Array(0));
      assert.ok((await stateOf(store, at(7))).equals(Buffer.concat([Buffer.from('head'), big])));
      await save(store, at(9));
      assert.equal((await stateOf(store, at(9))).length, 0);
      const verified = await (await storeOf(directory)).verify(at(7));
      assert.equal(verified.stateBytes, 2_500_004);
      assert.deepEqual(Buffer.from(verified.sha256), createHash('sha256').update('head').update(big).digest());
    });

    test('the snapshot store rejects a snapshot file that is truncated or has a corrupted byte at any position', async () => {
      const { directory, damage } = await createFixture();
      const store = await storeOf(directory);
      await save(store, at(7), Buffer.from('some state'));
      const [file = ''] = await directory.list();
      let length = 0;
      await damage(file, (bytes) => {
        ({ length } = bytes);
        return bytes;
      });
      for (let position = 0; position < length; position += 1) {
        await damage(file, flip(position));
        await assert.rejects(store.verify(at(7)), isCodedError('log_corrupt'), `byte ${position}`);
        await assert.rejects(stateOf(store, at(7)), isCodedError('log_corrupt'), `byte ${position}`);
        await damage(file, flip(position));
      }
      assert.equal((await stateOf(store, at(7))).toString(), 'some state');
      await damage(file, (bytes) => bytes.subarray(0, length - 1));
      await assert.rejects(store.verify(at(7)), isCodedError('log_corrupt'));
    });

    test('verify() rejects a snapshot whose metadata or cluster ID is not the expected one', async () => {
      const { directory } = await createFixture();
      const store = await storeOf(directory);
      await save(store, at(7), Buffer.from('state'));
      const other = { ...at(7), confState: { ...CONF, voters: [1, 2] } };
      await assert.rejects(store.verify(other), isCodedError('log_corrupt', /does not match the metadata/));
      await assert.rejects(store.verify(at(7, 2)), isCodedError('log_corrupt', /is missing/));
      const otherCluster = await storeOf(directory, { clusterId: 'another' });
      await assert.rejects(otherCluster.verify(at(7)), isCodedError('log_corrupt', /different cluster/));
    });

    test('a snapshot write leaves no file if it is aborted, exceeds the size limit, fails its checksum or runs out of disk space', async () => {
      const { directory } = await createFixture();
      let isFull = false;
      const admit = async (): Promise<void> => {
        if (isFull) throw Object.assign(new Error('ENOSPC: no space left'), { code: 'ENOSPC' });
      };
      const store = await storeOf(directory, { snapshotBytesMax: 10, freeSpace: { admit } });
      const aborted = await store.create(at(1));
      await aborted.write(Buffer.from('12345'));
      await aborted.abort();
      await assert.rejects(aborted.write(Buffer.from('6')), isCodedError('internal'));
      const large = await store.create(at(1));
      await large.write(Buffer.from('1234567890'));
      await assert.rejects(large.write(Buffer.from('1')), isCodedError('artifact_too_large', /10 bytes/));
      const wrong = await store.create(at(1));
      await wrong.write(Buffer.from('12345'));
      await assert.rejects(
        wrong.finish(new Uint8Array(32)),
        isCodedError('artifact_corrupt', /does not match its checksum/),
      );
      isFull = true;
      const full = await store.create(at(1));
      await assert.rejects(full.write(Buffer.from('1')), isCodedError('disk_full'));
      isFull = false;
      assert.deepEqual(await directory.list(), []);
      await save(store, at(1), Buffer.from('fits'));
      assert.equal((await stateOf(store, at(1))).toString(), 'fits');
    });

    test('the snapshot store allows at most two concurrent writers', async () => {
      const { directory } = await createFixture();
      const store = await storeOf(directory);
      const [operation, two] = [await store.create(at(1)), await store.create(at(1))];
      await assert.rejects(store.create(at(3)), isCodedError('overloaded'));
      await operation.abort();
      await two.finish();
      await (await store.create(at(3))).abort();
    });

    test('open() removes unfinished snapshots and keepOnly() removes superseded ones', async () => {
      const { directory } = await createFixture();
      const store = await storeOf(directory);
      const unfinished = await store.create(at(5));
      await unfinished.write(Buffer.from('x'));
      for (const index of [1, 2, 3, 4]) await save(store, at(index), Buffer.from('y'));
      assert.equal((await directory.list()).length, 5);
      const again = await storeOf(directory);
      await again.keepOnly([at(2), at(3)]);
      // Snapshot 4 is retained because it is newer than all the snapshots passed to `keepOnly`.
      assert.deepEqual(
        (await directory.list()).map((file) => Number(file.slice(9, 25))),
        [2, 3, 4],
      );
    });

    test('chooseSnapshot falls back to the previous snapshot if the newest is damaged', async () => {
      const { directory, damage } = await createFixture();
      const store = await storeOf(directory);
      const { log, disk } = await logWithSnapshots(store, 40);
      assert.equal((await chooseSnapshot(log, store, assert.fail))?.metadata.index, 80);
      await log.close();
      const files = await directory.list();
      await damage(files.at(-1) ?? '', flip(30));
      const again = await openLog(disk);
      const skipped: string[] = [];
      const chosen = await chooseSnapshot(again, store, (error) => skipped.push(error.message));
      assert.equal(chosen?.metadata.index, 40);
      assert.equal((await stateOf(store, at(40))).toString(), 'state 40');
      assert.equal(skipped.length, 1);
      // The damaged snapshot's record is dropped, so snapshot 40 remains the fallback.
      await again.append({ hardState: { term: 1, vote: 1, commit: 100 } });
      await save(store, at(95), Buffer.from('state 95'));
      await again.recordSnapshot(at(95));
      assert.deepEqual(
        again.recordedSnapshots().map(({ index }) => index),
        [40, 95],
      );
      await again.close();
    });

    test('if no snapshot is usable, chooseSnapshot falls back to the log only if the log still records the initial cluster configuration', async () => {
      for (const compactTo of [0, 40]) {
        const { directory, damage } = await createFixture();
        const store = await storeOf(directory);
        const { log, disk } = await logWithSnapshots(store, compactTo);
        await log.close();
        for (const file of await directory.list()) await damage(file, () => undefined);
        const again = await openLog(disk);
        const choice = chooseSnapshot(again, store, () => {});
        // The log keeps two snapshot records, so the second snapshot replaced the record of the initial configuration.
        // Without that record, even an uncompacted log cannot be replayed.
        await assert.rejects(
          choice,
          isCodedError('log_corrupt', /is missing; .* is missing.*remove-peer/s),
          `compacted to ${compactTo}`,
        );
        await again.close();
      }
      const { directory, damage } = await createFixture();
      const store = await storeOf(directory);
      const disk = new SimulatedDisk({ autoSync: true });
      const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
      await log.append({ entries: entryRange(1, 9, 1), hardState: { term: 1, vote: 1, commit: 9 } });
      await save(store, at(5), Buffer.from('x'));
      await log.recordSnapshot(at(5));
      for (const file of await directory.list()) await damage(file, flip(40));
      assert.equal(await chooseSnapshot(log, store, () => {}), undefined);
      assert.deepEqual(log.initialState().confState, CONF);
      await log.close();
    });

    test("chooseSnapshot fails if the log was replaced by a peer's snapshot and that snapshot is damaged", async () => {
      const { directory, damage } = await createFixture();
      const store = await storeOf(directory);
      const { log } = await logWithSnapshots(store, 40);
      await save(store, at(500, 7), Buffer.from('from a peer'));
      await log.append({ snapshot: at(500, 7), hardState: { term: 7, vote: 0, commit: 500 } });
      await store.keepOnly(log.recordedSnapshots());
      assert.equal((await chooseSnapshot(log, store, assert.fail))?.metadata.index, 500);
      const [file = '', ...others] = await directory.list();
      assert.deepEqual(others, []);
      await damage(file, flip(100));
      await assert.rejects(
        chooseSnapshot(log, store, () => {}),
        isCodedError('log_corrupt', /remove-peer/),
      );
      await log.close();
    });
  });
}

test('finish() resolves only after the snapshot file and its directory are synced', async () => {
  const directory = new SimulatedDirectory({ autoSync: true });
  const store = await storeOf(directory);
  await save(store, at(1), Buffer.from('one'));
  directory.autoSync = false;
  const writer = await store.create(at(2));
  await writer.write(Buffer.from('two'));
  let isDone = false;
  const finished = writer.finish().then(() => {
    isDone = true;
  });
  await new Promise((resolve) => setImmediate(resolve));
  assert.equal(directory.complete(), 1, 'file sync');
  await new Promise((resolve) => setImmediate(resolve));
  assert.equal(isDone, false);
  assert.equal(directory.complete(), 1, 'directory sync');
  await finished;
  directory.crash();
  assert.equal((await stateOf(await storeOf(directory), at(2))).toString(), 'two');
});

test('a failed fsync makes the snapshot store reject further writes', async () => {
  const directory = new SimulatedDirectory({ autoSync: true });
  const store = await storeOf(directory);
  const writer = await store.create(at(2));
  directory.failNext(new Error('EIO: i/o error, fsync'));
  await assert.rejects(writer.finish(), isCodedError('log_write_failed', /EIO/));
  await assert.rejects(store.create(at(3)), isCodedError('log_write_failed'));
  assert.deepEqual(await directory.list(), []);
});
