/** What `zkraft/prover` reports to a JavaScript caller that omits a required object. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import * as library from '../../src/prover/index.ts';

const omitted = undefined as never;

it('a function of zkraft/prover names the required object that its caller omitted', async () => {
  const tree = await library.MerkleTree.build({ leaves: [], threads: 0 });
  const circuit = { circuitId: 'merkle-4' } as library.CircuitArtifacts;
  await using prover = await library.createProver({ threads: 0 });
  const calls: [string, () => Promise<unknown>][] = [
    ['options', () => library.MerkleTree.build(omitted)],
    ['circuits', () => tree.applyChanges([], omitted)],
    ['options', () => library.circuitFromFiles(omitted)],
    ['options', () => library.setUpCircuit(omitted)],
    ['artifacts', () => library.setUpCircuit({ circuitId: 'merkle-4', artifacts: omitted })],
    ['statement', () => prover.proveMerkle(circuit, omitted)],
    ['batch', () => prover.proveMerkleBatch(circuit, omitted)[Symbol.asyncIterator]().next()],
    ['files', () => library.initCeremony(omitted)],
    ['files', () => library.foldKey(omitted)],
    ['request', () => library.contributeToKey(omitted)],
    ['request', () => library.applyBeacon(omitted)],
    ['request', () => library.verifyCeremony(omitted)],
  ];
  for (const [field, call] of calls) await assert.rejects(call, { code: 'usage', field }, String(call));
});
