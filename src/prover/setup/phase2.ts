/** Generates a Groth16 key from a powers-of-tau file, as a ceremony with a single contributor. */
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ZkraftError } from '../../common/core/index.ts';
import { openZkey, rejectPtau, sharedCopy } from '../formats/index.ts';
import { checkKeyHeader } from '../formats/proving-key.ts';
import { reportTo, stagesOf } from './ceremony/files.ts';
import {
  type CeremonyOptions,
  contributeToKey,
  estimateFolding,
  foldKey,
  initCeremony,
  verifyCeremony,
} from './ceremony/index.ts';
import type { SetupResult } from './single-party.ts';

/**
 * Creates the initial key, adds one contribution, folds the key if that is quick, and verifies the result. Users of the
 * key must trust this process, which knew the contribution's secret. The progress stages are `key`, `contribution`,
 * `folding` and `verification`.
 *
 * Rejects as `initCeremony` does, and with `ptau_invalid` if the points of the file are inconsistent.
 */
export async function phase2Setup(
  bytes: Uint8Array,
  ptau: string,
  options: CeremonyOptions = {},
): Promise<SetupResult> {
  const r1cs = sharedCopy(bytes);
  const { isQuick } = estimateFolding(r1cs, options.threads);
  const stages = stagesOf(reportTo(options), { key: 1, contribution: 1, folding: isQuick ? 6 : 0, verification: 1.5 });
  const during = (stage: keyof typeof stages): CeremonyOptions => ({
    ...options,
    onProgress: (_, fraction) => stages[stage](fraction),
  });
  const directory = await mkdtemp(join(tmpdir(), 'zkraft-phase2-'));
  try {
    const initial = join(directory, 'initial.zkey');
    const final = join(directory, 'final.zkey');
    await initCeremony({ r1cs, ptau, out: initial }, during('key'));
    await contributeToKey({ zkey: initial, out: final, name: 'zkraft' }, during('contribution'));
    if (isQuick) await foldKey({ zkey: final, r1cs, out: { replace: final } }, during('folding'));
    await verifyCeremony({ zkey: final, r1cs, ptau }, during('verification'));
    const zkey = await readFile(final);
    return { zkey, verificationKey: checkKeyHeader(openZkey(zkey)) };
  } catch (error) {
    if (!(error instanceof ZkraftError) || error.code !== 'key_refused') throw error;
    return rejectPtau(
      `cannot be used for this circuit, because ${error.problem}; check the circuit, or use another .ptau file`,
    );
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
