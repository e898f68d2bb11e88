/** A key's setup status as the API and the CLI report it. The status never appears without its powers-of-tau file. */
import { ppotNameOf } from './ppot-files.ts';

/** The value of `ptau_file` for a powers-of-tau file whose hash is not that of a public file that zkraft knows. */
export const UNRECOGNIZED_PTAU = 'unrecognized';

export const UNRECOGNIZED_PTAU_RISK =
  'The powers-of-tau file is not one of the public files that zkraft recognizes. If one party made that file, that party can forge proofs.';

export interface SetupStatus<Status = string> {
  readonly trusted_setup: Status;
  /** The published name of the key's powers-of-tau file, or `unrecognized`. Absent if zkraft has seen no such file. */
  readonly ptau_file?: string;
}

/**
 * Returns the setup status that a manifest records. A manifest cannot change, so a file that was unrecognized when the key
 * was added is looked up again by its SHA-256 digest.
 */
export function setupStatusOf<Status>(manifest: {
  readonly trustedSetup: Status;
  readonly ptauFile?: string | undefined;
  readonly ptauDigest?: string | undefined;
}): SetupStatus<Status> {
  const { trustedSetup, ptauFile, ptauDigest } = manifest;
  const name = ptauFile === UNRECOGNIZED_PTAU ? (ppotNameOf(ptauDigest) ?? ptauFile) : ptauFile;
  return { trusted_setup: trustedSetup, ...(name !== undefined && { ptau_file: name }) };
}

/** Copies the setup status from a larger object. */
export const pickSetupStatus = <Status>({ trusted_setup, ptau_file }: SetupStatus<Status>): SetupStatus<Status> =>
  setupStatusOf({ trustedSetup: trusted_setup, ptauFile: ptau_file });

/** Formats a setup status for people, as in `ceremony` or `ceremony with unrecognized ptau`. */
export const setupLabel = ({ trusted_setup, ptau_file }: SetupStatus): string =>
  ptau_file === UNRECOGNIZED_PTAU ? `${trusted_setup} with unrecognized ptau` : trusted_setup;
