/**
 * The calls that load and check a proving key, and precompute its tables. They can run on any thread; see ../loaded-key.ts.
 */
import type { VerificationKey, ZkeyFile } from '../../../formats/index.ts';
import type { Kernels } from '../../../kernels/index.ts';
import {
  countFinitePoints,
  type PointSource,
  type PointTable,
  precomputeMultiples,
  readPoints,
} from '../../../msm/index.ts';
import type { Verifier } from '../../../pairing/verifier.ts';
import type { RowCounts } from '../../../polynomials/sparse-rows.ts';
import { checkPoints, quotientBuilder, requireMatchingHeader } from './key-checks.ts';

type OfKey = {
  readonly key: ZkeyFile;
};

type WithScratch = {
  /** Address of the call's scratch space. */
  readonly workAt: number;
};

type OnPoints = WithScratch & {
  readonly source: PointSource;
};

/** The handlers of key preparation. They throw `zkey_invalid` or `key_refused`. */
export const prepareCalls = (kernels: Kernels, verifier: Verifier) => ({
  'check-header': ({ key, verificationKey }: OfKey & { readonly verificationKey: VerificationKey }) =>
    requireMatchingHeader(verifier, key, verificationKey),

  /** Returns the number of finite points in each source. */
  'count-points': ({ sources }: { readonly sources: readonly PointSource[] }) => sources.map(countFinitePoints),

  /** Validates points and stores them in `table`. */
  'read-points': ({ source, table, workAt }: OnPoints & { readonly table: PointTable }) =>
    readPoints(kernels, source, table, workAt),

  /** Runs one step of the full check. */
  'check-points': ({ source, workAt }: OnPoints) => checkPoints(kernels, verifier, source, workAt),

  /** Validates the coefficients and returns the size in bytes of the quotient tables and the counts behind it. */
  'measure-quotient': ({ key }: OfKey) => {
    const { planBytes, counts } = quotientBuilder(kernels, key);
    return { planBytes, counts };
  },

  /** Writes the quotient tables at address `at`. */
  'write-quotient': ({
    key,
    counts,
    at,
    workAt,
  }: OfKey & WithScratch & { readonly counts: RowCounts; readonly at: number }) =>
    quotientBuilder(kernels, key, counts).write(kernels, at, workAt),

  /** Fills `table` with multiples of the points in `source`. */
  precompute: ({ table, source, workAt }: WithScratch & { readonly table: PointTable; readonly source: PointTable }) =>
    precomputeMultiples(kernels, table, source, workAt),
});

export type PrepareCalls = ReturnType<typeof prepareCalls>;
