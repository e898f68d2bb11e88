/**
 * The calls that load a proving key and precompute its tables. The calls can run on any thread; see ../loaded-key.ts.
 */
import { createHash } from 'node:crypto';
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
import { quotientBuilder, requireMatchingHeader, requireSubgroup } from './key-checks.ts';
import { hasPassedSubgroupCheck, recordSubgroupCheck } from './subgroup-cache.ts';

type OfKey = {
  readonly key: ZkeyFile;
};

type WithScratch = {
  /** Address of the call's scratch space. */
  readonly workAt: number;
};

type ReadPoints = WithScratch & {
  readonly source: PointSource;
  readonly table: PointTable;
  readonly checksSubgroup: boolean;
  readonly cacheDir: string | undefined;
};

/** The handlers of key preparation. They throw `zkey_invalid` or `key_refused`. */
export const prepareCalls = (kernels: Kernels, verifier: Verifier) => ({
  'check-header': ({ key, verificationKey }: OfKey & { readonly verificationKey: VerificationKey }) =>
    requireMatchingHeader(verifier, key, verificationKey),

  /** Returns the number of finite points in each source. */
  'count-points': ({ sources }: { readonly sources: readonly PointSource[] }) => sources.map(countFinitePoints),

  /** Validates points and stores them in `table`. Returns a warning if the subgroup check cache cannot be written. */
  async 'read-points'(call: ReadPoints): Promise<string | undefined> {
    if (call.checksSubgroup) return await readG2Points(kernels, verifier, call);
    readPoints(kernels, call.source, call.table, call.workAt);
    return undefined;
  },

  /** Validates the coefficients and returns the size in bytes of the quotient tables. */
  'measure-quotient': ({ key }: OfKey) => quotientBuilder(kernels, key).planBytes,

  /** Writes the quotient tables at address `at`. */
  'write-quotient': ({ key, at, workAt }: OfKey & WithScratch & { readonly at: number }) =>
    quotientBuilder(kernels, key).write(kernels, at, workAt),

  /** Fills `table` with multiples of the points in `source`. */
  precompute: ({ table, source, workAt }: WithScratch & { readonly table: PointTable; readonly source: PointTable }) =>
    precomputeMultiples(kernels, table, source, workAt),
});

export type PrepareCalls = ReturnType<typeof prepareCalls>;

async function readG2Points(
  kernels: Kernels,
  verifier: Verifier,
  { source, table, cacheDir, workAt }: ReadPoints,
): Promise<string | undefined> {
  const hash = cacheDir === undefined ? undefined : createHash('sha256');
  readPoints(kernels, source, table, workAt, hash);
  const entry = hash && cacheDir !== undefined ? { dir: cacheDir, digest: hash.digest('hex') } : undefined;
  if (entry && hasPassedSubgroupCheck(entry)) return undefined;
  requireSubgroup(kernels, verifier, table, workAt);
  return entry && recordSubgroupCheck(entry);
}
