/** The calls of a shard: a worker that holds a part of each key's points, and computes their part of each MSM. */
import { invariant } from '../../common/core/index.ts';
import {
  checkPoints,
  computeMsm,
  entireTable,
  fullCheckSources,
  MSM_NAMES,
  type MsmName,
  type MsmTables,
  type PartResult,
  partWorkBytes,
  pointSource,
} from '../backends/wasm/groth16/core.ts';
import type { DiskFile, ZkeyFile } from '../formats/index.ts';
import {
  createUnsharedMemory,
  instantiateKernelsSync,
  type KernelModule,
  type Kernels,
  RESERVED_BYTES,
} from '../kernels/core.ts';
import { aligned, MemoryRegions } from '../kernels/memory-regions.ts';
import {
  countFinitePoints,
  GROUPS,
  type PointTable,
  plainShape,
  readPoints,
  readWorkBytes,
  sliceTable,
  sourceCheckBytes,
  tableBytes,
} from '../msm/index.ts';
import { Verifier } from '../pairing/verifier.ts';
import { discard, readBlob } from './blob-files.ts';
import type { Share } from './protocol.ts';
import { stripesOf } from './stripes.ts';

/** The arithmetic of one worker. The verifier has a memory of its own. */
export interface WorkerKernels {
  readonly kernels: Kernels;
  readonly regions: MemoryRegions;
  readonly verifier: Verifier;
}

export function workerKernels(module: KernelModule): WorkerKernels {
  const kernels = instantiate(module);
  // V8 assumes that no typed array is ever detached, and discards its optimized code when the growth of a memory first
  // detaches one. Let that happen before there is such code.
  void [new Uint8Array(kernels.memory.buffer), new DataView(kernels.memory.buffer), kernels.memory.grow(0)];
  const regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, Number.POSITIVE_INFINITY);
  return { kernels, regions, verifier: new Verifier(instantiate(module)) };
}

export const instantiate = (module: KernelModule): Kernels => instantiateKernelsSync(module, createUnsharedMemory());

interface KeyShard {
  readonly key: ZkeyFile;
  readonly shard: number;
  readonly shards: number;
}

interface LoadSection extends KeyShard {
  readonly id: string;
  readonly name: MsmName;
}

/** Maximum number of points that an MSM processes at a time, which bounds its scratch space. */
const PART_POINTS = 2 ** 18;

export function shardCalls(arithmetic: WorkerKernels) {
  const { kernels, regions, verifier } = arithmetic;
  const keys = new Map<string, MsmTables & { readonly tables: Record<MsmName, PointTable> }>();
  return {
    /** Validates the shard's stripes of one section, and keeps them. Throws `key_refused`. */
    'load-section'(call: LoadSection): void {
      const { id, key, name } = call;
      const table = loadSection(arithmetic, call);
      const usage = new BigUint64Array(MSM_NAMES.length);
      const tables = {} as Record<MsmName, PointTable>;
      const loaded = keys.get(id) ?? { key, tables, isStreamed: false, partPoints: PART_POINTS, usage };
      keys.set(id, loaded);
      loaded.tables[name] = table;
    },

    /** Runs the shard's part of a key's full check. Throws `key_refused`. */
    'check-key'({ key, shard, shards }: KeyShard): void {
      for (const source of fullCheckSources(key).filter((_, i) => i % shards === shard)) {
        const work = regions.allocate(sourceCheckBytes(kernels, source.group, source.to - source.from));
        try {
          checkPoints(kernels, verifier, source, work.at);
        } finally {
          regions.free(work, { wipe: false });
        }
      }
    },

    /** Returns the shard's part of an MSM, and wipes the scalars. */
    msm({ id, name, scalars }: Share & { readonly id: string }): PartResult {
      let work: ReturnType<MemoryRegions['allocate']> | undefined;
      try {
        const loaded = keys.get(id);
        invariant(loaded?.tables[name], 'a shard must load a section before its MSM');
        work = regions.allocate(aligned(scalars.length) + partWorkBytes(kernels, loaded, loaded.tables[name]));
        new Uint8Array(kernels.memory.buffer).set(scalars, work.at);
        const workAt = work.at + aligned(scalars.length);
        return { name, point: computeMsm(kernels, loaded, entireTable(loaded, name), work.at, workAt).point };
      } finally {
        discard(scalars.fill(0));
        if (work) regions.free(work, { wipe: true });
      }
    },
  };
}

function loadSection({ kernels, regions }: WorkerKernels, { key, name, shard, shards }: LoadSection) {
  const whole = pointSource(key, name);
  const { stripes, total } = stripesOf(whole.to, shard, shards);
  const shape = plainShape(whole.group);
  const { fileBytes } = GROUPS[whole.group];
  // Points at infinity need no entry, but their number is known only afterwards.
  const stored = regions.allocate(aligned(4 * total) + tableBytes(kernels, shape, total));
  const table = { ...shape, points: 0, indicesAt: stored.at, at: stored.at + aligned(4 * total) };
  const work = regions.allocate(readWorkBytes(kernels));
  for (const { from, to, at } of stripes) {
    const range = { offset: whole.offset + from * fileBytes, length: (to - from) * fileBytes };
    // With this offset, the points keep their indices in the key, which an error then names.
    const source = { ...whole, file: readBlob(key.file as DiskFile, range), offset: -from * fileBytes, from, to };
    const slice = sliceTable(kernels, table, table.points, table.points + countFinitePoints(source));
    readPoints(kernels, source, slice, work.at);
    discard(source.file);
    // The shard receives only the scalars of its own stripes.
    const indices = new Uint32Array(kernels.memory.buffer, slice.indicesAt, slice.points);
    for (let i = 0; i < indices.length; i++) indices[i] = (indices[i] as number) - from + at;
    table.points += slice.points;
  }
  regions.free(work, { wipe: false });
  regions.shrink(stored, table.at - stored.at + tableBytes(kernels, shape, table.points));
  return table;
}
