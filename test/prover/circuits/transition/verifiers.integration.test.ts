/** Gives the same honest and forged links to `verifyTransition` and to TransitionTree.sol on anvil. */
import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import type { Contract, Receipt } from '../../../../examples/chain.ts';
import { deployTransitionTree, TRANSITION_TREE } from '../../../../examples/transitions/contract.ts';
import { R, toCalldata } from '../../../../src/common/index.ts';
import { solidityVerifier } from '../../../../src/gateway/circuits/solidity-verifier.ts';
import {
  createProver,
  MerkleTree,
  type PlannedLink,
  type ProvedLink,
  proveTransition,
  type TreeEdit,
} from '../../../../src/prover/index.ts';
import {
  createVerifier,
  emptyTransitionState,
  type LinkClaim,
  type TransitionLink,
  verifyTransition,
} from '../../../../src/prover/verifier/node.ts';
import { Anvil } from '../../../support/anvil.ts';
import { zkraft } from '../../../support/cli.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import { APPEND, dataDir, transitionCircuit, UPDATE } from './fixture.ts';

const DEPTH = 4;
const circuits = {
  [APPEND]: await (await transitionCircuit(APPEND)).load(),
  [UPDATE]: await (await transitionCircuit(UPDATE)).load(),
};
const keys = { [APPEND]: circuits[APPEND].verificationKey, [UPDATE]: circuits[UPDATE].verificationKey };
const sources = { [APPEND]: await solidityVerifier(keys[APPEND]), [UPDATE]: await solidityVerifier(keys[UPDATE]) };
const [prover, verifier, evm] = [await createProver({ threads: 0 }), await createVerifier(), await Anvil.start()];
after(() => Promise.all([prover.close(), evm.stop()]));
const [sender, stranger] = await evm.accounts();

const append = (...leaves: bigint[]): TreeEdit => ({ type: 'append', leaves });
const update = (...updates: [number, bigint][]): TreeEdit => ({
  type: 'update',
  updates: updates.map(([leafIndex, leaf]) => ({ leafIndex, leaf })),
});
const imtRoot = (leaves: bigint[], depth = DEPTH): bigint => BigInt(new IMT(poseidon2, depth, 0n, 2, leaves).root);

async function plan(leaves: bigint[], sequence: number, ...edits: TreeEdit[]): Promise<PlannedLink[]> {
  const tree = await MerkleTree.build({ depth: DEPTH, leaves, threads: 0 });
  return await tree.applyChanges(edits, { circuits: [APPEND, UPDATE], sequence });
}

async function prove(planned: PlannedLink[]): Promise<ProvedLink[]> {
  const chain: ProvedLink[] = [];
  // Without a witness calculator, the proofs must come from the built-in witness generator.
  const circuitOf = (id: string) => {
    const { wasm: _, ...circuit } = circuits[id as keyof typeof circuits];
    return circuit;
  };
  for await (const proved of proveTransition(prover, planned, circuitOf)) chain.push(proved);
  return chain;
}

/** Encodes the call without `transitionCalldata`, which does not encode malformed links. */
function submit(contract: Contract, { link, proof }: LinkClaim): Promise<Receipt> {
  const head = [link.sequence, link.circuit_id.split('-')[3] as string, link.old_root, link.new_root];
  const points = toCalldata(proof, []).flat(2);
  if (link.type === 'append') return contract.send('append', ...head, link.start, link.leaves, points);
  const [indices, leaves] = [link.updates.map((each) => each.leaf_index), link.updates.map((each) => each.leaf)];
  return contract.send('update', ...head, indices, leaves, points);
}

const stateOf = async (contract: Contract) => ({
  depth: Number(await contract.call('depth')),
  root: String(await contract.call('root')),
  size: Number(await contract.call('size')),
  sequence: Number(await contract.call('sequence')),
});

// Both verifiers hold the tree [1, 2, 3, 4, 5, 0]. Two updates have changed leaf 0 and restored it.
const TREE = [1n, 2n, 3n, 4n, 5n, 0n];
const SEQUENCE = 10;
const history = await prove([
  ...(await plan([], 0, append(1n, 2n, 3n, 4n, 5n, 6n), update([5, 9n], [5, 0n]))),
  ...(await plan(TREE, 8, update([0, 7n]))),
  ...(await plan(TREE.with(0, 7n), 9, update([0, 1n]))),
]);
const state = await verifyTransition(verifier, keys, emptyTransitionState(DEPTH), history);
const contract = await deployTransitionTree(evm, sources);
for (const { calldata } of history) await evm.transact({ to: contract.address, data: calldata });

const proveOne = async (...args: Parameters<typeof plan>) => (await prove(await plan(...args)))[0] as ProvedLink;
const nextAppend = await proveOne(TREE, SEQUENCE, append(7n, 8n));
const nextUpdate = await proveOne(TREE, SEQUENCE, update([1, 9n], [2, 8n]));
const changed = ({ link, proof }: LinkClaim, fields: object): LinkClaim => ({
  link: { ...link, ...fields } as TransitionLink,
  proof,
});
const withUpdates = (...updates: [number, bigint][]): LinkClaim =>
  changed(nextUpdate, { updates: updates.map(([index, leaf]) => ({ leaf_index: index, leaf: String(leaf) })) });

/** Proves the append of [7, 8] at the challenge 1, where the published list [8, 7] has the same evaluation. */
async function withChosenChallenge(): Promise<LinkClaim> {
  const [{ link, input }] = (await plan(TREE, SEQUENCE, append(7n, 8n))) as [PlannedLink];
  const { proof, publicSignals } = await prover.prove(circuits[APPEND], { ...input, challenge: 1, evaluation: 15 });
  assert.equal(await verifier.verify(keys[APPEND], proof, publicSignals), true);
  return changed({ link, proof }, { leaves: ['8', '7'] });
}

const BAD_PROOF = ['proof', 'proof is invalid'] as const;
const BAD_SEQUENCE = ['link.sequence', 'wrong sequence number'] as const;
const BAD_START = ['link.start', 'start is not the size'] as const;
const BAD_ROOT = ['link.old_root', 'old root is not the root'] as const;

/** Each attack with the field that `verifyTransition` names and the reason that the contract gives. */
const ATTACKS: readonly [title: string, claim: LinkClaim, field: string, reason: string][] = [
  [
    'a valid proof that overwrites a removed leaf',
    await proveOne(TREE.slice(0, 5), SEQUENCE, append(7n)),
    ...BAD_START,
  ],
  ['a valid proof that leaves a gap', await proveOne([...TREE, 0n], SEQUENCE, append(7n)), ...BAD_START],
  ['a valid append to another tree', await proveOne(TREE.with(0, 9n), SEQUENCE, append(7n)), ...BAD_ROOT],
  ['a valid update of another tree', await proveOne(TREE.with(0, 9n), SEQUENCE, update([1, 9n])), ...BAD_ROOT],
  ['a hidden extra leaf', changed(nextAppend, { leaves: ['7'] }), ...BAD_PROOF],
  ['a changed leaf', changed(nextAppend, { leaves: ['7', '9'] }), ...BAD_PROOF],
  ['reordered leaves', changed(nextAppend, { leaves: ['8', '7'] }), ...BAD_PROOF],
  ['a prover-chosen challenge', await withChosenChallenge(), ...BAD_PROOF],
  ['a leaf plus r', changed(nextAppend, { leaves: ['7', String(8n + R)] }), 'link.leaves[1]', 'leaf is not below r'],
  [
    'a new root plus r',
    changed(nextAppend, { new_root: String(BigInt(nextAppend.link.new_root) + R) }),
    'link.new_root',
    'new root is not below r',
  ],
  ['count 0', changed(nextAppend, { leaves: [], new_root: state.root }), 'link.leaves', 'count is out of range'],
  ['crossing a subtree', changed(nextAppend, { leaves: ['7', '8', '9'] }), 'link.leaves', 'proof is invalid'],
  [
    'a circuit without a key',
    changed(nextAppend, { circuit_id: 'merkle-append-4-8' }),
    'link.circuit_id',
    'not accepted',
  ],
  ['reordered updates', withUpdates([2, 8n], [1, 9n]), ...BAD_PROOF],
  ['an updated leaf plus r', withUpdates([1, 9n], [2, 8n + R]), 'link.updates[1].leaf', 'leaf is not below r'],
  [
    'a valid proof whose padding is published as an update',
    changed(await proveOne(TREE, SEQUENCE, update([1, 9n])), { updates: Array(2).fill({ leaf_index: 1, leaf: '9' }) }),
    'link.updates[1]',
    'last update is repeated',
  ],
  ['no updates', withUpdates(), 'link.updates', 'count is out of range'],
  [
    'more updates than the proof covers',
    withUpdates([1, 9n], [2, 8n], [3, 1n]),
    'link.updates',
    'count is out of range',
  ],
  ['an index beyond the tree', withUpdates([1, 9n], [16 + 2, 8n]), 'link.updates[1].leaf_index', 'index is not below'],
  [
    'a valid proof for an index that no append has reached',
    await proveOne([...TREE, 0n], SEQUENCE, update([0, 1n], [6, 7n])),
    'link.updates[1].leaf_index',
    'index is not below the size',
  ],
  ['a replayed append', history[1] as ProvedLink, ...BAD_SEQUENCE],
  ['a replayed update whose old root has recurred', history.at(-2) as ProvedLink, ...BAD_SEQUENCE],
  [
    'a link after skipped links that restore the root',
    changed(nextAppend, { sequence: SEQUENCE + 2 }),
    ...BAD_SEQUENCE,
  ],
  [
    'a link after a skipped append of a zero',
    await proveOne([...TREE, 0n], SEQUENCE + 1, update([0, 9n])),
    ...BAD_SEQUENCE,
  ],
  [
    'a proof that is not on the curve',
    { ...nextAppend, proof: { ...nextAppend.proof, pi_a: ['1', '1', '1'] } },
    ...BAD_PROOF,
  ],
];

describe('an honest chain', () => {
  it('the CLI proves and verifies a chain, and its calldata brings the contract to the root of @zk-kit/imt', async () => {
    const file = (name: string): string => join(dataDir, name);
    const updates = [5, 0, 5].map((index, i) => ({ leaf_index: index, leaf: ['9', '0', '0x10'][i] }));
    const changes = [
      { type: 'append', leaves: ['1', '2', '3', '4', '5', String(R - 1n)] },
      { type: 'update', updates },
      { type: 'append', leaves: ['0', '8', '9'] },
    ];
    await writeFile(file('changes.json'), JSON.stringify(changes));
    const common = ['--depth', '4', '--data-dir', dataDir, '--json'];
    const proveFlags = ['--changes', file('changes.json'), '--threads', '0', '--out', file('chain.jsonl')];
    const proved = await zkraft(['trees', 'prove', ...common, ...proveFlags]);
    const state = { depth: 4, root: String(imtRoot([0n, 2n, 3n, 4n, 5n, 16n, 0n, 8n, 9n])), size: 9, sequence: 12 };
    assert.deepEqual([proved.code, proved.json().links, proved.json().state], [0, 6, state], proved.stdout);
    const verified = await zkraft(['trees', 'verify', ...common, '--chain', file('chain.jsonl')]);
    assert.deepEqual([verified.code, verified.json().state], [0, state], verified.stdout);

    const contract = await deployTransitionTree(evm, sources);
    const lines = (await readFile(file('chain.jsonl'), 'utf8')).trimEnd().split('\n');
    for (const line of lines) await evm.transact({ to: contract.address, data: JSON.parse(line).calldata });
    assert.deepEqual(await stateOf(contract), state);
  });

  it('both verifiers accept the chain of a tree whose update was applied twice', async () => {
    const chain = await prove(await plan([], 0, append(1n), update([0, 9n], [0, 9n])));
    const expected = { depth: DEPTH, root: String(imtRoot([9n])), size: 1, sequence: 3 };
    assert.deepEqual(await verifyTransition(verifier, keys, emptyTransitionState(DEPTH), chain), expected);
    const contract = await deployTransitionTree(evm, sources);
    for (const { calldata } of chain) await evm.transact({ to: contract.address, data: calldata });
    assert.deepEqual(await stateOf(contract), expected);
  });

  it('proveTransition rejects a link whose input proves another statement', async () => {
    const [[one], [other]] = [await plan([], 0, append(1n)), await plan([], 0, append(2n))];
    assert.ok(one && other);
    await assert.rejects(prove([{ link: one.link, input: other.input }]), isCodedError('public_signals_mismatch'));
  });
});

describe('forged links', () => {
  for (const [title, claim, field, reason] of ATTACKS) {
    it(`verifyTransition and the contract reject ${title}`, async () => {
      await assert.rejects(verifyTransition(verifier, keys, state, [claim]), {
        code: 'transition_invalid',
        field: `chain[0].${field}`,
      });
      await assert.rejects(submit(contract, claim), new RegExp(reason));
    });
  }

  it('verifyTransition rejects a circuit of another depth or type, and malformed links and states', async () => {
    const otherDepth = { 'merkle-append-5-4': keys[APPEND] };
    for (const [claim, field] of [
      [changed(nextAppend, { circuit_id: 'merkle-append-5-4' }), 'circuit_id'],
      [changed(nextUpdate, { circuit_id: APPEND }), 'circuit_id'],
      [changed(nextAppend, { start: '6' }), 'start'],
      [changed(nextAppend, { leaves: '78' }), 'leaves'],
      [changed(nextUpdate, { updates: [null] }), 'updates[0].leaf_index'],
      [null as never, 'type'],
    ] as const) {
      await assert.rejects(verifyTransition(verifier, { ...keys, ...otherDepth }, state, [claim]), {
        code: 'transition_invalid',
        field: `chain[0].link.${field}`,
      });
    }
    const { size: _, ...withoutSize } = state;
    await assert.rejects(verifyTransition(verifier, keys, withoutSize as never, [nextUpdate]), { field: 'state.size' });
  });

  it('the contract rejects another sender, and both verifiers then accept the link that the attacks modified', async () => {
    await assert.rejects(
      evm.transact({ to: contract.address, data: nextAppend.calldata, from: stranger }),
      /not authorised/,
    );
    assert.deepEqual(await stateOf(contract), state);
    await verifyTransition(verifier, keys, state, [nextUpdate]);
    await submit(contract, nextAppend);
    assert.deepEqual(await stateOf(contract), await verifyTransition(verifier, keys, state, [nextAppend]));
  });
});

describe('the state of the contract', () => {
  /** A verifier that accepts every proof of merkle-append-DEPTH-N and merkle-update-DEPTH-16. */
  const ACCEPTS_ALL = `contract Groth16Verifier {${[6, 34]
    .map(
      (
        signals,
      ) => `function verifyProof(uint[2] calldata, uint[2][2] calldata, uint[2] calldata, uint[${signals}] calldata)
        external pure returns (bool) { return true; }`,
    )
    .join('')}}`;

  it('the contract and emptyTransitionState start from the empty root of @zk-kit/imt at every depth', async () => {
    const { zeroes } = new IMT(poseidon2, 33, 0n, 2);
    for (let depth = 1; depth <= 32; depth++) {
      const lists = Array(4).fill([]);
      const empty = await evm.deploy(TRANSITION_TREE, depth, sender, ...lists);
      assert.deepEqual(
        [await empty.call('root'), BigInt(emptyTransitionState(depth).root)],
        [zeroes[depth], zeroes[depth]],
      );
    }
  });

  it('the contract keeps the last 32 roots, and forgets them after an update', async () => {
    const tree = await deployTransitionTree(evm, {
      'merkle-append-8-1': ACCEPTS_ALL,
      'merkle-update-8-16': ACCEPTS_ALL,
    });
    const proof = Array(8).fill(0);
    const areRecent = async (...roots: number[]): Promise<string> => {
      let flags = '';
      for (const root of roots) flags += Number(await tree.call<boolean>('isRecentRoot', root));
      return flags;
    };
    assert.equal(await areRecent(0), '0');
    for (let i = 0; i < 34; i++) await tree.send('append', i, 1, await tree.call('root'), 101 + i, i, [1], proof);
    assert.equal(await areRecent(101, 102, 103, 133, 134), '00111');
    await tree.send('update', 34, 16, 134, 200, [0], [0], proof);
    await tree.send('append', 35, 1, 200, 201, 34, [1], proof);
    assert.equal(await areRecent(103, 133, 134, 200, 201), '00011');
  });
});
