/**
 * Turns the bytes of a user's file into text, as the WHATWG Encoding Standard does: a byte order mark selects UTF-8 or
 * UTF-16, the default is UTF-8, and invalid bytes become U+FFFD. The code that uses a value must refuse that character.
 */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';

type Decoder = InstanceType<typeof TextDecoder>;

const decoderFor = (start: Uint8Array): Decoder => new TextDecoder(getBOMEncoding(start) ?? 'utf-8');

export const decodeText = (bytes: Uint8Array): string => decoderFor(bytes).decode(bytes);

/** Like `decodeText`, for a stream. Its first chunk must not end inside the byte order mark. */
export async function* decodeChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string, void> {
  let decoder: Decoder | undefined;
  for await (const chunk of chunks) {
    decoder ??= decoderFor(chunk);
    yield decoder.decode(chunk, { stream: true });
  }
  yield decoder?.decode() ?? '';
}
