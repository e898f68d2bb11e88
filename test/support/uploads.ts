/** Uploads files directly to a store. */
import { sha256Hex } from '../../src/common/index.ts';
import { type Store, UPLOAD_PART_BYTES } from '../../src/store/index.ts';

/** Sends all missing parts of `content` and returns the digest under which the content was uploaded. */
export async function upload(
  { uploads }: Pick<Store, 'uploads'>,
  owner: string,
  content: Uint8Array,
  digest = sha256Hex(content),
): Promise<string> {
  const { id, missingParts } = await uploads.start(owner, { digest, bytes: content.length }, Infinity);
  for (const part of missingParts) {
    const bytes = content.subarray(part * UPLOAD_PART_BYTES, (part + 1) * UPLOAD_PART_BYTES);
    await uploads.writePart(owner, id, part, bytes.length, [bytes]);
  }
  return digest;
}
