/** The baseline of `bench append`. Each sample is the proof of one link. */
import type { PlannedLink } from '../../../src/prover/internal.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { makeSnarkjs } from '../prove/snarkjs.ts';
import { planAppends } from './links.ts';

export async function makeSnarkjsAppend(spec: ContenderSpec): Promise<Contender> {
  const contender = await makeSnarkjs(spec, async () => ((await planAppends(spec, 1))[0] as PlannedLink).input);
  return { ...contender, operations: Number(spec.params.batch) };
}
