import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  depthFor,
  merkleCircuitDepth,
  merkleCircuitId,
  merkleInput,
} from '../../../../src/prover/circuits/merkle/index.ts';
import { isCodedError } from '../../../support/coded-errors.ts';

describe('the Merkle circuit interface', () => {
  it('merkleCircuitDepth recognizes only the circuit IDs merkle-1 to merkle-32', () => {
    for (let depth = 1; depth <= 32; depth++) assert.equal(merkleCircuitDepth(merkleCircuitId(depth)), depth);
    for (const id of ['merkle-0', 'merkle-33', 'merkle-08', 'merkle-8 ', 'merkle', 'xmerkle-8', 'merkle--1']) {
      assert.equal(merkleCircuitDepth(id), undefined, id);
    }
    assert.throws(() => merkleCircuitId(33), isCodedError('invalid_depth'));
  });

  it('merkleInput encodes a 32-bit leaf index as path bits, least significant first', () => {
    const siblings = new Array<bigint>(32).fill(1n);
    const input = merkleInput({ leaf: 9n, leafIndex: 2 ** 31 + 5, externalHash: 3n, path: { root: 4n, siblings } });
    assert.deepEqual(input.pathBits, ['1', '0', '1', ...new Array<string>(28).fill('0'), '1']);
  });
});

describe('depthFor', () => {
  it('depthFor prefers the requested depth, then the default, then the smallest standard depth that fits', () => {
    assert.equal(depthFor(5, 3), 3);
    assert.equal(depthFor(5, 31), 31);
    assert.equal(depthFor(5), 8);
    assert.equal(depthFor(256), 8);
    assert.equal(depthFor(257), 16);
    assert.equal(depthFor(5, undefined, 4), 4);
    assert.equal(depthFor(17, undefined, 4), 8);
    assert.equal(depthFor(1000, undefined, 12), 12);
    assert.equal(depthFor(2 ** 16 + 1), 20);
  });

  it('depthFor rejects a depth that is out of range or too small for the leaves', () => {
    for (const depth of [0, 33, -1, 2.5, Number.NaN]) {
      assert.throws(() => depthFor(1, depth), isCodedError('invalid_depth', /1 to 32/));
    }
    assert.throws(() => depthFor(9, 3), isCodedError('invalid_depth', /holds at most 8 leaves, but 9/));
  });
});
