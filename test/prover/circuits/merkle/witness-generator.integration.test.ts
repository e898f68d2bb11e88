import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R, readInteger, toBytesBE, ZkraftError } from '../../../../src/common/index.ts';
import type { Hash2 } from '../../../../src/prover/bn254/index.ts';
import { poseidon2Reference } from '../../../../src/prover/bn254/index.ts';
import {
  MerkleWitnessGenerator,
  mapMerkleWires,
  matchesCalculator,
  merkleInput,
  readMerkleInputs,
} from '../../../../src/prover/circuits/merkle/index.ts';
import { createMerkleGenerator } from '../../../../src/prover/circuits/merkle/witness-generator.ts';
import { encodeWireNames } from '../../../../src/prover/circuits/wire-names.ts';
import { createKernelMemory } from '../../../../src/prover/kernels/index.ts';
import { loadKernelModule } from '../../../../src/prover/node/index.ts';
import type { CircuitInput } from '../../../../src/prover/types.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import {
  allGenerators,
  assertMatchesCalculator,
  type CompiledDepth,
  compileDepth,
  type NamedGenerator,
  pathOf,
  type TreeStatement,
  treeStatements,
} from '../../../support/merkle-witnesses.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { SmallMerkleTree } from '../../../support/small-tree.ts';

/** The minimum depth, an odd depth, and a depth above the lane count of every kernel module. */
const DEPTHS = [1, 3, 8];

let hash: Hash2;
let generators: readonly NamedGenerator[];
let depths: readonly CompiledDepth[];
let depth3: CompiledDepth;
let sample: TreeStatement;

before(async () => {
  hash = poseidon2Reference;
  generators = await allGenerators();
  depths = await Promise.all(DEPTHS.map(compileDepth));
  depth3 = depths[1] as CompiledDepth;
  sample = treeStatements(hash, 3, new SeededRandom(5)).at(-1) as TreeStatement;
});

describe('MerkleWitnessGenerator', () => {
  it('MerkleWitnessGenerator matches the circom witness calculator byte for byte with every kernel module', () => {
    const random = new SeededRandom(4);
    for (const compiled of depths) {
      for (const statement of treeStatements(hash, compiled.depth, random)) {
        for (const generator of generators) assertMatchesCalculator(compiled, generator, statement);
      }
    }
  });

  it('generateNext, which reuses work from the previous Merkle path, stays correct after errors and circuit changes', () => {
    const leaves = Array.from({ length: 8 }, (_, i) => BigInt(i % 3) + 5n);
    const tree = new SmallMerkleTree(hash, leaves, 3);
    const other = treeStatements(hash, 8, new SeededRandom(6)).at(-1) as TreeStatement;
    for (const named of generators) {
      const next = (leafIndex: number, externalHash = 0n): void =>
        assertMatchesCalculator(depth3, named, { tree, leaves, leafIndex, externalHash }, 'generateNext');
      for (const leafIndex of [0, 1, 2, 2, 7, 0, 6, 3]) next(leafIndex);
      next(3, 77n);
      const path = pathOf({ tree, leaves, leafIndex: 4, externalHash: 0n });
      assert.equal(named.generator.generateNext(depth3.map, { ...path, root: 1n }), undefined);
      next(4);
      assert.throws(
        () => named.generator.generateNext(depth3.map, { ...path, siblings: path.siblings.with(2, R) }),
        /canonical/,
      );
      next(5);
      assertMatchesCalculator(depths[2] as CompiledDepth, named, other, 'generateNext');
      next(5);
      named.generator.wipe();
      next(5);
      named.generator.wipe();
    }
  });

  it('each input of a list gets its own witness in any order, whatever is in the other lane', async () => {
    const leaves = Array.from({ length: 8 }, (_, i) => BigInt(i) + 5n);
    const inputOf = (leafIndex: number, of = leaves): CircuitInput => {
      const path = new SmallMerkleTree(hash, of, 3).path(leafIndex);
      return merkleInput({ leaf: of[leafIndex] as bigint, leafIndex, externalHash: BigInt(leafIndex), path });
    };
    const valid = [0, 1, 1, 6, 2, 7, 3].map((leafIndex) => inputOf(leafIndex)).concat(inputOf(3, leaves.with(0, 1n)));
    const faults: CircuitInput[] = [{ root: '1' }, { leaf: '0' }, { pathBits: ['2', '0', '0'] }, { siblings: [] }];
    const inputs = [...valid, ...faults.flatMap((fault) => [valid[0] as CircuitInput, { ...inputOf(4), ...fault }])];
    const expected = inputs.map((input) =>
      valid.includes(input) ? Buffer.from(depth3.calculator.run(input).values) : undefined,
    );
    const generator = await createMerkleGenerator(await loadKernelModule('int2'));
    const creators = generator.prepare('merkle-3', depth3.map, inputs);
    const indices = [...inputs.keys()];
    for (const order of [indices, indices.slice(1), indices.toReversed(), [0], [1]]) {
      for (const i of order) {
        const witness = creators[i]?.();
        assert.deepEqual(witness && Buffer.from(witness.values), expected[i], `input ${i}`);
        witness?.values.fill(0);
      }
      generator.wipe();
    }
  });

  it('MerkleWitnessGenerator returns undefined for paths that do not satisfy the circuit', () => {
    const path = pathOf(sample);
    for (const { generator } of generators) {
      const generate = (change: object) => generator.generate(depth3.map, { ...path, ...change });
      assert.ok(generate({}));
      assert.equal(generate({ root: path.root + 1n }), undefined);
      assert.equal(generate({ leaf: path.leaf + 1n }), undefined);
      assert.equal(generate({ siblings: path.siblings.with(1, 5n) }), undefined);
      assert.equal(generate({ pathBits: path.pathBits.map((bit) => 1n - bit) }), undefined);
      // The generator rejects a zero leaf even if the path is recomputed for that leaf. The generator also rejects a
      // non-binary path bit.
      const root = path.siblings.reduce((node, sibling) => hash(node, sibling), 0n);
      assert.equal(generate({ leaf: 0n, pathBits: [0n, 0n, 0n], root }), undefined);
      assert.equal(generate({ pathBits: path.pathBits.with(0, 2n) }), undefined);
    }
  });

  it('MerkleWitnessGenerator throws for a path of the wrong length or with non-canonical values', () => {
    const { generator } = generators[0] as NamedGenerator;
    const path = pathOf(sample);
    assert.throws(
      () => generator.generate(depth3.map, { ...path, siblings: path.siblings.slice(1) }),
      /path length must equal/,
    );
    assert.throws(() => generator.generate(depth3.map, { ...path, externalHash: R }), /canonical/);
  });

  it('MerkleWitnessGenerator leaves no private values in memory after the caller wipes the witness', async () => {
    const memory = createKernelMemory();
    const generator = await MerkleWitnessGenerator.create(await loadKernelModule('int2'), memory);
    const holds = (value: bigint): boolean =>
      Buffer.from(new Uint8Array(memory.buffer)).includes(Buffer.from(toBytesBE(value)).reverse());
    const before = Uint8Array.from(new Uint8Array(memory.buffer));
    const path = pathOf(sample);
    const witness = generator.generate(depth3.map, path);
    assert.ok(
      witness && holds(path.leaf) && holds(path.siblings[2] as bigint),
      'the scan must find the values before the wipe',
    );
    assert.equal(readInteger(new DataView(memory.buffer, witness.values.byteOffset), 3 * 32), path.leaf);
    witness.values.fill(0);
    const changed = new Uint8Array(memory.buffer).filter((byte, at) => byte !== before[at] && byte !== 0);
    // The generator must erase everything that it wrote to memory except the wire map, which is not secret.
    assert.ok(changed.length <= 4 * depth3.map.sources.length);
    for (const value of [path.leaf, ...path.siblings, ...sample.tree.nodes(sample.leafIndex).slice(1)])
      assert.ok(!holds(value));
    assert.equal(generator.generate(depth3.map, { ...path, root: 1n }), undefined);
    for (const value of [path.leaf, ...path.siblings, ...sample.tree.nodes(sample.leafIndex).slice(1)])
      assert.ok(!holds(value));
  });
});

describe('wire maps', () => {
  it('mapMerkleWires returns undefined if a wire name is unknown or missing, or an input is on the wrong wire', () => {
    const { names } = depth3;
    const without = (at: number, name: string) => mapMerkleWires(names.with(at, name), 3);
    assert.ok(mapMerkleWires(names, 3));
    assert.equal(without(100, '-'), undefined);
    assert.equal(without(100, 'main.PathStep_1_1[1].Poseidon_1_1.pEx.sigmaP[57].in2'), undefined);
    assert.equal(without(100, 'main.PathStep_1_1[3].left'), undefined);
    assert.equal(without(3, names[4] as string), undefined);
    assert.equal(mapMerkleWires(names.with(4, names[5] as string).with(5, names[4] as string), 3), undefined);
    assert.equal(mapMerkleWires(names, 2), undefined);
  });

  it('a wire map fails validation if the names of two wires are swapped', async () => {
    const module = await loadKernelModule('int2');
    const { names, calculator } = depth3;
    const agrees = async (changed: readonly string[]): Promise<boolean> => {
      const map = mapMerkleWires(changed, 3);
      return map !== undefined && (await matchesCalculator(map, calculator, module));
    };
    assert.ok(await agrees(names));
    const wireOf = (end: RegExp): number => names.findIndex((name) => end.test(name));
    for (const [a, b] of [
      [wireOf(/node\[1\]/), wireOf(/\[1\]\.left/)],
      [wireOf(/node\[2\]/), wireOf(/\[2\]\.left/)],
      [wireOf(/\[0\]\.left/), wireOf(/\[1\]\.left/)],
      [wireOf(/\[0\].*sigmaP\[5\]\.in2/), wireOf(/\[1\].*sigmaP\[5\]\.in2/)],
      [wireOf(/sigmaF\[7\]\[0\]\.in2/), wireOf(/sigmaF\[7\]\[0\]\.in4/)],
      [names.length - 1, names.length - 2],
    ] as const) {
      assert.ok(a > 0 && b > 0);
      assert.ok(!(await agrees(names.with(a, names[b] as string).with(b, names[a] as string))), `${a} and ${b}`);
    }
  });

  it('matchesCalculator throws if the circom witness calculator rejects a valid Merkle path', async () => {
    const module = await loadKernelModule('int2');
    const map = mapMerkleWires(depth3.names, 3);
    assert.ok(map);
    for (const [code, reported] of [
      ['invalid_input', 'artifact_corrupt'],
      ['unsatisfied_constraint', 'artifact_corrupt'],
      ['circuit_wasm_invalid', 'circuit_wasm_invalid'],
    ] as const) {
      const run = () => {
        throw new ZkraftError(code, 'there is no signal "root"');
      };
      await assert.rejects(matchesCalculator(map, { run }, module), isCodedError(reported, /no signal "root"/));
    }
  });

  it('encodeWireNames uses the first signal name of each wire and marks unnamed wires with a dash', () => {
    const file = encodeWireNames('1,1,0,main.a\n2,1,0,main.b\n3,-1,0,main.c\n4,3,0,main.d\n', 4);
    assert.equal(new TextDecoder().decode(file), 'zkraft wire names 1\none\nmain.a\n-\nmain.d\n');
  });
});

describe('readMerkleInputs', () => {
  it('readMerkleInputs accepts only the five Merkle signals with valid values and the expected lengths', () => {
    const path = pathOf(sample);
    const input = merkleInput({ ...path, leafIndex: sample.leafIndex, path });
    assert.deepEqual(readMerkleInputs(input, 3), path);
    const hex = { ...input, leaf: `0x${path.leaf.toString(16)}` };
    assert.deepEqual(readMerkleInputs(hex, 3), path);
    assert.deepEqual(readMerkleInputs({ ...input, leaf: [path.leaf - R] }, 3), path);
    const { leaf: _, ...missing } = input;
    const others: unknown[] = [
      missing,
      { ...input, extra: '1' },
      { ...input, leaf: R.toString() },
      { ...input, siblings: ['1', '2'] },
      { ...input, pathBits: '101' },
      {},
    ];
    for (const other of others) assert.equal(readMerkleInputs(other as CircuitInput, 3), undefined);
    assert.equal(readMerkleInputs(input, 2), undefined);
  });
});
