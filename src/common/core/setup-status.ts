/** A key's setup status as the API and the CLI report it. The status never appears without its powers-of-tau file. */

/** The value of `ptau_file` for a powers-of-tau file that is not one of the public Hermez files. */
export const UNRECOGNIZED_PTAU = 'unrecognized';

export const UNRECOGNIZED_PTAU_RISK =
  'The powers-of-tau file is not one of the public Hermez files. If one party made that file, that party can forge proofs.';

export interface SetupStatus<Status = string> {
  readonly trusted_setup: Status;
  /** The published name of the key's powers-of-tau file, or `unrecognized`. Absent if zkraft has seen no such file. */
  readonly ptau_file?: string;
}

/** Returns the setup status that a manifest records. */
export const setupStatusOf = <Status>(manifest: {
  readonly trustedSetup: Status;
  readonly ptauFile?: string | undefined;
}): SetupStatus<Status> => ({
  trusted_setup: manifest.trustedSetup,
  ...(manifest.ptauFile !== undefined && { ptau_file: manifest.ptauFile }),
});

/** Copies the setup status from a larger object. */
export const pickSetupStatus = <Status>({ trusted_setup, ptau_file }: SetupStatus<Status>): SetupStatus<Status> =>
  setupStatusOf({ trustedSetup: trusted_setup, ptauFile: ptau_file });

/** Formats a setup status for people, as in `ceremony` or `ceremony with unrecognized ptau`. */
export const setupLabel = ({ trusted_setup, ptau_file }: SetupStatus): string =>
  ptau_file === UNRECOGNIZED_PTAU ? `${trusted_setup} with unrecognized ptau` : trusted_setup;
