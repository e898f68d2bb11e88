/** Writes keys in the chunk format of ZK Email's fork of snarkjs. */
import { writeFileSync } from 'node:fs';
import { readContainer, ZKEY_FORMAT } from '../../src/prover/formats/index.ts';

/** Writes sections 1 to 10 to `path` + `b` + `suffix` and so on, each transformed by `pack`. */
export function writeChunks(
  zkey: Uint8Array,
  path: string,
  suffix = '',
  pack: (chunk: Buffer) => Uint8Array = (chunk) => chunk,
): void {
  for (const [id, payload] of readContainer(zkey, ZKEY_FORMAT)) {
    if (id > 10) continue;
    const letter = String.fromCharCode(97 + id);
    const header = Buffer.alloc(20);
    header.write(`zky${letter}\x01\0\0\0\x01`);
    header.writeUInt32LE(payload.length, 12);
    writeFileSync(path + letter + suffix, pack(Buffer.concat([header, payload])));
  }
}
