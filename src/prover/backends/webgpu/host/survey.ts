/** GPU diagnostics for `zkraft info --gpu-test`. */
import type { FoundAdapter } from '../device/adapter.ts';
// Import from adapter.ts directly, because device/index.ts would also load the shader generators.
import { explainFailedOpen, isAdapterIndex } from '../device/adapter.ts';
import type { AdapterReport } from '../device/index.ts';
import { GpuHost, type GpuHostOptions } from './gpu-host.ts';
import type { GpuCalls } from './protocol.ts';

export interface GpuSurvey {
  /** The adapters in the order of their indices. */
  readonly adapters: readonly FoundAdapter[];
  readonly chosen: AdapterReport;
  /** Human-readable reason for selecting this adapter. */
  readonly chosenBecause: string;
  /** The form that the selected adapter uses, and its speed. */
  readonly tuning: GpuCalls['tune']['result'];
}

export interface SurveyOptions extends Pick<GpuHostOptions, 'adapter' | 'onWarning' | 'onStep'> {
  readonly signal?: AbortSignal;
}

/** A failure of the GPU process rejects the running call, so a warning would print it twice. */
const onFailure = (): void => {};

/** Lists the adapters and measures the selected one. Rejects with `backend_unavailable` if none is usable. */
export async function surveyGpus({ adapter, signal, onWarning, onStep }: SurveyOptions = {}): Promise<GpuSurvey> {
  await using host = new GpuHost({ adapter, onWarning, onStep, onFailure });
  onStep?.('opening the GPU');
  const chosen = await host.run('report', null, { signal }).catch((error) => explainFailedOpen(error, signal));
  // Selecting an adapter can hide the others from that process. Another one lists them, with Dawn's null backend.
  await using lister = new GpuHost({ dawn: ['backend=null'] });
  const adapters = await lister.run('adapters', null, { signal });
  const tuning = await host.run('tune', null, { signal });
  return { adapters, chosen, chosenBecause: selectionReason(adapters.length, adapter), tuning };
}

/**
 * Compares the GPU's field arithmetic, MSMs and NTTs with the CPU's, and returns the number of results. They
 * use the form of `tuning`. Rejects with `self_check_failed` if a result is incorrect.
 */
export async function checkGpu(
  tuning: GpuSurvey['tuning'],
  { signal, ...options }: SurveyOptions = {},
): Promise<number> {
  await using host = new GpuHost({ ...options, onFailure });
  options.onStep?.('testing the arithmetic');
  return await host.run('check', tuning, { signal });
}

function selectionReason(found: number, adapter: string | undefined): string {
  if (adapter !== undefined && isAdapterIndex(adapter)) return `it is GPU ${Number(adapter)} (zkp.gpu_adapter)`;
  if (adapter !== undefined) return `it matches zkp.gpu_adapter ("${adapter}")`;
  return found === 1 ? 'it is the only adapter' : 'WebGPU selected it; set zkp.gpu_adapter to select another';
}
