import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text as textOf } from 'node:stream/consumers';
import { test } from 'node:test';
import { decodeChunks, decodeText, readJsonFile, readTextFile } from '../../src/common/index.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const path = join(temporaryDirectory('text'), 'file');
function fileOf(content: string | Uint8Array): string {
  writeFileSync(path, content);
  return path;
}

const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le');
const formsOf = (text: string): Buffer[] => [
  Buffer.from(text),
  Buffer.from(`\uFEFF${text}`),
  utf16(text),
  utf16(text).swap16(),
];

function decodeInPieces(bytes: Uint8Array, random: SeededRandom): Promise<string> {
  const chunks: Uint8Array[] = [];
  for (let at = 0; at < bytes.length; at += chunks.at(-1)?.length ?? 0)
    chunks.push(bytes.subarray(at, at + random.below(5)));
  return textOf(decodeChunks(Readable.from(chunks)));
}

test('each encoding gives the same text, wherever the chunks end', async () => {
  const random = new SeededRandom(1);
  const characters = [...'a1,\r\né€😀'];
  for (let round = 0; round < 200; round++) {
    const text = Array.from({ length: random.below(8) }, () => characters[random.below(characters.length)]).join('');
    for (const bytes of formsOf(text)) {
      assert.equal(decodeText(bytes), text);
      assert.equal(await decodeInPieces(bytes, random), text);
    }
  }
});

test('invalid bytes become U+FFFD, wherever the chunks end', async () => {
  assert.equal(decodeText(Buffer.from('caf\xe9,1', 'latin1')), 'caf\uFFFD,1');
  const random = new SeededRandom(2);
  const values = [0x00, 0x41, 0xbb, 0xbf, 0xd8, 0xef, 0xfe, 0xff];
  for (let round = 0; round < 1_000; round++) {
    const bytes = Uint8Array.from({ length: random.below(7) }, () => values[random.below(values.length)] as number);
    assert.equal(await decodeInPieces(bytes, random), decodeText(bytes), String(bytes));
  }
});

test('readTextFile accepts a file at the limit, and refuses a larger one or an endless one', () => {
  const text = 'é'.repeat(2 ** 19);
  assert.equal(readTextFile(fileOf(text)), text);
  for (const file of [fileOf(`${text}a`), '/dev/zero']) assert.throws(() => readTextFile(file), /limit of 1 MiB/);
});

test('readTextFile names the encoding as the remedy for UTF-16 without a byte order mark', () => {
  assert.throws(() => readTextFile(fileOf(Buffer.from('a: 1', 'utf16le'))), /save it as UTF-8/);
});

test('readJsonFile reads each encoding, ignores padding, and quotes nothing', () => {
  for (const bytes of formsOf('{"a":["1"]}\r\n\0\0')) assert.deepEqual(readJsonFile(fileOf(bytes)), { a: ['1'] });
  assert.throws(() => readJsonFile(fileOf('{"a":hunter2}')), { name: 'SyntaxError', message: /^(?!.*hunter)/ });
});
