import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { pathFromJson, pathToJson } from '../../../src/prover/trees/path.ts';

const path = { root: 9n, leaf: 5n, leafIndex: 2, siblings: [0n, 7n] };
const treePath = { ...path, pathIndices: [0, 1] };
const json = { root: '9', leaf: '5', leaf_index: 2, siblings: ['0', '7'], path_indices: [0, 1] };

describe('path JSON', () => {
  it('pathFromJson reads the output of pathToJson and ignores unknown properties', () => {
    assert.deepEqual(pathToJson(treePath), json);
    assert.deepEqual(pathFromJson({ ...json, success: true, version: 3, kind: 'fixed', zero_value: '0x0' }), path);
    assert.deepEqual(pathFromJson({ ...json, path_indices: undefined }), path);
  });

  it('pathFromJson rejects the paths of lean trees and of trees whose zero value is not 0', () => {
    assert.throws(() => pathFromJson(pathToJson({ ...treePath, index: 0 })), /lean trees/);
    assert.throws(() => pathFromJson(pathToJson({ ...treePath, zeroValue: 7n })), /membership of the padding/);
  });

  it('pathFromJson names the library that wrote a path, or the function that converts it', () => {
    const nested = { ...json, siblings: [['0'], ['7']] };
    assert.throws(() => pathFromJson(nested), /@zk-kit\/imt/);
    assert.throws(() => pathFromJson({ pathRoot: '9', pathElements: ['0', '7'] }), /fixed-merkle-tree/);
    assert.throws(() => pathFromJson(treePath), /pathToJson/);
  });

  it('pathFromJson names the invalid field', () => {
    for (const value of [null, [], 'text']) assert.throws(() => pathFromJson(value), { field: 'path' });
    const invalid = {
      root: [undefined, 9],
      leaf: [String(R)],
      leaf_index: [4, -1, 0.5, '2'],
      siblings: [[], Array(33).fill('1'), '12'],
      path_indices: [[1, 0], [0, 1, 0], null],
    };
    for (const [name, values] of Object.entries(invalid)) {
      for (const value of values)
        assert.throws(() => pathFromJson({ ...json, [name]: value }), { field: `path.${name}` });
    }
    assert.throws(() => pathFromJson({ ...json, siblings: ['1', 'x'] }), { field: 'path.siblings[1]' });
  });
});
