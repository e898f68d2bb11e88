/** The inputs, outputs and progress reports that all ceremony steps share. */
import { ZkraftError } from '../../../common/core/index.ts';
import { type Output, writeOutputs } from '../../../common/node/index.ts';
import {
  type BinaryFile,
  containerHeader,
  type FileSource,
  isOnDisk,
  openPtau,
  openR1cs,
  openZkey,
  type PtauArray,
  type PtauFile,
  type R1csFile,
  readChunks,
  sectionHeader,
  sharedCopy,
  ZKEY_FORMAT,
  ZKEY_SECTION_IDS,
  type ZkeyFile,
  type ZkeyHeader,
  type ZkeySectionName,
  zkeyHeaderSections,
} from '../../formats/index.ts';
import type { PointSource } from '../../msm/index.ts';
import { openFile } from '../../node/index.ts';
import { partsOf } from '../math/index.ts';
import type { SetupPool, SetupPoolOptions } from '../pool.ts';
import { publicPtauFor } from '../public-ptau.ts';
import { domainSizeOf } from '../qap.ts';

export interface CeremonyOptions extends SetupPoolOptions {
  /** Receives the name of the current stage, and the completed fraction of the whole operation, from 0 to 1. */
  readonly onProgress?: ((stage: string, fraction: number) => void) | undefined;
}

/**
 * Where a new key goes:
 * - the path of a new or empty file, or of a pipe. Otherwise, the step rejects with `file_exists`. A failure leaves no file behind.
 * - `{ replace: path }`, which atomically replaces any file at that path. A contribution cannot be made again.
 * - a function, which must consume each chunk before it requests the next, because chunks share memory.
 */
export type KeyOutput = string | { readonly replace: string } | ((chunks: AsyncIterable<Uint8Array>) => Promise<void>);

/** Maximum number of rows and of wires. One G2 point per wire must fit in an array, which Node.js 20 limits to 4 GiB. */
const SIZE_MAX = 2 ** 24;

function checkSize(field: string, { wires, domainSize }: Pick<ZkeyHeader, 'wires' | 'domainSize'>): void {
  if (wires <= SIZE_MAX && domainSize <= SIZE_MAX) return;
  const message = `the circuit has ${wires} wires and a domain of ${domainSize} rows, and the limit for each is 2^24`;
  throw new ZkraftError('circuit_too_large', message, { field, remedy: 'run this step with snarkjs' });
}

/** Opens a file so that every thread can read it without receiving a copy. */
function openShared(source: FileSource, field: string): BinaryFile {
  const file = openFile(source, field);
  return isOnDisk(file) || file.buffer instanceof SharedArrayBuffer ? file : sharedCopy(file);
}

export function openCircuit(source: FileSource): R1csFile & { readonly domainSize: number } {
  const r1cs = openR1cs(openShared(source, 'r1cs'));
  const circuit = { ...r1cs, domainSize: domainSizeOf(r1cs) };
  checkSize('r1cs', circuit);
  return circuit;
}
export type Circuit = ReturnType<typeof openCircuit>;

export function openKey(source: FileSource, field = 'zkey'): ZkeyFile {
  const key = openZkey(openShared(source, field));
  checkSize(field, key.header);
  return key;
}

export function openPowers(source: FileSource, domainSize: number): PtauFile {
  const hermez = publicPtauFor(domainSize);
  const suitable = [hermez, hermez.alternative]
    .filter((file) => file !== undefined)
    .map(({ name, url }) => `${name} (${url})`);
  return openPtau(openShared(source, 'ptau'), domainSize, suitable.join(' or '));
}

/** Describes `count` points of a ptau file's array, from index `from` on. */
export const ptauPoints = ({ file, offsets }: PtauFile, name: PtauArray, from: number, count: number): PointSource => ({
  file,
  offset: offsets[name],
  from,
  to: from + count,
  group: name.endsWith('G2') ? 'g2' : 'g1',
  name,
  allowsInfinity: false,
  isPtau: true,
});

/** Describes all points of a key's section. */
export function keyPoints({ file, ranges }: ZkeyFile, section: 'b2' | 'c' | 'h'): PointSource {
  const { offset, length } = ranges[section];
  const group = section === 'b2' ? 'g2' : 'g1';
  const bytes = group === 'g2' ? 128 : 64;
  return {
    file,
    offset,
    from: 0,
    to: length / bytes,
    group,
    name: section.toUpperCase(),
    allowsInfinity: section !== 'h',
  };
}

/** Maximum number of points per call that adds each point once or a few times. */
export const PART_POINTS = 2 ** 14;
/** Number of points per call that multiplies each point by a scalar. Such a call takes about 0.1 s. */
export const SCALED_POINTS = 2 ** 11;

/** Divides the differences of two sources of equal length into parts. */
export const differencesOf = (source: PointSource, minus: PointSource | undefined, size: number) =>
  partsOf(source, size).map((part) => ({
    source: part,
    minus: minus && { ...minus, from: minus.from + part.from - source.from, to: minus.from + part.to - source.from },
  }));

export const sharedBytes = (length: number): Uint8Array => new Uint8Array(new SharedArrayBuffer(length));

export type Chunks = Iterable<Uint8Array> | AsyncIterable<Uint8Array>;

/** A section of a key to be written. Its chunks are requested only when all earlier sections have been written. */
export interface Section {
  readonly name: ZkeySectionName;
  readonly length: number;
  readonly chunks: Chunks;
}

export const sectionOf = (name: ZkeySectionName, bytes: Uint8Array): Section => ({
  name,
  length: bytes.length,
  chunks: [bytes],
});

/** Returns a section that `key` has, unchanged. */
export function copiedSection({ file, ranges }: ZkeyFile, name: ZkeySectionName): Section {
  const range = ranges[name] ?? { offset: 0, length: 0 };
  return { name, length: range.length, chunks: readChunks(file, range, 2 ** 22) };
}

/** Describes the file that an output names. */
export function outputOf(out: string | { readonly replace: string }): Output {
  const path = typeof out === 'string' ? out : out?.replace;
  if (typeof path === 'string' && path !== '') return { path, isEarlier: path === out ? undefined : () => true };
  throw new ZkraftError('invalid_input', 'out must be a path, { replace: path } or a function', { field: 'out' });
}

/** Writes a key. Rejects with the error of a section, `cancelled`, `disk_full`, `file_exists` or `file_invalid`. */
export async function writeKey(
  pool: SetupPool,
  out: KeyOutput,
  header: ZkeyHeader,
  sections: readonly Section[],
): Promise<void> {
  async function* chunks(): AsyncGenerator<Uint8Array> {
    const first = zkeyHeaderSections(header);
    yield containerHeader(ZKEY_FORMAT, first.length + sections.length);
    for (const [id, payload] of first) yield* [sectionHeader(id, payload.length), payload];
    for (const section of sections) {
      yield sectionHeader(ZKEY_SECTION_IDS[section.name], section.length);
      for await (const chunk of section.chunks) {
        pool.throwIfAborted();
        yield chunk;
      }
    }
  }
  if (typeof out === 'function') return await out(chunks());
  await writeOutputs({ ...outputOf(out), content: chunks() });
}

/** Receives the completed fraction of some work, from 0 to 1. `stage` names the part of it that is running. */
export type Report = (fraction: number, stage?: string) => void;

export const reportTo =
  ({ onProgress, signal }: CeremonyOptions): Report =>
  (fraction, stage = '') => {
    if (!signal?.aborted) onProgress?.(stage, Math.min(1, fraction));
  };

/** Divides work into consecutive stages, given their names and relative durations. Returns each stage's report. */
export function stagesOf<Name extends string>(
  report: Report,
  durations: Readonly<Record<Name, number>>,
): Record<Name, Report> {
  const entries = Object.entries<number>(durations);
  const total = entries.reduce((sum, [, duration]) => sum + duration, 0) || 1;
  let end = 0;
  const reports = entries.map(([name, duration]) => {
    const start = end;
    end += duration;
    return [name, (fraction: number, stage = name) => report((start + fraction * duration) / total, stage)];
  });
  return Object.fromEntries(reports);
}
