/** Durability tests with real child processes: recovery after SIGKILL, locking, and the order of system calls. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { openLevelLog } from '../../../src/raft/storage/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { scaled } from '../../support/scale.ts';
import { isSynced, tracedNode, WITHOUT_STRACE, writtenTo } from '../../support/system-calls.ts';
import { freshDir } from './log-fixtures.ts';
import { boot } from './raft-directory.ts';

const KILLS = scaled(10, 40);

interface AcknowledgedState {
  readonly last: number;
  readonly term: number;
  readonly commit: number;
}

/**
 * Runs `append-forever.ts` in a child process until at least `appends` writes are acknowledged, kills the process, and
 * returns the last acknowledged state.
 */
async function appendAndKill(
  dir: string,
  appends: number,
  whileItRuns?: () => Promise<void>,
): Promise<AcknowledgedState> {
  const script = fileURLToPath(new URL('./append-forever.js', import.meta.url));
  const child = spawn(process.execPath, [script, dir], { stdio: ['ignore', 'pipe', 'inherit'] });
  let [tail, lines, newest] = ['', 0, ''];
  let check: Promise<void> | undefined;
  await new Promise<void>((resolve) => {
    child.stdout.on('data', (chunk: Buffer) => {
      const contents = (tail + chunk.toString()).split('\n');
      tail = contents.pop() ?? '';
      lines += contents.length;
      newest = contents.at(-1) ?? newest;
      if (lines < appends || check !== undefined) return;
      check = (async () => {
        await whileItRuns?.();
      })().finally(() => child.kill('SIGKILL'));
    });
    child.on('close', () => resolve());
  });
  await check;
  assert.equal(child.signalCode, 'SIGKILL', 'the child must not exit before it is killed');
  const [last = 0, term = 0, commit = 0] = newest.split(' ').map(Number);
  return { last, term, commit };
}

test(`acknowledged writes survive ${KILLS} SIGKILLs during appends`, async () => {
  const dir = await freshDir();
  let snapshots = 0;
  for (let round = 0; round < KILLS; round += 1) {
    const acknowledged = await appendAndKill(dir, 20 + ((round * 37) % 150));
    const { entries, state, snapshot } = await boot(dir);
    const [hardState, , firstIndex, lastIndex] = state as [AcknowledgedState, unknown, number, number];
    assert.ok(
      hardState.term >= acknowledged.term && hardState.commit >= acknowledged.commit,
      `round ${round}: the hard state regressed`,
    );
    // Allow a shorter log if the term has advanced, because an unacknowledged append from that term may have replaced
    // uncommitted entries.
    const isReplaced = hardState.term > acknowledged.term;
    assert.ok(
      lastIndex >= acknowledged.last || isReplaced,
      `round ${round}: the last index is ${lastIndex}, but ${acknowledged.last} was acknowledged`,
    );
    entries.forEach((text, i) => {
      const [, index, term] = /^(\d+)\/(\d+) /.exec(text) ?? [];
      assert.equal(Number(index), firstIndex + i);
      assert.ok(text.includes(` ${index} of term ${term} `), text.slice(0, 60));
    });
    assert.equal(entries.length, lastIndex - firstIndex + 1);
    snapshots = Math.max(snapshots, snapshot);
  }
  assert.ok(snapshots > 100, 'the run must include snapshots');
});

test('a second process cannot open the Raft directory and does not disturb the first', async () => {
  const dir = await freshDir();
  const acknowledged = await appendAndKill(dir, 30, async () => {
    await assert.rejects(openLevelLog(dir), isCodedError('already_running', /is in use by another process/));
    await assert.rejects(openLevelLog(dir), isCodedError('already_running'));
  });
  const { state } = await boot(dir);
  assert.ok((state as [AcknowledgedState])[0].commit >= acknowledged.commit);
});

const APPENDS = 40;

// The page cache survives SIGKILL, so only a system call trace can reveal a missing fsync.
test('each append is synced after it was written and before it is acknowledged', { skip: WITHOUT_STRACE }, async () => {
  const dir = await freshDir();
  const script = fileURLToPath(new URL('./append-sequentially.js', import.meta.url));
  const lines = tracedNode(join(await freshDir(), 'trace.txt'), [script, join(dir, 'log'), String(APPENDS)]);
  let from = 0;
  for (let index = 1; index <= APPENDS; index += 1) {
    const written = lines.findIndex((line, i) => i >= from && line.includes(`traced-entry-${index}.`));
    const descriptor = writtenTo(lines[written]);
    const acknowledged = lines.findIndex((line, i) => i >= from && line.includes(`write(1, "acknowledged-${index}.`));
    assert.ok(
      descriptor !== undefined && acknowledged > written,
      `append ${index} must be written before it is acknowledged`,
    );
    assert.ok(
      isSynced(lines.slice(written, acknowledged), descriptor),
      `append ${index} must be synced before it is acknowledged`,
    );
    from = acknowledged;
  }
});
