import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { makeBaseline as makeHash } from '../../bench/prover/hash/baseline.ts';
import { hashesText, PAIRS, pairBytes } from '../../bench/prover/hash/instance.ts';
import { readInteger, viewOf, writeInteger } from '../../src/common/index.ts';
import { poseidon2Reference } from '../../src/prover/bn254/index.ts';

const numbers = (bytes: Uint8Array): bigint[] =>
  Array.from({ length: bytes.length / 32 }, (_, i) => readInteger(viewOf(bytes), i * 32));
const bytesOf = (values: readonly bigint[]): Uint8Array => {
  const out = new Uint8Array(values.length * 32);
  values.forEach((value, i) => {
    writeInteger(viewOf(out), i * 32, value);
  });
  return out;
};

describe('benchmark baselines', () => {
  it('the hash baseline matches the reference Poseidon', async () => {
    const baseline = await makeHash();
    await baseline.run(0, PAIRS);
    const nodes = numbers(pairBytes());
    const hashes = Array.from({ length: PAIRS }, (_, i) =>
      poseidon2Reference(nodes[2 * i] ?? 0n, nodes[2 * i + 1] ?? 0n),
    );
    assert.equal(await baseline.result?.(), hashesText(bytesOf(hashes)));
  });
});
