/**
 * The tasks that load a proving key and precompute its tables. The tasks can run on any thread; see ../loaded-key.ts.
 */
import { createHash } from 'node:crypto';
import { ZkraftError } from '../../../../common/index.ts';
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
} from '../msm/index.ts';
import { QuotientBuilder } from '../quotient/index.ts';
import type { Verifier } from '../verifier.ts';
import { pointSource } from './circuit.ts';
import { hasPassedSubgroupCheck, recordSubgroupCheck } from './subgroup-cache.ts';

/** A step of key preparation. `workAt` is the address of the task's scratch space. */
export type PrepareTask =
  /** Checks that the header's G1 and G2 points for beta encode the same scalar, and likewise for delta. */
  | { readonly kind: 'check-header'; readonly key: ZkeyFile; readonly verificationKey: VerificationKey }
  /** Returns the number of finite points in each source. */
  | { readonly kind: 'count-points'; readonly sources: readonly PointSource[] }
  /** Validates points and stores them in `table`. Returns a warning if the subgroup check cache cannot be written. */
  | {
      readonly kind: 'read-points';
      readonly source: PointSource;
      readonly table: PointTable;
      readonly checksSubgroup: boolean;
      readonly cacheDir: string | undefined;
      readonly workAt: number;
    }
  /** Validates the coefficients and returns the size in bytes of the quotient tables. */
  | { readonly kind: 'measure-quotient'; readonly key: ZkeyFile }
  /** Writes the quotient tables at address `at` and returns their `QuotientPlan`. */
  | { readonly kind: 'write-quotient'; readonly key: ZkeyFile; readonly at: number; readonly workAt: number }
  /** Fills `table` with multiples of the points in `source`. */
  | { readonly kind: 'precompute'; readonly table: PointTable; readonly source: PointTable; readonly workAt: number };

/** Number of coefficient entries per read from the file. */
const CHUNK_ENTRIES = 4096;

/** Runs a task and returns the result that `PrepareTask` describes. Rejects with `zkey_invalid` or `key_refused`. */
export async function runPrepareTask(kernels: Kernels, verifier: Verifier, task: PrepareTask): Promise<unknown> {
  switch (task.kind) {
    case 'check-header':
      for (const name of ['beta', 'delta'] as const) {
        if (!verifier.matchesKeyPoint(task.verificationKey, name, task.key.header[`${name}1`])) {
          rejectPoint(`${name}2`, `does not match ${name}1`, 'key_refused');
        }
      }
      return undefined;
    case 'count-points':
      return task.sources.map(countFinitePoints);
    case 'read-points':
      return task.checksSubgroup
        ? readG2Points(kernels, task)
        : readPoints(kernels, task.source, task.table, task.workAt);
    case 'measure-quotient':
      return quotientBuilder(kernels, task.key).planBytes;
    case 'write-quotient':
      return quotientBuilder(kernels, task.key).write(kernels, task.at, task.workAt);
    case 'precompute':
      return precomputeMultiples(kernels, task.table, task.source, task.workAt);
  }
}

async function readG2Points(
  kernels: Kernels,
  { source, table, cacheDir, workAt }: Extract<PrepareTask, { kind: 'read-points' }>,
): Promise<string | undefined> {
  const hash = cacheDir === undefined ? undefined : createHash('sha512-256');
  readPoints(kernels, source, table, workAt, hash);
  const entry = hash && cacheDir !== undefined ? { dir: cacheDir, digest: hash.digest('hex') } : undefined;
  if (entry && hasPassedSubgroupCheck(entry)) return undefined;
  // The subgroup test is batched, so it cannot identify the offending point.
  if (!isTableInG2(kernels, table, workAt))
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
