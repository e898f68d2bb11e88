/** Drives the console through finding, reading and repeating tasks, for a reader in Los Angeles. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import { until } from '../scenarios/probes.ts';
import { skipWithoutBrowser } from '../support/chromium.ts';
import { succeeded, zkraft } from '../support/cli.ts';
import { WORKERS } from '../support/network/components.ts';
import { DEPTH } from '../support/network/network.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { runSteps, type Step } from './steps.ts';
import { HANG_TIMEOUT_MS, type Tab, VIEWPORTS } from './tab.ts';

const LONG_NAME = 'w'.repeat(63);
const TRACE_ID = 'ab'.repeat(16);

const rowsOf = (tab: Tab) => tab.page.locator('tbody tr');
const shownTaskId = (tab: Tab) => tab.page.url().split('/').at(-1) as string;
const seeStatus = (tab: Tab, status: string) => tab.see(status, tab.page.locator('.page-title'));
const submit = async (client: Client, metadata: Record<string, string>) =>
  (await client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 1, depth: DEPTH, metadata, fresh: true })).task_id;

/** Waits until the list has exactly these tasks. */
async function seeTasks(tab: Tab, taskIds: readonly string[]): Promise<void> {
  const expected = taskIds.map((id) => id.slice(0, 8)).join();
  const listed = async () => (await rowsOf(tab).locator('.check code').allInnerTexts()).join();
  await until(`the list is ${expected}`, async () => (await listed()) === expected, HANG_TIMEOUT_MS, 100);
}

async function search(tab: Tab, text: string): Promise<void> {
  await tab.page.getByRole('searchbox').fill(text);
  await tab.page.getByRole('searchbox').press('Enter');
}

const showTimings: Step = async (tab, client) => {
  const { page } = tab;
  await tab.visit(`/circuits/merkle-${DEPTH}`);
  await tab.click('Submit an input');
  await page.getByLabel('Leaves').fill('["11", 10000000000000000001]\n');
  const headers = { traceparent: `00-${TRACE_ID}-${'cd'.repeat(8)}-01`, 'x-request-id': 'order-17' };
  await page.route(/\/tasks\/merkle/, (route) =>
    route.continue({ headers: { ...route.request().headers(), ...headers } }),
  );
  const [request] = await Promise.all([page.waitForRequest(/\/tasks\/merkle/), tab.click('Submit task')]);
  assert.deepEqual(request.postDataJSON().leaves, ['11', '10000000000000000001']);
  await tab.card('Time').waitFor();
  await page.unrouteAll();
  const task = await client.getTask(shownTaskId(tab));
  const facts = await tab.card('Details').innerText();
  assert.match(facts, new RegExp(`Proving seconds\\s+${task.proving_seconds}\\s+Request ID\\s+order-17`));
  await tab.card('Details').getByTitle(TRACE_ID).waitFor();

  const stages = { queue: 600, download: 2_600, load: 0, witness: 500, proof: 1_500, verification: 580, other: 20 };
  const timings = JSON.stringify({ ...stages, total: 5_800 });
  await tab.rewriteResponses((body) => body.replace(/("timings_ms"):\{.*?\}/, `$1:${timings}`));
  await page.reload();
  await tab.see('5.8 s from submission to completion');
  assert.equal(
    (await tab.card('Time').locator('.stage-legend').innerText()).replaceAll(/\s+/g, ' '),
    'Queue 600 ms 10% Download 2.6 s 45% Load 0 ms 0% Witness 500 ms 9% Proof 1.5 s 26% Verification 580 ms 10% Other 20 ms <1%',
  );
  const widthOf = async (selector: string) => (await page.locator(selector).boundingBox())?.width ?? 0;
  assert.equal(Math.round((20 * (await widthOf('.stages [data-stage=download]'))) / (await widthOf('.stages'))), 9);
  assert.equal(await page.locator('.stages > *').count(), 6);
  await tab.card('Time').locator('summary').press('Enter');
  await tab.see('Loading the proving key');
  await tab.inspect('timings');
  await tab.stopRewriting();

  await client.deleteTask(task.task_id);
  await tab.see('Task not found');
  assert.equal(await page.locator('.page-title .badge').count(), 0);
};

const useDefaultVersion: Step = async (tab, client) => {
  const { page } = tab;
  const source = join(temporaryDirectory('console'), 'scale.circom');
  async function register(factor: number): Promise<string> {
    const template = `signal input a; signal output b; b <== ${factor} * a * a;`;
    writeFileSync(source, `pragma circom 2.1.6; template Scale() { ${template} } component main = Scale();`);
    succeeded(await zkraft(['circuits', 'add', LONG_NAME, '--circom', source, '--url', new URL(page.url()).origin]));
    return (await client.getCircuit(LONG_NAME)).circuit_version;
  }
  const first = await register(2);
  const request = { circuit_id: LONG_NAME, input: { a: 1 }, expected_public_signals: ['7'] };
  const failed = (await client.submitProof(request)).task_id;
  await client.waitForTask(failed);
  const second = await register(3);

  await tab.visit(`/tasks/${failed}`);
  await tab.see(`is ${second.slice(0, 8)}`, page.getByRole('status'));
  await tab.follow('Submit another input');
  await tab.click('Submit an input');
  await tab.see(`version ${second.slice(0, 8)} (the default)`);
  const input = page.getByLabel('Input', { exact: true });
  await tab.choose('Format', 'JSON');
  await input.fill('{"a": 5}');
  await tab.choose('Format', 'Signals');
  await tab.choose('Format', 'JSON');
  await tab.drop('Or drop an input file', 'wrong.json', '{"a": 9}');
  await tab.inspect('input-file');
  await tab.click('Remove the file');
  assert.equal(await input.inputValue(), '{"a": 5}');
  await tab.click('Submit task');
  await seeStatus(tab, 'Completed');
  const repeated = shownTaskId(tab);
  assert.deepEqual((await client.getTask(repeated)).public_signals, ['75']);

  await tab.visit(`/circuits/${LONG_NAME}?version=${first}`);
  await tab.click('Submit an input');
  await tab.see(`Version ${first.slice(0, 8)} is not the default`, page.getByRole('dialog'));
  await tab.inspect('earlier-version');
  await tab.click('Close');
  await tab.follow('View tasks');
  await seeTasks(tab, [failed]);
  await tab.choose('Version', `${second.slice(0, 8)} (default)`);
  await seeTasks(tab, [repeated]);
  await tab.choose('Version', 'All');
  await seeTasks(tab, [repeated, failed]);
};

const filterByTreeAndTime: Step = async (tab, client) => {
  const { page } = tab;
  for (const id of WORKERS) await client.drainWorker(id);
  const { tree } = await client.importLeaves({ name: LONG_NAME, depth: DEPTH }, [11n, 12n]);
  const request = { tree_id: tree.tree_id, leaf_indices: [0, 1], metadata: { run: 'payroll' } };
  const batch = (await client.submitMerkleBatch(request)).task_id;
  await tab.visit(`/trees/${LONG_NAME}`);
  await tab.follow('View tasks');
  await seeTasks(tab, [batch]);
  await tab.see('run=payroll', rowsOf(tab));

  const before = page.getByLabel('Submitted before');
  await page.getByLabel('Submitted since').pressSequentially('01152020');
  await tab.see('Not applied');
  await tab.inspect('incomplete-time');
  await page.getByLabel('Submitted since').fill('2020-01-15T16:30');
  await page.waitForURL(/since=2020-01-16T00%3A30%3A00.000Z/);
  await page.getByText('Not applied').waitFor({ state: 'detached' });
  await before.fill('2020-07-15T16:30');
  await page.waitForURL(/until=2020-07-15T23%3A30%3A00.000Z/);
  await tab.see('No matching tasks');
  await page.reload();
  await tab.see('No matching tasks');
  assert.equal(await before.inputValue(), '2020-07-15T16:30');
  await before.clear();
  await seeTasks(tab, [batch]);
  await page.getByLabel('Submitted since').fill('2999-01-01T00:00');
  await tab.see('No matching tasks');
  await tab.click('Clear filters');
  await rowsOf(tab).nth(2).waitFor();
  assert.equal(await page.getByLabel('Submitted since').inputValue(), '');
};

const readLongRows: Step = async (tab) => {
  const { page } = tab;
  await tab.rewriteResponses((body) => body.replaceAll(/("(created|completed)_at":")\d{4}/g, '$12020'));
  await tab.see('2020', rowsOf(tab));
  for (const width of [740, 1_024, 1_312]) {
    await page.setViewportSize({ ...VIEWPORTS.desktop, width });
    const details = await rowsOf(tab).locator('.error-text').boundingBox();
    const overflow = await page.locator('.table').evaluate((table) => table.scrollWidth - table.clientWidth);
    assert.ok(details && details.width > 200 && overflow === 0, JSON.stringify({ width, details, overflow }));
  }
  await page.getByLabel('Select the page').check();
  await tab.inspect('long-rows');
  await tab.stopRewriting();
};

const findMetadata: Step = async (tab, client) => {
  const plain = await submit(client, { order: '17' });
  const odd = await submit(client, { order: ' 1%37?' });
  for (const text of ['order=17 ', ' order = 17']) {
    await tab.visit('/tasks?metadata=order%3D0');
    await tab.see('No matching tasks');
    await search(tab, text);
    await seeTasks(tab, [plain]);
  }
  await tab.visit(`/tasks/${odd}`);
  await tab.follow('order= 1%37?');
  await seeTasks(tab, [odd]);
};

const keepPage: Step = async (tab, client) => {
  const { page } = tab;
  const taskIds: string[] = [];
  for (let i = 0; i < 60; i++) taskIds.unshift(await submit(client, { run: 'pages' }));
  await search(tab, 'run=pages');
  for (const start of [0, 20]) {
    await seeTasks(tab, taskIds.slice(start, start + 20));
    await tab.click('Next');
  }
  await seeTasks(tab, taskIds.slice(40));
  await page.setViewportSize(VIEWPORTS.phone);
  for (const [name, start] of [
    ['Previous', 20],
    ['Next', 40],
  ] as const) {
    await tab.click(name);
    await seeTasks(tab, taskIds.slice(start, start + 20));
    const list = await page.locator('section:focus').boundingBox();
    assert.ok(list && list.y >= 0 && list.y < VIEWPORTS.phone.height / 2, `after ${name}`);
  }
  await page.setViewportSize(VIEWPORTS.desktop);
  const third = taskIds.slice(40);
  for (const goBack of [() => page.goBack(), () => page.locator('.parent').click()]) {
    await seeTasks(tab, third);
    await rowsOf(tab).getByRole('link').first().click();
    await seeStatus(tab, 'Pending');
    await goBack();
  }
  await seeTasks(tab, third);
  await tab.see('Page 3');
  assert.ok(await tab.button('Next').isDisabled());
  assert.equal((await client.workers({ limit: WORKERS.length })).next_cursor, undefined);

  await page.setViewportSize(VIEWPORTS.phone);
  for (const [i, row] of [10, 0, 19].entries()) {
    await page.getByLabel(`Select ${third[row]}`).check();
    const box = await page.getByRole('button', { name: `Cancel ${i + 1} task` }).boundingBox();
    assert.ok(box && box.y >= 0 && box.y + box.height <= VIEWPORTS.phone.height, `after row ${row}`);
  }
  await page.setViewportSize(VIEWPORTS.desktop);
  await tab.click('Unfinished');
  await tab.see('Page 1');

  await tab.follow('Overview');
  await tab.choose('Period', 'Last 6 hours');
  await page.reload();
  assert.equal(await page.getByLabel('Period').inputValue(), '6h');
};

const findDeletedTree: Step = async (tab, client) => {
  const { tree } = await client.importLeaves({ depth: DEPTH }, [21n, 22n]);
  const { task_id: taskId } = await client.submitMerkleTask({ tree_id: tree.tree_id, leaf_index: 0 });
  await client.cancelTask(taskId);
  await client.waitForTask(taskId);
  await client.deleteTree(tree.tree_id);
  await tab.visit(`/tasks?tree=${tree.tree_id}`);
  await seeTasks(tab, [taskId]);
};

const recoverFromProxy: Step = async (tab) => {
  const { page } = tab;
  await tab.follow('Tasks');
  await tab.see('Page 1');
  await page.route(/\/api\/v1\/|\/health$/, (route) => route.fulfill({ status: 404, json: { message: 'no route' } }));
  await search(tab, '00000000');
  await tab.see('HTTP 404', page.locator('.toast'));
  await tab.see('Out of date');
  assert.equal(await rowsOf(tab).count(), 20);
  await page.unrouteAll();
  await page.locator('.stale').waitFor({ state: 'detached' });
  await page.locator('.toast').waitFor({ state: 'detached' });
};

const showLocalTimes: Step = async (tab, client) => {
  const summary = 'No tasks since 2020-01-16T00:30:00Z';
  const problem = { code: 'worker_died', severity: 'note', summary, detail: 'Lost at 2020-07-15T23:45:10.123Z.' };
  const json = { ...(await client.health()), problems: [{ ...problem, remedy: 'Read its log.' }] };
  await tab.page.route(/\/health$/, (route) => route.fulfill({ json }));
  await tab.see('No tasks since 15 Jan 2020, 16:30:00.', tab.card('Health'));
  await tab.see('Lost at 15 Jul 2020, 16:45:10.', tab.card('Health'));
  await tab.page.unrouteAll();
};

const STEPS: Record<string, Step> = {
  'a JSON list is proved, and its task shows its stages, cost and trace until it is deleted': showTimings,
  'another input goes to the default version and keeps its text, and each version lists its tasks': useDefaultVersion,
  "a tree lists its tasks, and the URL keeps a period that was entered in the reader's time": filterByTreeAndTime,
  'long names and dates leave room for the details': readLongRows,
  'a search ignores spaces around a key and a value, and a link finds exactly its value': findMetadata,
  'a list keeps its page and ends with its last row, and the buttons of a selection stay in view': keepPage,
  "a deleted tree's tasks are found by its ID": findDeletedTree,
  "a proxy's 404 is an outage, whose marks end with it": recoverFromProxy,
  "the banner gives times in the reader's zone": showLocalTimes,
};

it('the console finds and explains tasks', { skip: skipWithoutBrowser }, (t) =>
  runSteps(t, STEPS, 'America/Los_Angeles'),
);
