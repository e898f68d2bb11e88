/** The baseline of `bench ntt`: `Fr.fft` from ffjavascript, which snarkjs uses. */
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { loadSnarkjs } from '../snarkjs-curve.ts';
import { readCoefficients, valuesText } from '../gpu/ntt-instance.ts';

export async function makeFfjavascript(spec: ContenderSpec): Promise<Contender> {
  const coefficients = await readCoefficients(spec);
  const { curve, name } = await loadSnarkjs(spec.threads);
  let values = new Uint8Array();
  return {
    name: `ffjavascript (${name})`,
    run: async (_, operations) => {
      for (let i = 0; i < operations; i++) values = (await curve.Fr.fft(coefficients)) as Uint8Array<ArrayBuffer>;
      return undefined;
    },
    result: async () => valuesText(values),
    close: () => curve.terminate(),
  };
}
