import assert from 'node:assert/strict';
import { it } from 'node:test';
import { assertSameBytes, type CeremonyInputs, ours, snarkjs, zkraftWith } from '../../support/ceremonies.ts';
import { scaled } from '../../support/scale.ts';

export const onThreads = zkraftWith({ threads: 2 });

/** Declares a test that each of `tools` writes the same keys as snarkjs. */
export function testSameKeys(
  name: string,
  inputsOf: () => Promise<CeremonyInputs>,
  tools = scaled([ours], [ours, onThreads]),
): void {
  it(`init and beacon write the same keys as snarkjs, and the last verifies: ${name}`, async () => {
    const files = await inputsOf();
    const first = await snarkjs.init(files);
    const last = await snarkjs.beacon(first);
    for (const tool of tools) {
      assertSameBytes(await tool.init(files), first);
      assertSameBytes(await tool.beacon(first), last);
      assert.equal((await tool.verify(last, files)).length, 2);
    }
  });
}
