/**
 * The iden3 binary container format, used by .r1cs, .wtns, .zkey and .ptau files. Integers are little-endian.
 *
 * A file contains:
 * - a magic string (4 ASCII bytes)
 * - a version (u32)
 * - a section count (u32)
 * - the sections, in any order, each with an ID (u32), a payload length in bytes (u64) and the payload
 *
 * The reader checks every length against the input and returns views without copying. Unlike snarkjs, the reader
 * rejects duplicates of known sections and trailing bytes, which different tools could interpret differently. Each
 * format's parser decides whether to reject unknown sections.
 */
import {
  describeFormat,
  type ErrorCode,
  type ErrorDetails,
  FILE_HEAD_BYTES,
  viewOf,
  ZkraftError,
} from '../../common/core/index.ts';
import { type BinaryFile, type ByteRange, readRange } from './binary-file.ts';

export interface ContainerFormat {
  readonly magic: 'r1cs' | 'wtns' | 'zkey' | 'ptau';
  readonly version: number;
  /** Allowed section IDs and their names for error messages. */
  readonly sections: Readonly<Record<number, string>>;
  /** Error code for malformed files. */
  readonly code: ErrorCode;
}

const HEADER_BYTES = 12;
const SECTION_HEADER_BYTES = 12;
/** Limit on the section count. No supported format has more than eleven sections. */
const SECTIONS_MAX = 32;
const COPY_AGAIN = 'download or generate it again';

function fail(format: ContainerFormat, problem: string, reason?: ErrorDetails['reason'], remedy?: string): never {
  throw new ZkraftError(format.code, `the .${format.magic} file ${problem}`, {
    field: format.magic,
    details: reason && { reason },
    remedy,
  });
}

/** Returns the section payloads by ID, as views of `bytes`. */
export function readContainer(bytes: Uint8Array, format: ContainerFormat): ReadonlyMap<number, Uint8Array> {
  const ranges = locateSections(bytes, format);
  rejectUnknownSections(ranges, format);
  return new Map([...ranges].map(([id, range]) => [id, readRange(bytes, range)]));
}

/** Returns the location of each section's payload by ID, including unknown IDs. Reads only the section headers. */
export function locateSections(file: BinaryFile, format: ContainerFormat): ReadonlyMap<number, ByteRange> {
  const total = file.length;
  if (total < HEADER_BYTES) fail(format, `has ${total} bytes: too short for a header`, 'signature', COPY_AGAIN);
  const header = readRange(file, { offset: 0, length: HEADER_BYTES });
  const magic = String.fromCharCode(...header.subarray(0, 4));
  if (magic !== format.magic) {
    // Do not quote unrecognized bytes: the caller may have passed a file of private inputs by mistake.
    const actual = describeFormat(readRange(file, { offset: 0, length: Math.min(total, FILE_HEAD_BYTES) }));
    fail(format, actual ? `is actually ${actual}` : `does not begin with the signature "${format.magic}"`, 'signature');
  }
  const version = viewOf(header).getUint32(4, true);
  if (version !== format.version)
    fail(format, `has version ${version}; only ${format.version} is supported`, 'version');
  const count = viewOf(header).getUint32(8, true);
  if (count > SECTIONS_MAX) fail(format, `declares ${count} sections; at most ${SECTIONS_MAX} are allowed`);

  const sections = new Map<number, ByteRange>();
  let at = HEADER_BYTES;
  for (let i = 0; i < count; i++) {
    if (total - at < SECTION_HEADER_BYTES)
      fail(format, `is truncated in the header of section ${i + 1} of ${count}`, 'truncated', COPY_AGAIN);
    const view = viewOf(readRange(file, { offset: at, length: SECTION_HEADER_BYTES }));
    const id = view.getUint32(0, true);
    const size = view.getBigUint64(4, true);
    at += SECTION_HEADER_BYTES;
    const name = format.sections[id] ?? 'unknown';
    if (sections.has(id) && id in format.sections) fail(format, `has a duplicate section ${id} (${name})`);
    const remaining = total - at;
    if (size > BigInt(remaining))
      fail(
        format,
        `is truncated: it declares ${size} bytes for section ${id} (${name}), but only ${remaining} follow`,
        'truncated',
        COPY_AGAIN,
      );
    sections.set(id, { offset: at, length: Number(size) });
    at += Number(size);
  }
  if (at !== total) fail(format, `has ${total - at} bytes after its last section`);
  return sections;
}

export function rejectUnknownSections(sections: ReadonlyMap<number, unknown>, format: ContainerFormat): void {
  for (const id of sections.keys()) {
    if (format.sections[id] === undefined) fail(format, `has a section with unknown ID ${id}`);
  }
}

/** Returns the section with the given ID. Throws an error with the code `format.code` if the section is missing. */
export function requireSection<T>(sections: ReadonlyMap<number, T>, id: number, format: ContainerFormat): T {
  const section = sections.get(id);
  if (section === undefined) return fail(format, `is missing section ${id} (${format.sections[id]})`);
  return section;
}

/** Encodes the start of a container file that has `count` sections. */
export function containerHeader(format: Pick<ContainerFormat, 'magic' | 'version'>, count: number): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES);
  bytes.set(new TextEncoder().encode(format.magic));
  viewOf(bytes).setUint32(4, format.version, true);
  viewOf(bytes).setUint32(8, count, true);
  return bytes;
}

/** Encodes the bytes that precede a section's payload of `length` bytes. */
export function sectionHeader(id: number, length: number): Uint8Array {
  const bytes = new Uint8Array(SECTION_HEADER_BYTES);
  viewOf(bytes).setUint32(0, id, true);
  viewOf(bytes).setBigUint64(4, BigInt(length), true);
  return bytes;
}

/** Encodes a container file with the sections in the order given. */
export function writeContainer(
  format: Pick<ContainerFormat, 'magic' | 'version'>,
  sections: readonly (readonly [id: number, payload: Uint8Array])[],
): Uint8Array {
  const parts = [
    containerHeader(format, sections.length),
    ...sections.flatMap(([id, payload]) => [sectionHeader(id, payload.length), payload]),
  ];
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/** A sequential reader for one section. A read past the end throws, and `end()` throws if unread bytes remain. */
export class SectionReader {
  readonly bytes: Uint8Array;
  offset = 0;
  readonly #view: DataView;
  readonly #format: ContainerFormat;
  readonly #name: string;

  constructor(sections: ReadonlyMap<number, Uint8Array>, id: number, format: ContainerFormat) {
    this.bytes = requireSection(sections, id, format);
    this.#view = viewOf(this.bytes);
    this.#format = format;
    this.#name = format.sections[id] ?? `section ${id}`;
  }

  get remaining(): number {
    return this.bytes.length - this.offset;
  }

  u32(): number {
    const at = this.#advance(4);
    return this.#view.getUint32(at, true);
  }

  u64(): bigint {
    const at = this.#advance(8);
    return this.#view.getBigUint64(at, true);
  }

  take(count: number): Uint8Array {
    const at = this.#advance(count);
    return this.bytes.subarray(at, at + count);
  }

  end(): void {
    if (this.remaining !== 0) this.fail('has unexpected trailing bytes');
  }

  fail(reason: string, code: ErrorCode = this.#format.code, details?: ErrorDetails): never {
    throw new ZkraftError(code, `the "${this.#name}" section of the .${this.#format.magic} file ${reason}`, {
      field: this.#name,
      details,
    });
  }

  #advance(count: number): number {
    if (count > this.remaining) this.fail(`is truncated by at least ${count - this.remaining} bytes`);
    const at = this.offset;
    this.offset += count;
    return at;
  }
}

/** Returns a reader for the first kilobyte of a section, which is enough for the header section of every format. */
export function prefixReader(
  file: BinaryFile,
  sections: ReadonlyMap<number, ByteRange>,
  id: number,
  format: ContainerFormat,
): SectionReader {
  const { offset, length } = requireSection(sections, id, format);
  return new SectionReader(new Map([[id, readRange(file, { offset, length: Math.min(length, 1024) })]]), id, format);
}
