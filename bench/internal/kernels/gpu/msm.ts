/** Measures MSMs over proving key points on the GPU. Each sample is a batch whose size depends on the GPU's speed. */

import { viewOf } from '../../../../src/common/index.ts';
import { GpuMsm } from '../../../../src/prover/backends/webgpu/index.ts';
import { readG1Montgomery, readG2Montgomery, SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';
import { countFor, openDevice } from './device.ts';
import { pointText, readInstance } from './msm-instance.ts';

const PROOFS_MAX = 128;
/** Approximate number of field multiplications per MSM point, used only to size the sample. */
const MULTIPLICATIONS_PER_POINT = { G1: 250, G2: 750 } as const;

export async function makeMsm(spec: ContenderSpec): Promise<Contender> {
  const { group, bases, scalars } = await readInstance(spec);
  const { gpu, name, limbBits, productsPerSecond } = await openDevice();
  const groupName = group === 'G1' ? 'g1' : 'g2';
  const msm = await GpuMsm.create(gpu, limbBits, { group: groupName, sections: [bases], productsPerSecond });
  const points = scalars.length / SCALAR_BYTES;
  const proofs = countFor(productsPerSecond / (points * MULTIPLICATIONS_PER_POINT[group]), 1, PROOFS_MAX);
  // With stride 0, all MSMs of the batch read the same scalars. The GPU still computes each MSM separately.
  const given = [{ buffer: gpu.buffer(scalars), stride: 0 }];
  let computed = new Uint8Array();
  return {
    name,
    operations: proofs,
    run: async () => {
      computed = Uint8Array.from(await msm.compute(given, proofs));
      return undefined;
    },
    result: async () => pointText(coordinatesOf(computed, group)),
    close: () => gpu.close(),
  };
}

function coordinatesOf(msm: Uint8Array, group: 'G1' | 'G2'): bigint[] {
  const view = viewOf(msm);
  if (group === 'G1') {
    const point = readG1Montgomery(view, 0);
    return point ? [point.x, point.y] : [];
  }
  const point = readG2Montgomery(view, 0);
  return point ? [point.x.c0, point.x.c1, point.y.c0, point.y.c1] : [];
}
