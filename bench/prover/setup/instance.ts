/** The contender shared by both sides of `bench setup`, which differ only in their arithmetic. */
import { sha256, sha256Hex, VERSION } from '../../../src/common/index.ts';
import { type SetupArithmetic, singlePartySetup } from '../../../src/prover/setup/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readR1cs } from '../circuit-files.ts';
import { circuitDirOf } from '../scalars.ts';

export async function makeContender(
  spec: ContenderSpec,
  arithmetic: SetupArithmetic,
): Promise<Omit<Contender, 'name'> & { readonly version: string }> {
  const r1cs = await readR1cs(circuitDirOf(spec));
  let zkey = new Uint8Array();
  return {
    version: `zkraft ${VERSION}`,
    operations: 1,
    run: async () => {
      const keys = await singlePartySetup(r1cs, {
        arithmetic,
        threads: spec.threads,
        randomBytes: deterministicBytes(),
      });
      zkey = Uint8Array.from(keys.zkey);
      return undefined;
    },
    result: async () => sha256Hex(zkey),
    close: async () => {},
  };
}

/**
 * Returns a deterministic replacement for `randomBytes` that yields up to 32 bytes per call. Keys generated from these
 * bytes are insecure, and the benchmark discards them.
 */
function deterministicBytes(): (count: number) => Uint8Array {
  let draws = 0;
  return (count) => Uint8Array.from(sha256(`setup ${draws++}`)).subarray(0, count);
}
