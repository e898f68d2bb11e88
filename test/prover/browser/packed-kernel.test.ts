import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { deflateSync } from 'node:zlib';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { packKernel, unpackKernel } from '../../../src/prover/browser/packed-kernel.ts';

const assertRestored = (bytes: Uint8Array): void =>
  assert.ok(Buffer.from(unpackKernel(packKernel(bytes))).equals(bytes), bytes.subarray(0, 20).join());

for (const tier of ['fma2', 'int2']) {
  it(`the kernel ${tier} is restored exactly, and deflates to less than a fifteenth`, () => {
    const module = readFileSync(join(PACKAGE_ROOT, `src/prover/kernels/binaries/${tier}.wasm`));
    assertRestored(module);
    assert.ok(15 * deflateSync(packKernel(module)).length < module.length);
  });
}

it('bytes that are no instructions are restored too, including a truncated or padded index', () => {
  const alphabet = [0x00, 0x20, 0x21, 0x7f, 0x80, 0xff];
  let texts: number[][] = [[]];
  for (let length = 0; length <= 5; length++) {
    for (const text of texts) assertRestored(Uint8Array.from(text));
    texts = texts.flatMap((text) => alphabet.map((byte) => [...text, byte]));
  }
});
