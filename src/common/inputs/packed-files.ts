/**
 * Unpacks circuit files in the forms in which projects publish them: compressed with gzip or Brotli, or split into the
 * chunks of ZK Email's fork of snarkjs.
 *
 * That fork stores sections 1 to 10 of a key in the files NAME.zkeyb to NAME.zkeyk. A chunk has the signature `zkyb` to
 * `zkyk`, a version (u32), the section count 1 (u32), the payload's length (u64) and the payload. See
 * prover/formats/container.ts for the format of a whole key.
 */
import { createReadStream, type ReadStream, writeFile } from 'node:fs';
import { stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename } from 'node:path';
import { pipeline, type Readable } from 'node:stream';
import { promisify } from 'node:util';
import { createBrotliDecompress, createGunzip } from 'node:zlib';
import { messageOf, ZkraftError } from '../core/errors.ts';
import { BLOB_BYTES_MAX, describeFormat, FILE_HEAD_BYTES, kindOfFile, wrongFormat } from '../core/file-formats.ts';
import { diskFailure, TemporaryFile } from '../node/files.ts';

/** The files that can be packed. */
export type PackedKind = 'zkey' | 'wasm' | 'r1cs';

export const isPackedKind = (name: string | undefined): name is PackedKind =>
  name === 'zkey' || name === 'wasm' || name === 'r1cs';

export interface UnpackOptions {
  readonly signal?: AbortSignal | undefined;
  /** Receives the fraction of the packed bytes that have been read. It is not called for a plain file. */
  readonly onProgress?: ((fraction: number) => void) | undefined;
}

/** A plain circuit file. */
export interface UnpackedFile {
  /** The path of the temporary copy, or the given path if the file was not packed. */
  readonly path: string;
  /** Removes the temporary copy, if there is one. Otherwise the copy is removed when the process exits. */
  close(): void;
}

/** Maximum ratio of unpacked to packed bytes. A key holds random points, so real keys stay far below it. */
const EXPANSION_MAX = 1_000;
/** A ratio that few real files exceed. */
const EXPANSION_USUAL = 8;
const BLOCK_BYTES = 256 * 1024;
const CHUNK_LETTERS = [...'bcdefghijk'];
const COPY_AGAIN = 'download it again';

/**
 * Returns the plain form of a proving key, witness calculator or constraint system. A file that is compressed with gzip or
 * Brotli is unpacked into the temporary directory (TMPDIR), in bounded memory. So is a key in ZK Email's chunks, plain or
 * compressed, if `path` is any one of them. Every other path is returned unchanged. Without `kind`, any of the three is
 * accepted.
 *
 * Rejects with:
 * - `zkey_invalid`, `circuit_wasm_invalid` or `r1cs_invalid` if the file has another known format.
 * - `file_corrupt` if a compressed file or a chunk is truncated or damaged.
 * - `file_not_found` if a chunk is missing, and `zkey_chunks_mismatch` if the chunks are from different keys.
 * - `artifact_too_large` if the result would exceed 1,000 times the packed size, 64 GiB or the length that it declares.
 * - `disk_full` or `cancelled`.
 *
 * @example
 * const key = await unpackFile('zkey.br', 'zkey');
 * const circuit = await circuitFromFiles({ zkey: key.path });
 * await prover.proveWitness(circuit, 'witness.wtns').finally(key.close);
 */
export async function unpackFile(path: string, kind?: PackedKind, options: UnpackOptions = {}): Promise<UnpackedFile> {
  const unchanged = { path, close: () => {} };
  // The caller reports a path that is not a readable file.
  const bytes = await sizeOf(path);
  if (!bytes) return unchanged;
  const source = { path, bytes, field: kind ?? 'file' };
  const { head, compression } = await inspect(source);
  const found = kindOfFile(head);
  const letter = kind === undefined || kind === 'zkey' ? chunkLetterOf(head) : undefined;
  if (letter === undefined && !(kind ? found === kind : isPackedKind(found))) {
    const description = describeFormat(head, path);
    if (kind === undefined || !(description || compression)) return unchanged;
    throw wrongFormat(
      kind,
      `the ${compression ? `${compression} content of the ` : ''}${kind} file ${path}`,
      description,
    );
  }
  if (letter === undefined && compression === undefined) return unchanged;

  const sources = letter === undefined ? [source] : await findChunks(source, letter);
  const unpacker = new Unpacker(sources, options);
  let copy: TemporaryFile | undefined;
  try {
    copy = new TemporaryFile(tmpdir(), 'zkraft-unpacked-');
    for await (const block of letter
      ? unpacker.chunks()
      : found === 'wasm'
        ? unpacker.module()
        : unpacker.container()) {
      await promisify(writeFile)(copy.descriptor, block);
    }
    return { path: copy.path, close: copy.close };
  } catch (error) {
    copy?.close();
    throw diskFailure(error, `the unpacked copy of ${path} in ${tmpdir()} (TMPDIR)`, 'file_invalid');
  } finally {
    unpacker.close();
  }
}

interface Source {
  readonly path: string;
  /** Size on disk. */
  readonly bytes: number;
  /** The option that supplied the file. */
  readonly field: string;
}

type Compression = 'gzip' | 'Brotli' | undefined;

async function sizeOf(path: string): Promise<number | undefined> {
  const stats = await stat(path).catch(() => undefined);
  return stats?.isFile() ? stats.size : undefined;
}

const chunkLetterOf = (head: Buffer): string | undefined => /^zky([b-k])/.exec(head.toString('latin1', 0, 4))?.[1];

/** Finds the compression of a file, and returns the first bytes of its content. */
async function inspect(source: Source): Promise<{ head: Buffer; compression: Compression }> {
  const peek = async (compression: Compression) => {
    const reader = new ContentReader(source, compression);
    return { head: await reader.upTo(FILE_HEAD_BYTES).finally(() => reader.close()), compression };
  };
  const plain = await peek(undefined);
  if (plain.head[0] === 0x1f && plain.head[1] === 0x8b) return await peek('gzip');
  if (kindOfFile(plain.head) ?? chunkLetterOf(plain.head)) return plain;
  // Brotli has no signature, and can decode other bytes by chance.
  const isExpected = source.path.endsWith('.br') && describeFormat(plain.head) === undefined;
  if (isExpected) return await peek('Brotli');
  const decoded = await peek('Brotli').catch(() => undefined);
  return decoded && describeFormat(decoded.head) !== undefined ? decoded : plain;
}

/** Lists all chunks of a key, given the one that holds the section `letter`. */
async function findChunks({ path, field }: Source, letter: string): Promise<Source[]> {
  const suffix = new RegExp(`^.*zkey${letter}(.*)$`).exec(basename(path))?.[1];
  if (suffix === undefined) {
    const message = `${path} is the chunk NAME.zkey${letter} of a key, and the other chunks are found by their names`;
    const remedy = 'restore the names NAME.zkeyb to NAME.zkeyk';
    throw new ZkraftError('file_invalid', message, { field, remedy });
  }
  const paths = CHUNK_LETTERS.map((other) => path.slice(0, -suffix.length - 1) + other + suffix);
  const sizes = await Promise.all(paths.map(sizeOf));
  const missing = paths.filter((_, i) => sizes[i] === undefined);
  if (missing.length > 0) {
    const message = `the key has ten chunks, but lacks ${missing.join(', ')}`;
    const remedy = 'download every chunk into the same directory';
    throw new ZkraftError('file_not_found', message, { field, remedy });
  }
  return paths.map((chunk, i) => ({ path: chunk, bytes: sizes[i] as number, field }));
}

/** Reads the decompressed content of a file sequentially. */
class ContentReader {
  readonly source: Source;
  readonly #compression: Compression;
  readonly #file: ReadStream;
  readonly #stream: Readable;
  readonly #blocks: AsyncIterator<Buffer>;
  readonly #onBlock: ((packedBytes: number) => void) | undefined;
  #block: Buffer = Buffer.alloc(0);

  /** `onBlock` receives the position in the file, and may throw to stop the reader. */
  constructor(source: Source, compression: Compression, onBlock?: (packedBytes: number) => void) {
    this.source = source;
    this.#compression = compression;
    this.#onBlock = onBlock;
    this.#file = createReadStream(source.path, { highWaterMark: BLOCK_BYTES });
    const decoder = compression === 'gzip' ? createGunzip : createBrotliDecompress;
    // The iterator reports the errors of the pipeline.
    this.#stream = compression ? pipeline(this.#file, decoder({ chunkSize: BLOCK_BYTES }), () => {}) : this.#file;
    this.#blocks = this.#stream[Symbol.asyncIterator]();
  }

  /** Yields the next `count` bytes, or fewer if the content ends. */
  async *blocksUpTo(count: number): AsyncGenerator<Buffer> {
    for (let left = count; left > 0; ) {
      if (this.#block.length === 0) {
        const next = await this.#blocks.next().catch((cause: NodeJS.ErrnoException) => {
          if (cause.syscall === undefined) throw this.corrupt(`${this.#compression}: ${messageOf(cause)}`);
          const { path, field } = this.source;
          throw new ZkraftError('file_not_found', `${path} cannot be read: ${cause.message}`, { field, cause });
        });
        if (next.done) return;
        this.#block = next.value;
        this.#onBlock?.(this.#file.bytesRead);
      }
      const part = this.#block.subarray(0, left);
      this.#block = this.#block.subarray(part.length);
      left -= part.length;
      yield part;
    }
  }

  /** Yields exactly `count` bytes. */
  async *blocks(count: number): AsyncGenerator<Buffer> {
    let left = count;
    for await (const block of this.blocksUpTo(count)) {
      left -= block.length;
      yield block;
    }
    if (left > 0) throw this.corrupt(`at least ${left} bytes are missing`);
  }

  upTo = (count: number): Promise<Buffer> => collect(this.blocksUpTo(count));
  take = (count: number): Promise<Buffer> => collect(this.blocks(count));

  /** Requires the end of the content. gzip verifies its checksum only there. */
  async end(limit: string): Promise<void> {
    if ((await this.upTo(1)).length > 0) await this.tooLarge(limit);
  }

  corrupt(reason: string): ZkraftError {
    const { path, field } = this.source;
    return new ZkraftError('file_corrupt', `${path} is truncated or damaged (${reason}); ${COPY_AGAIN}`, { field });
  }

  async tooLarge(limit: string): Promise<never> {
    const { path, bytes, field } = this.source;
    // A damaged stream yields wrong lengths before the decoder notices, so read on to report the real cause.
    for await (const _ of this.blocksUpTo(EXPANSION_USUAL * bytes));
    const message = `${path} expands beyond ${limit}; ${COPY_AGAIN}, or decompress it yourself if you trust it`;
    throw new ZkraftError('artifact_too_large', message, { field });
  }

  close(): void {
    this.#stream.destroy();
  }
}

async function collect(blocks: AsyncIterable<Buffer>): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const block of blocks) parts.push(block);
  return Buffer.concat(parts);
}

const uint32 = (value: number): Buffer => Buffer.from(Uint32Array.of(value).buffer);

/** Yields the bytes of the plain file, within the limit on its size. */
class Unpacker {
  readonly #sources: readonly Source[];
  readonly #options: UnpackOptions;
  readonly #packedBytes: number;
  readonly #bytesMax: number;
  #openedBytes = 0;
  #declaredBytes = 0;
  #reader: ContentReader | undefined;

  constructor(sources: readonly Source[], options: UnpackOptions) {
    this.#sources = sources;
    this.#options = options;
    this.#packedBytes = sources.reduce((sum, { bytes }) => sum + bytes, 0);
    this.#bytesMax = Math.min(EXPANSION_MAX * this.#packedBytes, BLOB_BYTES_MAX);
  }

  get #limit(): string {
    return `its limit of ${this.#bytesMax} bytes (${EXPANSION_MAX} times the packed size, at most 64 GiB)`;
  }

  /** Unpacks a WebAssembly module, which does not declare its length. */
  async *module(): AsyncGenerator<Buffer> {
    const reader = await this.#open(0);
    yield* reader.blocksUpTo(this.#bytesMax);
    await reader.end(this.#limit);
  }

  /** Unpacks a .zkey or .r1cs file. */
  async *container(): AsyncGenerator<Buffer> {
    const reader = await this.#open(0);
    const header = await reader.take(12);
    yield header;
    // The parser rejects a larger count anyway, and millions of empty sections would take hours to copy.
    if (header.readUInt32LE(8) > 255) throw reader.corrupt('it declares too many sections');
    for (let left = header.readUInt32LE(8); left > 0; left--) {
      const section = await reader.take(12);
      const length = await this.#declare(reader, section.subarray(4));
      yield section;
      yield* reader.blocks(length);
    }
    await reader.end('the length that its sections declare');
  }

  /** Joins chunks in the order of their sections, which is the order in which snarkjs writes a key after a contribution. */
  async *chunks(): AsyncGenerator<Buffer> {
    yield Buffer.concat([Buffer.from('zkey'), uint32(1), uint32(CHUNK_LETTERS.length)]);
    let expected: KeyShape | undefined;
    for (const [i, letter] of CHUNK_LETTERS.entries()) {
      const reader = await this.#open(i);
      const mismatch = (reason: string): ZkraftError => {
        const message = `${reader.source.path} ${reason}`;
        const remedy = 'download all ten chunks from the same release';
        return new ZkraftError('zkey_chunks_mismatch', message, { field: reader.source.field, remedy });
      };
      const otherKey = `is not from the same key as ${this.#sources[1]?.path}`;
      const id = i + 1;
      const header = await reader.take(20);
      const actual = chunkLetterOf(header);
      if (actual !== letter) throw mismatch(`is the chunk NAME.zkey${actual} under another name`);
      const length = await this.#declare(reader, header.subarray(12));
      if ((expected?.lengths[id] ?? length) !== length) throw mismatch(`${otherKey}, because its size differs`);
      yield Buffer.concat([uint32(id), header.subarray(12)]);
      if ((id === HEADER_ID || id === CONTRIBUTIONS_ID) && length <= SMALL_SECTION_BYTES_MAX) {
        const payload = await reader.take(length);
        if (id === HEADER_ID) expected = shapeOf(payload);
        else if (expected && lastDeltaOf(payload)?.equals(expected.delta) === false) {
          throw mismatch(`${otherKey}, because it ends with another contribution`);
        }
        yield payload;
      } else {
        yield* reader.blocks(length);
      }
      await reader.end('the length that it declares');
    }
  }

  /** Closes the file that is being read. */
  close(): void {
    this.#reader?.close();
  }

  async #open(index: number): Promise<ContentReader> {
    this.close();
    const source = this.#sources[index] as Source;
    const { signal, onProgress } = this.#options;
    const { head, compression } = await inspect(source);
    if (this.#sources.length > 1 && chunkLetterOf(head) === undefined) {
      const description = describeFormat(head) ?? `not a chunk of a key; ${COPY_AGAIN}`;
      throw wrongFormat('zkey', source.path, description);
    }
    const start = this.#openedBytes;
    this.#openedBytes += source.bytes;
    this.#reader = new ContentReader(source, compression, (position) => {
      if (signal?.aborted) throw new ZkraftError('cancelled', `unpacking ${source.path} was interrupted`);
      onProgress?.((start + position) / this.#packedBytes);
    });
    return this.#reader;
  }

  /** Decodes the length of a section, and counts it against the limit before any of it is written. */
  async #declare(reader: ContentReader, encoded: Buffer): Promise<number> {
    const length = Number(encoded.readBigUInt64LE());
    this.#declaredBytes += length;
    if (this.#declaredBytes <= this.#bytesMax) return length;
    return await reader.tooLarge(this.#limit);
  }
}

const HEADER_ID = 2;
const CONTRIBUTIONS_ID = 10;
/** Maximum size of a section that is examined in memory. It allows for 30,000 contributions. */
const SMALL_SECTION_BYTES_MAX = 16 * 1024 * 1024;
const G1_BYTES = 64;

/** What the header of a key says about its other sections. */
interface KeyShape {
  /** Lengths of the point sections by ID. */
  readonly lengths: Readonly<Record<number, number>>;
  /** Delta in G1, which every contribution changes. */
  readonly delta: Buffer;
}

/** Reads the header section of a BN254 Groth16 key. The key's parser explains what is wrong with any other header. */
function shapeOf(header: Buffer): KeyShape | undefined {
  if (header.length !== 660) return undefined;
  const wires = G1_BYTES * header.readUInt32LE(72);
  const publics = G1_BYTES * header.readUInt32LE(76);
  const domain = G1_BYTES * header.readUInt32LE(80);
  return {
    lengths: { 3: publics + G1_BYTES, 5: wires, 6: wires, 7: 2 * wires, 8: wires - publics - G1_BYTES, 9: domain },
    delta: header.subarray(468, 468 + G1_BYTES),
  };
}

/** Returns delta after the last contribution, if there is one. See prover/formats/contributions.ts for the format. */
function lastDeltaOf(section: Buffer): Buffer | undefined {
  const fixedBytes = 392;
  let delta: Buffer | undefined;
  for (let at = 68; at + fixedBytes <= section.length; at += fixedBytes + section.readUInt32LE(at + fixedBytes - 4)) {
    delta = section.subarray(at, at + G1_BYTES);
  }
  return delta;
}
