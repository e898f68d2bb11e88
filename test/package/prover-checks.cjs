// One check for each export of `@zkraft/prover`. prover.release.test.ts runs them in an application, and writes their files.
const assert = require('node:assert/strict');
const { mkdtempSync, readFileSync } = require('node:fs');

/** Runs the checks on the imported package, and prints the proofs that they made. */
module.exports = async function check(zk) {
  const expected = JSON.parse(readFileSync('expected.json', 'utf8'));
  const directory = mkdtempSync('keys-');
  const key = (step) => `${directory}/${step}.zkey`;
  const files = { r1cs: 'circuit.r1cs', ptau: 'pot.ptau' };
  const claims = [];
  const keep = ({ verificationKey }, { proof, publicSignals }) => claims.push([verificationKey, publicSignals, proof]);
  let prover;
  let store;

  const checks = {
    initCeremony: () => zk.initCeremony({ ...files, out: key(0) }),
    contributeToKey: () => zk.contributeToKey({ zkey: key(0), out: key(1), name: 'Alice' }),
    applyBeacon: () => zk.applyBeacon({ zkey: key(1), out: key(2), hash: Uint8Array.of(1), iterationsExp: 10 }),
    foldKey: () => zk.foldKey({ zkey: key(2), r1cs: files.r1cs, out: key(3) }),
    async verifyCeremony() {
      const { contributions, isFolded } = await zk.verifyCeremony({ ...files, zkey: key(3) });
      assert.deepEqual([contributions.map(({ name }) => name), isFolded], [['Alice', undefined], true]);
    },
    async createProver() {
      prover = await zk.createProver({ threads: 2 });
    },
    async circuitFromFiles() {
      const circuit = await zk.circuitFromFiles({ zkey: key(3), wasm: 'circuit.wasm' });
      const result = await prover.prove(circuit, { a: 6n });
      assert.equal(await prover.verify(circuit.verificationKey, result.proof, ['36']), true);
      assert.equal(await prover.verify(circuit.verificationKey, result.proof, ['37']), false);
      await assert.rejects(prover.prove(Promise.resolve(circuit), { a: 6n }), { field: 'circuit' });
      keep(circuit, result);
    },
    ZkraftError: () => assert.rejects(zk.circuitFromFiles({ zkey: key(0) }), zk.ZkraftError),
    async unpackFile() {
      const file = await zk.unpackFile('circuit.zkey.gz');
      assert.deepEqual(readFileSync(file.path), readFileSync('circuit.zkey'));
      await file.close();
    },
    async openDirectoryArtifacts() {
      store = await zk.openDirectoryArtifacts('.zkraft/artifacts');
    },
    async loadCircuit() {
      const circuit = await zk.loadCircuit(store, 'merkle-4');
      keep(circuit, await prover.proveMerkle(circuit, { leaves: [1n, 2n], leafIndex: 1, depth: 4, externalHash: 0n }));
    },
    async proveTransition() {
      const circuit = await zk.loadCircuit(store, 'merkle-append-1-1');
      const tree = await zk.MerkleTree.build({ leaves: [], depth: 1 });
      const links = await tree.applyChanges([{ type: 'append', leaves: [5n] }], { circuits: [circuit.circuitId] });
      for await (const link of zk.proveTransition(prover, links, () => circuit)) keep(circuit, link);
    },
    async MerkleTree() {
      const leaves = Array.from({ length: expected.leafCount }, () => 1n);
      assert.equal(`${(await zk.MerkleTree.build({ leaves, kind: 'lean', threads: 2 })).root}`, expected.root);
    },
    async pathToJson() {
      const { root, siblings } = zk.pathToJson((await zk.MerkleTree.build({ leaves: [1n, 2n], depth: 1 })).path(0));
      assert.deepEqual([root, siblings], [expected.hash, ['2']]);
    },
    async LeafFile() {
      const warnings = [];
      const leaves = new zk.LeafFile('rows.csv', { column: 'address', onWarning: (text) => warnings.push(text) });
      assert.equal((await zk.MerkleTree.build({ leaves })).leafCount, 1);
      assert.match(warnings.join(), /checksum/);
    },
    async SparseMerkleTree() {
      await assert.rejects(zk.SparseMerkleTree.build({ leaves: [1n] }), { code: 'wrong_tree_kind' });
      const tree = await zk.SparseMerkleTree.build({ entries: [{ key: 1n, value: 2n }] });
      assert.equal(`${tree.root}`, expected.sparseRoot);
    },
    async EntryFile() {
      const tree = await zk.SparseMerkleTree.build({ entries: new zk.EntryFile('entries.csv') });
      assert.equal(`${tree.root}`, expected.sparseRoot);
    },
    hashLeaf: () => assert.equal(`${zk.hashLeaf([1, 2])}`, expected.hash),
    createLeafHash: async () => assert.equal(`${(await zk.createLeafHash())([1, 2])}`, expected.hash),
    parsePublicSignals: () => assert.deepEqual(zk.parsePublicSignals([36n]), ['36']),
  };

  const exported = Object.keys(zk).filter((name) => !['default', 'module.exports'].includes(name));
  assert.deepEqual(exported.sort(), Object.keys(checks).sort());
  for (const run of Object.values(checks)) await run();
  await prover.close();
  console.log(JSON.stringify(claims));
};
