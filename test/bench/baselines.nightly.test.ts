import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { fieldInstance, outputDigest } from '../../bench/internal/kernels/field/instance.ts';
import { makeWasmcurves } from '../../bench/internal/kernels/field/wasmcurves.ts';
import { makeBaseline as makeHash } from '../../bench/prover/hash/baseline.ts';
import { hashesText, PAIRS, pairBytes } from '../../bench/prover/hash/instance.ts';
import { Q, readInteger, viewOf, writeInteger } from '../../src/common/index.ts';
import { G1, poseidon2Reference } from '../../src/prover/bn254/index.ts';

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
  const spec = (operation: string) => ({ params: { operation }, threads: 1, kernel: 'auto', circuitDir: '' }) as const;

  it('the wasmcurves baseline computes correct Fq products', async () => {
    const baseline = await makeWasmcurves(spec('fq-mul'));
    await baseline.run(0, fieldInstance('fq-mul').count * 2);
    const { x, y } = fieldInstance('fq-mul');
    const ys = numbers(y);
    const expected = numbers(x).map((value, i) => (value * (ys[i] ?? 0n)) % Q);
    assert.equal(await baseline.result?.(), outputDigest(bytesOf(expected)));
  });

  it('the wasmcurves baseline computes correct G1 additions', async () => {
    const baseline = await makeWasmcurves(spec('g1-add'));
    await baseline.run(0, fieldInstance('g1-add').count);
    const points = (bytes: Uint8Array) => {
      const all = numbers(bytes);
      return Array.from({ length: all.length / 2 }, (_, i) => ({ x: all[2 * i] ?? 0n, y: all[2 * i + 1] ?? 0n }));
    };
    const { x, y } = fieldInstance('g1-add');
    const addends = points(y);
    const sums = points(x)
      .map((p, i) => G1.add(p, addends[i] ?? null))
      .flatMap((p) => [p?.x ?? 0n, p?.y ?? 0n]);
    assert.equal(await baseline.result?.(), outputDigest(bytesOf(sums)));
  });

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
