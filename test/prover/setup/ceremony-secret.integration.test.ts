import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { readInteger, viewOf, writeInteger } from '../../../src/common/index.ts';
import { Fr, G1 } from '../../../src/prover/bn254/index.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { contributeToKey, singlePartySetup } from '../../../src/prover/setup/index.ts';
import { isZero, trackAllocations } from '../../support/allocations.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';

describe("a contribution's secret", () => {
  let zkey: Uint8Array;
  before(async () => {
    ({ zkey } = await singlePartySetup(chainCircuit(20).r1cs, { threads: 0 }));
  });

  /** Makes a contribution, and returns its key and the first scalar of its memory, which is the secret. */
  async function contribute(threads: number, ending: 'success' | 'abort' | 'write error', entropy?: string) {
    const controller = new AbortController();
    const parts: Uint8Array[] = [];
    let secret = 0n;
    const { memories, buffers } = await trackAllocations(async (allocated) => {
      const out = async (chunks: AsyncIterable<Uint8Array>): Promise<void> => {
        secret = readInteger(new DataView((allocated[0] as WebAssembly.Memory).buffer), RESERVED_BYTES);
        for await (const chunk of chunks) parts.push(Uint8Array.from(chunk));
      };
      const onProgress = (stage: string): void => {
        if (stage === 'H points' && ending === 'abort') controller.abort();
        if (stage === 'H points' && ending === 'write error') throw new Error('the disk is full');
      };
      const running = contributeToKey({ zkey, out, entropy }, { threads, signal: controller.signal, onProgress });
      await (ending === 'success' ? running : assert.rejects(running, /cancelled|disk is full/));
    });
    return { key: Buffer.concat(parts), secret, memories, buffers };
  }

  for (const [threads, ending] of [
    [0, 'success'],
    [2, 'success'],
    [2, 'abort'],
    [2, 'write error'],
  ] as const) {
    it(`is wiped and is not in the output, with ${threads} threads and ${ending}`, async () => {
      const { key, secret, memories, buffers } = await contribute(threads, ending);
      if (ending === 'success') {
        assert.deepEqual(openZkey(key).header.delta1, G1.multiply(openZkey(zkey).header.delta1, secret));
      }
      for (const value of [secret, Fr.inverse(secret)]) {
        const bytes = new Uint8Array(32);
        writeInteger(viewOf(bytes), 0, value);
        assert.ok(!key.includes(Buffer.from(bytes)));
      }
      // The only shared buffer holds the input key.
      assert.deepEqual(
        buffers.map(({ byteLength }) => byteLength),
        [zkey.length],
      );
      assert.equal(memories.length, 1);
      assert.ok(memories.every(({ buffer }) => isZero(new Uint8Array(buffer, RESERVED_BYTES))));
    });
  }

  it('differs between contributions with the same entropy', async () => {
    const [first, second] = [await contribute(0, 'success', 'text'), await contribute(0, 'success', 'text')];
    assert.notEqual(first.secret, second.secret);
  });
});
