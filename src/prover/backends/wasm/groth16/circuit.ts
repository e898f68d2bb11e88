/**
 * The memory layout of a loaded proving key and of one proof. The descriptors are plain data, so they can be posted to
 * threads. See docs/design/kernels.md.
 *
 * A proof needs one MSM over each of the key's point arrays A, B2, C and H (eprint 2016/260, with snarkjs's key
 * format). The scalars of H come from the quotient polynomial, and the scalars of the other arrays are the wire values.
 * If the key has folded points (see docs/design/kernels.md), those points replace C and H.
 */
import { ZkraftError } from '../../../../common/core/index.ts';
import { type ByteRange, COEFFICIENT_BYTES, G1_BYTES, type ZkeyFile } from '../../../formats/index.ts';
import { type KernelSizes, WORDS_BYTES } from '../../../kernels/core.ts';
import { aligned } from '../../../kernels/memory-regions.ts';
import {
  GROUPS,
  type GroupName,
  groupingWork,
  msmWorkBytes,
  type PointSource,
  type PointTable,
  plainShape,
  readWorkBytes,
  sampleWorkBytes,
  sourceCheckBytes,
  tableBytes,
  widestShape,
} from '../../../msm/index.ts';
import { type QuotientPlan, quotientWorkBytes } from '../quotient.ts';

/** The MSMs of a proof. B2 is first because it is the most expensive, and H is last because it needs the quotient. */
export const MSM_NAMES = ['b2', 'a', 'c', 'h'] as const;
export type MsmName = (typeof MSM_NAMES)[number];

/**
 * Values of `KeyPlan.partPoints`. The limit is lower for a key that is streamed from its file, because the MSM's
 * scratch space must then also hold the points.
 */
const PART_POINTS = { resident: 2 ** 20, streamed: 2 ** 19 };

/** Number of source points per loading call. */
export const LOAD_SLICE_POINTS = 2 ** 16;
/** Number of source points per call of the full check. Their scratch space is then about as large as that of an MSM. */
const CHECK_SLICE_POINTS = 2 ** 15;

/** Approximate fraction of an MSM's cost that a precomputed table saves. */
export const TABLE_SAVING = 0.25;

/** The plan for a key's memory use. `planKey` derives the plan from the key's header before the key is loaded. */
export interface KeyPlan {
  /** The key as proofs use it: `isFolded` is false if its folded points do not fit. */
  readonly key: ZkeyFile;
  readonly wires: number;
  readonly publics: number;
  readonly domainSize: number;
  /** Whether each proof reads the points from the file. If so, memory holds only the scalar indices of the tables. */
  readonly isStreamed: boolean;
  /** Maximum number of points that an MSM processes at a time, which bounds the size of its scratch space. */
  readonly partPoints: number;
  /** Estimated size of the loaded key. It is an upper bound, unless the key has very many distinct coefficients. */
  readonly keyBytes: number;
  /** Size of the scratch space that suffices for any one step of loading the key. */
  readonly loadBytes: number;
  /** Size of the scratch space that suffices for any one step of the full check. A proof area is at least as large. */
  readonly checkBytes: number;
  readonly proof: ProofArea;
}

/** A key that has been loaded. It need not have passed the full check. */
export interface PreparedCircuit extends KeyPlan {
  readonly tables: Readonly<Record<MsmName, PointTable>>;
  readonly quotient: QuotientPlan;
  /**
   * Counters in shared memory, in the order of MSM_NAMES. Each counter estimates the point additions so far in all MSMs
   * over the corresponding table. Threads add to the counters atomically, and the main thread uses the totals to decide
   * when to precompute multiples.
   */
  readonly usage: BigUint64Array;
}

/**
 * Byte offsets within a proof area, the working memory of one proof. The area starts with the wire values.
 *
 * - `sample`: scratch space for estimating the costs of the MSMs, which can happen while the quotient is computed.
 * - `quotient`: the quotient uses the rest of the area, and leaves the scalars of the key's H points here.
 * - `work`: the end of those scalars. The rest is scratch space for the MSMs, except while the quotient is computed.
 * - `bytes`: the size of the whole area.
 */
export interface ProofArea {
  readonly sample: number;
  readonly quotient: number;
  readonly work: number;
  readonly bytes: number;
}

export interface MemoryLimits {
  /** Budget in bytes for one key's points and their precomputed multiples. */
  readonly tableBytesMax: number;
  /** Limit in bytes on the memory of one key and one proof. */
  readonly memoryBytesMax: number;
  /** If true, the key is only validated, so a proof need not fit. */
  readonly isLoadOnly?: boolean | undefined;
}

/** Returns the location in the zkey of a table's points. */
export function pointSource({ file, header, ranges, isFolded }: ZkeyFile, table: MsmName | 'b1'): PointSource {
  const group: GroupName = table === 'b2' ? 'g2' : 'g1';
  const { fileBytes } = GROUPS[group];
  const source = (name: string, { offset, length }: ByteRange, allowsInfinity: boolean): PointSource => ({
    file,
    offset,
    from: 0,
    to: length / fileBytes,
    group,
    name,
    allowsInfinity,
  });
  if (isFolded && ranges.folded && (table === 'c' || table === 'h')) {
    const c = { offset: ranges.folded.offset + G1_BYTES, length: header.wires * G1_BYTES };
    const h = { offset: c.offset + c.length, length: ranges.folded.length - G1_BYTES - c.length };
    return source(`folded ${table.toUpperCase()}`, table === 'c' ? c : h, true);
  }
  // Infinity is the correct point for a wire that does not occur in a matrix, but is never valid in H.
  return source(table.toUpperCase(), ranges[table], table !== 'h');
}

/** Divides all points of a section into consecutive slices of at most `pointsMax` points. */
export function splitSource(source: PointSource, pointsMax: number): PointSource[] {
  return Array.from({ length: Math.ceil(source.to / pointsMax) }, (_, i) => ({
    ...source,
    from: i * pointsMax,
    to: Math.min(source.to, (i + 1) * pointsMax),
  }));
}

/**
 * Returns the slices that the full check passes to `checkPoints`. The check covers what loading omits: the subgroup of
 * the B2 points, and the B1 points, which no proof uses.
 */
export const fullCheckSources = (key: ZkeyFile): PointSource[] =>
  (['b2', 'b1'] as const).flatMap((name) => splitSource(pointSource(key, name), CHECK_SLICE_POINTS));

/** Returns the byte offset, within a proof area, of the scalar that belongs to the first source point of an MSM. */
export function scalarsOffset({ key, publics, proof }: KeyPlan, name: MsmName): number {
  if (name === 'h') return proof.quotient;
  // The standard C section has no points for the constant wire and the public wires.
  return name === 'c' && !key.isFolded ? (publics + 1) * WORDS_BYTES : 0;
}

/**
 * Returns the size in bytes of the scratch space that `computeMsm` needs for a part of `table`. `entries` is the number
 * of entries in that part.
 */
export function partWorkBytes(
  kernels: KernelSizes,
  { isStreamed, partPoints }: Pick<KeyPlan, 'isStreamed' | 'partPoints'>,
  table: Pick<PointTable, 'group' | 'points'>,
  entries = table.points,
): number {
  const points = Math.min(entries, partPoints);
  const grouping = groupingWork(kernels, table.group, points);
  const bucketBytes = msmWorkBytes(kernels, widestShape(table.group, table.points), points + grouping.sumsMax);
  const bytes = Math.max(grouping.bytes, grouping.resultBytes + bucketBytes);
  if (!isStreamed) return bytes;
  return (
    tableBytes(kernels, plainShape(table.group), points) + aligned(4 * points) + Math.max(bytes, readWorkBytes(kernels))
  );
}

/**
 * Returns the size in bytes of the scratch space for loading `points` points. The points of a streamed key are validated
 * there, after `readWorkBytes` bytes, and then discarded.
 */
export const loadWorkBytes = (kernels: KernelSizes, isStreamed: boolean, group: GroupName, points: number): number =>
  readWorkBytes(kernels) + (isStreamed ? tableBytes(kernels, plainShape(group), points) : 0);

/**
 * Decides whether a key's points stay in memory or are streamed from the file, and whether its folded points are used.
 * Throws `circuit_too_large` if even a streamed proof with the standard sections is estimated to exceed
 * `limits.memoryBytesMax`.
 */
export function planKey(kernels: KernelSizes, key: ZkeyFile, limits: MemoryLimits): KeyPlan {
  const { wires, publics, domainSize } = key.header;
  // The number of points at infinity is not known yet, so assume that there are none.
  const tables = MSM_NAMES.map((name) => pointSource(key, name)).map(({ group, to }) => ({ group, points: to }));
  const pointBytes = tables.reduce((sum, { group, points }) => sum + tableBytes(kernels, plainShape(group), points), 0);
  const fixedBytes = tables.reduce((sum, { points }) => sum + 4 * points, estimateQuotientBytes(kernels, key));
  const checkBytes = aligned(sourceCheckBytes(kernels, 'g2', Math.min(CHECK_SLICE_POINTS, wires)));
  const plan = (isStreamed: boolean): KeyPlan => {
    const parts = { isStreamed, partPoints: isStreamed ? PART_POINTS.streamed : PART_POINTS.resident };
    const sample = aligned(wires * WORDS_BYTES);
    const quotient = sample + aligned(sampleWorkBytes(wires));
    const work = quotient + aligned(domainSize * WORDS_BYTES);
    // The steps of a single-threaded proof run in sequence, so they share one scratch area.
    const workBytes = Math.max(
      quotientWorkBytes(kernels, key.header, key.isFolded) - (work - quotient),
      ...tables.map((table) => partWorkBytes(kernels, parts, table)),
    );
    const loadSteps = tables.map(({ group, points }) =>
      loadWorkBytes(kernels, isStreamed, group, Math.min(LOAD_SLICE_POINTS, points)),
    );
    return {
      key,
      wires,
      publics,
      domainSize,
      ...parts,
      keyBytes: aligned(fixedBytes + (isStreamed ? 0 : pointBytes)),
      loadBytes: aligned(Math.max(...loadSteps)),
      checkBytes,
      proof: { sample, quotient, work, bytes: Math.max(checkBytes, work + aligned(workBytes)) },
    };
  };
  const resident = plan(false);
  if (pointBytes <= limits.tableBytesMax && plannedBytes(resident) <= limits.memoryBytesMax) return resident;
  const streamed = plan(true);
  const bytes = plannedBytes(streamed);
  if (bytes <= limits.memoryBytesMax) return streamed;
  // Folded points need a fourth vector in each proof, and a table of that size in the key.
  if (key.isFolded) return planKey(kernels, { ...key, isFolded: false }, limits);
  if (limits.isLoadOnly && bytes - streamed.proof.bytes <= limits.memoryBytesMax) return streamed;
  const neededMib = Math.ceil(bytes / 2 ** 20);
  throw new ZkraftError(
    'circuit_too_large',
    `the circuit (${wires} wires, domain size ${domainSize}) needs about ${neededMib} MiB of prover memory with the ${kernels.name} kernels, ` +
      `but the limit is ${Math.floor(limits.memoryBytesMax / 2 ** 20)} MiB`,
    {
      field: 'zkey',
      remedy:
        bytes < 2 ** 32
          ? 'give the process more memory'
          : 'WebAssembly cannot address more, so prove with the command backend (zkp.backend and zkp.command)',
    },
  );
}

/** Returns the memory that loading a key and computing its first proof need. */
export const plannedBytes = ({ keyBytes, loadBytes, proof }: KeyPlan): number => keyBytes + loadBytes + proof.bytes;

/** Estimates the size in bytes of a key's quotient tables, assuming that the key has few distinct coefficients. */
function estimateQuotientBytes({ packBytes, lanes }: KernelSizes, { header, ranges, isFolded }: ZkeyFile): number {
  // The encoded matrices A and B (the row programs) take at most 8 bytes per term plus 8 bytes per row. The NTT tables
  // stay below 4 MiB.
  const programs = 8 * Math.ceil(ranges.coefficients.length / COEFFICIENT_BYTES) + 2 * 8 * header.domainSize;
  const twiddles = Math.min(2 ** 22, 512 * header.domainSize);
  // The coefficients of a Poseidon hash that circom has simplified take a few hundred KiB.
  const coefficients = Math.min(2 ** 20, 4096 + ranges.coefficients.length);
  return programs + twiddles + coefficients + (isFolded ? (header.domainSize * packBytes) / lanes : 0);
}
