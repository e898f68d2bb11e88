/** The transition circuits at the limits of their parameters, and their cost at depth 20 with 256 leaves. */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { deployTransitionTree } from '../../../../examples/transitions/contract.ts';
import { R, sha256Hex } from '../../../../src/common/index.ts';
import { solidityVerifier } from '../../../../src/gateway/circuits/solidity-verifier.ts';
import {
  createProver,
  emptyTransitionState,
  MerkleTree,
  type PlannedLink,
  proveTransition,
  requireBuiltInCircuit,
  type TreeEdit,
  verifyTransition,
} from '../../../../src/prover/internal.ts';
import { Anvil } from '../../../support/anvil.ts';
import { ReferenceTree } from '../../../support/reference-trees.ts';
import { transitionCircuit } from './fixture.ts';

const prover = await createProver({ threads: 1 });
const anvil = await Anvil.start();
after(() => Promise.all([prover.close(), anvil.stop()]));

const randomLeaves = (length: number): bigint[] =>
  Array.from({ length }, (_, i) => BigInt(`0x${sha256Hex(`${i}`)}`) % R);

/** Proves changes of an empty tree, checks them with both verifiers, and returns the gas of each link. */
async function proveOnChain(circuitIds: string[], edits: TreeEdit[], leaves: bigint[]): Promise<bigint[]> {
  const depth = requireBuiltInCircuit(circuitIds[0] as string, 'circuitId').depth as number;
  const tree = await MerkleTree.build({ depth, leaves: [], threads: 0 });
  const planned = await tree.applyChanges(edits, { circuits: circuitIds });
  const [circuits, keys, sources] = [new Map(), {}, {}];
  for (const id of circuitIds) {
    const { load, witnessSources } = await transitionCircuit(id);
    const { calculate, generate } = await witnessSources();
    const { input } = planned.findLast(({ link }) => link.circuit_id === id) as PlannedLink;
    assert.equal(Buffer.compare(generate(input)?.values ?? Buffer.of(), calculate(input).values), 0);
    const circuit = await load();
    circuits.set(id, circuit);
    Object.assign(keys, { [id]: circuit.verificationKey });
    Object.assign(sources, { [id]: await solidityVerifier(circuit.verificationKey) });
  }
  const contract = await deployTransitionTree(anvil, sources);
  let state = emptyTransitionState(depth);
  const gas: bigint[] = [];
  for await (const proved of proveTransition(prover, planned, (id) => circuits.get(id))) {
    state = await verifyTransition(prover, keys, state, [proved]);
    gas.push((await anvil.transact({ to: contract.address, data: proved.calldata })).gas);
  }
  const { root } = await ReferenceTree.create(tree.shape, leaves);
  assert.deepEqual([await contract.call('root'), BigInt(state.root)], [root, root]);
  return gas;
}

it('an append of 256 leaves at depth 20 needs at most 600 constraints and 3,000 gas per leaf', async (t) => {
  const circuitId = 'merkle-append-20-256';
  const { constraints } = (await transitionCircuit(circuitId)).manifest;
  const leaves = randomLeaves(512);
  const gas = await proveOnChain([circuitId], [{ type: 'append', leaves }], leaves);
  t.diagnostic(`${constraints} constraints; gas of the first two links: ${gas.join(', ')}`);
  assert.ok(constraints <= 600 * 256);
  assert.ok(constraints + 7 <= 2 ** 17, 'the circuit must fit a domain of 2^17');
  assert.deepEqual(
    gas.map((used) => used <= 3_000n * 256n),
    [true, true],
  );
});

for (const circuitIds of [
  ['merkle-append-1-2', 'merkle-update-1-16'],
  ['merkle-append-32-1', 'merkle-update-32-1'],
]) {
  it(`${circuitIds.join(' and ')} prove a chain that both verifiers accept`, async () => {
    const updates = [1, 0, 1].map((leafIndex, i) => ({ leafIndex, leaf: BigInt(i + 5) }));
    const edits: TreeEdit[] = [
      { type: 'append', leaves: randomLeaves(2) },
      { type: 'update', updates },
    ];
    await proveOnChain(circuitIds, edits, [6n, 7n]);
  });
}
