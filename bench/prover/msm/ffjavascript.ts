/** The baseline of `bench msm`: `multiExpAffine` from ffjavascript, which snarkjs uses. */
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { loadSnarkjs } from '../snarkjs-curve.ts';
import { pointText, readInstance } from '../gpu/msm-instance.ts';

export async function makeFfjavascript(spec: ContenderSpec): Promise<Contender> {
  const { group, bases, scalars } = await readInstance(spec);
  const { curve, name } = await loadSnarkjs(spec.threads);
  const { [group]: G } = curve;
  let sum = new Uint8Array();
  return {
    name: `ffjavascript (${name})`,
    run: async (_, operations) => {
      for (let i = 0; i < operations; i++) sum = Uint8Array.from(await G.multiExpAffine(bases, scalars));
      return undefined;
    },
    result: async () => pointText(G.toObject(G.toAffine(sum)).slice(0, 2).flat() as bigint[]),
    close: () => curve.terminate(),
  };
}
