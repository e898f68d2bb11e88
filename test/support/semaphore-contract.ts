/** Semaphore's contracts, compiled once for all tests. */
import { type Chain, type Contract, compile, compileSemaphore, deployWithPoseidon } from '../../examples/chain.ts';
import { cachedFixture } from './fixture-cache.ts';

export async function deploySemaphore(chain: Chain): Promise<Contract> {
  const { verifier, semaphore } = await cachedFixture([compile, compileSemaphore].map(String), async () => ({
    verifier: compileSemaphore('base/SemaphoreVerifier'),
    semaphore: compileSemaphore(),
  }));
  return await deployWithPoseidon(chain, semaphore, (await chain.deploy(verifier)).address);
}
