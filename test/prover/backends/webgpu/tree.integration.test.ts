import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R, type ZkraftError } from '../../../../src/common/index.ts';
import { integersOf, wordsOf } from '../../../../src/prover/backends/webgpu/device/elements.ts';
import { poseidon2Reference } from '../../../../src/prover/bn254/index.ts';
import { MerkleTree } from '../../../../src/prover/index.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { SEED, scaled } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { createFakeGpuHost } from './fake-gpu-host.ts';
import type { TreeResult } from './tree-body.ts';
import type { TreesRequest } from './tree-hasher-body.ts';

const HASHER = new URL('./tree-hasher-body.js', import.meta.url);
const TREE = new URL('./tree-body.js', import.meta.url);
const random = new SeededRandom(SEED);
const someLeaves = (count: number): bigint[] => Array.from({ length: count }, () => random.bigintBelow(R - 1n) + 1n);
const EDGES = [0n, 1n, 2n, R - 1n, R - 2n, R >> 1n, 1n << 253n, (1n << 247n) - 1n, (1n << 13n) - 1n, 1n << 128n];
const PAIRS = [...EDGES.flatMap((a) => EDGES.flatMap((b) => [a, b])), ...someLeaves(56)];
const ADAPTER_OPTIONS = { tooSlow: scaled(['swiftshader'], []) };

// With small inputs, lavapipe spends most of its time compiling shaders. Disable its LLVM optimizations.
Object.assign(process.env, scaled({ GALLIVM_PERF: 'nopt' }, {}));

describe('GPU Merkle trees', () => {
  onEachGpuAdapter(
    'GPU Poseidon matches the reference on boundary and random inputs',
    async (run) => {
      for (const limbBits of scaled<(13 | 32)[]>([13], [13, 32])) {
        const trees = [{ leaves: wordsOf(PAIRS), spec: { count: 256, heights: 1 } }];
        const [above] = await run<Uint8Array[]>(HASHER, { limbBits, trees } satisfies TreesRequest);
        const hashes = integersOf((above as Uint8Array).subarray(0, 128 * 32));
        const expected = hashes.map((_, i) => poseidon2Reference(PAIRS[2 * i] as bigint, PAIRS[2 * i + 1] as bigint));
        assert.deepEqual(hashes, expected, `${limbBits} bits`);
      }
    },
    ADAPTER_OPTIONS,
  );

  onEachGpuAdapter(
    'GPU tree nodes match the reference for three subtrees of height 4',
    async (run) => {
      const nodes = someLeaves(48);
      const trees = [{ leaves: wordsOf(nodes), spec: { count: 48, heights: 4 } }];
      const [above] = await run<Uint8Array[]>(HASHER, { limbBits: 13, trees } satisfies TreesRequest);
      for (let i = 0; i < 45; i++) nodes.push(poseidon2Reference(nodes[2 * i] as bigint, nodes[2 * i + 1] as bigint));
      assert.deepEqual(integersOf(above as Uint8Array).slice(0, 45), nodes.slice(48));
    },
    ADAPTER_OPTIONS,
  );

  onEachGpuAdapter(
    'a GPU-built tree has the same paths as a CPU-built tree after each append',
    async (run) => {
      const counts = [70, 8192 + 5, 8300];
      const { backends, roots, wrong } = await run<TreeResult>(TREE, counts);
      assert.deepEqual(wrong, []);
      assert.equal(new Set(roots).size, counts.length);
      // Only the first append contains a complete block of 4,096 leaves.
      assert.deepEqual(backends, ['wasm', 'webgpu', 'wasm']);
    },
    { tooSlow: scaled(['swiftshader', 'lavapipe'], ['swiftshader']) },
  );
});

describe('tree backend selection and fallback', () => {
  const leaves = someLeaves(2 * 4096 + 600);
  let root: bigint;
  before(async () => {
    ({ root } = await MerkleTree.build({ depth: 14, leaves, threads: 0 }));
  });
  const build = async (
    options: Parameters<typeof createFakeGpuHost>[0],
    backend: 'auto' | 'wasm' | 'webgpu' = 'webgpu',
  ) => {
    const { host: gpu, calls } = await createFakeGpuHost(options);
    const reported: ZkraftError[] = [];
    let hashed = 0;
    const tree = await MerkleTree.build({
      ...{ depth: 14, leaves, threads: 0, backend, gpu },
      onFallback: (reason) => reported.push(reason),
      onProgress: ({ leavesHashed }) => {
        hashed = leavesHashed;
      },
    });
    assert.equal(tree.root, root);
    assert.equal(hashed, leaves.length);
    return { backend: tree.backend, calls, reported: reported.map(({ code }) => code) };
  };

  it('tree building uses the GPU only on request', async () => {
    assert.deepEqual(await build({}, 'auto'), { backend: 'wasm', calls: [], reported: [] });
    assert.deepEqual(await build({}, 'wasm'), { backend: 'wasm', calls: [], reported: [] });
    assert.deepEqual(await build({}, 'webgpu'), { backend: 'webgpu', calls: [8192], reported: [] });
  });

  it('trees with fewer than 4,096 leaves are hashed on the CPU', async () => {
    const { host: gpu, calls } = await createFakeGpuHost();
    await MerkleTree.build({ leaves: leaves.slice(0, 4095), backend: 'webgpu', gpu });
    await MerkleTree.build({ leaves: leaves.slice(0, 4096), backend: 'webgpu', gpu });
    assert.deepEqual(calls, [4096]);
  });

  it('after a wrong GPU hash or a GPU crash, tree building falls back to the CPU and reports the reason', async () => {
    assert.deepEqual(await build({ fails: 'wrong' }), {
      backend: 'wasm',
      calls: [8192],
      reported: ['backend_unavailable'],
    });
    assert.deepEqual(await build({ fails: 'crash' }), {
      backend: 'wasm',
      calls: [8192],
      reported: ['prover_crashed'],
    });
  });

  it('cancelling an append during GPU hashing leaves the tree unchanged', async () => {
    const { host: gpu } = await createFakeGpuHost();
    const tree = await MerkleTree.build({ depth: 14, leaves: leaves.slice(0, 4096), backend: 'webgpu', gpu });
    const before = tree.root;
    const stop = new AbortController();
    const onProgress = () => stop.abort();
    await assert.rejects(tree.append(leaves.slice(4096), { backend: 'webgpu', gpu, signal: stop.signal, onProgress }), {
      code: 'cancelled',
    });
    assert.equal(tree.root, before);
  });
});
