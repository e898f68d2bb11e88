/** Determines how a proving key was generated. */
import { ZkraftError } from '../../common/core/index.ts';
import type { CircuitManifest } from '../artifacts/types.ts';
import { G2 } from '../bn254/index.ts';
import { readContributions, type ZkeyFile } from '../formats/index.ts';
import { recognizePtau } from '../setup/public-ptau.ts';

/**
 * Counts the recorded phase 2 contributions. Random beacons are excluded, because their randomness is public. Throws
 * `key_refused` if the key records only beacons.
 */
export function countContributions(key: ZkeyFile): number {
  const records = key.ranges.contributions === undefined ? [] : readContributions(key).records;
  const contributions = records.filter(({ beacon }) => beacon === undefined).length;
  if (records.length > 0 && contributions === 0)
    throw uncontributed('has only a public beacon and no secret contribution');
  return contributions;
}

export const uncontributed = (problem: string): ZkraftError =>
  new ZkraftError('key_refused', `the zkey ${problem}, so anyone can forge proofs`, {
    field: 'zkey',
    remedy: 'first run zkraft ceremony contribute KEY --out FILE',
  });

/** Returns the manifest's setup fields. Pass `ptau` only if the key must also verify against that file. */
export async function describeSetup(
  { isFolded, header }: ZkeyFile,
  contributions: number,
  ptau: string | undefined,
  report: (fraction: number) => void,
): Promise<Pick<CircuitManifest, 'trustedSetup' | 'setupCheck' | 'contributions' | 'ptauDigest' | 'ptauFile'>> {
  // A key from zkraft's single-party setup records no phase 2 contribution, but has folded points (`isFolded`).
  // Contributions and chunks drop those points, but keep that setup's tau and its random gamma. A ceremony has gamma = 1.
  const isSingleParty =
    (contributions === 0 && isFolded) || contributions === 1 || !G2.equals(header.gamma2, G2.generator);
  if (ptau === undefined) {
    return { trustedSetup: isSingleParty ? 'single-party' : 'unknown', setupCheck: 'unverified', contributions };
  }
  const { ptauDigest, ptauFile } = await recognizePtau(ptau, { onProgress: report });
  return {
    trustedSetup: contributions > 1 ? 'ceremony' : 'single-party',
    setupCheck: 'verified',
    contributions,
    ptauDigest,
    ptauFile,
  };
}
