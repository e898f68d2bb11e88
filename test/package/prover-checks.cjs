/** Uses every export of `@zkraft/prover`, through watch.cjs. check-files.ts writes the files. */
const assert = require('node:assert/strict');
const { mkdtempSync, readFileSync } = require('node:fs');

/** A change of this many entries is large enough for a sparse tree to hash it on threads (`THREADED_ENTRIES_MIN`). */
const THREADED_ENTRIES = 4096;

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

/** Returns the path of a folded key. */
async function checkCeremony(zk) {
  const directory = mkdtempSync('keys-');
  const key = (step) => `${directory}/${step}.zkey`;
  const files = { r1cs: 'circuit.r1cs', ptau: 'pot.ptau' };
  await zk.initCeremony({ ...files, out: key(0) });
  await zk.contributeToKey({ zkey: readFileSync(key(0)), out: key(1), name: 'Alice' });
  await zk.applyBeacon({ zkey: key(1), out: key(2), hash: Uint8Array.of(1), iterationsExp: 10 });
  await zk.foldKey({ zkey: key(2), r1cs: files.r1cs, out: key(3) });
  const { contributions, isFolded } = await zk.verifyCeremony({ ...files, zkey: key(3) });
  assert.deepEqual([contributions.map(({ name }) => name), isFolded], [['Alice', undefined], true]);
  await assert.rejects(zk.circuitFromFiles({ zkey: key(0) }), zk.ZkraftError);
  return key(3);
}

async function checkTrees(zk, watch, expected) {
  const leaves = Array.from({ length: expected.leafCount }, () => 1n);
  const { signal } = new AbortController();
  const large = await watch(zk.MerkleTree).build({ leaves, kind: 'lean', threads: 2, signal });
  assert.equal(`${large.root}`, expected.root);

  const tree = watch(await zk.MerkleTree.build({ leaves: [7n], depth: 1 }));
  await tree.append([8n]);
  await tree.remove(0);
  await tree.update([0, 1].map((leafIndex) => ({ leafIndex, leaf: BigInt(leafIndex + 1) })));
  assert.deepEqual([tree.leaf(1), tree.indexOf('2'), tree.leafCount, tree.sequence], [2n, 1, 2, 5]);
  assert.deepEqual([`${tree.root}`, tree.depth, tree.shape.kind], [expected.hash, 1, 'fixed']);
  assert.deepEqual(zk.pathToJson(tree.path(0)).siblings, ['2']);
  assert.equal(`${tree.circuitInput(0).root}`, expected.hash);
  await assert.rejects(tree.applyChanges([{ type: 'append', leaves: [5n] }], { circuits: ['merkle-append-1-1'] }), {
    code: 'tree_full',
  });

  const rows = (column) => watch(new zk.LeafFile('rows.csv', { column }));
  assert.equal((await zk.MerkleTree.build({ leaves: rows('amount') })).leafCount, 1);
  await assert.rejects(zk.MerkleTree.build({ leaves: rows('address') }), /checksum/);

  await assert.rejects(zk.SparseMerkleTree.build({ leaves: [1n] }), { code: 'wrong_tree_kind' });
  const sparse = watch(await watch(zk.SparseMerkleTree).build({ entries: watch(new zk.EntryFile('entries.csv')) }));
  await sparse.set(
    Array.from({ length: THREADED_ENTRIES }, (_, i) => ({ key: BigInt(i + 2), value: 1n })),
    { threads: 2 },
  );
  await sparse.delete(Array.from({ length: THREADED_ENTRIES }, (_, i) => BigInt(i + 2)));
  assert.deepEqual([`${sparse.root}`, sparse.size, sparse.depth], [expected.sparseRoot, 1, sparse.shape.depth]);
  assert.deepEqual(await sparse.entries(), [{ key: 1n, value: 2n }]);
  assert.equal((await sparse.lookup(1n)).value, 2n);
  assert.equal(`${(await sparse.circuitInput(1n)).root}`, expected.sparseRoot);

  assert.equal(`${zk.hashLeaf([1, 2])}`, expected.hash);
  assert.equal(`${(await zk.createLeafHash())([1, 2])}`, expected.hash);
}

/** Returns proofs, each as the arguments of `groth16.verify`. */
async function checkProofs(zk, watch, zkey) {
  const internalMembers = [
    'slots',
    'usage',
    'gpuFailure',
    'isSoftware',
    'loadedCircuits',
    'warmVerifier',
    'verifyPacked',
  ];
  const prover = watch(await zk.createProver({ threads: 2 }), internalMembers);
  assert.deepEqual([prover.backend, prover.threads, prover.device], ['wasm', 2, undefined]);
  assert.match(prover.kernel, /^(fma2|int2)$/);
  const options = { signal: new AbortController().signal };

  const circuit = await zk.circuitFromFiles({ zkey, wasm: readFileSync('circuit.wasm') });
  const key = circuit.verificationKey;
  await prover.warm(circuit, options);
  const { proof, publicSignals } = await prover.prove(circuit, { a: 6n }, options);
  // The comparison fails for an object of another realm, like `toStrictEqual` in an application's test.
  assert.deepEqual([proof, publicSignals], [JSON.parse(JSON.stringify(proof)), zk.parsePublicSignals([36n])]);
  assert.deepEqual((await prover.proveWitness(circuit, 'circuit.wtns', options)).publicSignals, ['36']);
  const [item] = await collect(prover.proveBatch(circuit, [{ a: 5 }], options));
  assert.deepEqual(item.result.publicSignals, ['25']);
  await assert.rejects(prover.prove(circuit, { b: 6n }), zk.ZkraftError);
  await assert.rejects(prover.prove(Promise.resolve(circuit), { a: 6n }), { field: 'circuit' });
  assert.equal(await prover.verify(key, proof, ['36'], options), true);
  const invalid = await prover.verifyBatch(key, [{ proof, publicSignals: ['37'] }], options);
  assert.deepEqual(
    invalid.map(({ index }) => index),
    [0],
  );

  const store = await zk.openDirectoryArtifacts('.zkraft/artifacts');
  const merkle = await zk.loadCircuit(store, 'merkle-4');
  const statement = { leaves: [1n, 2n], depth: 4, externalHash: 0n };
  const member = await prover.proveMerkle(merkle, { ...statement, leafIndex: 1 }, options);
  const batch = await collect(prover.proveMerkleBatch(merkle, { ...statement, leafIndices: [1, 1] }, options));
  assert.deepEqual(batch[1].result.publicSignals, member.publicSignals);

  const append = await zk.loadCircuit(store, 'merkle-append-1-1');
  const tree = await zk.MerkleTree.build({ leaves: [], depth: 1 });
  const links = await tree.applyChanges([{ type: 'append', leaves: [5n] }], { circuits: [append.circuitId] });
  const [link] = await collect(zk.proveTransition(prover, links, () => append));
  await prover.close();
  return [
    [key, publicSignals, proof],
    [merkle.verificationKey, member.publicSignals, member.proof],
    [append.verificationKey, link.publicSignals, link.proof],
  ];
}

exports.prover = async (zk, watch) => {
  const file = watch(await zk.unpackFile('circuit.zkey.gz'));
  assert.deepEqual(readFileSync(file.path), readFileSync('circuit.zkey'));
  file.close();
  await checkTrees(zk, watch, JSON.parse(readFileSync('expected.json', 'utf8')));
  return await checkProofs(zk, watch, await checkCeremony(zk));
};
