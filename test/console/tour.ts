/**
 * Drives the console in Chromium against a cluster of real processes. The steps build on each other and share one tab,
 * which is never reloaded before the last step.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { promisify } from 'node:util';
import { IMT } from '@zk-kit/imt';
import { poseidon1 } from 'poseidon-lite/poseidon1';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { poseidon3 } from 'poseidon-lite/poseidon3';
import { type Client, type ClusterWorker, createClient, formatCalldata, toCalldata } from '../../src/client/index.ts';
import { openStore } from '../../src/store/index.ts';
import { until, untilLeader } from '../scenarios/probes.ts';
import { createApiKey } from '../store/support.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { MAIN } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import type { ComponentName } from '../support/network/components.ts';
import { type Network, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { HANG_TIMEOUT_MS, Tab } from './tab.ts';

const WORKERS = ['worker-1', 'worker-2'];
const MARKUP = '<img src=x onerror=alert(1)>';
/** A smaller batch can finish between two refreshes of its page. */
const SLOW_BATCH_ITEMS = 100;
const PREVIEW = 'First rows as they will be stored';

interface Tour {
  readonly depth: number;
  readonly leafCount: number;
  /** The size of the batch. */
  readonly items: number;
  /** The built-in circuits that need keys, in addition to the Merkle circuit. */
  readonly circuits: string[];
  readonly omitted: readonly Step[];
}

interface Context extends Tour {
  readonly client: Client;
  readonly network: Network;
  readonly circuit: string;
  readonly leaves: readonly bigint[];
}

type Step = (tab: Tab, context: Context) => Promise<void>;

const workerRow = (tab: Tab, id: string, card = 'Current workers') =>
  tab.card(card).getByRole('row').filter({ hasText: id });
const seeStatus = (tab: Tab, status: string) => tab.see(status, tab.page.locator('.page-title'));

/** Returns the texts of the view that are amber or red. */
const alarms = (tab: Tab) => tab.page.locator('main :is(.badge, .notice):is(.warning, .bad)').allInnerTexts();

async function changeWorkers(tab: Tab, verb: string, status: string): Promise<void> {
  await tab.follow('Workers');
  for (const id of WORKERS) await tab.click(`${verb} ${id}`);
  for (const id of WORKERS) await tab.see(status, workerRow(tab, id));
  assert.deepEqual(await alarms(tab), []);
}

/** Returns each sibling in the drawing of a path, from the bottom, with 1 if it is on the left and 0 otherwise. */
async function drawnSiblings(tab: Tab) {
  const nodes = await tab.page.locator('.path .node:not(.end)').all();
  const drawn = nodes.map(async (node) => [
    await node.locator('title').textContent(),
    Number((await node.getAttribute('transform'))?.startsWith('translate(-')),
  ]);
  return await Promise.all(drawn);
}

/** The commands of the first-run page. A later step runs them, because they create tasks. */
let firstCommands = '';

const showFirstRun: Step = async (tab) => {
  const worker = tab.card('Get started').locator('dl > div').filter({ hasText: 'Worker' });
  await tab.see('Ready', worker);
  await tab.button('Prove it from here').waitFor();
  firstCommands = (await tab.page.locator('.commands code').allTextContents()).join('\n');
  assert.equal(await tab.card('Throughput').count(), 0);
  await tab.inspect('first-run');
  await changeWorkers(tab, 'Drain', 'Drained');
  await tab.inspect('workers');
  await tab.follow('worker-1');
  await tab.see('zkraft admin workers release worker-1');
  assert.deepEqual(await alarms(tab), []);
  await tab.follow('Overview');
  await tab.see('Missing', worker);
  await tab.inspect('first-run-without-workers');
};

const importTree: Step = async (tab, { client, depth, leaves }) => {
  await tab.follow('Tasks');
  await tab.see('No tasks yet');
  await tab.follow('Trees');
  await tab.see('No trees yet');
  await tab.drop('Drop a file to create a tree', 'members.txt', '1\n2\nthree\n');
  await tab.see(`circuits for depth ${depth}`);
  await tab.click('Create tree');
  await tab.see('members.txt, line 3: the value is text');
  assert.deepEqual((await client.trees()).trees, []);
  await tab.inspect('new-tree');

  // Hold back the first append until its progress is visible.
  const shown = tab.see(`Imported 0 of ${leaves.length.toLocaleString('en')} leaves`);
  await tab.page.route(/\/leaves\b/, (route) => shown.then(() => route.continue()), { times: 1 });
  const rows = leaves.map((leaf, i) => `"member, ${i}",${leaf},${i + 1}\n`);
  const csv = `name,leaf,position\n${rows.reverse().join('')}`;
  await tab.drop('members.txt (', 'members.csv', csv);
  await tab.see(`member, ${leaves.length - 1}`);
  await tab.choose('Leaf', 'Column leaf');
  await tab.click('Create tree');
  await tab.see('column position looks like the index of each leaf');
  await tab.choose('Order', 'Column position');
  await tab.choose('First index', '1');
  await tab.choose('Leaf', 'Poseidon hash of columns');
  await tab.choose('Hash input 1', 'Column position');
  await tab.choose('Hash input 2', 'Column leaf');
  const expected = new IMT(poseidon2, depth, 0n, 2, [...leaves]);
  await tab.page.getByLabel('Resulting root').fill(String(expected.root));
  await tab.click('Create tree');
  const hashed = leaves.map((leaf, i) => poseidon2([i + 1, leaf]));
  await tab.see(`has the root ${new IMT(poseidon2, depth, 0n, 2, hashed).root}, which differs from "Resulting root"`);
  assert.deepEqual((await client.trees()).trees, []);
  await tab.inspect('column-picker');
  await tab.choose('Leaf', 'Column leaf');
  await tab.click('Create tree');
  await tab.card('Root history').getByTitle(String(expected.root)).waitFor();

  await tab.page.getByLabel('Leaf index').fill('5');
  await tab.page.keyboard.press('Enter');
  await tab.see('leaf 5: ');
  const { siblings, pathIndices } = expected.createProof(5);
  assert.deepEqual(
    await drawnSiblings(tab),
    siblings.map(([sibling], level) => [String(sibling), pathIndices[level]]),
  );
  await tab.inspect('tree');
};

const cancelAndResubmit: Step = async (tab) => {
  await tab.follow('Trees');
  await tab.see('members');
  await tab.inspect('trees');
  await tab.follow('members');
  await tab.click('Prove leaf 0');
  await tab.click('Cancel task');
  await tab.inspect('cancel-task');
  await tab.click('Cancel task');
  await seeStatus(tab, 'Cancelled');
  await tab.click('Resubmit');
  await tab.see('Resubmitted from');
  await tab.card('Details').getByRole('link', { name: 'members' }).waitFor();
  await tab.page.goBack();
  await tab.follow('Open the successor');
  await seeStatus(tab, 'Pending');
  assert.deepEqual(await alarms(tab), []);
};

const proveBatch: Step = async (tab, { client, leaves, items }) => {
  await tab.follow('Trees');
  await tab.follow('members');
  await tab.click('Prove a batch');
  await tab.page.getByLabel('Leaf indices').fill(`1-1, 2..${items - 1}, ${leaves.length - 1}`);
  await tab.inspect('prove-batch');
  await tab.click('Submit batch');
  await tab.see(new RegExp(`^0 of ${items} proved`));
  for (const id of WORKERS) await client.releaseWorker(id);
  if (items >= SLOW_BATCH_ITEMS) await tab.see(new RegExp(`^(?!0|${items})\\d+ of ${items} proved`));
  await tab.see(`${items} of ${items} proved`);
  await tab.click('Verify all in browser');
  await tab.see(`This browser checked ${items} proofs.`);
  await tab.inspect('batch');
  assert.equal((await tab.download('All results')).match(/"proof":.*"public_signals":/g)?.length, items);
};

const verifyProof: Step = async (tab) => {
  await tab.card('Items').getByRole('link').first().click();
  await tab.see(/^Attempt \d+ completed/, tab.card('Timeline'));
  const proof = JSON.parse(await tab.download('proof.json'));
  const signals = JSON.parse(await tab.download('public.json'));
  assert.equal(await tab.download('calldata.txt'), formatCalldata(toCalldata(proof, signals)));

  const alterations = [
    ['Groth16 proof', { ...proof, pi_a: proof.pi_c, pi_c: proof.pi_a }],
    ['Groth16 proof', { ...proof, pi_a: proof.pi_a.with(0, '7') }],
    ['Public signals', signals.with(1, '1')],
  ];
  for (const [label, altered] of alterations) {
    await tab.click('Verify in browser');
    await tab.see('Proof is valid');
    await tab.page.getByLabel(label).fill(JSON.stringify(altered));
    await tab.page.getByText('Proof is valid').waitFor({ state: 'hidden' });
    await tab.click('Verify in browser');
    await tab.see('Proof rejected');
    if (label === 'Public signals') await tab.inspect('task');
    await tab.click('Undo changes');
  }
};

const verifyWithSnarkjs: Step = async (tab, { client, circuit }) => {
  const proof = JSON.parse(await tab.download('proof.json'));
  const signals = JSON.parse(await tab.download('public.json'));
  assert.ok(await snarkjsVerify(await client.verificationKey(circuit), signals, proof));
};

const filterTasks: Step = async (tab, { client, items }) => {
  const rows = tab.page.locator('tbody tr');
  await tab.follow('Tasks');
  await tab.button('Completed 2').waitFor();
  await tab.see(`${items} / ${items}`);
  assert.equal(await rows.count(), 3);
  await tab.inspect('tasks');
  await tab.assertTextFits();
  await tab.click('Cancelled 1');
  await rows.nth(1).waitFor({ state: 'detached' });
  await tab.see('Cancelled', rows);
  assert.equal(await rows.count(), 1);
  await tab.see('Resubmitted as', rows);
  const shownId = await rows.locator('code').first().innerText();
  async function search(text: string): Promise<void> {
    await tab.page.getByLabel('Search').fill(text);
    await tab.page.getByLabel('Search').press('Enter');
  }
  await search('00000000');
  await tab.see(/00000000 not found among the tasks of this API key's owner.*zkraft admin tasks/);
  assert.match(tab.errors.splice(0).join(), /^[^,]*404[^,]*$/);
  await search(shownId);
  await tab.see(`Task ${shownId}`);

  await changeWorkers(tab, 'Drain', 'Drained');
  const tagged = await client.submitMerkleTask({ tree_id: 'members', leaf_index: 1, metadata: { order: MARKUP } });
  await client.cancelTask(tagged.task_id);
  await tab.follow('Tasks');
  await search('order=17');
  await tab.see('No matching tasks');
  await search(`order=${MARKUP}`);
  await rows.getByRole('link').first().click();
  await seeStatus(tab, 'Cancelled');
  await tab.see(`order=${MARKUP}`, tab.card('Details'));
  await changeWorkers(tab, 'Release', 'Active');
  // The task's page would get a 404 if it were still open.
  await client.deleteTask(tagged.task_id);
};

const killLeader: Step = async (tab, { network, items }) => {
  await changeWorkers(tab, 'Drain', 'Drained');
  await tab.follow('worker-1');
  await seeStatus(tab, 'Drained');
  await tab.see('zkraft admin workers release worker-1');
  await tab.see(/^0 \/ [1-9]/, tab.page.locator('.figures > div').filter({ hasText: 'Busy threads' }));
  await tab.inspect('worker');
  await changeWorkers(tab, 'Release', 'Active');
  await tab.follow('Overview');
  await tab.see(String(items + 1), tab.page.locator('.figures > div').filter({ hasText: 'Completed' }));
  await tab.see(/^[\d.]+ (ms|s|min)$/, tab.page.locator('.figures > div').filter({ hasText: 'p95' }));
  const members = tab.card('Coordinators').getByRole('row');
  const agreedLeader = (): Promise<ComponentName> =>
    until(
      'the console shows the leader',
      async () => {
        const name = await untilLeader(network);
        return (await members.filter({ hasText: name }).getByText('Leader', { exact: true }).count()) === 1 && name;
      },
      HANG_TIMEOUT_MS,
      500,
    );
  const killed = await agreedLeader();
  await network.component(killed).kill();
  assert.notEqual(await agreedLeader(), killed);
  await tab.see('Unreachable', members.filter({ hasText: killed }));
  await tab.inspect('overview');
  await tab.rewriteResponses((body) =>
    body.replace(/"queue":\{[^}]*\}/, '"queue":null').replaceAll(/"completed":\d+/g, '"completed":12345678'),
  );
  await tab.see('12,345,678', tab.page.locator('.figures'));
  await tab.see('Unknown', tab.page.locator('.figures'));
  await tab.assertTextFits();
  await tab.stopRewriting();
  assert.equal(tab.loads, 1);
};

const labelAxes: Step = async (tab) => {
  await tab.rewriteResponses((body) => body.replaceAll(/("latency_p\d+_ms"):[^,]+/g, '$1:208430'));
  // Record the texts of the latest drawing of each canvas.
  await tab.page.evaluate(`{
    const { prototype } = CanvasRenderingContext2D;
    const { clearRect, fillText } = prototype;
    prototype.clearRect = function (...rest) { this.canvas.texts = []; clearRect.apply(this, rest); };
    prototype.fillText = function (...rest) { this.canvas.texts?.push(rest[0]); fillText.apply(this, rest); };
  } undefined`);
  await tab.follow('Overview');
  const chart = tab.page.getByRole('img', { name: 'p95 peaks at 3.47 min' }).locator('canvas');
  const texts = await until('the chart is drawn', async () => {
    const drawn = await chart.evaluate((canvas) => (canvas as unknown as { texts?: string[] }).texts);
    return drawn?.some((text) => text.endsWith('min')) === true && drawn;
  });
  assert.match(texts.join(), /^(\d\d:\d[05],){2,3}0 min,1 min,2 min,3 min,4 min$/);
  await tab.stopRewriting();
};

const endWorkers: Step = async (tab, { client, network }) => {
  const { host, software_version: version } = await client.getWorker('worker-1');
  await tab.follow('Workers');
  await network.component('worker-1').kill();
  await network.component('worker-2').stop();
  await tab.see('No workers');
  const ends = [
    ['worker-1', 'Dead', /^Lost at .*\d\d:\d\d:\d\d, 0 tasks retried$/],
    ['worker-2', 'Stopped', /^Stopped at .*\d\d:\d\d:\d\d$/],
  ] as const;
  for (const [id, status, end] of ends) {
    for (const text of [status, end, host, version, 'wasm']) await tab.see(text, workerRow(tab, id, 'Ended workers'));
    await tab.follow(id);
    await seeStatus(tab, status);
    await tab.see(end);
    for (const text of [host, version, 'wasm']) await tab.see(text, tab.card('Details'));
    assert.doesNotMatch(await tab.page.locator('main').innerText(), /Unknown|Drain/);
    await tab.inspect(`${status.toLowerCase()}-worker`);
    await tab.follow('Workers');
  }
  for (const [id] of ends) await network.component(id).start();
  for (const id of WORKERS) await tab.see('Active', workerRow(tab, id));
  assert.equal(await tab.card('Ended workers').count(), 0);
  for (const [id, , end] of ends) await tab.see(end, workerRow(tab, id));
  await tab.see(/^\d+ deaths? in the last hour$/, workerRow(tab, 'worker-1'));
  await tab.see(/^The network can prove.* died .*in the last hour/, tab.card('Health'));
  await tab.inspect('returned-workers');
  await tab.follow('worker-1');
  await tab.see(ends[0][2], tab.card('Details'));
  await tab.follow('Workers');
};

const listManyEnds: Step = async (tab, { client }) => {
  const { page } = tab;
  // An earlier step drains the workers and releases them, and the diagnosis shows the release only a moment later.
  const health = await until('the network can prove', async () => {
    const reading = await client.health();
    return reading.can_prove === true && reading;
  });
  const status = await client.clusterStatus();
  const records = Array.from({ length: 1_000 }, (_, i) => ({
    ...(status.workers[0] as ClusterWorker),
    worker_id: `spot-${String(i).padStart(3, '0')}`,
    host: 'ip-10-0-113-201.eu-central-1.compute.internal',
    state: i % 2 ? 'dead' : 'stopped',
    liveness: i % 2 ? 'dead' : 'stopped',
    ended_at: new Date(i * 60_000).toISOString(),
    tasks_retried: i % 2 ? 16 : 0,
    last_end: null,
    recent_deaths: i % 2,
  }));
  const workers = [...status.workers, ...records.slice(-20)];
  const json = { ...status, workers, worker_count: status.worker_count + 1_000, ended_count: 1_000 };
  await page.route(/\/cluster$/, (route) => route.fulfill({ json }));
  await page.route(/\/cluster\/workers\?.*ended=true/, (route) => {
    const query = new URL(route.request().url()).searchParams;
    const rest = records.filter(({ worker_id: id }) => id > (query.get('cursor') ?? ''));
    const listed = rest.slice(0, Number(query.get('limit')));
    return route.fulfill({ json: { success: true, workers: listed, next_cursor: listed.at(-1)?.worker_id } });
  });
  const note = { code: 'worker_died', severity: 'note', summary: 'A worker died', remedy: 'Read its log.' };
  await page.route(/\/health$/, (route) => route.fulfill({ json: { ...health, problems: [note] } }));
  const ids = (card: string) => tab.card(card).getByRole('link').allInnerTexts();

  await tab.follow('Workers');
  await tab.see('20 of 1,000');
  assert.deepEqual(await ids('Current workers'), WORKERS);
  assert.deepEqual((await ids('Ended workers')).slice(0, 2), ['spot-999', 'spot-998']);
  await tab.see(/^Lost at .*\s1970, .*, 16 tasks retried$/, workerRow(tab, 'spot-999', 'Ended workers'));
  await tab.card('Health').getByText(note.summary).click();
  await tab.see(note.remedy, tab.card('Health').and(page.locator('.good')));
  await tab.inspect('ended-workers');
  await tab.click('Show all');
  await tab.click('Next');
  await tab.see('spot-025');
  assert.equal((await ids('Ended workers')).length, 25);
  await tab.stopRewriting();
};

const useCircuit: Step = async (tab, { client, circuit }) => {
  const directory = temporaryDirectory('console');
  const script = `zkraft() { '${process.execPath}' '${MAIN}' "$@"; }\n${firstCommands}`;
  const options = { cwd: directory, env: { PATH: process.env.PATH, XDG_CONFIG_HOME: directory } };
  await promisify(execFile)('sh', ['-ec', script], options);
  const { submissions } = await client.submissions({ limit: 2 });
  assert.deepEqual(
    submissions.map((task) => `${task.circuit_id} ${task.status}`),
    ['cost completed', `${circuit} completed`],
  );

  await tab.follow('Circuits');
  await tab.see('Registered');
  await tab.inspect('circuits');
  await tab.follow('cost');
  await tab.see('Private');
  await tab.inspect('registered-circuit');
  await tab.click('Submit an input');
  const prices = tab.page.getByLabel('prices[2]');
  assert.equal(await prices.inputValue(), '[0, 0]');
  await tab.page.getByLabel('count').fill('3');
  for (const [text, error] of [
    ['1 2 3', 'has 3 values; the circuit expects 2'],
    ['1, two', 'prices[1] is not an integer'],
  ] as const) {
    await prices.fill(text);
    await tab.click('Submit task');
    await tab.see(error, tab.page.locator('.field').filter({ has: prices }));
  }
  assert.equal(tab.errors.splice(0).filter((text) => !text.includes('400')).length, 0);
  await tab.inspect('submit-input');
  // This value would lose digits as a JSON number.
  await prices.fill('[10000000000000000001, 0x10]');
  await tab.choose('Format', 'JSON');
  const json = await tab.page.getByLabel('Input', { exact: true }).inputValue();
  assert.deepEqual(JSON.parse(json), { prices: ['10000000000000000001', '0x10'], count: '3' });
  await tab.inspect('submit-json');
  await tab.choose('Format', 'Signals');
  await tab.click('Submit task');
  await tab.card('Signal values').getByRole('row', { name: 'total' }).getByTitle('30000000000000000051').waitFor();

  await tab.follow('Circuits');
  await tab.follow(circuit);
  assert.deepEqual(JSON.parse(await tab.download('verification_key.json')), await client.verificationKey(circuit));
  await tab.inspect('circuit');
  await tab.click('Submit an input');
  await tab.inspect('submit-leaves');
  await tab.click('Submit task');
  await seeStatus(tab, 'Completed');
  await tab.see('externalHash');
};

const changeInBulk: Step = async (tab, { client }) => {
  const dialog = tab.page.getByRole('dialog');
  const select = (taskId: string) => tab.page.getByLabel(`Select ${taskId}`).check();
  const statusOf = async (taskId: string) => (await client.waitForTask(taskId)).status;
  const request = { circuit_id: 'cost', input: { prices: [1, 1], count: 1 } };
  const wrong = (await client.submitProof({ ...request, expected_public_signals: ['3'] })).task_id;
  assert.equal(await statusOf(wrong), 'failed');
  await tab.visit(`/tasks/${wrong}`);
  await tab.see('Submit another input');
  assert.equal(await tab.button('Resubmit').count(), 0);

  for (const id of WORKERS) await client.drainWorker(id);
  const single = (await client.submitProof({ ...request, metadata: { order: '17' } })).task_id;
  const deleted = (await client.submitProof(request)).task_id;
  const inputs = [2, 3].map((count) => ({ ...request.input, count }));
  const batch = (await client.submitProof({ circuit_id: 'cost', inputs })).task_id;
  const hidden = (await client.submitProof({ ...request, fresh: true })).task_id;
  await tab.follow('Tasks');
  // Clearing the page's box also clears a selected row that has left the page.
  await select(hidden);
  await client.cancelTask(hidden);
  assert.equal(await statusOf(hidden), 'cancelled');
  await client.deleteTask(hidden);
  await tab.page.getByLabel(`Select ${hidden}`).waitFor({ state: 'detached' });
  await tab.page.getByLabel('Select the page').check();
  await tab.page.getByLabel('Select the page').uncheck();
  await tab.see('Select tasks');
  for (const taskId of [wrong, single, deleted, batch]) await select(taskId);
  await tab.button('Unfinished 3').waitFor();
  await tab.inspect('selection');
  await tab.click('Cancel 2 tasks and 1 batch');
  await tab.click('Cancel');
  await tab.see(/^3 accepted$/, dialog);
  assert.deepEqual(new Set(await Promise.all([single, deleted, batch].map(statusOf))), new Set(['cancelled']));
  await tab.click('Close');

  for (const taskId of [wrong, single, deleted, batch]) await select(taskId);
  await tab.click('Resubmit 3 tasks and 1 batch');
  await client.deleteTask(deleted);
  // Leave the third request unanswered, so that the run is stopped there and then continued.
  let requests = 0;
  await tab.page.route(/\/resubmit$/, (route) => ++requests !== 3 && route.continue());
  await tab.click('Resubmit');
  await tab.see('3 of 5', dialog);
  await until('the third request starts', async () => requests === 3, HANG_TIMEOUT_MS, 100);
  await tab.click('Stop');
  await tab.inspect('bulk-stopped');
  await tab.click('Continue');
  await tab.see('1 rejected, 1 skipped, 3 accepted', dialog);
  await tab.page.unrouteAll();
  assert.equal(requests, 5);
  await tab.see('task not found', dialog.getByRole('row').filter({ hasText: deleted.slice(0, 8) }));
  assert.match(tab.errors.splice(0).join(), /^[^,]*404[^,]*$/);
  await tab.inspect('bulk-outcomes');
  await tab.click('Close');

  await client.cancelTask(batch);
  assert.equal(await statusOf(batch), 'cancelled');
  await tab.visit(`/tasks/${batch}`);
  await tab.button('Cancelled 2').waitFor();
  await tab.inspect('cancelled-batch');
  await tab.click('Resubmit unsuccessful items');
  await tab.click('Resubmit');
  await tab.see('2 accepted', dialog);
  assert.equal(await dialog.getByText('new task').count(), 2);
  await tab.click('Close');

  const { submissions } = await client.submissions({ status: 'unfinished' });
  for (const id of WORKERS) await client.releaseWorker(id);
  const totals = await Promise.all(
    submissions.map(async ({ task_id: id }) => (await client.waitForTask(id)).public_signals),
  );
  for await (const result of client.batchResults(batch)) totals.push(result.public_signals);
  assert.deepEqual(totals.flatMap((signals) => signals ?? []).sort(), ['2', '4', '6']);
};

const useKeyboard: Step = async (tab) => {
  const { keyboard } = tab.page;
  await tab.follow('Trees');
  await tab.see('members');
  await keyboard.press('Tab');
  assert.equal(await tab.focused(), 'New tree');
  await keyboard.press('Tab');
  await keyboard.press('Enter');
  await tab.card('Root history').waitFor();
  for (const name of ['Trees', 'View tasks', 'Delete tree', 'Add leaves']) {
    await keyboard.press('Tab');
    assert.equal(await tab.focused(), name);
  }
  await keyboard.press('Enter');
  await tab.page.getByRole('dialog').waitFor();
  await keyboard.press('Escape');
  await tab.page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal(await tab.focused(), 'Add leaves');
};

const proveKeys: Step = async (tab, { client }) => {
  const { page } = tab;
  const lookup = tab.card('Key lookup');
  const urls: string[] = [];
  page.on('request', (request) => urls.push(request.url(), page.url()));
  async function lookUp(key: string, version: string, answer: string): Promise<void> {
    await lookup.getByLabel('Key', { exact: true }).fill(key);
    await tab.choose('Version', version ? 'By number' : 'Current');
    if (version) await lookup.getByLabel('Version number').fill(version);
    await lookup.getByRole('status').waitFor({ state: 'detached' });
    await tab.click('Look up');
    await tab.see(answer, lookup);
  }

  await tab.follow('Trees');
  await tab.drop('Drop a file to create a tree', 'denied.csv', 'reason,account\n20,2\n30,3\n');
  await tab.choose('Kind', 'Sparse (keys and values)');
  await tab.see('20, 30');
  await tab.see('circuits for depth 4.');
  await page.getByLabel('Depth').fill('4');
  await tab.click('Create tree');
  await tab.see(/as the "Key"/, page.getByRole('alert'));
  await tab.choose('Key', 'Column account');
  await tab.choose('Value', 'Column reason');
  await tab.inspect('new-sparse-tree');
  await tab.click('Create tree');
  // The root that circomlibjs and @iden3/js-merkletree compute.
  const root = '11606692050559608095702647258508531758259986718515225490151807408482732812453';
  await tab.card('Root history').getByTitle(root).waitFor();
  await tab.see('Set or deleted 2 keys');

  // This key has the low bits 110, so its path has an empty sibling at bit 1 and leaves that of the key 2 at bit 2.
  const key = '987654321987654326';
  await tab.click('Add entries');
  await tab.drop('Drop or choose a file of entries', 'more.txt', `${key}\n`);
  await tab.click('Add entries');
  await tab.see('separates keys only by their low 3 bits');
  await tab.click('Done');
  await tab.see('Set or deleted 1 key');
  await lookUp(`0x${BigInt(key).toString(16)}`, '', 'Present in version 2');
  assert.deepEqual(await lookup.getByRole('definition').getByTitle('1', { exact: true }).count(), 1);
  assert.deepEqual(await drawnSiblings(tab), [
    [String(poseidon3([2, 20, 1])), 1],
    [String(poseidon3([3, 30, 1])), 0],
  ]);
  await tab.see('The key and its value are public', lookup);
  await tab.inspect('present-key');
  await tab.click('Prove presence');
  await tab.see('has the key 98765432…654326, with the value 1.');
  await tab.inspect('presence-proof');

  await tab.card('Details').getByRole('link').last().click();
  await lookUp('4', '', 'Absent from version 2');
  await tab.see('empty subtree: 0', lookup);
  await lookUp(key, '1', 'Absent from version 1');
  await tab.see('other key: 2', lookup);
  await tab.inspect('absent-key');
  await tab.click('Prove absence');
  await tab.see('the root 11606692…812453 does not have the key 98765432…654326.');
  const names = await tab.card('Signal values').locator('td:first-child').allInnerTexts();
  assert.deepEqual(names, ['root', 'key', 'exists', 'value', 'externalHash']);
  await tab.click('Verify in browser');
  await tab.see('Proof is valid');

  await tab.follow('Trees');
  await tab.see('3 entries');
  await tab.inspect('sparse-trees');
  await tab.follow('denied');
  await tab.click('Prove a batch');
  await page.getByLabel('Keys').fill('\n3\n2,20');
  await tab.click('Submit batch');
  await tab.see('line 3 has 2 values');
  await page.getByLabel('Keys').fill('3\n5');
  await page.getByLabel('External hash').fill('9');
  await tab.inspect('prove-keys');
  await tab.click('Submit batch');
  await tab.see('2 of 2 proved');
  const signals: unknown[] = [];
  for await (const item of client.batchResults(page.url().split('/').at(-1) as string)) {
    signals.push(item.public_signals?.slice(1).join());
  }
  assert.deepEqual(signals, ['3,1,30,9', '5,0,0,9']);

  const stored = await page.evaluate('JSON.stringify([localStorage, sessionStorage, history.state, document.cookie])');
  assert.doesNotMatch(`${urls} ${stored}`, new RegExp(`${key}|${BigInt(key).toString(16)}`));

  await tab.follow('Trees');
  await tab.drop('Drop a file to create a tree', 'long.txt', `${key}\n`);
  await tab.choose('Kind', 'Sparse (keys and values)');
  await page.getByLabel('Depth').fill('4');
  await tab.click('Create tree');
  await tab.see('separates keys only by their low 3 bits');
  await tab.click('Done');
  await tab.see('Set or deleted 1 key');
};

const proveByValue: Step = async (tab, { client, depth }) => {
  const { page } = tab;
  const member = '987654321987654321';
  const { tree_id: treeId } = await client.createTree({ name: 'changed', depth });
  const root = String((await client.appendLeaves(treeId, ['11', member])).root);
  await client.removeLeaves(treeId, [1]);
  const urls: string[] = [];
  page.on('request', (request) => urls.push(request.url(), page.url()));
  const shownTaskId = () => page.url().split('/').at(-1) as string;

  await tab.visit(`/trees/${treeId}`);
  await tab.see('Removed 1', tab.card('Root history'));
  await tab.choose('Find by', 'Value');
  await page.getByLabel('Leaf value').fill(member);
  await tab.click('Look up');
  await tab.see('is not in version 2');
  assert.match(tab.errors.splice(0).join(), /^[^,]*404[^,]*$/);
  await tab.choose('Version', 'By root');
  await page.getByLabel('Root', { exact: true }).fill(root);
  await tab.click('Look up');
  await tab.see('It is at index 1.');
  assert.equal(await tab.button('Remove member').count(), 0);
  await tab.inspect('leaf-by-value');
  await tab.click('Prove leaf 1');
  await seeStatus(tab, 'Completed');
  assert.deepEqual((await client.getTask(shownTaskId())).public_signals, [root, '0']);

  for (const [by, externalHash] of [
    ['Value', '0'],
    ['File of items', '7'],
  ] as const) {
    await tab.visit(`/trees/${treeId}`);
    await tab.click('Prove a batch');
    await tab.choose('Select by', by);
    if (by === 'Value') await page.getByLabel('Leaf values').fill(member);
    else await tab.drop('Drop or choose a file of items', 'items.csv', `leaf,external_hash\n${member},7\n`);
    await tab.choose('Version', 'By root');
    await page.getByRole('dialog').getByLabel('Root', { exact: true }).fill(root);
    if (by !== 'Value') await tab.inspect('prove-items');
    await tab.click('Submit batch');
    await tab.see('1 of 1 proved');
    assert.deepEqual((await client.batchResults(shownTaskId()).next()).value?.public_signals, [root, externalHash]);
  }
  assert.ok(!urls.join().includes(member));

  const identity = { ...(await client.identity()), scopes: ['read', 'submit'] };
  await page.route(/\/identity$/, (route) => route.fulfill({ json: identity }));
  await tab.visit(`/trees/${treeId}`);
  await page.reload();
  await tab.see('The leaves are hidden');
  await tab.click('Prove a batch');
  await tab.see('Selecting by value or by row requires');
  assert.deepEqual(await page.getByLabel('Select by').locator('option').allTextContents(), ['Index', 'File of items']);
  await page.unrouteAll();
  await page.reload();
};

const useRows: Step = async (tab, { client, depth }) => {
  const { page } = tab;
  const wallet = '987654321987654323';
  const lookup = tab.card('Leaf path');
  const urls: string[] = [];
  page.on('request', (request) => urls.push(request.url(), page.url()));

  await tab.follow('Trees');
  await tab.drop('Drop a file to create a tree', 'tiers.csv', `wallet,tier\n11,1\n${`${wallet},2\n`.repeat(12)}`);
  await tab.choose('Leaf', 'Poseidon hash of columns');
  await tab.choose('Hash input 1', 'Column wallet');
  await tab.choose('Hash input 2', 'Column tier');
  await tab.click('Create tree');
  await tab.see(/line 4 repeats line 3/);
  await tab.see(/^11 leaves are duplicates.* choose "Add them again"/);
  await tab.choose('Duplicates of earlier leaves', 'Add them again');
  await tab.click('Create tree');
  await tab.see('2 values', tab.card('Details'));

  // A tree of rows offers to hash a file, and takes other leaves only if they are declared as hashes.
  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'more.csv', 'Tier,Wallet\n3,12\n');
  await tab.see('The last import in this browser hashed wallet, tier');
  await tab.see('12, 3', tab.card(PREVIEW));
  await tab.choose('Hash input 1', 'Column Tier');
  await tab.choose('Hash input 2', 'Column Wallet');
  await tab.click('Add leaves');
  await tab.see('this one hashes Tier, Wallet, which is another order');
  await tab.choose('Hash input 1', 'Column Wallet');
  await tab.choose('Hash input 2', 'Column Tier');
  await tab.click('Add leaves');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await tab.see('Appended 1');
  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'plain.txt', '13\n');
  await tab.choose('Leaf', 'The value of each row');
  await tab.click('Add leaves');
  await tab.seeFocused(/holds hashes of rows of 2 values.* "Already hashed"/);
  await tab.inspect('undeclared-leaves');
  assert.equal(tab.errors.splice(0).filter((text) => !text.includes('400')).length, 0);
  await page.getByLabel('Already hashed').check();
  await tab.click('Add leaves');
  await page.getByRole('dialog').waitFor({ state: 'detached' });

  await lookup.getByLabel('Row', { exact: true }).fill(`"${wallet}";2`);
  await tab.click('Look up');
  const positions = /12 positions: 1, 2, .*, 10 and 2 more/;
  await tab.see(positions, lookup);
  await tab.inspect('member-by-row');
  await tab.click('Remove member');
  await tab.inspect('remove-member');
  assert.equal((await client.getTree('tiers')).member_count, 15);
  await tab.click('Remove member');
  await tab.see(positions, lookup.getByRole('status').filter({ hasText: 'Removed' }));
  assert.equal(await tab.focused(), 'Look up');
  const leaves = [poseidon2([11, 1]), ...new Array(12).fill(0n), poseidon2([12, 3]), 13n];
  const removal = tab.card('Root history').getByRole('row').filter({ hasText: 'Removed 12' });
  await removal.getByTitle(String(new IMT(poseidon2, depth, 0n, 2, leaves).root)).waitFor();
  assert.match(await tab.card('Details').innerText(), /Members\s+3\s+Leaves\s+15 \(12 empty\)/);
  await tab.inspect('removed-member');
  const stored = await page.evaluate('JSON.stringify([localStorage, sessionStorage, history.state, document.cookie])');
  assert.doesNotMatch(`${urls} ${stored}`, new RegExp(`${wallet}|${poseidon2([wallet, 2])}`));

  await tab.click('Prove a batch');
  await page.getByLabel('Rows').fill('12\t3\n\n11,1\n');
  await tab.inspect('prove-rows');
  await tab.click('Submit batch');
  await tab.see('2 of 2 proved');
  const indices: unknown[] = [];
  for await (const item of client.batchResults(page.url().split('/').at(-1) as string)) indices.push(item.leaf_index);
  assert.deepEqual(indices, [13, 0]);

  await tab.follow('Trees');
  await tab.see('3 members', page.getByRole('row').filter({ hasText: 'tiers' }));
  const { tree_id: treeId } = await client.getTree('tiers');
  await client.deleteTree(treeId);
  const requestCount = urls.length;
  // With one tree on each page of the list, the older tree's name is not on the first.
  await client.createTree({ name: 'newer', depth });
  await page.route(/\/trees\?/, (route) =>
    route.continue({ url: route.request().url().replace('limit=100', 'limit=1') }),
  );
  await tab.follow('Tasks');
  await tab.see(`${treeId.slice(0, 8)} v4, deleted`);
  await page.getByRole('cell').getByRole('link', { name: 'members' }).first().waitFor();
  assert.doesNotMatch(urls.slice(requestCount).join(), /v1\/trees\//);
  await tab.inspect('tasks-with-trees');
  await page.unrouteAll();
};

const keepChoices: Step = async (tab, { client, depth }) => {
  const { page } = tab;
  const path = join(temporaryDirectory('console'), '(final) list.csv');
  let edits = 0;
  function save(content: string): void {
    writeFileSync(path, content);
    // A browser detects a change by the time of the modification.
    utimesSync(path, 0, 1e9 + 60 * edits++);
  }
  const chooseFile = () => page.getByRole('dialog').locator('input[type=file]').setInputFiles(path);
  const mistyped = `0x${'aB'.repeat(20)}`;

  await tab.follow('Trees');
  await tab.click('New tree');
  save('wallet\n11\n12\n#N/A\n1.5\n');
  await chooseFile();
  await tab.choose('Leaf', 'Poseidon hash of columns');
  await tab.choose('Hash input 1', 'Column wallet');
  await tab.click('Create tree');
  await tab.seeFocused(/line 4: .*\n+.*line 5: /);

  save(`wallet\n11\n12\n${mistyped}\n`);
  await tab.click('Create tree');
  await tab.seeFocused(/has changed .* choose the file again/);
  await chooseFile();
  await tab.click('Create tree');
  await tab.seeFocused(/line 4: .*EIP-55 checksum/);
  assert.equal(await page.getByRole('checkbox').count(), 0);

  const addresses = [`0x${'ab'.repeat(20)}`, `0x${'cd'.repeat(20)}`, `0x${'ef'.repeat(19)}`];
  save(`wallet\n${addresses.join('\n')}\n`);
  await chooseFile();
  const leaves = addresses.map((value) => poseidon1([value]));
  await tab.card(PREVIEW).getByTitle(String(leaves[2])).waitFor();
  await tab.see('line 1 was read as the header', tab.card(PREVIEW));

  // Neither a second Enter nor a second submission accepts a warning.
  for (let i = 0; i < 2; i++) {
    await tab.button('Create tree').press('Enter');
    await tab.seeFocused(/holds addresses .* but not in/);
    await page.keyboard.press('Enter');
  }
  assert.ok((await client.trees()).trees.every(({ name }) => name !== 'final-list'));
  await page.getByLabel('I have checked this').check();
  await tab.click('Create tree');
  const { root } = new IMT(poseidon2, depth, 0n, 2, leaves);
  await tab.card('Root history').getByTitle(String(root)).waitFor();
  await client.getTree('final-list');

  const { tree } = await client.importEntries({ depth: 8 }, [{ key: 3n, value: 30n }]);
  await tab.visit(`/trees/${tree.tree_id}`);
  await tab.click('Add entries');
  await tab.drop('Drop or choose a file of entries', 'serials.csv', 'serial;reason\n3;31\n');
  await tab.choose('Key', 'Column serial');
  await tab.click('Add entries');
  await tab.seeFocused(/choose a column as the "Value"/);
  await tab.choose('Value', 'Column reason');
  await tab.see('31', tab.card(PREVIEW));
  await tab.click('Add entries');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal((await client.lookupKey(tree.tree_id, 3n)).value, '31');
};

const proveFiles: Step = async (tab, { client, depth }) => {
  const { page } = tab;
  const list = 'Payout 2026\nwallet;amount;2026\n21;1;a\n22;2;b\n';
  await tab.follow('Trees');
  await tab.drop('Drop a file to create a tree', 'payout.csv', 'key,value\n');
  await tab.choose('Kind', 'Sparse (keys and values)');
  await page.getByLabel('Depth').fill('4');
  await page.getByLabel('Resulting root').fill('7');
  for (const text of [/has no rows/, /not the "Resulting root", so nothing was changed/]) {
    await tab.click('Create tree');
    await tab.seeFocused(text);
    await assert.rejects(client.getTree('payout'), { code: 'tree_not_found' });
    await tab.drop('payout.csv (', 'payout.csv', 'key,value\n1,2\n');
  }
  assert.equal(tab.errors.splice(0).filter((text) => !/404|422/.test(text)).length, 0);

  await page.getByLabel('Resulting root').clear();
  await tab.choose('Kind', 'Fixed depth');
  await tab.drop('payout.csv (', 'payout.csv', list);
  await page.getByLabel('Line of the header').fill('3');
  await tab.choose('Leaf', 'Column 1');
  await tab.see('line 3 names none of the chosen columns');
  await page.getByLabel('Line of the header').fill('2');
  await tab.choose('Leaf', 'Poseidon hash of columns');
  await tab.choose('Hash input 1', 'Column wallet');
  await tab.choose('Hash input 2', 'Column amount');
  await tab.see('line 2 was read as the header, and line 1 as a title');
  await tab.inspect('import-preview');
  await tab.click('Create tree');
  const { root } = new IMT(poseidon2, depth, 0n, 2, [poseidon2([21, 1]), poseidon2([22, 2])]);
  await tab.card('Root history').getByTitle(String(root)).waitFor();

  for (const [items, indices] of [
    [list, [0, 1]],
    ['row,external_hash\n"22,2",5\n"[21, 1]",6\n', [1, 0]],
  ] as const) {
    await tab.visit('/trees/payout');
    await tab.click('Prove a batch');
    await tab.choose('Select by', 'File of items');
    await tab.drop('Drop or choose a file of items', 'items.csv', items);
    if (items === list) await page.getByLabel('Line of the header').fill('2');
    await tab.click('Submit batch');
    await tab.see('2 of 2 proved');
    const proved: unknown[] = [];
    for await (const item of client.batchResults(page.url().split('/').at(-1) as string)) proved.push(item.leaf_index);
    assert.deepEqual(proved, indices);
  }
};

const resumeImport: Step = async (tab, { client, depth }) => {
  const leaves = Array.from({ length: 3_000 }, (_, i) => BigInt(i + 1));
  await tab.follow('Trees');
  await tab.drop('Drop a file to create a tree', 'resumed.txt', leaves.join('\n'));
  // Let the second append fail, so that the import is stopped after the first.
  let appends = 0;
  await tab.page.route(/\/leaves\b/, (route) => (++appends === 1 ? route.continue() : route.abort()));
  await tab.click('Create tree');
  await tab.see(/cannot be reached or the connection was lost/);
  await tab.inspect('failing-import');
  const ways = [
    () => tab.page.keyboard.press('Escape'),
    () => tab.page.keyboard.press('Escape'),
    () => tab.page.keyboard.press('Escape'),
    () => tab.click('Close'),
    () => tab.page.evaluate('history.back()'),
    () => tab.page.evaluate('void setTimeout(() => location.reload())'),
  ];
  for (const leave of ways) {
    await Promise.all([tab.page.waitForEvent('dialog').then((question) => question.dismiss()), leave()]);
  }
  assert.match(await tab.page.evaluate('location.hash'), /^#\/trees$/);
  await tab.click('Stop');
  await tab.see('The tree "resumed" has an unfinished import');
  await tab.inspect('stopped-import');
  assert.equal((await client.getTree('resumed')).size, 2_048);
  await tab.page.unrouteAll();
  assert.equal(tab.errors.splice(0).filter((text) => !text.includes('ERR_FAILED')).length, 0);
  await tab.click('Resume import');

  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'left.txt', '3001');
  await tab.page.route(/\/leaves\b/, (route) => route.request().method() === 'GET' && route.continue());
  await tab.click('Add leaves');
  await tab.see('Imported 0 of 1 leaves');
  tab.page.once('dialog', (question) => question.accept());
  await tab.escapeImport();
  await tab.page.getByRole('dialog').waitFor({ state: 'detached' });
  await tab.page.unrouteAll();
  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'more.json', '["7", "0x08"]');
  await tab.inspect('add-leaves');
  await tab.click('Add leaves');
  await tab.seeFocused(/in the tree at index [67].* choose "Add them again"/s);
  assert.equal(tab.errors.splice(0).filter((text) => !/409|422/.test(text)).length, 0);
  await tab.choose('Duplicates of earlier leaves', 'Add them again');
  await tab.click('Add leaves');
  const expected = new IMT(poseidon2, depth, 0n, 2, [...leaves, 7n, 8n]);
  await tab.card('Root history').getByTitle(String(expected.root)).waitFor();
  await tab.page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal(await tab.focused(), 'Add leaves');

  const { version } = await client.updateLeaves('resumed', [], { cursor: 'block 7' });
  await client.rollbackTree('resumed', version);
  await tab.see(`Rolled back to v${version}`);
  await tab.see('Moved the cursor');
  assert.equal(await tab.card('Root history').getByTitle('block 7').count(), 2);

  await tab.click('Delete tree');
  await tab.see('This deletes 3,002 leaves');
  await tab.inspect('delete-tree');
  await tab.click('Delete tree');
  await tab.button('New tree').waitFor();
  await assert.rejects(client.getTree('resumed'), { code: 'tree_not_found' });
};

const verifyChain: Step = async (tab, { client }) => {
  const { tree_id: treeId } = await client.createTree({ name: 'registry', depth: 4, prove_transitions: true });
  await client.appendLeaves(treeId, ['11', '12', '13', '14', '15', '16']);
  await tab.visit(`/trees/${treeId}`);
  await tab.follow('Appended 6');
  await tab.click('Verify all in browser');
  await tab.see('This browser checked 2 proofs.');
  await tab.inspect('chain');

  // The proof and its public signals stay valid, but the link claims another leaf.
  await tab.rewriteResponses((body) => body.replace('"16"', '"17"'));
  await tab.click('Verify all in browser');
  await tab.see('Proof of item 1 rejected');
  await tab.stopRewriting();

  await tab.follow('Item 1');
  await tab.see('Append 2 leaves at index 4');
  await tab.click('Verify in browser');
  await tab.see('Proof is valid');
  await tab.inspect('link');
  const { calldata } = await client.getTask(tab.page.url().split('/').at(-1) as string);
  assert.equal(await tab.download('calldata.txt'), calldata);
};

const surviveException: Step = async (tab, { circuit, items }) => {
  await tab.follow('Circuits');
  await tab.see(circuit);
  await tab.page.evaluate(`window.original = Date.prototype.toLocaleTimeString;
    void (Date.prototype.toLocaleTimeString = () => { throw new Error('injected'); })`);
  await tab.follow('Trees');
  await tab.see('The console cannot display this page');
  await tab.inspect('exception');
  await tab.page.evaluate('void (Date.prototype.toLocaleTimeString = original)');
  assert.match(tab.errors.splice(0).join(), /injected/);
  await tab.follow('Tasks');
  await tab.see(`${items} / ${items}`);
};

const showMarkup: Step = async (tab, { client, circuit }) => {
  // The gateway rejects markup in most names, so put it into the responses.
  await tab.rewriteResponses((body) =>
    body
      .replaceAll(/"(name|worker_id|error)":"/g, `$&${MARKUP}`)
      .replaceAll(/"(status|kind)":"cancelled"/g, `"$1":"failed","error":"${MARKUP}"`),
  );
  await client.suspendCircuit(circuit, { reason: MARKUP });
  const cancelled = (await client.submissions({ status: 'cancelled' })).submissions.at(-1);
  const places = [
    ['/', tab.card('Coordinators')],
    ['/workers', tab.card('Current workers')],
    ['/trees', tab.page.getByRole('link')],
    [`/circuits/${circuit}`, tab.page.getByRole('alert')],
    ['/tasks', tab.page.getByRole('cell')],
    [`/tasks/${cancelled?.task_id}`, tab.page.getByRole('alert'), tab.card('Timeline')],
  ] as const;
  for (const [path, ...elements] of places) {
    await tab.visit(path);
    for (const element of elements) await element.filter({ hasText: MARKUP }).first().waitFor();
    assert.equal(await tab.page.locator('main img').count(), 0);
  }
  const { circuit_version: version } = await client.getCircuit(circuit);
  assert.match(await tab.card('Details').innerText(), new RegExp(`Circuit version\\s+${version.slice(0, 8)}`));
  await tab.inspect('failed-task');
  await tab.stopRewriting();
};

const signIn: Step = async (tab, { network }) => {
  const store = await openStore({ encryptionKeys, connectionString: network.connectionString });
  const keys = Promise.all([createApiKey(store, 'reader', ['read']), createApiKey(store, 'operator', ['admin'])]);
  const [reader, operator] = await keys.finally(() => store.close());
  async function enter(key: string): Promise<void> {
    await tab.page.getByLabel('API key').fill(key);
    await tab.page.keyboard.press('Enter');
  }

  await tab.follow('Trees');
  await tab.see('members');
  await network.component('gateway').kill();
  await tab.see('The state of the network is unknown. The gateway is unreachable');
  await tab.see('members');
  await tab.inspect('disconnected');
  network.configure('gateway', { 'auth-mode': 'keys' });
  await network.component('gateway').start();
  await tab.see('The gateway rejected the API key');
  await tab.inspect('sign-in');

  assert.equal(await tab.page.evaluate('document.activeElement.name'), 'key');
  await enter(`my key is ${operator}`);
  await tab.see('This is not an API key');
  await enter(`Bearer ${operator}`);
  await tab.follow('Workers');
  await tab.card('Current workers').waitFor();
  // The browser has logged the requests that failed during the outage and for lack of a key.
  tab.errors.splice(
    0,
    Number.POSITIVE_INFINITY,
    ...tab.errors.filter((text) => !/^Failed to load resource/.test(text)),
  );
  await tab.click('Sign out');
  await tab.page.getByLabel('API key').waitFor();
  assert.equal(await tab.page.getByRole('alert').count(), 0);
  assert.equal(await tab.page.evaluate('sessionStorage.length'), 0);

  // Without a reload, so that the previous identity and data would still be in memory.
  await enter(reader);
  await tab.see('The workers are hidden');
  assert.equal(await tab.page.getByRole('link', { name: 'Workers' }).count(), 0);
  await tab.follow('Overview');
  await tab.card('Get started').waitFor();
  assert.equal(await tab.card('Coordinators').count(), 0);
  await tab.follow('Tasks');
  await tab.see('It covers only the tasks of the owner reader');
  await tab.follow('Trees');
  await tab.see('No trees yet');
  assert.equal(await tab.page.getByRole('button', { name: 'New tree' }).count(), 0);

  await tab.page.reload();
  await tab.click('Sign out');
  await tab.page.reload();
  await tab.page.getByLabel('API key').waitFor();

  await tab.page.goto(`${network.gatewayUrl}/#key=${operator}`);
  await tab.follow('Workers');
  await tab.page.goBack();
  assert.doesNotMatch(tab.page.url(), /key=/);
};

const stepsOf = ({ leafCount, items }: Tour): Record<string, Step> => ({
  'before the first task, the overview says what is missing and what to do': showFirstRun,
  [`an invalid file creates nothing, and ${leafCount} dropped leaves give the root and path of @zk-kit/imt`]:
    importTree,
  'a task stays pending while the workers are drained, and can be cancelled and resubmitted': cancelAndResubmit,
  [`a batch shows its progress, and the browser verifies its ${items} proofs`]: proveBatch,
  'a proof can be downloaded, and the browser accepts it but rejects altered points and signals': verifyProof,
  'snarkjs accepts the downloaded proof': verifyWithSnarkjs,
  'the task list counts by status, shows a batch as one row, and finds an ID prefix and metadata': filterTasks,
  // This step breaks the formatting of times, so it must precede the first death, whose time the banner shows.
  'an exception in a view is reported, and the other views still work': surviveException,
  'the overview shows the new leader after the old one is killed, without a reload': killLeader,
  'the axes of a chart have round ticks in one unit': labelAxes,
  'a killed and a stopped worker keep their end, also after they return': endWorkers,
  'of 1,000 ended workers, the latest are listed first and the others by page, and a note is no warning': listManyEnds,
  'the first-run commands work as printed, and a circuit has a form of its signals with errors at the field':
    useCircuit,
  'selected tasks and the items of a batch are cancelled and resubmitted, each with an outcome': changeInBulk,
  'Tab follows the order of the page, and Escape closes a dialog and restores the focus': useKeyboard,
  'a sparse tree is imported, and its keys are looked up and proved without entering a URL or storage': proveKeys,
  'members are proved by value for an earlier root, without entering a URL': proveByValue,
  'a member is found, removed and proved by its row, which enters no URL or storage': useRows,
  'a corrected file keeps its choices, no value is assumed, and only a ticked box accepts a warning': keepChoices,
  'a refused file leaves no tree, a header can be named, and the list of a tree and a column of rows are proved':
    proveFiles,
  'an import reports failures and asks before it is left, a stopped one resumes, and a tree can be extended and deleted':
    resumeImport,
  'the browser verifies a transition chain, and rejects a link whose leaves were altered': verifyChain,
  'markup in names and error messages is shown as text': showMarkup,
  'the console reports an outage, asks for a key, and shows an owner no cluster and no foreign data': signIn,
});

/** No other step depends on these. */
export const SLOW_STEPS = [
  verifyWithSnarkjs,
  killLeader,
  endWorkers,
  changeInBulk,
  proveKeys,
  proveByValue,
  proveFiles,
  resumeImport,
  verifyChain,
];

export function testConsole(tour: Tour): void {
  const { depth, leafCount, circuits, omitted } = tour;
  const leaves = Array.from({ length: leafCount }, (_, i) => BigInt(i + 1) ** 17n);
  const steps = Object.entries(stepsOf(tour)).filter(([, step]) => !omitted.includes(step));
  it('the console works against a real cluster', { skip: skipWithoutBrowser }, async (t) => {
    const options = {
      report: (line: string) => t.diagnostic(line),
      depths: [depth],
      circuits,
      coordinators: { ...RELAXED_TIMEOUTS, 'logging-level': 'info' },
      workers: { 'zkp-backend': 'wasm' },
    };
    const { loggedErrors } = await withNetwork(options, async (network) => {
      const browser = await launchBrowser();
      try {
        const tab = await Tab.open(browser, network.gatewayUrl);
        const client = createClient({ url: network.gatewayUrl });
        for (const [title, step] of steps) {
          let hasPassed = false;
          await t.test(title, async () => {
            await step(tab, { ...tour, client, network, leaves, circuit: `merkle-${depth}` });
            assert.deepEqual(tab.errors, []);
            hasPassed = true;
          });
          assert.ok(hasPassed, `a step failed; the page shows:\n${await tab.page.locator('body').innerText()}`);
        }
      } finally {
        await browser.close();
      }
      return {};
    });
    assert.deepEqual(loggedErrors, []);
  });
}
