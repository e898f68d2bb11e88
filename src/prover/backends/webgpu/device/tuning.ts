/**
 * Selects the faster limb size for a GPU with a short benchmark, and checks one result of each benchmark run against
 * BigInt arithmetic.
 */
import { ZkraftError } from '../../../../common/core/index.ts';
import { Fr } from '../../../bn254/index.ts';
import { LIMB_FORMS, type LimbBits, type Shader, shader } from '../wgsl/index.ts';
import { integersOf, wordsOf } from './elements.ts';
import type { Gpu } from './gpu.ts';

export interface Tuning {
  readonly limbBits: LimbBits;
  /** Field multiplications per second with the selected limb size. */
  readonly productsPerSecond: number;
}

/**
 * Minimum duration of a benchmark run that gives a reliable measurement, although its end is noticed about 2 ms late
 * (polling.ts). A shorter run is repeated with four times the threads, or from `THREADS_MAX` on, the rounds.
 */
const TRIAL_MS = 32;
const THREADS_FIRST = 1 << 12;
const THREADS_MAX = 1 << 20;
const ROUNDS_FIRST = 64;

/**
 * Builds the benchmark shader, which uses a series of dependent multiplications to raise each of the `count` values in
 * the `elements` buffer to the power `products` + 1, in place.
 */
export const productsShader = (limbBits: LimbBits): Shader =>
  shader({
    name: `products-${limbBits}`,
    limbBits,
    fields: ['fr'],
    buffers: [{ name: 'elements', type: 'array<Words>', writable: true }],
    numbers: ['count', 'products'],
    body: `@compute @workgroup_size(64) fn main(@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let i = id.x + id.y * groups.x * 64u;
  if (i >= numbers.count) { return; }
  let y = unpack(elements[i]);
  var x = y;
  for (var n = 0u; n < numbers.products; n++) { x = fr_mul(x, y); }
  elements[i] = pack(fr_reduce(x));
}`,
  });

/** Benchmarks both limb sizes and returns the faster. Rejects with `backend_unavailable` if a result is wrong. */
export async function tune(gpu: Gpu): Promise<Tuning> {
  const trials: Tuning[] = [];
  for (const { bits } of Object.values(LIMB_FORMS)) {
    trials.push({ limbBits: bits, productsPerSecond: await productsPerSecond(gpu, bits) });
  }
  return trials.reduce((best, trial) => (trial.productsPerSecond > best.productsPerSecond ? trial : best));
}

async function productsPerSecond(gpu: Gpu, limbBits: LimbBits): Promise<number> {
  const kernel = await gpu.kernel(productsShader(limbBits));
  let values: Uint8Array = new Uint8Array();
  for (let products = THREADS_FIRST * ROUNDS_FIRST; ; products *= 4) {
    const threads = Math.min(THREADS_MAX, products / ROUNDS_FIRST);
    const rounds = products / threads;
    if (values.length < 32 * threads) values = wordsOf(Array.from({ length: threads }, (_, i) => BigInt(i + 2)));
    const elements = gpu.buffer(values);
    const dispatch = { kernel, buffers: [elements], threads };
    await gpu.run([{ ...dispatch, numbers: [threads, 1] }]);
    const startMs = performance.now();
    await gpu.run([{ ...dispatch, numbers: [threads, rounds] }]);
    const ms = performance.now() - startMs;
    const first = await gpu.read(elements, 0, 32);
    elements.destroy();
    checkFirst(first, limbBits, rounds, gpu);
    if (ms >= TRIAL_MS) return Math.round((products * 1000) / ms);
  }
}

function checkFirst(bytes: Uint8Array, limbBits: LimbBits, rounds: number, { report }: Gpu): void {
  const { factor } = LIMB_FORMS[limbBits];
  const start = Fr.mul(2n, Fr.inverse(factor % Fr.modulus));
  // The warm-up run squares the element, and the timed run raises the square to the power rounds + 1.
  const expected = Fr.mul(Fr.pow(Fr.square(start), BigInt(rounds + 1)), factor % Fr.modulus);
  const [found] = integersOf(bytes);
  if (found === expected) return;
  const text = `the GPU ${report.description || report.device} computed an incorrect product in a multiplication test`;
  const remedy = 'update its driver or use the wasm backend';
  throw new ZkraftError('backend_unavailable', text, { field: 'backend', remedy });
}
