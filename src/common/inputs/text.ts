/**
 * Turns the bytes of a user's file into text, as the WHATWG Encoding Standard does: a byte order mark selects UTF-8 or
 * UTF-16, the default is UTF-8, and invalid bytes become U+FFFD. The code that uses a value must refuse that character.
 */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';

type Decoder = InstanceType<typeof TextDecoder>;

const decoderFor = (start: Uint8Array): Decoder => new TextDecoder(getBOMEncoding(start) ?? 'utf-8');

export const decodeText = (bytes: Uint8Array): string => decoderFor(bytes).decode(bytes);

/** Like `decodeText`, for a stream. */
export async function* decodeChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string, void> {
  let decoder: Decoder | undefined;
  let held: Uint8Array = new Uint8Array();
  for await (let chunk of chunks) {
    if (decoder === undefined) {
      if (held.length > 0) chunk = Uint8Array.from([...held, ...chunk]);
      // A pipe can deliver half of a byte order mark of UTF-16, whose bytes are FE and FF.
      if (chunk.length < 2 && chunk.every((byte) => byte >= 0xfe)) {
        held = Uint8Array.from(chunk);
        continue;
      }
      decoder = decoderFor(chunk);
    }
    yield decoder.decode(chunk, { stream: true });
  }
  yield decoder?.decode() ?? decodeText(held);
}
