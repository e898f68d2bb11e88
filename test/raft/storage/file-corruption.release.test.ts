/** Corrupts real files at random. The log must either fail to open or contain every acknowledged write. */
import assert from 'node:assert/strict';
import { cp, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { checkTables, crc32c } from '../../../src/raft/storage/level-preflight.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { SEED } from '../../support/scale.ts';
import { freshDir } from './log-fixtures.ts';
import { boot, change, createRaftDirectory, filesOf, type RaftDirectory } from './raft-directory.ts';

/** Returns a seeded random number generator (mulberry32), so that the random choices are reproducible. */
function seeded(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let t = Math.imul(state ^ (state >>> 15), 1 | state);
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t;
    return ((t ^ (t >>> 14)) >>> 0) / 4_294_967_296;
  };
}

type Outcome = 'detected' | 'intact';

async function outcomeOf(directory: RaftDirectory, dir: string, description: string): Promise<Outcome> {
  try {
    const found = await boot(dir);
    assert.deepEqual(found.entries, directory.acknowledged.entries, description);
    assert.deepEqual(found.state, directory.acknowledged.state, description);
    return 'intact';
  } catch (error) {
    if (!(error instanceof ZkraftError)) throw error;
    assert.equal(error.code, 'log_corrupt', `${description}: ${error.message}`);
    assert.match(error.message, /is damaged: .+remove-peer.+recover\.md/s, description);
    // Opening the directory again must fail too, which shows that the first attempt did not silently repair the files.
    await assert.rejects(
      boot(dir),
      (again) => again instanceof ZkraftError && again.code === 'log_corrupt',
      description,
    );
    return 'detected';
  }
}

for (const closed of [true, false]) {
  test(`${closed ? 'after a clean close' : 'after a kill'}, flipping a random bit in any Raft file either causes log_corrupt or loses no acknowledged write`, async () => {
    const random = seeded(closed ? SEED : SEED + 1);
    const directory = await createRaftDirectory(closed);
    assert.deepEqual((await boot(await copyOf(directory))).entries, directory.acknowledged.entries, 'undamaged');
    const seen = { detected: 0, intact: 0 };
    for (const { name, bytes } of await filesOf(directory.dir)) {
      // LevelDB's diagnostic LOG files contain no Raft data, so two bit flips per file are enough.
      const flips = /LOG(\.old)?$/.test(name) ? 2 : 24;
      for (let i = 0; i < flips; i += 1) {
        const [position, bit] = [Math.floor(random() * bytes), Math.floor(random() * 8)];
        const dir = await copyOf(directory);
        await change(join(dir, name), (content) => {
          content[position] = (content[position] ?? 0) ^ (1 << bit);
          return content;
        });
        seen[await outcomeOf(directory, dir, `bit ${bit} of byte ${position} of ${name}`)] += 1;
      }
    }
    assert.ok(seen.detected > 30 && seen.intact > 10, JSON.stringify(seen));
  });

  test(`${closed ? 'after a clean close' : 'after a kill'}, truncating any Raft file either causes log_corrupt or loses no acknowledged write`, async () => {
    const random = seeded(closed ? SEED + 2 : SEED + 3);
    const directory = await createRaftDirectory(closed);
    const seen = { detected: 0, intact: 0 };
    for (const { name, bytes } of await filesOf(directory.dir)) {
      for (const length of [0, Math.floor(random() * bytes), bytes - 1]) {
        const dir = await copyOf(directory);
        await change(join(dir, name), (content) => content.subarray(0, length));
        seen[await outcomeOf(directory, dir, `${name} truncated to ${length} of ${bytes} bytes`)] += 1;
      }
    }
    assert.ok(seen.detected > 10, JSON.stringify(seen));
  });
}

async function copyOf(directory: RaftDirectory): Promise<string> {
  const dir = await freshDir();
  await cp(directory.dir, dir, { recursive: true });
  return dir;
}

test('crc32c matches the test vectors of RFC 3720', () => {
  assert.equal(crc32c(new Uint8Array(32)), 0x8a9136aa);
  assert.equal(crc32c(new Uint8Array(32).fill(0xff)), 0x62a8ab43);
  assert.equal(crc32c(Uint8Array.from({ length: 32 }, (_, i) => i)), 0x46dd794e);
});

test('checkTables names a LevelDB table that has a flipped bit, and ignores tables that the database does not reference', async () => {
  const { dir } = await createRaftDirectory(true);
  const directory = join(dir, 'log');
  await checkTables(directory);
  const tables = (await filesOf(directory)).filter(({ name }) => name.endsWith('.ldb'));
  assert.ok(tables.length >= 2, `${tables.length} tables`);
  for (const { name, bytes } of tables) {
    const contents = await readFile(join(directory, name));
    let missed = 0;
    for (let position = 0; position < bytes; position += position < bytes - 300 ? 97 : 1) {
      contents[position] = (contents[position] ?? 0) ^ 16;
      await change(join(directory, name), () => contents);
      await checkTables(directory).then(
        () => {
          // A flipped bit may go undetected only in the padding of the table's footer.
          missed += 1;
          assert.ok(position >= bytes - 48 && position < bytes - 8, `byte ${position} of ${bytes} of ${name}`);
        },
        (error: unknown) => assert.ok(isCodedError('log_corrupt', new RegExp(`log/${name}: `))(error), String(error)),
      );
      contents[position] = (contents[position] ?? 0) ^ 16;
    }
    assert.ok(missed < 40);
    await change(join(directory, name), () => contents);
  }
  await writeFile(join(directory, '999999.ldb'), 'left over by a crash');
  await checkTables(directory);
});
