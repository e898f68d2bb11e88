import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { R } from '../../src/common/index.ts';
import { type MerkleWitnessParts, merkleInput } from '../../src/prover/circuits/merkle/index.ts';
import {
  type CircuitArtifacts,
  type CircuitInput,
  circuitFromFiles,
  createProver,
  describeBackends,
  type Groth16Proof,
  MerkleTree,
  type Prover,
  type ProveStage,
  verifyGroth16Reference,
} from '../../src/prover/internal.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import {
  type MerkleCircuit,
  type MerkleKeys,
  makeMerkleKeys,
  naiveLevels,
  oraclePoseidon,
} from '../support/merkle-circuits.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { SmallMerkleTree } from '../support/small-tree.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';

const random = new SeededRandom(SEED);
const someLeaves = (count: number): bigint[] => Array.from({ length: count }, () => random.bigintBelow(R - 1n) + 1n);

const DEEP_DEPTH = scaled(4, 10);
const DEEP_LEAVES_MAX = scaled(16, 1000);

/** A circuit with out = a * b, whose witness calculator loops forever if a = 7. */
const LOOPING = `pragma circom 2.1.6;
template Main() { signal input a; signal input b; signal output out; var i = 0;
  while (a == 7) { i = i + 1; } out <== a * b; signal spare; spare <-- i; }
component main = Main();`;

let keys: MerkleKeys;
let small: MerkleCircuit;
let deep: CircuitArtifacts;
let custom: CircuitArtifacts;
let prover: Prover;

before(async () => {
  keys = await makeMerkleKeys(2, DEEP_DEPTH);
  small = keys.circuits.get(2) as MerkleCircuit;
  deep = keys.circuits.get(DEEP_DEPTH) as CircuitArtifacts;
  custom = await customCircuit(LOOPING, 'looping');
  prover = await createProver({ threads: 2 });
  await prover.warm(small);
});
after(async () => {
  await prover.close();
  await keys.remove();
  await closeSnarkjs();
});

async function customCircuit(text: string, circuitId: string): Promise<CircuitArtifacts> {
  const { r1cs, wasm } = await cachedCompile({ text });
  return await circuitFromFiles({ zkey: (await cachedSetup(r1cs)).zkey, wasm, circuitId });
}

const statement = { leaves: [5n, 6n, 7n], leafIndex: 1, depth: 2, externalHash: 9n };

describe('proveMerkle', () => {
  it('proveMerkle produces proofs that snarkjs and the reference verifier accept, for sampled leaf counts and indices', async () => {
    const hash = await oraclePoseidon();
    for (const [count, leafIndex] of [
      [1, 0],
      [2, 1],
      ...scaled<[number, number][]>(
        [],
        [
          [63, 62],
          [64, 0],
          [65, 64],
        ],
      ),
      [2 ** (DEEP_DEPTH - 1) + 1, 2 ** (DEEP_DEPTH - 1)],
      [DEEP_LEAVES_MAX, 0],
      [DEEP_LEAVES_MAX, DEEP_LEAVES_MAX - 1],
    ] as const) {
      const leaves = someLeaves(count);
      const externalHash = random.bigintBelow(R);
      const { proof, publicSignals, backend, timings } = await prover.proveMerkle(deep, {
        leaves,
        leafIndex,
        depth: DEEP_DEPTH,
        externalHash,
      });
      const root = naiveLevels(hash, leaves, DEEP_DEPTH)[DEEP_DEPTH]?.[0] as bigint;
      assert.deepEqual(publicSignals, [root.toString(), externalHash.toString()]);
      assert.equal(backend, 'wasm');
      assert.ok(timings.proveMs > 0 && timings.witnessMs > 0 && timings.verifyMs > 0 && timings.queueMs >= 0);
      assert.equal(await snarkjsVerify(deep.verificationKey, publicSignals, proof), true);
      assert.equal(verifyGroth16Reference(deep.verificationKey, proof, publicSignals), true);
      assert.equal(await snarkjsVerify(deep.verificationKey, [publicSignals[0] as string, '1'], proof), false);
    }
  });

  it('proveMerkle proves every leaf of a small tree and randomizes each proof', async () => {
    const seen = new Set<string>();
    for (const leafIndex of [0, 1, 2, 2]) {
      const { proof, publicSignals } = await prover.proveMerkle(small, { ...statement, leafIndex });
      assert.equal(await snarkjsVerify(small.verificationKey, publicSignals, proof), true);
      seen.add(proof.pi_a[0]);
    }
    assert.equal(seen.size, 4);
  });

  it('proveMerkle proves a path from a tree that has a removed leaf', async () => {
    const path = new SmallMerkleTree(await oraclePoseidon(), [5n, 0n, 7n], 2).path(0);
    const { proof } = await prover.proveMerkle(small, { path, externalHash: 4n });
    assert.ok(await snarkjsVerify(small.verificationKey, [`${path.root}`, '4'], proof));
  });

  it('proveMerkle and proveMerkleBatch reject lean trees and trees whose zero value is not 0, and give the reason', async () => {
    for (const [shape, reason] of [
      [{ kind: 'lean' }, /lean trees/],
      [{ depth: 2, zeroValue: 1n }, /membership of the padding/],
    ] as const) {
      const tree = await MerkleTree.build({ leaves: [5n, 6n, 7n], ...shape });
      const rejection = isCodedError('invalid_request', reason);
      await assert.rejects(prover.proveMerkle(small, { path: tree.path(0), externalHash: 0n }), rejection);
      await assert.rejects(prover.proveMerkleBatch(small, { tree, items: [] }).next(), rejection);
    }
  });

  it('proveMerkleBatch generates the witnesses of paths from different trees without the witness calculator', async () => {
    const hash = await oraclePoseidon();
    const trees = [0, 1].map(() => new SmallMerkleTree(hash, someLeaves(11), DEEP_DEPTH));
    const paths = [10, 0, 1, 3, 1].flatMap((leafIndex) =>
      trees.map((tree) => ({ path: tree.path(leafIndex), externalHash: random.bigintBelow(R) })),
    );
    const { wasm: _, ...bare } = { ...deep, digest: 'no calculator' };
    for await (const item of prover.proveMerkleBatch(bare, { paths: [...paths] })) {
      if ('error' in item) throw item.error;
      const { path, externalHash } = paths.shift() ?? assert.fail('too many results');
      assert.ok(await snarkjsVerify(deep.verificationKey, [`${path.root}`, `${externalHash}`], item.result.proof));
    }
    assert.deepEqual(paths, []);
  });

  it('proveMerkle reports the witness, prove and verify stages in order', async () => {
    const stages: ProveStage[] = [];
    await prover.proveMerkle(small, statement, { onStage: (stage) => stages.push(stage) });
    assert.deepEqual(stages, ['witness', 'prove', 'verify']);
  });

  it('proveMerkle rejects an invalid leaf, index, depth, external hash or root', async () => {
    const assertRejected = (change: object, code: Parameters<typeof isCodedError>[0], message: RegExp) =>
      assert.rejects(prover.proveMerkle(small, { ...statement, ...change }), isCodedError(code, message));
    await assertRejected({ leaves: [5n, 0n, 7n] }, 'invalid_leaf', /removed leaf/);
    await assertRejected({ leaves: [5n, R] }, 'invalid_leaf', /leaves\[1\]/);
    await assertRejected({ leafIndex: 3 }, 'invalid_leaf_index', /0 to 2/);
    await assertRejected({ leafIndex: -1 }, 'invalid_leaf_index', /0 to 2/);
    await assertRejected({ leaves: [1n, 2n, 3n, 4n, 5n] }, 'invalid_depth', /holds at most 4 leaves/);
    await assertRejected({ depth: 3 }, 'invalid_depth', /merkle-2/);
    await assertRejected({ externalHash: R }, 'invalid_external_hash', /below r/);
    await assertRejected({ root: 1n }, 'wrong_path', /root/);
  });

  it('the Merkle circuit itself rejects a zero leaf and a wrong path when prove() is called instead of proveMerkle()', async () => {
    const hash = await oraclePoseidon();
    const tree = new SmallMerkleTree(hash, [5n, 6n, 7n], 2);
    const path = { root: tree.root, siblings: [7n, hash(5n, 6n)] };
    const zero = merkleInput({ leaf: 0n, leafIndex: 3, externalHash: 0n, path });
    await assert.rejects(prover.prove(small, zero), isCodedError('unsatisfied_constraint', /NonZero/));
    await assert.rejects(prover.prove(small, zero), ({ details }) => details.chain[0].template === 'NonZero');
    const other = merkleInput({ leaf: 8n, leafIndex: 1, externalHash: 0n, path: tree.path(1) });
    await assert.rejects(prover.prove(small, other), isCodedError('wrong_path'));
  });

  it('proveMerkle rejects a witness that does not match the requested statement', async () => {
    // A circuit with the input signals of the Merkle circuit, but without its constraints.
    const source = `pragma circom 2.1.6;
template Liar() { signal input root; signal input externalHash; signal input leaf; signal input siblings[2];
  signal input pathBits[2]; signal product <== leaf * externalHash; signal bits <== pathBits[0] * pathBits[1];
  signal more <== siblings[0] * siblings[1]; signal r <== root * root; }
component main {public [externalHash, root]} = Liar();`;
    const swapped = await customCircuit(source, 'merkle-2');
    // circom assigns wires in declaration order, not in the order of the `public` list. This circuit therefore has the
    // Merkle circuit's wire layout and passes the witness check. Reordering the declarations makes the check fail.
    const { publicSignals } = await prover.proveMerkle(swapped, statement);
    assert.equal(publicSignals[1], '9');
    const reordered = source.replace(
      'signal input root; signal input externalHash;',
      'signal input externalHash; signal input root;',
    );
    const shuffled = await customCircuit(reordered, 'merkle-2');
    await assert.rejects(
      prover.proveMerkle(shuffled, statement),
      isCodedError('internal', /must match the requested statement/),
    );
  });
});

describe('Merkle witness generation', () => {
  /** An invalid wasm file, which makes any use of the witness calculator fail. */
  const INVALID_WASM = Uint8Array.of(0, 97, 115, 109);
  const hash = oraclePoseidon();
  const inputFor = async (change: Partial<MerkleWitnessParts> = {}): Promise<CircuitInput> => {
    const tree = new SmallMerkleTree(await hash, [5n, 6n, 7n], 2);
    return merkleInput({ leaf: 6n, leafIndex: 1, externalHash: 9n, path: tree.path(1), ...change });
  };

  it('the prover uses the built-in Merkle witness generator whether or not it splits the proof', async () => {
    const bare = { ...small, digest: 'no program', wasm: INVALID_WASM };
    await prover.warm(bare);
    await using single = await createProver({ threads: 0 });
    for (const each of [single, prover]) {
      const results = [await each.proveMerkle(bare, statement), await each.prove(bare, await inputFor())];
      for (const { proof, publicSignals } of results) {
        assert.deepEqual(publicSignals, results[0]?.publicSignals);
        assert.equal(await snarkjsVerify(small.verificationKey, publicSignals, proof), true);
      }
    }
    // The prover falls back to the witness calculator for input that the built-in generator does not accept.
    const zero = await inputFor({ leaf: 0n });
    await assert.rejects(prover.prove(bare, zero), isCodedError('circuit_wasm_invalid'));
  });

  it('the prover uses the witness calculator if the circuit has no wire map or the backend is snarkjs', async () => {
    const { wireMap, ...withoutMap } = small;
    assert.ok(wireMap);
    const { publicSignals } = await prover.proveMerkle(withoutMap, statement);
    assert.equal(publicSignals[1], '9');
    const bare = { ...withoutMap, digest: 'neither', wasm: INVALID_WASM };
    await assert.rejects(prover.proveMerkle(bare, statement), isCodedError('circuit_wasm_invalid'));
    await using reference = await createProver({ backend: 'snarkjs', threads: 1 });
    assert.deepEqual((await reference.proveMerkle(small, statement)).publicSignals, publicSignals);
    await assert.rejects(
      reference.proveMerkle({ ...small, digest: 'no program', wasm: INVALID_WASM }, statement),
      isCodedError('circuit_wasm_invalid'),
    );
  });

  it('invalid Merkle inputs give the same errors whether or not the built-in witness generator is available', async () => {
    const { wireMap: _, ...withoutMap } = small;
    const good = await inputFor();
    const siblings = good.siblings as readonly string[];
    const inputs: Record<string, CircuitInput> = {
      'a leaf of zero': { ...good, leaf: '0' },
      'a non-binary path bit': { ...good, pathBits: ['2', '0'] },
      'another root': { ...good, root: '1' },
      'another leaf': { ...good, leaf: '8' },
      'a leaf of r': { ...good, leaf: R.toString() },
      'a sibling too few': { ...good, siblings: siblings.slice(1) },
      'a sibling too many': { ...good, siblings: [...siblings, '1'] },
      'a signal too many': { ...good, more: '1' },
      'no input': {},
    };
    for (const [label, input] of Object.entries(inputs)) {
      const errorOf = async (circuit: CircuitArtifacts): Promise<object> =>
        await prover.prove(circuit, input).then(
          () => assert.fail(`${label} was proved`),
          ({ code, message, field }) => ({ code, message, field }),
        );
      assert.deepEqual(await errorOf(small), await errorOf(withoutMap), label);
    }
    // Input with extra levels of array nesting is accepted whether or not the circuit has a wire map.
    const nested = { ...good, root: [good.root as string], siblings: [[siblings[0] as string], siblings[1] as string] };
    for (const circuit of [small, withoutMap]) {
      assert.equal((await prover.prove(circuit, nested)).publicSignals[1], '9');
    }
  });

  it("proveMerkle fails with self_check_failed if two entries of the circuit's wire map are swapped", async () => {
    const { wireMap } = small;
    assert.ok(wireMap);
    const sources = Uint32Array.from(wireMap.sources);
    [sources[100], sources[101]] = [sources[101] as number, sources[100] as number];
    const wrong = { ...small, digest: 'wrong map', wireMap: { ...wireMap, sources } };
    await assert.rejects(prover.proveMerkle(wrong, statement), isCodedError('self_check_failed'));
  });
});

describe('proofs of a custom circuit', () => {
  it("snarkjs accepts the prover's proof of a custom circuit", async () => {
    const { proof, publicSignals } = await prover.prove(custom, { a: '6', b: '0x7' });
    assert.deepEqual(publicSignals, ['42']);
    assert.equal(await snarkjsVerify(custom.verificationKey, publicSignals, proof), true);
  });

  it('prove() and proveBatch() accept bigints, negative values and number objects', async () => {
    const input = { a: -6n, b: { toString: () => '7' } };
    assert.deepEqual((await prover.prove(custom, input)).publicSignals, [`${R - 42n}`]);
    const outcomes: unknown[] = [];
    for await (const item of prover.proveBatch(custom, [input, { a: () => 6, b: 7 }, { a: 6n, b: Uint8Array.of(7) }])) {
      outcomes.push('error' in item ? item.error.code : item.result.publicSignals);
    }
    assert.deepEqual(outcomes, [[`${R - 42n}`], 'invalid_input', ['42']]);
  });

  it('prove() rejects missing and out-of-range inputs', async () => {
    await assert.rejects(prover.prove(custom, { a: '6' }), isCodedError('invalid_input', /missing/));
    await assert.rejects(
      prover.prove(custom, { a: '6', b: R.toString() }),
      isCodedError('invalid_input', /^b has a magnitude/),
    );
  });

  it('the prover interrupts a looping witness calculator on timeout or abort', async () => {
    const forever = { a: '7', b: '1' };
    await assert.rejects(prover.prove(custom, forever, { timeoutMs: 300 }), isCodedError('prover_timeout', /300 ms/));
    const stop = new AbortController();
    const spinning = prover.prove(custom, forever, { signal: stop.signal });
    await new Promise((resolve) => setTimeout(resolve, 200));
    stop.abort();
    await assert.rejects(spinning, isCodedError('prover_aborted'));
    await assert.rejects(prover.prove(custom, forever, { signal: stop.signal }), isCodedError('prover_aborted'));
    assert.deepEqual((await prover.prove(custom, { a: '1', b: '2' })).publicSignals, ['2']);
  });

  it('the prover discards a proof that fails verification [mutant:self-check-skipped]', async () => {
    const wrongKey = {
      ...custom,
      digest: 'mixed',
      verificationKey: { ...custom.verificationKey, vk_alpha_1: small.verificationKey.vk_alpha_1 },
    };
    await assert.rejects(
      prover.prove(wrongKey, { a: '1', b: '2' }),
      isCodedError('self_check_failed', /was discarded/),
    );
  });

  it('warm() and prove() reject a zkey and a wasm file that belong to different circuits', async () => {
    const mixed = await circuitFromFiles({ zkey: small.zkey, wasm: custom.wasm });
    const rejection = isCodedError('circuit_wasm_invalid', /different circuits/);
    await assert.rejects(prover.warm(mixed), rejection);
    await assert.rejects(prover.prove(mixed, { a: '1', b: '2' }), rejection);
  });
});

describe('invalid circuit files', () => {
  it('circuitFromFiles rejects a truncated or empty zkey, a wasm file passed as the zkey, and an invalid circuit ID', async () => {
    const { zkey, wasm } = small;
    for (const invalid of [zkey.subarray(0, -1), new Uint8Array(), wasm]) {
      await assert.rejects(circuitFromFiles({ zkey: invalid, wasm }), isCodedError('zkey_invalid'));
    }
    await assert.rejects(circuitFromFiles({ zkey, wasm, circuitId: '../etc' }), isCodedError('invalid_request'));
  });

  it('the first proof of a circuit fails if the witness calculator is invalid or a point of the proving key was modified', async () => {
    const { zkey, wasm } = small;
    const altered = Uint8Array.from(zkey);
    altered[zkey.length - 2000] = (altered[zkey.length - 2000] as number) ^ 1;
    for (const [files, code] of [
      [{ zkey, wasm: wasm.subarray(0, wasm.length >> 1) }, 'circuit_wasm_invalid'],
      [{ zkey: altered, wasm }, 'key_refused'],
    ] as const) {
      const circuit = await circuitFromFiles({ ...files, circuitId: small.circuitId });
      await assert.rejects(prover.proveMerkle(circuit, statement), isCodedError(code));
    }
    await assert.rejects(circuitFromFiles({ zkey, wasm: zkey }), isCodedError('circuit_wasm_invalid'));
  });
});

describe('verify', () => {
  let proof: Groth16Proof;
  let signals: readonly string[];
  before(async () => {
    ({ proof, publicSignals: signals } = await prover.proveMerkle(small, statement));
  });

  it('verify() returns false if a public signal, the verification key or a proof point is replaced', async () => {
    const key = small.verificationKey;
    assert.equal(await prover.verify(key, proof, signals), true);
    assert.equal(await prover.verify(key, proof, [signals[0] as string, '8']), false);
    assert.equal(await prover.verify(key, proof, ['1', '9']), false);
    assert.equal(await prover.verify(deep.verificationKey, proof, signals), false);
    assert.equal(await prover.verify(key, { ...proof, pi_a: proof.pi_c }, signals), false);
    assert.equal(await prover.verify(key, { ...proof, pi_b: key.vk_gamma_2 }, signals), false);
  });

  it('verify() rejects a malformed proof, signal list or key with the corresponding error code', async () => {
    const key = small.verificationKey;
    const q = 21888242871839275222246405745257275088696311157297823662689037894645226208583n;
    const assertRejected = (
      parts: { key?: object; proof?: object; signals?: unknown },
      code: Parameters<typeof isCodedError>[0],
    ) =>
      assert.rejects(
        prover.verify(
          { ...key, ...parts.key } as typeof key,
          { ...proof, ...parts.proof } as Groth16Proof,
          (parts.signals ?? signals) as string[],
        ),
        isCodedError(code),
      );
    await assertRejected(
      { proof: { pi_a: [(BigInt(proof.pi_a[0]) + q).toString(), proof.pi_a[1], '1'] } },
      'proof_malformed',
    );
    await assertRejected({ proof: { pi_a: ['1', '1', '1'] } }, 'proof_malformed');
    await assertRejected({ proof: { protocol: 'plonk' } }, 'proof_malformed');
    await assertRejected({ proof: { pi_b: undefined } }, 'proof_malformed');
    await assertRejected({ signals: [signals[0]] }, 'public_signals_malformed');
    await assertRejected(
      { signals: [(BigInt(signals[0] as string) + R).toString(), signals[1]] },
      'public_signals_malformed',
    );
    await assertRejected({ signals: 'x' }, 'public_signals_malformed');
    await assertRejected({ key: { IC: key.IC.slice(1) } }, 'vkey_invalid');
    await assertRejected({ key: { nPublic: 1 } }, 'vkey_invalid');
  });
});

describe('Prover', () => {
  const assertRunsOffMainThread = async (backend: 'wasm' | 'snarkjs'): Promise<void> => {
    await using instance = await createProver({ backend, threads: 1 });
    const stop = new AbortController();
    // The witness calculator loops forever on this input, so the timer can fire only if the calculator runs on another
    // thread.
    const onStage = (): void => void setTimeout(() => stop.abort(), 50);
    await assert.rejects(
      instance.prove(custom, { a: '7', b: '1' }, { signal: stop.signal, onStage }),
      isCodedError('prover_aborted'),
    );
  };
  it('the snarkjs backend does not block the main event loop while it computes a witness', () =>
    assertRunsOffMainThread('snarkjs'));
  it('the wasm backend does not block the main event loop while it computes a witness', () =>
    assertRunsOffMainThread('wasm'));

  it('createProver rejects unavailable backends and out-of-range settings', async () => {
    const unknownGpu = createProver({ backend: 'webgpu', gpuAdapter: 'nonexistent' });
    await assert.rejects(
      unknownGpu,
      isCodedError('backend_unavailable', /webgpu cannot run here: no GPU has "nonexistent"/),
    );
    await assert.rejects(createProver({ backend: 'gpu' as 'wasm' }), isCodedError('backend_unavailable'));
    await assert.rejects(createProver({ kernel: 'fma8' as 'fma2' }), { code: 'config_invalid', field: 'kernel' });
    await assert.rejects(createProver({ gpuMemoryBytesMax: -1 }), {
      code: 'config_invalid',
      field: 'gpuMemoryBytesMax',
    });
    for (const threads of [-1, 257, 1.5])
      await assert.rejects(createProver({ threads }), isCodedError('config_invalid'));
    for (const field of ['queueMax', 'tableBytesMax', 'memoryBytesMax'])
      await assert.rejects(createProver({ [field]: -1 }), { code: 'config_invalid', field });
    assert.deepEqual(
      (await describeBackends({ gpuAdapter: 'nonexistent' }))
        .filter(({ available }) => available)
        .map(({ name }) => name),
      ['wasm', 'snarkjs'],
    );
  });

  it('the prover rejects new requests while its queue is full, and after close()', async () => {
    const instance = await createProver({ threads: 1, queueMax: 1 });
    const first = instance.warmVerifier(small.verificationKey);
    const second = instance.warmVerifier(small.verificationKey);
    await assert.rejects(instance.warmVerifier(small.verificationKey), isCodedError('overloaded'));
    await Promise.all([first, second]);
    const running = assert.rejects(instance.prove(custom, { a: '7', b: '1' }), isCodedError('shutting_down'));
    await new Promise((resolve) => setTimeout(resolve, 100));
    await instance.close();
    await instance.close();
    await running;
    await assert.rejects(instance.warmVerifier(small.verificationKey), isCodedError('shutting_down'));
  });

  it('the prover completes a proof with queueMax set to 0, although preparing the key needs several calls', async () => {
    for (const threads of [0, 1]) {
      const short = await createProver({ threads, queueMax: 0 });
      try {
        const { proof, publicSignals } = await short.prove(custom, { a: 2, b: 3 });
        assert.ok(await short.verify(custom.verificationKey, proof, publicSignals));
      } finally {
        await short.close();
      }
    }
  });

  it('the prover produces valid proofs even with a very low memory limit for precomputed tables', async () => {
    for (const tableBytesMax of scaled([1_000_000], [1, 400_000, 1_000_000])) {
      for (const threads of [2, 0]) {
        await using tight = await createProver({ threads, tableBytesMax });
        await tight.warm(small);
        const { proof, publicSignals } = await tight.proveMerkle(small, statement);
        assert.ok(await snarkjsVerify(small.verificationKey, publicSignals, proof));
      }
    }
  });

  for (const threads of [0, 1, 2]) {
    it(`a prover with ${threads} threads produces a valid proof, reports its stages, and can be aborted and closed`, async () => {
      const instance = await createProver({ backend: 'wasm', threads });
      {
        await using used = instance;
        assert.deepEqual([used.backend, used.threads], ['wasm', threads]);
        const stages: ProveStage[] = [];
        const onStage = (stage: ProveStage): void => void stages.push(stage);
        const { proof, publicSignals } = await used.proveMerkle(small, statement, { onStage });
        assert.deepEqual(stages, ['witness', 'prove', 'verify']);
        assert.equal(await snarkjsVerify(small.verificationKey, publicSignals, proof), true);

        const never = AbortSignal.abort();
        await assert.rejects(used.proveMerkle(small, statement, { signal: never }), isCodedError('prover_aborted'));
        for (const at of ['witness', 'prove'] as const) {
          const stop = new AbortController();
          const abortAtStage = (stage: ProveStage): void => {
            if (stage === at) stop.abort();
          };
          await assert.rejects(
            used.proveMerkle(small, statement, { signal: stop.signal, onStage: abortAtStage }),
            isCodedError('prover_aborted'),
            at,
          );
        }
        assert.ok((await used.proveMerkle(small, statement)).proof, 'the prover must remain usable after an abort');
      }
      await assert.rejects(instance.proveMerkle(small, statement), isCodedError('shutting_down'));
      await instance.close();
    });
  }
});
