/** Chooses the form of the shaders for a GPU: the one that adds points fastest, among those that pass the known-answer tests. */
import { ZkraftError } from '../../../../common/core/index.ts';
import { wordsOf } from '../device/elements.ts';
import { type Gpu, GpuMemoryError } from '../device/index.ts';
import { largeElements } from '../device/known-answers.ts';
import { pointBytes } from '../msm/plan.ts';
import { PRODUCTS } from '../wgsl/curve.ts';
import { FORM_NAMES, FORMS, type FormName } from '../wgsl/index.ts';
import { accumulateShader } from '../wgsl/msm.ts';
import { checkForm } from './known-answers.ts';

export interface Tuning {
  readonly form: FormName;
  /** Field multiplications per second in point additions. A software adapter is not timed. */
  readonly productsPerSecond?: number | undefined;
}

export interface TuningOptions {
  /** The only form to try. */
  readonly form?: FormName | undefined;
  /** An earlier choice for this adapter and driver. If it passes the tests, nothing is timed. */
  readonly remembered?: Tuning | undefined;
  /** Receives the reason why a form is not used, although another one is. */
  readonly onRejected?: (reason: string) => void;
}

/** Duration of a reliable measurement, although its end is noticed about 1 ms late (../device/polling.ts). */
const TRIAL_MS = 16;
const THREADS_MAX = 2 ** 19;
/** The sizes of the first and of the largest trial, in additions. */
const ADDITIONS = { first: 2 ** 14, last: 2 ** 30 };

/** Sets `gpu.productsPerSecond`. Rejects with `self_check_failed` or `backend_unavailable` if no form is usable. */
export async function tune(gpu: Gpu, { form, remembered, onRejected }: TuningOptions = {}): Promise<Tuning> {
  const { software } = gpu.report;
  const rejected = new Map<FormName, ZkraftError>();
  /** Returns undefined if the form cannot be compiled, or computes a wrong result. */
  const attempt = (name: FormName, work: () => Promise<Tuning>): Promise<Tuning | undefined> =>
    gpu.operation(work).catch((error: unknown) => {
      if (error instanceof GpuMemoryError) throw error;
      rejected.set(name, ZkraftError.from(error));
      return undefined;
    });
  const checked = (tuning: Tuning): Promise<Tuning | undefined> =>
    attempt(tuning.form, async () => {
      gpu.productsPerSecond = tuning.productsPerSecond ?? gpu.productsPerSecond;
      // A software adapter needs many seconds for the larger tests.
      await checkForm(gpu, tuning.form, software);
      return tuning;
    });

  let chosen = remembered && form === undefined ? await checked(remembered) : undefined;
  const names = form ? [form] : FORM_NAMES.filter((name) => FORMS[name].isInterpreted || !software);
  const trials: Tuning[] = [];
  for (const name of chosen ? [] : names.filter((name) => !rejected.has(name))) {
    const trial = await attempt(name, async () => ({
      form: name,
      productsPerSecond: software ? undefined : await productsPerSecond(gpu, name),
    }));
    if (trial) trials.push(trial);
  }
  trials.sort((a, b) => (b.productsPerSecond ?? 0) - (a.productsPerSecond ?? 0));
  for (const trial of trials) chosen ??= await checked(trial);
  if (chosen === undefined) throw [...rejected.values()].at(-1);
  for (const [name, { problem }] of rejected)
    onRejected?.(`using the form ${chosen.form} instead of ${name}: ${problem}`);
  return chosen;
}

/**
 * Times the accumulation shader of G1. Every thread adds the same coordinates again and again, in a bucket of its own. The
 * work doubles until the time is long and grows with it, so that a delay by another program is not taken for the speed.
 */
async function productsPerSecond(gpu: Gpu, form: FormName): Promise<number> {
  const kernel = await gpu.kernel(accumulateShader('g1', FORMS[form]));
  let [fastest, previousMs] = [0, 0];
  for (let additions = ADDITIONS.first; additions <= ADDITIONS.last; additions *= 2) {
    const threads = Math.min(THREADS_MAX, additions / 16);
    const length = additions / threads;
    const contents = [wordsOf(largeElements(2, 3n)), 4 * length, new Uint32Array(threads).fill(length)];
    const buffers = [...contents, threads * pointBytes('g1'), 4 * threads].map((content) => gpu.buffer(content));
    await gpu.run([{ kernel, buffers, numbers: [0, 0] }]);
    const startMs = performance.now();
    await gpu.run([{ kernel, buffers, numbers: [0, threads, 1, 0, 0, 0, 1, length] }]);
    const ms = performance.now() - startMs;
    for (const buffer of buffers) buffer.destroy();
    fastest = Math.max(fastest, (PRODUCTS.mixedAddition * additions * 1000) / ms);
    if (previousMs >= TRIAL_MS && ms >= 1.5 * previousMs) break;
    previousMs = ms;
  }
  return Math.round(fastest);
}
