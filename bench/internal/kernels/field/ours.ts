/** The zkraft side of the `field` benchmark: SIMD multiplication and batched affine addition. */
import { SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import { POINT_SCRATCH_PACKS } from '../../../../src/prover/kernels/index.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';
import { type BenchKernels, openKernels } from '../kernels.ts';
import { type FieldInstance, fieldInstance, outputDigest } from './instance.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const instance = fieldInstance(spec.params.operation);
  const opened = await openKernels();
  return instance.operation === 'fq-mul' ? products(instance, opened) : additions(instance, opened);
}

function products({ x, y, count }: FieldInstance, { name, kernels, allocate }: BenchKernels): Contender {
  const { exports, lanes, packBytes, memory } = kernels;
  const packs = count / lanes;
  // Pad each array by a different amount, so that the arrays start in different CPU cache sets.
  const [xAt, yAt, zAt] = [0, 1, 2].map((i) => allocate(packs * packBytes + 4096 + 192 * i)) as [
    number,
    number,
    number,
  ];
  const words = allocate(lanes * SCALAR_BYTES);
  for (const [values, at] of [
    [x, xAt],
    [y, yAt],
  ] as const) {
    for (let pack = 0; pack < packs; pack++) {
      const from = pack * lanes * SCALAR_BYTES;
      new Uint8Array(memory.buffer).set(values.subarray(from, from + lanes * SCALAR_BYTES), words);
      exports.fq_read(at + pack * packBytes, words, SCALAR_BYTES, kernels.element('fq_plain'));
    }
  }
  return {
    name: `${name} fq_mul`,
    grain: count,
    run: async (_, operations) => {
      for (let done = 0; done < operations; done += count) exports.fq_mul_n(zAt, xAt, yAt, packs);
      return undefined;
    },
    result: async () => {
      const out = new Uint8Array(x.length);
      for (let pack = 0; pack < packs; pack++) {
        exports.fq_write(words, SCALAR_BYTES, zAt + pack * packBytes);
        out.set(new Uint8Array(memory.buffer, words, lanes * SCALAR_BYTES), pack * lanes * SCALAR_BYTES);
      }
      return outputDigest(out);
    },
    close: async () => {},
  };
}

/**
 * Creates the contender for G1 addition. `run` overwrites the points of `x` with the sums, so `result` restores the
 * original points and then adds each pair once.
 */
function additions({ x, y, count }: FieldInstance, { name, kernels, allocate }: BenchKernels): Contender {
  const { exports, lanes, packBytes, cellBytes, memory } = kernels;
  const pointBytes = 2 * cellBytes;
  const [xAt, yAt] = [allocate(count * pointBytes), allocate(count * pointBytes)];
  const [targets, operands] = [allocate(4 * count), allocate(4 * count)];
  const work = allocate((POINT_SCRATCH_PACKS + 2 * (count / lanes) + 2) * packBytes);
  const [pack, words] = [allocate(packBytes), allocate(lanes * SCALAR_BYTES)];
  const bytes = new Uint8Array(memory.buffer);
  const list = (at: number, points: number): void => {
    const references = new Uint32Array(memory.buffer, at, count);
    for (let i = 0; i < count; i++) references[i] = (points + i * pointBytes) / 16;
  };
  list(targets, xAt);
  list(operands, yAt);
  const place = (points: Uint8Array, at: number): void => {
    for (let first = 0; first < count; first += lanes) {
      for (const coordinate of [0, 1]) {
        for (let lane = 0; lane < lanes; lane++) {
          const from = (2 * (first + lane) + coordinate) * SCALAR_BYTES;
          bytes.set(points.subarray(from, from + SCALAR_BYTES), words + lane * SCALAR_BYTES);
        }
        exports.fq_read(pack, words, SCALAR_BYTES, kernels.element('fq_plain'));
        exports.fq_scatter(at + 4 * first, coordinate * cellBytes, pack);
      }
    }
  };
  place(x, targets);
  place(y, operands);
  return {
    name: `${name} g1_accumulate`,
    grain: count,
    run: async (_, operations) => {
      for (let done = 0; done < operations; done += count) exports.g1_accumulate(targets, operands, count, work);
      return undefined;
    },
    result: async () => {
      place(x, targets);
      exports.g1_accumulate(targets, operands, count, work);
      const out = new Uint8Array(x.length);
      for (let first = 0; first < count; first += lanes) {
        for (const coordinate of [0, 1]) {
          exports.fq_gather(pack, targets + 4 * first, coordinate * cellBytes);
          exports.fq_write(words, SCALAR_BYTES, pack);
          for (let lane = 0; lane < lanes; lane++) {
            const to = (2 * (first + lane) + coordinate) * SCALAR_BYTES;
            out.set(bytes.subarray(words + lane * SCALAR_BYTES, words + (lane + 1) * SCALAR_BYTES), to);
          }
        }
      }
      return outputDigest(out);
    },
    close: async () => {},
  };
}
