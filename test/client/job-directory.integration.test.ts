/** Tests how a job's directory writes results, and resumes from those that a crash or an editor has left. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { JobDirectory } from '../../src/client/job/resumable-directory.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const resultOf = (row: number): string => JSON.stringify({ row, status: 'completed', note: 'é' });

/** Resumes a job of five rows from `results`. Returns the number of proofs, and the text that remains. */
async function resume(results: string, rows = 'digest'): Promise<[number, string]> {
  const dir = temporaryDirectory('job');
  writeFileSync(join(dir, 'job.json'), '{"rows":"digest"}');
  writeFileSync(join(dir, 'results.jsonl'), results);
  const job = await JobDirectory.open(dir, 5, { rows });
  job.close();
  return [job.proved, readFileSync(job.resultsPath, 'utf8')];
}

test('a job keeps exactly its complete lines, whatever their ends and whatever follows them', async () => {
  for (const end of ['\n', '\r\n', '\r']) {
    const complete = resultOf(0) + end + resultOf(1) + end;
    for (const rest of ['', resultOf(2), '\0'.repeat(3_000_000)])
      assert.deepEqual(await resume(complete + rest), [2, complete]);
  }
});

test('a job names a line that is too long for a result', async () => {
  await assert.rejects(resume(`${resultOf(0)}\n${'x'.repeat(3_000_000)}\n`), { message: /line 2 of .* is damaged/ });
});

test('a refused correction gives the remedy that keeps the proofs', async () => {
  await assert.rejects(resume('', 'corrected'), { code: 'file_exists', message: /once on the uncorrected file/ });
});

const POINT = ['1', '2', '1'];
const PROVED = { proof: { pi_a: POINT, pi_b: [POINT, POINT], pi_c: POINT } as never, publicSignals: ['1'] };
const linesIn = ({ resultsPath }: JobDirectory): number => readFileSync(resultsPath, 'utf8').split('\n').length - 1;

test('proofs are written before the event loop continues, and also if their pass fails', async (t) => {
  const job = await JobDirectory.open(temporaryDirectory('job'), 5, { rows: 'digest' });
  t.after(() => job.close());
  const running = job.run(async ({ append }) => {
    append(PROVED);
    append(PROVED);
    await nextTurn();
    assert.equal(linesIn(job), 2);
    append(PROVED);
    throw new Error('interrupted');
  });
  await assert.rejects(running, /interrupted/);
  assert.equal(linesIn(job), 3);
});

test('a job fails if its last proof cannot be written', async (t) => {
  const dir = temporaryDirectory('job');
  const job = await JobDirectory.open(dir, 2, { rows: 'digest' });
  t.after(() => job.close());
  const running = job.run(async ({ append }) => {
    append(PROVED);
    await nextTurn();
    for (const name of readdirSync(dir)) if (name.startsWith('job.lock')) rmSync(join(dir, name));
    append(PROVED);
    await nextTurn();
  });
  await assert.rejects(running, { code: 'already_running' });
  assert.equal(linesIn(job), 1);
});
