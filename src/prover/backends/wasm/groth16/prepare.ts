/**
 * The calls that load a proving key and precompute its tables. The calls can run on any thread; see ../loaded-key.ts.
 */
import { createHash } from 'node:crypto';
import { ZkraftError } from '../../../../common/core/index.ts';
import {
  COEFFICIENT_BYTES,
  readChunks,
  rejectPoint,
  type VerificationKey,
  type ZkeyFile,
} from '../../../formats/index.ts';
import type { Kernels } from '../../../kernels/index.ts';
import {
  countFinitePoints,
  isTableInG2,
  type PointSource,
  type PointTable,
  precomputeMultiples,
  readPoints,
} from '../../../msm/index.ts';
import type { Verifier } from '../../../pairing/verifier.ts';
import { QuotientBuilder } from '../quotient.ts';
import { pointSource } from './circuit.ts';
import { hasPassedSubgroupCheck, recordSubgroupCheck } from './subgroup-cache.ts';

/** Number of coefficient entries per read from the file. */
const CHUNK_ENTRIES = 4096;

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
  /** Checks that the header's G1 and G2 points for beta encode the same scalar, and likewise for delta. */
  'check-header'({ key, verificationKey }: OfKey & { readonly verificationKey: VerificationKey }): void {
    for (const name of ['beta', 'delta'] as const) {
      if (!verifier.matchesKeyPoint(verificationKey, name, key.header[`${name}1`])) {
        rejectPoint(`${name}2`, `does not match ${name}1`, 'key_refused');
      }
    }
  },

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
  // The subgroup test is batched, so it cannot identify the offending point.
  if (!isTableInG2(kernels, table, workAt, (point, scalar) => verifier.combineG2([point, scalar], [null, 0n])))
    rejectPoint(source.name, 'has points outside the subgroup of order r', 'key_refused');
  return entry && recordSubgroupCheck(entry);
}

function quotientBuilder(kernels: Kernels, key: ZkeyFile): QuotientBuilder {
  const { offset, length } = key.ranges.coefficients;
  // The section starts with a 4-byte entry count.
  const chunks = () =>
    readChunks(key.file, { offset: offset + 4, length: length - 4 }, CHUNK_ENTRIES * COEFFICIENT_BYTES);
  const builder = new QuotientBuilder(kernels, key.header, chunks, { folded: key.isFolded });
  const rows = pointSource(key, 'h').to;
  if (key.isFolded && builder.rowsEnd > rows) {
    const message = `invalid .zkey file: its folded points cover ${rows} rows, but its coefficients extend to row ${builder.rowsEnd - 1}`;
    throw new ZkraftError('zkey_invalid', message, { field: 'folded points' });
  }
  return builder;
}
