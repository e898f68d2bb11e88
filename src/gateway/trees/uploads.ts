/** Reads the leaves or the rows of an append. */
import type { FastifyRequest } from 'fastify';
import {
  APPEND_LEAVES_MAX,
  ELEMENT_BYTES,
  packElements,
  parseTreeValue,
  splitLines,
  unpackElements,
  ZkraftError,
} from '../../common/index.ts';
import type { TreeHasher } from '../../prover/internal.ts';
import { bodyOf, CHUNK_OVERHEAD_BYTES } from '../admission.ts';

/** Maximum length of a line: up to 78 characters for the leaf, plus an allowance for white space. */
const LINE_LENGTH_MAX = 128;
/** Number of leaves that are parsed in one turn. */
const SLICE_LEAVES = 2_048;
/** Memory for a leaf until its change runs: the packed leaf in its slice and in the complete append. */
const LEAF_BYTES = 2 * ELEMENT_BYTES;
/** Memory for the leaf of a row: packed, and in decimal as a string, in the response's text and in the socket's buffer. */
const HASHED_LEAF_BYTES = ELEMENT_BYTES + 3 * 96;

const KEEP_LINE_BREAKS =
  'end each leaf with a line break. With curl, use --data-binary @FILE, because -d removes the line breaks';

/** Validates and packs leaves, one slice in each of the client's turns. */
async function packLeaves(
  { admission }: FastifyRequest,
  texts: readonly string[],
  fieldOf: (i: number) => string,
): Promise<Uint8Array[]> {
  admission.reserve(texts.length * LEAF_BYTES);
  const slices: Uint8Array[] = [];
  for (let at = 0; at < texts.length; at += SLICE_LEAVES) {
    const slice = texts.slice(at, at + SLICE_LEAVES);
    const pack = () => packElements(slice.map((text, i) => parseTreeValue(text, fieldOf(at + i), 'invalid_leaf')));
    slices.push(await admission.parse(pack));
  }
  return slices;
}

/** Validates and packs the `leaves` array of a JSON body. */
export async function readLeafArray(request: FastifyRequest, leaves: readonly string[]): Promise<Uint8Array> {
  return Buffer.concat(await packLeaves(request, leaves, (i) => `leaves[${i}]`));
}

/**
 * Validates the `rows` array of a JSON body, and hashes it in one of the client's slots for tree changes. Returns the
 * leaves, packed and in decimal. The caller thus needs no further resource to respond once the change has committed.
 */
export async function hashRowArray(
  request: FastifyRequest,
  rows: readonly (readonly string[])[],
  hasher: TreeHasher,
): Promise<{ packed: Uint8Array; decimal: string[] }> {
  const { admission } = request;
  const columns = rows[0]?.length ?? 1;
  const uneven = rows.findIndex((row) => row.length !== columns);
  if (uneven >= 0) {
    const field = `rows[${uneven}]`;
    const message = `${field} has length ${rows[uneven]?.length}, but rows[0] has length ${columns}`;
    throw new ZkraftError('invalid_leaf', message, { field, remedy: 'give every row the same number of values' });
  }
  admission.reserve(rows.length * HASHED_LEAF_BYTES);
  const fieldOf = (i: number) => `rows[${Math.floor(i / columns)}][${i % columns}]`;
  const values = Buffer.concat(await packLeaves(request, rows.flat(), fieldOf));
  const packed = await admission.inSlot('tree_writes', () => hasher.hashRows(values, columns));
  const decimal = await admission.parse(() => unpackElements(packed, 'leaves').map(String));
  return { packed, decimal };
}

/** Validates and packs a body with one leaf per line. Resolves only if the complete body was received. */
export async function readLeafLines(request: FastifyRequest): Promise<Uint8Array> {
  if ((request.headers['content-encoding'] ?? 'identity') !== 'identity') {
    throw new ZkraftError('unsupported_media_type', 'Content-Encoding is not supported', {
      remedy: 'send the leaves uncompressed',
    });
  }
  async function* texts(): AsyncGenerator<string, void> {
    for await (const chunk of bodyOf(request)) {
      request.admission.reserve(CHUNK_OVERHEAD_BYTES);
      yield chunk.toString();
    }
  }
  function tooLong(line: number): ZkraftError {
    const message = `line ${line} has more than ${LINE_LENGTH_MAX} characters`;
    return new ZkraftError('invalid_leaf', message, { field: `line ${line}`, remedy: KEEP_LINE_BREAKS });
  }
  const slices: Uint8Array[] = [];
  let count = 0;
  for await (const lines of splitLines(texts(), LINE_LENGTH_MAX, tooLong)) {
    if (count + lines.length > APPEND_LEAVES_MAX) {
      throw new ZkraftError('body_too_large', `an append may have at most ${APPEND_LEAVES_MAX} lines`, {
        remedy: 'split the leaves into several requests, as zkraft trees import does',
      });
    }
    // Only the last line can lack its line break.
    if (count === 0 && /[^\r\n]$/.test(lines[0] ?? '')) {
      const message = 'the body has no line break, so it may be several leaves that were joined';
      throw new ZkraftError('invalid_leaves', message, { field: 'leaves', remedy: KEEP_LINE_BREAKS });
    }
    const leaves = lines.map((line) => line.trim());
    slices.push(...(await packLeaves(request, leaves, (i) => `line ${count + i + 1}`)));
    count += lines.length;
  }
  return Buffer.concat(slices);
}
