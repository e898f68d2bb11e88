import assert from 'node:assert/strict';
import { mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, beforeEach, describe, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import type { CompletionReport } from '../../src/worker/report.ts';
import { readSpoolLine, Spool } from '../../src/worker/spool.ts';

const dirs: string[] = [];
let dir = '';
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'zkraft-spool-'));
  dirs.push(dir);
});
after(() => Promise.all(dirs.map((each) => rm(each, { recursive: true, force: true }))));

const report = (n: number, workerId = 'w1'): CompletionReport => ({
  kind: 'completion',
  lease: { taskId: `00000000-0000-4000-8000-${String(n).padStart(12, '0')}`, workerId, attempt: 2, epoch: 2n ** 60n },
  requestId: `req-${n}`,
  circuitId: 'merkle-8',
  proof: Uint8Array.from({ length: 256 }, (_, i) => i),
  publicSignals: [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)],
  backend: 'snarkjs',
  timings: { queueMs: 0.5, witnessMs: 1, proveMs: 2, verifyMs: 3 },
});

const ownDir = (workerId = 'w1'): string => join(dir, `worker-${workerId}`);

/** Returns the text of worker w1's only journal. */
async function readJournal(): Promise<string> {
  const names = (await readdir(ownDir())).filter((name) => name.endsWith('.proofs'));
  assert.equal(names.length, 1, `expected one journal, found: ${names.join()}`);
  return await readFile(join(ownDir(), names[0] ?? ''), 'utf8');
}

/** Returns all proof records in a journal, ignoring removal records. */
const pendingIn = (text: string): unknown[] =>
  text
    .trimEnd()
    .split('\n')
    .flatMap((line) => readSpoolLine(line)?.pending ?? []);

describe('Spool', () => {
  it('a reopened spool recovers the proofs that were not removed', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await Promise.all([spool.put(report(1)), spool.put(report(2)), spool.put(report(3))]);
    spool.remove(report(1));
    await spool.close();
    const again = await Spool.open(dir, 'w1');
    assert.deepEqual(again.recovered, [report(2), report(3)]);
    assert.equal(again.spool.size, 2);
  });

  it("a proof is in the spool's journal file as soon as Spool.put resolves", async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    assert.deepEqual(pendingIn(await readJournal()), [report(1)]);
    await spool.put(report(2));
    assert.deepEqual(pendingIn(await readJournal()), [report(1), report(2)]);
  });

  it('the spool records the removal of a proof in its journal after one second, even if no other write follows', async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    spool.remove(report(1));
    t.mock.timers.tick(1_000);
    const endMs = Date.now() + 60_000;
    while (!(await readJournal()).includes('removed')) assert.ok(Date.now() < endMs, 'the removal was never written');
    assert.deepEqual((await Spool.open(dir, 'w1')).recovered, []);
  });

  it('a spool recovers and can remove proofs left under other worker IDs', async () => {
    const first = await Spool.open(dir, '..');
    await first.spool.put(report(1, '..'));
    const second = await Spool.open(dir, 'w2');
    await second.spool.put(report(2, 'w2'));
    await second.spool.close();
    const third = await Spool.open(dir, 'w2');
    assert.deepEqual(third.recovered, [report(1, '..'), report(2, 'w2')]);
    for (const each of third.recovered) third.spool.remove(each);
    await third.spool.close();
    assert.deepEqual((await Spool.open(dir, 'w3')).recovered, []);
    assert.deepEqual((await readdir(dir)).sort(), ['worker-..', 'worker-w3'].sort());
  });

  it('an open spool loses no proofs when another worker takes over the journal file of that spool', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    const other = await Spool.open(dir, 'w2');
    assert.deepEqual(other.recovered, [report(1)]);
    await spool.put(report(2));
    other.spool.remove(report(1));
    await other.spool.close();
    assert.deepEqual(pendingIn(await readJournal()), [report(1), report(2)]);
  });

  it('a spool reports unrecognized files and leaves them untouched', async () => {
    const paths = ['a-2-5.proof.json', 'b.tmp'].map((name) => join(ownDir(), name));
    await mkdir(ownDir());
    for (const path of paths) await writeFile(path, 'unknown format');
    const { spool, recovered, corruptRecords, unrecognized } = await Spool.open(dir, 'w1');
    assert.deepEqual([recovered, corruptRecords, unrecognized], [[], 0, paths]);
    await spool.close();
    for (const path of paths) assert.equal(await readFile(path, 'utf8'), 'unknown format');
  });

  it('a corrupt journal is renamed to *.broken, and its intact records are recovered', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    await spool.put(report(2));
    const [name = ''] = await readdir(ownDir());
    await writeFile(join(ownDir(), name), (await readJournal()).replace('000102', '000103'));
    const again = await Spool.open(dir, 'w1');
    assert.deepEqual(again.recovered, [report(2)]);
    assert.equal(again.corruptRecords, 1);
    assert.ok((await readdir(ownDir())).includes(`${name}.broken`));
    assert.deepEqual(pendingIn(await readJournal()), [report(2)]);
  });

  it('closing an empty spool removes its directory, and another open spool recreates the directory on the next write', async () => {
    const [one, other] = [await Spool.open(dir, 'w1'), await Spool.open(dir, 'w1')];
    await one.spool.put(report(1));
    one.spool.remove(report(1));
    await one.spool.close();
    assert.deepEqual(await readdir(dir), []);
    await other.spool.put(report(2));
    await other.spool.close();
    assert.deepEqual(pendingIn(await readJournal()), [report(2)]);
  });

  it('a spool ignores a partially written last line in its journal', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    const [name = ''] = await readdir(ownDir());
    await spool.put(report(2));
    await writeFile(join(ownDir(), name), (await readJournal()).slice(0, -9));
    const again = await Spool.open(dir, 'w1');
    assert.deepEqual([again.recovered, again.corruptRecords], [[report(1)], 0]);
    assert.equal((await readdir(ownDir())).length, 1);
  });

  it('a journal is compacted when it reaches its size limit', async () => {
    const limits = { entriesMax: 10, entryBytesMax: 10_000, journalBytesMax: 5_000 };
    const { spool } = await Spool.open(dir, 'w1', limits);
    await spool.put(report(0));
    for (let n = 1; n < 40; n += 1) {
      await spool.put(report(n));
      if (n < 39) spool.remove(report(n));
    }
    assert.ok((await readJournal()).length < 7_000);
    assert.deepEqual((await Spool.open(dir, 'w1')).recovered, [report(0), report(39)]);
  });

  it('an unreadable journal is renamed to *.broken and does not prevent opening the spool', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    await spool.close();
    await mkdir(join(ownDir(), 'unreadable.proofs'));
    const { recovered, corruptRecords } = await Spool.open(dir, 'w1');
    assert.deepEqual([recovered, corruptRecords], [[report(1)], 1]);
    assert.ok((await readdir(ownDir())).includes('unreadable.proofs.broken'));
  });

  it('after a disk error, the next successful write also stores the proofs that could not be written', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    await rm(dir, { recursive: true });
    await assert.rejects(spool.put(report(2)), { code: 'ENOENT' });
    await mkdir(dir);
    await spool.put(report(3));
    assert.deepEqual(pendingIn(await readJournal()), [report(1), report(2), report(3)]);
  });

  it('closing a spool retries a write that failed', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await rm(ownDir(), { recursive: true });
    await writeFile(ownDir(), 'in the way');
    await assert.rejects(spool.put(report(1)));
    await rm(ownDir());
    await spool.close();
    assert.deepEqual((await Spool.open(dir, 'w1')).recovered, [report(1)]);
  });

  it('a full spool rejects new proofs until a stored proof is removed', async () => {
    const { spool } = await Spool.open(dir, 'w1', { entriesMax: 2, entryBytesMax: 10_000, journalBytesMax: 100_000 });
    await spool.put(report(1));
    await spool.put(report(2));
    await assert.rejects(spool.put(report(3)), (error) => error instanceof ZkraftError && error.code === 'overloaded');
    await spool.put(report(2));
    spool.remove(report(1));
    await spool.put(report(3));
    assert.equal(spool.size, 2);
  });

  it('spool files and directories are accessible only to their owner', async () => {
    const { spool } = await Spool.open(dir, 'w1');
    await spool.put(report(1));
    const [file = ''] = await readdir(ownDir());
    assert.equal((await stat(join(ownDir(), file))).mode & 0o777, 0o600);
    assert.equal((await stat(ownDir())).mode & 0o777, 0o700);
  });
});
