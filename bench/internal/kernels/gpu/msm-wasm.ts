/** The baseline of the GPU's MSM: a single-threaded MSM that uses precomputed multiples of the points. */

import { TABLE_BYTES_MAX } from '../../../../src/prover/backends/wasm/index.ts';
import {
  BucketMsm,
  countFinitePoints,
  GROUPS,
  msmWorkBytes,
  type PlainPoint,
  plainShape,
  planTable,
  precomputeMultiples,
  precomputeWorkBytes,
  readPoints,
  readWorkBytes,
  tableBytes,
} from '../../../../src/prover/msm/index.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';
import { openKernels } from '../kernels.ts';
import { pointText, readInstance } from './msm-instance.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { group, bases, scalars } = await readInstance(spec);
  const { name, kernels, allocate } = await openKernels();
  const groupName = group === 'G1' ? 'g1' : 'g2';
  const to = bases.length / GROUPS[groupName].fileBytes;
  const source = { file: bases, offset: 0, from: 0, to, group: groupName, name: group, allowsInfinity: true } as const;
  const points = countFinitePoints(source);
  const plainAt = allocate(tableBytes(kernels, plainShape(groupName), points));
  const plain = { ...plainShape(groupName), points, at: plainAt, indicesAt: allocate(4 * points) };
  readPoints(kernels, source, plain, allocate(readWorkBytes(kernels)));
  const shape = planTable(kernels, groupName, points, TABLE_BYTES_MAX);
  const table = { ...plain, ...shape, at: allocate(tableBytes(kernels, shape, points)) };
  precomputeMultiples(kernels, table, plain, allocate(precomputeWorkBytes(kernels, groupName)));
  const scalarsAt = allocate(scalars.length);
  new Uint8Array(kernels.memory.buffer).set(scalars, scalarsAt);
  const sum = new BucketMsm(kernels, shape, points, allocate(msmWorkBytes(kernels, shape, points)));
  let total: PlainPoint | null = null;
  return {
    name,
    run: async (_, operations) => {
      for (let i = 0; i < operations; i++) {
        sum.clear();
        sum.add([table], scalarsAt);
        total = sum.total();
      }
      return undefined;
    },
    result: async () => pointText(total === null ? [] : [...total.x, ...total.y]),
    close: async () => {},
  };
}
