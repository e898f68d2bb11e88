/** GPU diagnostics for `zkraft info --gpu-test`. */
import { ZkraftError } from '../../../../common/core/index.ts';
import type { FoundAdapter } from '../device/adapter.ts';
// Import from adapter.ts directly, because device/index.ts would also load the shader generators.
import { driverAdvice, isAdapterIndex } from '../device/adapter.ts';
import type { AdapterReport, KnownAnswerReport, Tuning } from '../device/index.ts';
import { GpuHost, type GpuHostOptions } from './gpu-host.ts';

export interface GpuSurvey {
  /** The adapters in the order of their indices. */
  readonly adapters: readonly FoundAdapter[];
  readonly chosen: AdapterReport;
  /** Human-readable reason for selecting this adapter. */
  readonly chosenBecause: string;
  /** Measured throughput of the selected adapter. */
  readonly tuning: Tuning;
}

export interface GpuCheck extends KnownAnswerReport {
  /** Human-readable adapter name. */
  readonly device: string;
}

export interface SurveyOptions extends Pick<GpuHostOptions, 'adapter' | 'onWarning'> {
  readonly signal?: AbortSignal;
}

/** Lists the adapters and measures the selected one. Rejects with `backend_unavailable` if none is usable. */
export async function surveyGpus({ adapter, signal, onWarning }: SurveyOptions = {}): Promise<GpuSurvey> {
  // List the adapters with Dawn's null backend, which needs no GPU. This distinguishes a missing adapter from one that
  // crashes when opened.
  await using lister = new GpuHost({ onWarning, dawn: ['backend=null'] });
  const adapters = await lister.run('adapters', null, { signal });
  if (adapters.length === 0) {
    throw new ZkraftError('backend_unavailable', `no GPU was found: ${driverAdvice()}`, { field: 'backend' });
  }
  await using host = new GpuHost({ adapter, onWarning });
  const chosen = await host.run('report', null, { signal });
  const tuning = await host.run('tune', null, { signal });
  return { adapters, chosen, chosenBecause: selectionReason(adapters.length, adapter), tuning };
}

/** Runs known-answer tests on the GPU for the BN254 fields Fr, Fq and Fq2. */
export async function checkGpu({ adapter, signal, onWarning }: SurveyOptions = {}): Promise<GpuCheck> {
  await using host = new GpuHost({ adapter, onWarning });
  const results = await host.run('check-fields', null, { signal });
  return { ...results, device: host.device ?? '' };
}

function selectionReason(found: number, adapter: string | undefined): string {
  if (adapter !== undefined && isAdapterIndex(adapter)) return `it is GPU ${Number(adapter)} (zkp.gpu_adapter)`;
  if (adapter !== undefined) return `it matches zkp.gpu_adapter ("${adapter}")`;
  return found === 1 ? 'it is the only adapter' : 'WebGPU selected it; set zkp.gpu_adapter to select another';
}
