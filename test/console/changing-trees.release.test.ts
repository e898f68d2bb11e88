/** Drives the console through the life of a list that changes: tags, unfinished imports, removed members and downloads. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { skipWithoutBrowser } from '../support/chromium.ts';
import { succeeded, zkraft } from '../support/cli.ts';
import { DEPTH } from '../support/network/network.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { runSteps, type Step } from './steps.ts';
import type { Tab } from './tab.ts';

/** The console sends a small file in appends of this many leaves. */
const APPEND_LEAVES = 2_048;
const LONG_NAME = 'x'.repeat(64);

const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const dialogClosed = (tab: Tab) => tab.page.getByRole('dialog').waitFor({ state: 'detached' });
const shownTaskId = (tab: Tab) => tab.page.url().split('/').at(-1) as string;

async function seeError(tab: Tab, text: RegExp): Promise<void> {
  await tab.seeFocused(text);
  assert.doesNotMatch(await tab.page.locator(':focus').innerText(), /--[a-z]|[a-z]_[a-z]|\w\[\d+\]/);
}

/** Starts an import with the button `label`, and leaves it while its second append is unanswered. */
async function interrupt(tab: Tab, label: string, leave: () => Promise<unknown>): Promise<void> {
  let appends = 0;
  await tab.page.route(
    /\/leaves\b/,
    (route) => (route.request().method() === 'GET' || ++appends === 1) && route.continue(),
  );
  await tab.click(label);
  await tab.see(`Imported ${APPEND_LEAVES.toLocaleString('en')} of`);
  tab.page.once('dialog', (question) => question.accept());
  await leave();
  await dialogClosed(tab);
  await tab.page.unrouteAll();
}

const useTags: Step = async (tab, client) => {
  const { page } = tab;
  const { tree } = await client.importLeaves({ name: 'tagged', depth: DEPTH }, [11n, 12n]);
  await client.updateLeaves('tagged', [{ leaf_index: 0, leaf: 21n }]);
  const tags = async () => (await client.getTree('tagged')).tags;
  await tab.visit('/trees/tagged');
  await tab.see('No tags');
  await tab.click('Add tag');
  await page.getByRole('textbox', { name: 'Tag' }).fill('live');
  await tab.choose('Version', 'By number');
  await page.getByLabel('Version number').fill('1');
  await tab.inspect('add-tag');
  await tab.click('Add tag');
  await tab.see('live', tab.card('Root history').getByRole('row').filter({ hasText: 'v1' }));
  assert.deepEqual(await tags(), { live: 1 });

  await client.tagTree('tagged', LONG_NAME);
  await tab.see(LONG_NAME, tab.card('Root history'));
  await tab.choose('Version', 'Tag live (v1)');
  await tab.click('Look up');
  await tab.see('leaf 0: 11');
  assert.equal(await tab.button('Remove member').count(), 0);
  await tab.inspect('tags');

  // A new tag does not replace one of the same name unasked.
  await tab.click('Add tag');
  await page.getByRole('textbox', { name: 'Tag' }).fill('live');
  await tab.click('Add tag');
  await seeError(tab, /the tag live already names version 1/);
  await tab.click('Close');
  await tab.click('Move tag live');
  await tab.inspect('move-tag');
  await tab.click('Move tag');
  await tab.see('leaf 0: 21');
  assert.deepEqual(await tags(), { live: 2, [LONG_NAME]: 2 });
  await tab.click('Delete tag live');
  await tab.click('Delete tag');
  await tab.see('the tree has no tag live; select a version or a tag');
  assert.deepEqual(await tags(), { [LONG_NAME]: 2 });

  await client.tagTree('tagged', 'first', { version: 1 });
  await tab.click('Prove a batch');
  await tab.choose('Version', 'Tag first (v1)');
  await tab.click('Submit batch');
  await tab.see('2 of 2 proved');
  assert.equal((await client.getTask(shownTaskId(tab))).merkle_root, tree.root);
};

const resumeByName: Step = async (tab, client) => {
  const file = range(3_000).join('\n');
  async function dropFile(): Promise<void> {
    await tab.drop('Drop a file to create a tree', 'list.txt', file);
    await tab.page.getByLabel('Depth').fill('16');
  }
  await tab.visit('/trees');
  await dropFile();
  await interrupt(tab, 'Create tree', () => tab.page.reload());
  const row = tab.page.getByRole('row').filter({ hasText: 'list' });
  await tab.see('Unfinished import', row);
  assert.doesNotMatch(await row.innerText(), /member/);
  await client.createTree({ name: LONG_NAME });
  await tab.page.reload();
  await tab.see(LONG_NAME);
  assert.equal(await tab.page.locator('.table').evaluate((table) => table.scrollWidth - table.clientWidth), 0);
  await tab.inspect('unfinished-trees');
  await tab.follow('list');
  await tab.see('The tree has no usable root yet');
  assert.equal(await tab.button('Prove a batch').count(), 0);
  await tab.inspect('unfinished-new-tree');

  await tab.follow('Trees');
  await dropFile();
  await tab.click('Create tree');
  await tab.seeFocused(/The tree "list" has an unfinished import/);
  await tab.inspect('resume-by-name');
  await tab.click('Resume import');
  await tab.see('3,000', tab.card('Details'));
  const { size, sync_base: base } = await client.getTree('list');
  assert.deepEqual({ size, base }, { size: 3_000, base: undefined });
};

const abandonAndResume: Step = async (tab, client) => {
  const before = await client.getTree('list');
  const file = range(3_000, 3_001).join('\n');
  async function addInPart(): Promise<void> {
    await tab.click('Add leaves');
    await tab.drop('Drop or choose a file of leaves', 'more.txt', file);
    await interrupt(tab, 'Add leaves', () => tab.escapeImport());
    await tab.see('An import into this tree has not finished');
  }
  await addInPart();
  await tab.inspect('unfinished-tree');
  await tab.click('Abandon import');
  await tab.see(`returns the tree to its last complete version, v${before.version}`);
  await tab.inspect('abandon-import');
  assert.equal((await client.getTree('list')).sync_base, before.version);
  await tab.click('Abandon import');
  await tab.see(`Rolled back to v${before.version}`);
  assert.equal((await client.getTree('list')).root, before.root);

  await addInPart();
  await tab.click('Resume import');
  await tab.drop('Drop or choose a file of leaves', 'wrong.txt', '7000\n7001\n');
  await tab.click('Resume import');
  await seeError(tab, /wrong\.txt/);
  await tab.inspect('resume-import');
  await tab.drop('wrong.txt (', 'more.txt', file);
  // The client's advice after an outage that it does not wait for is a command with a flag.
  const json = { success: false, code: 'database_unavailable', error: 'the request failed' };
  const outage = { status: 503, json, headers: { 'retry-after': '86400' } };
  await tab.page.route(/\/leaves\b/, (route) =>
    route.request().method() === 'GET' ? route.continue() : route.fulfill(outage),
  );
  await tab.click('Resume import');
  await seeError(tab, /The import may be unfinished/);
  await tab.page.unrouteAll();
  await tab.click('Resume import');
  await dialogClosed(tab);
  await tab.see('6,000', tab.card('Details'));
  const stored: string[] = [];
  for await (const page of client.treeLeaves('list')) stored.push(...page);
  assert.deepEqual(stored.map(BigInt), range(6_000));
  assert.equal((await client.getTree('list')).sync_base, undefined);
};

const skipRemoved: Step = async (tab, client) => {
  const { page } = tab;
  await client.importLeaves({ name: 'gaps', depth: DEPTH }, range(6));
  await client.removeLeaves('gaps', [0, 4]);
  await tab.visit('/trees/gaps');
  await tab.see('Index 0 is empty in version 2');
  await tab.inspect('removed-index');
  await tab.click('Prove a batch');
  await page.getByLabel('Leaf indices').fill('3-7');
  await tab.click('Submit batch');
  await seeError(tab, /leaf 6 is out of range.*Also rejected: leaf 7/s);
  await page.getByLabel('Leaf indices').fill('2-5');
  await tab.click('Submit batch');
  await seeError(tab, /leaf 4 was removed/);
  await tab.inspect('skip-removed');

  // The tick does not cover a member that is removed after it.
  await page.getByLabel('Skip 1 empty position, and prove 3 leaves').check();
  await client.removeLeaves('gaps', [2]);
  await tab.click('Submit batch');
  await seeError(tab, /leaves 2, 4 were removed/);
  await page.getByLabel('Skip 2 empty positions').check();
  await tab.click('Submit batch');
  await tab.see('2 of 2 proved');
  const indices: unknown[] = [];
  for await (const item of client.batchResults(shownTaskId(tab))) indices.push(item.leaf_index);
  assert.deepEqual(indices, [3, 5]);
};

const verifyDownloads: Step = async (tab) => {
  async function runShownCommand(directory: string): Promise<string> {
    const [, ...args] = (await tab.page.locator('.commands code').innerText()).split(' ');
    return succeeded(await zkraft(args, {}, directory)).stdout;
  }
  const ofBatch = temporaryDirectory('console');
  const results = await tab.save('All results', ofBatch);
  assert.doesNotMatch(readFileSync(join(ofBatch, results), 'utf8'), /leaf_index/);
  const key = await tab.save('verification_key.json', ofBatch);
  assert.match(await runShownCommand(ofBatch), /Verified 2 proofs/);
  await tab.inspect('batch-downloads');

  await tab.follow('Item 1');
  await tab.see('Item 1 (leaf 5)');
  const ofItem = temporaryDirectory('console');
  assert.match(await tab.save('proof.json', ofItem), /^[0-9a-f]{8}-item-1-proof\.json$/);
  await tab.save('public.json', ofItem);
  await tab.save('verification_key.json', ofItem);
  assert.match(await runShownCommand(ofItem), /The proof verifies/);
  await tab.inspect('item-downloads');
  assert.match(succeeded(await zkraft(['verify', '.', '--vkey', key], {}, ofBatch)).stdout, /Verified 2 proofs/);
};

const showKeyGeneration: Step = async (tab) => {
  const json = {
    success: false,
    code: 'circuit_preparing',
    error: 'generating the development keys of merkle-8 (52%)',
  };
  await tab.visit('/trees/tagged');
  await tab.page.route(/\/tasks\/merkle$/, (route) => route.fulfill({ status: 503, json }));
  const [request] = await Promise.all([tab.page.waitForRequest(/\/tasks\/merkle$/), tab.click('Prove leaf 0')]);
  assert.equal(request.headers().prefer, 'wait=1');
  await tab.see(json.error);
  await tab.inspect('generating-keys');
  await tab.stopRewriting();
  await tab.see('Completed', tab.page.locator('.page-title'));
};

const keepSparseDepth: Step = async (tab, client) => {
  await tab.visit('/trees');
  await tab.drop('Drop a file to create a tree', 'keys.txt', `${2n ** 100n}\n`);
  await tab.choose('Kind', 'Sparse (keys and values)');
  await tab.click('Create tree');
  await seeError(tab, /choose "Depth" 102/);
  await tab.inspect('default-depth');
  await assert.rejects(client.getTree('keys'), { code: 'tree_not_found' });
  await tab.page.getByLabel('Depth').fill('161');
  await tab.click('Create tree');
  await tab.see('sparse, depth 161', tab.card('Details'));

  await client.deleteTree('keys');
  await tab.see('it may have been deleted');
  assert.equal(await tab.button('Delete tree').count(), 0);
};

const confirmRestoring: Step = async (tab, client) => {
  const entries = [1n, 2n].map((key) => ({ key, value: 1n }));
  await client.importEntries({ name: 'denied', depth: 8 }, entries);
  await client.changeEntries('denied', { delete: [2n] });
  await tab.visit('/trees/denied');
  await tab.click('Add entries');
  await tab.drop('Drop or choose a file of entries', 'old.txt', '1\n2\n');
  await tab.click('Add entries');
  await seeError(tab, /bring back 1 removed.*line 2/);
  await tab.inspect('restoring-entries');
  assert.equal((await client.getTree('denied')).size, 1);
  await tab.page.getByLabel('Import these entries anyway').check();
  await tab.click('Add entries');
  await dialogClosed(tab);
  assert.equal((await client.getTree('denied')).size, 2);
};

const confirmWithoutPreview: Step = async (tab, client) => {
  await client.importLeaves({ name: 'shortened', depth: DEPTH }, range(3));
  await client.truncateTree('shortened', 2);
  await tab.visit('/trees/shortened');
  const json = { success: false, code: 'forbidden', error: 'the API key lacks the leaves scope' };
  await tab.page.route(/\/preview$/, (route) => route.fulfill({ status: 403, json }));
  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'new.txt', '7\n2\n');
  await tab.click('Add leaves');
  await seeError(tab, /bring back 1 removed.*2 used indices/);
  assert.equal((await client.getTree('shortened')).size, 1);
  await tab.page.getByLabel('Import these leaves anyway').check();
  await tab.click('Add leaves');
  await dialogClosed(tab);
  assert.equal((await client.getTree('shortened')).size, 3);
  await tab.page.unrouteAll();
};

const deleteTagged: Step = async (tab, client) => {
  await client.tagTree('shortened', 'live');
  await tab.click('Delete tree');
  await tab.click('Delete tree');
  await seeError(tab, /tag/);
  await tab.inspect('delete-tagged');
  assert.equal((await client.getTree('shortened')).size, 3);
  await tab.page.getByLabel('Delete the tagged versions too').check();
  await tab.click('Delete tree');
  await dialogClosed(tab);
  await assert.rejects(client.getTree('shortened'), { code: 'tree_not_found' });
};

const markEarlierPath: Step = async (tab, client) => {
  await client.importLeaves({ name: 'lean', kind: 'lean' }, [11n, 12n]);
  await tab.visit('/trees/lean');
  await tab.see('No built-in circuit proves a lean tree');
  await tab.see('leaf 0: 11');
  await tab.page.route(/\/path\?/, () => {});
  await client.appendLeaves('lean', [13n]);
  await tab.see('This is the answer for version 1');
  await tab.inspect('earlier-path');
  await tab.page.unrouteAll();
};

const proveTaggedVersion: Step = async (tab, client) => {
  await client.importLeaves({ name: 'restored', depth: DEPTH }, range(4));
  await client.tagTree('restored', 'first');
  await client.removeLeaves('restored', [2]);
  await client.rollbackTree('restored', 1, { restore_members: true });
  const note = tab.page.getByText('This is an earlier task');
  for (const notes of [0, 1]) {
    await tab.visit('/trees/restored');
    await tab.choose('Version', 'Tag first (v1)');
    await tab.click('Look up');
    await tab.page.locator('.stale').waitFor({ state: 'detached' });
    await tab.click('Prove leaf 0');
    await tab.card('Time').waitFor();
    assert.equal((await client.getTask(shownTaskId(tab))).version, 1);
    assert.equal(await note.count(), notes);
  }
  await tab.inspect('earlier-task');
  await tab.follow('restored');
  await tab.card('Root history').waitFor();
  await tab.page.goBack();
  await tab.card('Time').waitFor();
  assert.equal(await note.count(), 0);
};

const skipRemovedRows: Step = async (tab, client) => {
  await client.importLeaves({ name: 'payees', depth: DEPTH }, range(4));
  await client.removeLeaves('payees', [1, 3]);
  await tab.visit('/trees/payees');
  await tab.click('Prove a batch');
  await tab.choose('Select by', 'File of items');
  await tab.drop('Drop or choose a file of items', 'payees.csv', 'leaf\n1\n\n2\n3\n4\n');
  await tab.see('First values');
  await tab.click('Submit batch');
  await seeError(tab, /payees.csv, line 4, payees.csv, line 6/);
  await tab.inspect('skip-removed-rows');
  await tab.page.getByLabel('Skip 2 missing members').check();
  await tab.click('Submit batch');
  await tab.see('2 of 2 proved');
  const indices: unknown[] = [];
  for await (const item of client.batchResults(shownTaskId(tab))) indices.push(item.leaf_index);
  assert.deepEqual(indices, [0, 2]);
};

const nameFields: Step = async (tab) => {
  const { page } = tab;
  await tab.visit('/trees/payees');
  await page.getByLabel('Leaf index').fill('9');
  await tab.click('Look up');
  await tab.see('"Leaf index" is out of range');
  assert.equal(await tab.button('Retry').count(), 0);
  const json = { success: false, code: 'database_unavailable', error: 'the request failed' };
  await page.route(/\/path\?/, (route) => route.fulfill({ status: 503, json }));
  await page.getByLabel('Leaf index').fill('2');
  await tab.click('Look up');
  await tab.button('Retry').waitFor();
  await page.unrouteAll();

  await tab.click('Add leaves');
  await tab.drop('Drop or choose a file of leaves', 'names.txt', '7\nalice\n');
  await tab.see('names.txt, line 2');
  assert.doesNotMatch(await page.getByRole('dialog').innerText(), /docs\//);
  await tab.drop('names.txt (', 'more.txt', '7\n');
  await page.getByLabel("Index of the file's first leaf").fill('9');
  await tab.see('7', tab.card('First rows as they will be stored').getByRole('cell'));
  await tab.click('Add leaves');
  await tab.see(`"Index of the file's first leaf" must be`);
  await tab.click('Close');
};

const STEPS: Record<string, Step> = {
  'tags are set, moved and deleted, and select the version of a lookup and of a batch': useTags,
  'a batch names its removed leaves by index, and skips exactly those that the user saw': skipRemoved,
  'downloads do not name their leaf, and the shown commands verify them': verifyDownloads,
  'a proof for a tag has its version, and only a repeated request says that its task is earlier': proveTaggedVersion,
  "a batch names a file's removed members by their lines, and skips them": skipRemovedRows,
  "an error names the form's field, and offers a retry only in an outage": nameFields,
  'a proof that waits for keys shows their progress': showKeyGeneration,
  'a sparse tree gets no depth that the user did not enter, and a deleted tree has no actions': keepSparseDepth,
  'a lean tree says why it has no Prove button, and a lookup that hangs marks the earlier answer': markEarlierPath,
  'an old file restores a deleted entry only after a question': confirmRestoring,
  'an import that cannot be previewed asks after its refusal': confirmWithoutPreview,
  'a tree with a tag is deleted only after a second question': deleteTagged,
  'an interrupted import is marked as unfinished, and its name leads to resuming it': resumeByName,
  'an interrupted addition is abandoned after a question, or resumed without an index': abandonAndResume,
};

it('the console manages a list that changes', { skip: skipWithoutBrowser }, (t) => runSteps(t, STEPS));
