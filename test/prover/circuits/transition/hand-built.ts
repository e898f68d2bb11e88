/** Hand-built witnesses of the transition circuits. */
import { Assignment, at, type Forged, range, type Signals } from '../../../support/hand-built.ts';

class TransitionAssignment extends Assignment {
  bits(name: string, value: bigint, width: number): bigint[] {
    const input = this.set(`${name}.in`, value);
    return range(width).map((i) => this.set(`${name}.bits[${i}]`, (input >> BigInt(i)) & 1n));
  }

  /** Assigns a ReplaceNode component and returns its old and new root. */
  replace(name: string, nodes: bigint[], siblings: bigint[], pathBits: bigint[]): bigint[] {
    this.array(`${name}.pathBits`, pathBits);
    return nodes.map((first, tree) => {
      this.set(`${name}.${tree === 0 ? 'oldNode' : 'newNode'}`, first);
      const top = siblings.reduce((below, sibling, level) => {
        const node = this.set(`${name}.node[${tree}][${level}]`, below);
        const left = this.set(`${name}.left[${tree}][${level}]`, node + at(pathBits, level) * (sibling - node));
        return this.hash(`${name}.hash[${tree}][${level}]`, left, node + sibling - left);
      }, first);
      return this.set(`${name}.${tree === 0 ? 'oldRoot' : 'newRoot'}`, top);
    });
  }
}

export interface AppendWitness {
  readonly start: number;
  readonly count: number;
  readonly challenge: bigint;
  /** All leaves of the new subtree. */
  readonly leaves: readonly bigint[];
  readonly siblings: readonly bigint[];
}

export function appendSignals(witness: AppendWitness, forged: Forged = {}): Signals {
  const a = new TransitionAssignment(forged);
  const [leaves, siblings] = [a.array('leaves', witness.leaves), a.array('siblings', witness.siblings)];
  const [n, height] = [leaves.length, Math.log2(leaves.length)];
  const [count, challenge] = [a.set('count', witness.count), a.set('challenge', witness.challenge)];
  const startBits = a.bits('startBits', a.set('start', witness.start), height + siblings.length);
  a.bits('countBits', count - 1n, height);
  const offset = startBits.slice(0, height).reduceRight((high, bit) => 2n * high + bit, 0n);
  const mask = (name: string, honest: bigint): bigint[] => {
    const length = a.set(`${name}.length`, honest);
    return range(n).map((i) => a.set(`${name}.mask[${i}]`, i < length));
  };
  const [isOld, isUsed] = [mask('isOld', offset), mask('isUsed', offset + count)];
  let sum = a.set('sum[0]', 0);
  for (const [i, leaf] of leaves.entries()) {
    const horner = a.set(`horner[${i}]`, sum * challenge + leaf);
    sum = a.set(`sum[${i + 1}]`, sum + (at(isUsed, i) - at(isOld, i)) * (horner - sum));
  }
  a.set('evaluation', sum);
  const subtree = (name: string, values: bigint[]): bigint => {
    const nodes = a.array(`${name}.node`, values);
    for (const i of range(n - 1)) {
      nodes.push(a.set(`${name}.node[${n + i}]`, a.hash(`${name}.hash[${i}]`, at(nodes, 2 * i), at(nodes, 2 * i + 1))));
    }
    return a.set(`${name}.root`, at(nodes, 2 * n - 2));
  };
  const oldLeaves = leaves.map((leaf, i) => a.set(`oldLeaves[${i}]`, leaf * at(isOld, i)));
  const subtrees = [subtree('oldSubtree', oldLeaves), subtree('newSubtree', leaves)];
  const roots = a.replace('replace', subtrees, siblings, startBits.slice(height));
  a.set('oldRoot', at(roots, 0));
  a.set('newRoot', at(roots, 1));
  return a.finish();
}

export interface UpdateWitness {
  readonly index: number;
  readonly oldLeaf: bigint;
  readonly newLeaf: bigint;
  readonly siblings: readonly bigint[];
}

export function updateSignals(updates: readonly UpdateWitness[], forged: Forged = {}): Signals {
  const a = new TransitionAssignment(forged);
  for (const [i, { index, oldLeaf, newLeaf, siblings }] of updates.entries()) {
    const pathBits = a.bits(`indexBits[${i}]`, a.set(`indices[${i}]`, index), siblings.length);
    const leaves = [a.set(`oldLeaves[${i}]`, oldLeaf), a.set(`newLeaves[${i}]`, newLeaf)];
    const roots = a.replace(`replace[${i}]`, leaves, a.array(`siblings[${i}]`, siblings), pathBits);
    if (i === 0) a.set('oldRoot', at(roots, 0));
    a.set('newRoot', at(roots, 1));
  }
  return a.finish();
}
