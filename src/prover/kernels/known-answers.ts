/**
 * Checks that the JavaScript engine can run a kernel module, in Node and in browsers.
 *
 * Feature probes detect relaxed SIMD and fused multiply-add. Known-answer tests then compare field operations and point
 * additions with BigInt on edge cases and fixed pseudorandom values. The tests take a few milliseconds, and a module
 * that fails a test is not used.
 */
import { Q, R, readInteger, writeInteger, ZkraftError } from '../../common/core/index.ts';
import { Fq, Fr, G1, type PrimeField } from '../bn254/core.ts';
import type { Kernels } from './kernels.ts';
import { POINT_SCRATCH_PACKS, RESERVED_BYTES } from './layout-constants.ts';

const ROUNDS = 24;

/** Yields edge cases, followed by a deterministic pseudorandom sequence of field elements. */
function* sequence(modulus: bigint): Generator<bigint, never> {
  const edges = [
    0n,
    1n,
    modulus - 1n,
    2n,
    (modulus - 1n) / 2n,
    (1n << 51n) - 1n,
    1n << 50n,
    1n << 253n,
    (1n << 232n) - 1n,
  ];
  yield* edges;
  for (let state = 0x9e3779b97f4a7c15n; ; ) {
    state = (state * 0xd1342543de82ef95n + 0x2545f4914f6cdd1dn) & ((1n << 256n) - 1n);
    state ^= state >> 97n;
    yield state % modulus;
  }
}

/**
 * Runs the known-answer tests and returns the name of the first failing kernel, if any. Overwrites up to
 * KNOWN_ANSWER_BYTES of the instance's memory, starting at address RESERVED_BYTES.
 */
export function findFailingKernel(kernels: Kernels): string | undefined {
  return (
    checkPrimeField(kernels, 'fq', Fq, Q) ??
    checkPrimeField(kernels, 'fr', Fr, R) ??
    checkFq2(kernels) ??
    checkPointAddition(kernels)
  );
}

/** Size in bytes of the scratch space that `findFailingKernel` uses, starting at RESERVED_BYTES. */
const KNOWN_ANSWER_BYTES = 65_536;

function checkPrimeField(kernels: Kernels, name: 'fq' | 'fr', F: PrimeField, modulus: bigint): string | undefined {
  const { lanes, packBytes, exports } = kernels;
  const view = new DataView(kernels.memory.buffer);
  const slot = (i: number): number => RESERVED_BYTES + 1024 + i * packBytes;
  const x = slot(0);
  const y = slot(1);
  const z = slot(2);
  const work = slot(4);
  const values = sequence(modulus);
  const loadNext = (at: number): bigint[] => {
    const loaded = Array.from({ length: lanes }, () => values.next().value);
    loaded.forEach((value, lane) => {
      writeInteger(view, RESERVED_BYTES + 32 * lane, value);
    });
    exports[`${name}_read`](at, RESERVED_BYTES, 32, kernels.element(`${name}_plain`));
    return loaded;
  };
  const differs = (expected: readonly bigint[]): boolean => {
    exports[`${name}_write`](RESERVED_BYTES, 32, z);
    return expected.some((value, lane) => readInteger(view, RESERVED_BYTES + 32 * lane) !== value);
  };
  for (let round = 0; round < ROUNDS; round++) {
    const a = loadNext(x);
    const b = loadNext(y);
    const pairs = a.map((value, lane) => [value, b[lane] as bigint] as const);
    exports[`${name}_mul`](z, x, y);
    if (differs(pairs.map(([l, r]) => F.mul(l, r)))) return `${name}_mul`;
    exports[`${name}_sqr`](z, x);
    if (differs(a.map((value) => F.mul(value, value)))) return `${name}_sqr`;
    exports[`${name}_add`](z, x, y);
    if (differs(pairs.map(([l, r]) => F.add(l, r)))) return `${name}_add`;
    exports[`${name}_sub`](z, x, y);
    if (differs(pairs.map(([l, r]) => F.sub(l, r)))) return `${name}_sub`;
    if (round > 1) continue;
    exports[`${name}_inverse`](z, x, work);
    if (differs(a.map((value) => (value === 0n ? 0n : F.inverse(value))))) return `${name}_inverse`;
  }
  return undefined;
}

/** Compares `fq2_mul` with BigInt arithmetic. Returns the kernel's name on a mismatch, otherwise undefined. */
function checkFq2(kernels: Kernels): string | undefined {
  const { lanes, packBytes, exports } = kernels;
  const view = new DataView(kernels.memory.buffer);
  const x = RESERVED_BYTES + 1024;
  const y = x + 2 * packBytes;
  const z = x + 4 * packBytes;
  const values = sequence(Q);
  const loadNext = (at: number): bigint[] => {
    const loaded = Array.from({ length: lanes }, () => values.next().value);
    loaded.forEach((value, lane) => {
      writeInteger(view, RESERVED_BYTES + 32 * lane, value);
    });
    exports.fq_read(at, RESERVED_BYTES, 32, kernels.element('fq_plain'));
    return loaded;
  };
  const read = (at: number): bigint[] => {
    exports.fq_write(RESERVED_BYTES, 32, at);
    return Array.from({ length: lanes }, (_, lane) => readInteger(view, RESERVED_BYTES + 32 * lane));
  };
  for (let round = 0; round < ROUNDS; round++) {
    const a = loadNext(x);
    const b = loadNext(x + packBytes);
    const c = loadNext(y);
    const d = loadNext(y + packBytes);
    exports.fq2_mul(z, x, y);
    const real = read(z);
    const imaginary = read(z + packBytes);
    for (let lane = 0; lane < lanes; lane++) {
      const al = a[lane] as bigint;
      const bl = b[lane] as bigint;
      const cl = c[lane] as bigint;
      const dl = d[lane] as bigint;
      if (real[lane] !== Fq.sub(Fq.mul(al, cl), Fq.mul(bl, dl))) return 'fq2_mul';
      if (imaginary[lane] !== Fq.add(Fq.mul(al, dl), Fq.mul(bl, cl))) return 'fq2_mul';
    }
  }
  return undefined;
}

/** Checks G1 addition (even lanes) and subtraction (odd lanes) on small multiples of the generator. */
function checkPointAddition(kernels: Kernels): string | undefined {
  const { lanes, cellBytes, packBytes, exports } = kernels;
  const view = new DataView(kernels.memory.buffer);
  const pointBytes = 2 * cellBytes;
  const points = RESERVED_BYTES + 2048;
  const targets = RESERVED_BYTES + 512;
  const operands = RESERVED_BYTES + 640;
  const pack = RESERVED_BYTES + 8192;
  const work = pack + 4 * packBytes;
  if (work + (POINT_SCRATCH_PACKS + 8) * packBytes > RESERVED_BYTES + KNOWN_ANSWER_BYTES)
    return 'g1_accumulate (not enough scratch space)';
  let multiple = G1.generator;
  const placed = Array.from({ length: 2 * lanes }, (_, i) => {
    multiple = G1.add(multiple, G1.generator);
    if (multiple === null) return multiple;
    [multiple.x, multiple.y].forEach((coordinate, c) => {
      for (let lane = 0; lane < lanes; lane++) writeInteger(view, RESERVED_BYTES + 32 * lane, coordinate);
      exports.fq_read(pack, RESERVED_BYTES, 32, kernels.element('fq_plain'));
      for (let lane = 0; lane < lanes; lane++) view.setUint32(targets + 4 * lane, (points + i * pointBytes) / 16, true);
      exports.fq_scatter(targets, c * cellBytes, pack);
    });
    return multiple;
  });
  for (let lane = 0; lane < lanes; lane++) {
    view.setUint32(targets + 4 * lane, (points + lane * pointBytes) / 16, true);
    const sign = lane % 2 === 1 ? 0x8000_0000 : 0;
    view.setUint32(operands + 4 * lane, ((points + (lanes + lane) * pointBytes) / 16 + sign) >>> 0, true);
  }
  if (exports.g1_accumulate(targets, operands, lanes, work) !== 0) return 'g1_accumulate';
  for (let lane = 0; lane < lanes; lane++) {
    const a = placed[lane] ?? null;
    const b = placed[lanes + lane] ?? null;
    const expected = G1.add(a, lane % 2 === 1 ? G1.neg(b) : b);
    for (const [c, coordinate] of [expected?.x, expected?.y].entries()) {
      exports.fq_gather(pack, targets, c * cellBytes);
      exports.fq_write(RESERVED_BYTES, 32, pack);
      if (readInteger(view, RESERVED_BYTES + 32 * lane) !== coordinate) return 'g1_accumulate';
    }
  }
  return undefined;
}

/** A WebAssembly module whose export f(a, b, c) computes a * b + c with `f64x2.relaxed_madd`. */
const RELAXED_PROBE = Uint8Array.of(
  ...[0, 97, 115, 109, 1, 0, 0, 0],
  ...[1, 8, 1, 96, 3, 124, 124, 124, 1, 124],
  ...[3, 2, 1, 0],
  ...[7, 5, 1, 1, 102, 0, 0],
  ...[10, 22, 1, 20, 0, 32, 0, 253, 20, 32, 1, 253, 20, 32, 2, 253, 20, 253, 135, 2, 253, 33, 0, 11],
);

export const hasRelaxedSimd = (): boolean => WebAssembly.validate(RELAXED_PROBE);

/** Returns whether relaxed multiply-add is fused; if not, the f64 kernels give wrong results. Requires relaxed SIMD. */
export function fusesMultiplyAdd(): boolean {
  const { f } = new WebAssembly.Instance(new WebAssembly.Module(RELAXED_PROBE)).exports as {
    f: (a: number, b: number, c: number) => number;
  };
  const e = 2 ** -52;
  // (1 + e)^2 - (1 + 2 * e) is e^2, unless the square was rounded before the subtraction.
  return f(1 + e, 1 + e, -(1 + 2 * e)) === e * e;
}

/** Throws `backend_unavailable` if a known-answer test fails. The instance's memory must not be in use yet. */
export function requireKnownAnswers(kernels: Kernels): void {
  const failingKernel = findFailingKernel(kernels);
  if (failingKernel === undefined) return;
  throw new ZkraftError(
    'backend_unavailable',
    `kernel module ${kernels.name} returned a wrong result for ${failingKernel} on this machine`,
    { field: 'kernel', remedy: 'select another kernel' },
  );
}
