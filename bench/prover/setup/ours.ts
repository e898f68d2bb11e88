/** The zkraft side of `bench setup`, with automatically selected kernels. */
import { chooseArithmetic } from '../../../src/prover/setup/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { makeContender } from './instance.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const arithmetic = await chooseArithmetic();
  const tier = arithmetic === 'reference' ? arithmetic : arithmetic.name;
  const { version, ...contender } = await makeContender(spec, arithmetic);
  return { ...contender, name: `${version} (${tier})`, tier, standIn: arithmetic === 'reference' };
}
