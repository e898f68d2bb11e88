/** Uploads files directly to a store. */
import { sha256Hex } from '../../src/common/index.ts';
import type { Store } from '../../src/store/index.ts';

/** Sends all missing parts of `content` and returns the digest under which the content was uploaded. */
export async function upload(
  { uploads }: Pick<Store, 'uploads'>,
  owner: string,
  content: Uint8Array,
  digest = sha256Hex(content),
): Promise<string> {
  const { id, partBytes, missingParts } = await uploads.start(owner, { digest, bytes: content.length }, Infinity);
  for (const part of missingParts) {
    const bytes = content.subarray(part * partBytes, (part + 1) * partBytes);
    await uploads.writePart(owner, id, part, bytes.length, [bytes]);
  }
  return digest;
}
