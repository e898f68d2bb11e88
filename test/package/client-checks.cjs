/**
 * Uses every export of `@zkraft/client` and its subpaths, through watch.cjs. runtimes.release.test.ts starts the network, the
 * chain and the host of blocks. A method whose success needs more than those is called for a resource that does not exist.
 */
const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { mkdtempSync, readFileSync, writeFileSync } = require('node:fs');

const readJson = (path) => JSON.parse(readFileSync(path, 'utf8'));
const newName = () => `n${randomUUID().slice(0, 8)}`;
const ABSENT = '00000000-0000-7000-8000-000000000000';
const rejects = (promise, code) => assert.rejects(promise, { code });

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

/** Returns the name of a tree with the leaves 1 and 2. */
async function checkTrees(client) {
  const name = newName();
  const { signal } = new AbortController();
  await client.createTree({ name, depth: 4 });
  await client.importLeaves(name, [1n, 2n], { signal });
  const { version } = await client.getTree(name);
  await client.appendLeaves(name, [3n, 4n]);
  await client.updateLeaves(name, [{ leaf_index: 2, leaf: 5n }]);
  await client.removeLeaves(name, [0]);
  await client.truncateTree(name, 1);
  assert.equal((await collect(client.treeLeaves(name))).join(), '0,2,5');
  assert.deepEqual([...(await client.removeMembers(name, [{ leaf: 5n }])).removed_indices], [2]);
  assert.equal((await client.treePath(name, 0, { version })).leaf, '1');
  assert.equal((await client.previewChange(name, { leaves: [5n] })).returning_members, 1);
  await client.tagTree(name, 'live', { version });
  const { root } = await client.rollbackTree(name, { tag: 'live' }, { restore_members: true });
  await client.untagTree(name, 'live');
  assert.equal((await client.treeVersion(name, version)).root, root);
  assert.equal((await client.treeVersions(name, { limit: 1 })).versions.length, 1);
  assert.equal((await client.lookupLeaf(name, 2n)).leaf_index, 1);
  assert.equal((await client.setTreeCircuits(name, null)).root, root);
  assert.equal((await client.trees({ limit: 1 })).trees.length, 1);

  const sparse = newName();
  await client.importEntries({ name: sparse, kind: 'sparse' }, [{ key: 1n, value: 2n }], { signal });
  await client.changeEntries(sparse, { set: [{ key: 3n, value: 4n }], delete: [1n] });
  assert.equal((await client.lookupKey(sparse, 3n)).value, '4');
  assert.deepEqual((await collect(client.treeEntries(sparse))).flat(), [{ key: '3', value: '4' }]);
  await client.deleteTree(sparse);
  return name;
}

async function checkTasks(sdk, client, tree_id) {
  const request = { tree_id, leaf_index: 1, fresh: true };
  const { task_id: id, proof, public_signals } = await client.prove(request);
  assert.equal(
    sdk.formatCalldata(await client.taskCalldata(id)),
    sdk.formatCalldata(sdk.toCalldata(proof, public_signals)),
  );
  assert.equal((await client.getTask(await client.resolveTaskId(id))).status, 'completed');
  assert.equal((await client.taskHistory(id)).task_id, id);
  assert.equal((await client.tasks({ limit: 1 })).tasks.length, 1);
  assert.ok((await collect(client.allTasks({ tree_id }))).some(({ task_id }) => task_id === id));
  await client.deleteTask(id);
  const { task_id: second } = await client.submitMerkleTask(request);
  assert.equal((await client.waitForTask(second)).status, 'completed');
  const batch = await client.submitMerkleBatch({ tree_id, leaf_indices: [0, 1] });
  assert.equal((await collect(client.batchResults(batch.task_id))).length, 2);
  await rejects(client.submitProof({ circuit_id: 'absent', input: {} }), 'circuit_not_found');
  await rejects(client.submitTransition({ tree_id: 'absent', from_version: 0, to_version: 1 }), 'tree_not_found');
  await rejects(client.cancelTask(ABSENT), 'task_not_found');
  await rejects(client.resubmitTask(ABSENT), 'task_not_found');
  assert.ok(new sdk.TaskError({ task_id: id, status: 'cancelled' }) instanceof sdk.ZkraftError);
}

/** Returns the ID of a circuit that squares its input. */
async function checkCircuits(client, files) {
  const circuit_id = newName();
  const { circuit_version: version } = await client.addCircuit({ circuit_id, ...files, sample_input: { a: 2 } });
  assert.ok((await client.circuits()).some((circuit) => circuit.circuit_id === circuit_id));
  await client.suspendCircuit(circuit_id);
  await client.resumeCircuit(circuit_id);
  assert.equal((await client.getCircuit(circuit_id)).circuit_version, version);
  assert.equal((await client.verificationKey(circuit_id)).nPublic, 1);
  assert.match(await client.solidityVerifier(circuit_id), /contract /);
  assert.deepEqual(Buffer.concat(await collect(client.circuitFile(circuit_id, 'zkey'))), readFileSync('circuit.zkey'));
  const planned = { circuit_id, files: { zkey: { bytes: 1000 }, wasm: { bytes: 1000 } }, sample_input: { a: 2 } };
  assert.ok((await client.checkRegistration(planned)).witness_wires_max > 0);
  await client.discardUpload(Buffer.from(circuit_id));
  const ptau = readFileSync('pot.ptau');
  await rejects(client.setCircuitKey({ circuit_id: 'absent', zkey: files.zkey, ptau }), 'circuit_not_found');
  await rejects(
    client.publishCircuit({ circuit_id: 'merkle-5', manifest: Buffer.from('{}'), files: {} }),
    'invalid_request',
  );
  await rejects(client.activateCircuitVersion('absent', version), 'circuit_not_found');
  await rejects(client.preloadCircuitVersion('absent', version), 'circuit_not_found');
  await rejects(client.retireCircuitVersion('absent', version), 'circuit_not_found');
  await rejects(client.deleteCircuit('absent'), 'circuit_not_found');
  await rejects(client.getRegistration(ABSENT), 'registration_not_found');
  await rejects(client.cancelRegistration(ABSENT), 'registration_not_found');
  return circuit_id;
}

async function checkNotifications(client) {
  const stop = new AbortController();
  await rejects(
    client.events({ signal: stop.signal, onOpen: () => stop.abort(), types: ['task.failed'] }).next(),
    'cancelled',
  );
  const { webhook_id: id } = await client.createWebhook({ url: 'http://127.0.0.1:1/', enabled: false });
  await client.updateWebhook(id, { description: 'changed' });
  assert.equal((await client.getWebhook(id)).description, 'changed');
  assert.match((await client.rotateWebhookSecret(id)).secret, /^whsec_/);
  assert.ok((await client.webhooks()).some(({ webhook_id }) => webhook_id === id));
  assert.equal((await client.webhookDeliveries(id)).deliveries.length, 0);
  await client.deleteWebhook(id);
  await rejects(client.testWebhook(id), 'webhook_not_found');
  await rejects(client.retryDelivery(id, ABSENT), 'webhook_not_found');
}

async function checkAdministration(client) {
  assert.equal((await client.health()).healthy, true);
  for (const name of [
    'identity',
    'statistics',
    'submissions',
    'submissionCounts',
    'clusterStatus',
    'usage',
    'owners',
    'keys',
    'invitations',
    'auditLog',
  ]) {
    assert.equal(typeof (await client[name]()), 'object');
  }
  const [{ worker_id }] = (await client.workers()).workers;
  assert.equal((await client.getWorker(worker_id)).worker_id, worker_id);
  const name = newName();
  await rejects(client.drainWorker(name), 'worker_not_found');
  await rejects(client.revokeWorker(name), 'worker_not_found');
  // These calls also accept a worker that has not connected yet.
  for (const method of ['quarantineWorker', 'releaseWorker']) {
    assert.equal((await client[method](name)).worker_id, name);
  }
  await client.revokeKey((await client.createKey({ name })).id);
  assert.equal((await client.updateOwner(name, { weight: 2 })).weight, 2);
  // The development network has no CA for workers.
  await rejects(client.createInvitation(), 'joining_disabled');
  await rejects(client.cancelInvitation('0123456789ab'), 'invitation_not_found');
}

/**
 * Uses the exports that `@zkraft/client` and `@zkraft/client/node` have in common. Returns the client, and the IDs of a
 * tree and a circuit.
 */
async function checkShared(sdk, watch, files) {
  const { url, blocks } = readJson('fixture.json');
  const client = watch(sdk.createClient({ url }), ['fork']);
  const tree_id = await checkTrees(client);
  await checkTasks(sdk, client, tree_id);
  const circuit_id = await checkCircuits(client, files);
  const paths = { member: { tree_id, leaf_index: 1 } };
  const task = await client.prove({ circuit_id, paths, input: { a: sdk.ref('member', 'leaf') } });
  assert.deepEqual(task.public_signals, ['4']);
  await checkNotifications(client);
  await checkAdministration(client);
  const path = await sdk.pathFromBlocks(blocks, {
    leaf: 2n,
    root: sdk.hashLeaf([1, 2]),
    tree: { kind: 'lean', size: 2 },
  });
  assert.deepEqual(path.siblings, [1n]);
  return { client, tree_id, circuit_id };
}

exports.client = (sdk, watch) =>
  checkShared(sdk, watch, { zkey: readFileSync('circuit.zkey'), wasm: readFileSync('circuit.wasm') });

exports.clientNode = async (sdk, watch) => {
  const { client, tree_id, circuit_id } = await checkShared(sdk, watch, {
    zkey: 'circuit.zkey.gz',
    wasm: 'circuit.wasm',
  });
  const directory = mkdtempSync('job-');
  const path = (name) => `${directory}/${name}`;
  writeFileSync(path('items.csv'), 'leaf_index,external_hash\n1,0\n');
  writeFileSync(path('template.json'), '{ "input": { "a": "$row.amount" } }');
  const { items } = await sdk.readItems(path('items.csv'));
  assert.equal((await sdk.proveItems(client, { tree_id, items, out: path('items') })).proved, 1);
  const template = await sdk.readTemplate(path('template.json'));
  assert.deepEqual(template.input.a, sdk.rowRef('amount'));
  assert.equal((await sdk.proveRows(client, { circuit_id, template, rows: 'rows.csv', out: path('rows') })).proved, 1);
  await sdk.exportCircuit(client, { circuit_id, out: path('export'), sample_input: { a: 2 } });
  assert.equal((await sdk.readExport(path('export'))).circuit.circuit_id, circuit_id);

  const { tree_id: mirror } = await client.createTree({ kind: 'lean' });
  const { signal } = new AbortController();
  const mapping = {
    events: ['MembersAdded(uint256 indexed groupId, uint256 start, uint256[] members, uint256 root)'],
    root: { call: 'getMerkleTreeRoot(uint256)', args: [0] },
    map({ args }, { keccak256 }) {
      assert.match(keccak256(0).toString(16), /^290decd9548b62a8/);
      return args.members.map((leaf) => ({ leaf }));
    },
  };
  const source = { ...readJson('fixture.json').contract, mapping, confirmations: 0 };
  const { tree } = await sdk.followTree(client, mirror, { ...source, once: true, signal });
  assert.equal(tree.root, readJson('expected.json').hash);
};

exports.verifier = async (library, watch) => {
  const { link, proof, key } = readJson('fixture.json').transition;
  const verifier = watch(await library.createVerifier());
  assert.match(verifier.tier, /^(fma2|int2)$/);
  assert.ok(Array.isArray(verifier.reasons));
  const publicSignals = library.linkPublicSignals(link);
  assert.deepEqual(await verifier.verifyBatch(key, [{ proof, publicSignals }]), []);
  await assert.rejects(verifier.verify(key, proof, ['-1']), library.ZkraftError);
  const empty = library.emptyTransitionState(1);
  const state = await library.verifyTransition(verifier, { [link.circuit_id]: key }, empty, [{ link, proof }]);
  assert.equal(state.size, 1);
  assert.match(library.transitionCalldata(link, proof), /^0x[\da-f]+$/);
  verifier.close();
};
