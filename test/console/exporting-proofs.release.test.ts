/** Drives the console through exporting proofs, and gives its files to the command line. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import { formatMs } from '../../src/common/index.ts';
import { skipWithoutBrowser } from '../support/chromium.ts';
import { succeeded, zkraft } from '../support/cli.ts';
import { DEPTH } from '../support/network/network.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { runSteps, type Step } from './steps.ts';
import type { Tab } from './tab.ts';

const TASKS = 20;

const idsIn = (text: string): string[] =>
  text
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line).task_id);

/** Proves leaves as single tasks, and returns their IDs in the order of submission. */
async function prove(client: Client, tree: string, count: number): Promise<string[]> {
  await client.importLeaves({ name: tree, depth: DEPTH }, [1n, 2n, 3n]);
  const taskIds: string[] = [];
  for (let i = 0; i < count; i++) {
    const request = { tree_id: tree, leaf_index: i % 3, external_hash: BigInt(i) };
    taskIds.push((await client.submitMerkleTask(request)).task_id);
  }
  for (const taskId of taskIds) await client.waitForTask(taskId);
  return taskIds;
}

/** Saves an export and its key, and runs the command that the console shows. Returns the file and the command's output. */
async function exportAndVerify(tab: Tab, button: string): Promise<{ text: string; output: string }> {
  const directory = temporaryDirectory('console');
  await tab.click(button);
  const name = await tab.save('Download', directory);
  await tab.save('verification_key.json', directory);
  const [, ...args] = (await tab.page.locator('.commands code').innerText()).split(' ');
  const output = succeeded(await zkraft(args, {}, directory)).stdout;
  await tab.inspect('exported');
  await tab.click('Close');
  return { text: readFileSync(join(directory, name), 'utf8'), output };
}

const exportFiltered: Step = async (tab, client) => {
  await prove(client, 'other', 1);
  const taskIds = await prove(client, 'members', TASKS);
  await tab.visit('/tasks');
  await tab.choose('Tree', 'members');
  await tab.click('Completed');
  await tab.page.getByRole('button', { name: 'Completed', pressed: true }).waitFor();
  const { text, output } = await exportAndVerify(tab, 'Export all proofs');
  assert.match(output, /Verified 20 proofs/);
  assert.deepEqual(idsIn(text), taskIds);
  assert.doesNotMatch(text, /leaf_index/);
  const url = new URL(tab.page.url()).origin;
  assert.equal(text, succeeded(await zkraft(['tasks', 'export', '--tree', 'members', '--url', url])).stdout);

  await tab.page.getByLabel('Select the page').check();
  assert.equal((await exportAndVerify(tab, 'Export 20 proofs')).text, text);
};

const exportSelected: Step = async (tab, client) => {
  const [, single] = await prove(client, 'mixed', 3);
  const batch = (await client.submitMerkleBatch({ tree_id: 'mixed', leaf_indices: [0, 2] })).task_id;
  await client.waitForTask(batch);
  await tab.visit('/tasks');
  for (const taskId of [batch, single]) await tab.page.getByLabel(`Select ${taskId}`).check();
  const { text, output } = await exportAndVerify(tab, 'Export 3 proofs');
  assert.match(output, /Verified 3 proofs/);
  const items = (await client.tasks({ batch_id: batch, include: 'result' })).tasks;
  assert.deepEqual(idsIn(text), [single, ...items.map((item) => item.task_id)]);

  const witnessMs = Math.round(items.reduce((sum, item) => sum + (item.timings_ms?.witness ?? 0), 0) / 2);
  await tab.visit(`/tasks/${batch}`);
  await tab.see(formatMs(witnessMs), tab.card('Time').locator('.stage-legend > :has([data-stage=witness])'));
};

const refuseIncomplete: Step = async (tab, client) => {
  const [deleted, kept] = await prove(client, 'pruned', 2);
  await client.deleteTask(deleted as string);
  await tab.visit('/tasks?tree=pruned&since=2020-01-01T00:00:00Z');
  await tab.click('Export all proofs');
  await tab.click('Download');
  await tab.page.getByLabel('Export the proofs that remain').check();
  assert.deepEqual(idsIn(await tab.download('Download')), [kept]);
  await tab.click('Close');
};

const warnOfSeveralKeys: Step = async (tab) => {
  let count = 0;
  await tab.visit('/tasks');
  await tab.rewriteResponses((body) => body.replaceAll('"circuit_version":"', (start) => start + (count++ % 2)));
  await tab.click('Export all proofs');
  await tab.download('Download');
  await tab.see('The proofs need several keys');
  assert.equal(await tab.page.locator('.commands').count(), 0);
  await tab.stopRewriting();
};

const STEPS: Record<string, Step> = {
  'the proofs of 20 filtered tasks are the file of zkraft tasks export, which zkraft verify accepts': exportFiltered,
  "a selection has only its tasks and its batches' items, and a batch shows their mean stages": exportSelected,
  'a period with deleted tasks is exported only after a question': refuseIncomplete,
  'proofs of several circuit versions get no command': warnOfSeveralKeys,
};

it('the console exports proofs', { skip: skipWithoutBrowser }, (t) => runSteps(t, STEPS));
