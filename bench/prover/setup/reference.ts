/** The baseline of `bench setup`: the BigInt reference implementation. */
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { makeContender } from './instance.ts';

export async function makeReference(spec: ContenderSpec): Promise<Contender> {
  const { version, ...contender } = await makeContender(spec, 'reference');
  return { ...contender, name: `${version} (BigInt reference)` };
}
