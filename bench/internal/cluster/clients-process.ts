/**
 * The process that submits the tasks of the `throughput` measure. It runs nothing else, because other work on its event loop
 * would be measured as gateway latency.
 */
import { serve } from '../../harness/child.ts';
import { type SubmitConfig, Submitter } from './submitter.ts';

let submitter: Submitter;

const methods = {
  /** `leaves` contains the leaves of each tree, as decimal strings. */
  start({ gatewayUrl, leaves }: { gatewayUrl: string; leaves: readonly (readonly string[])[] }): void {
    submitter = new Submitter(gatewayUrl, leaves);
  },
  submit: (config: SubmitConfig) => submitter.run(config),
  setProved(count: number): void {
    submitter.proved = count;
  },
  resetInFlight: (proved: number) => submitter.resetInFlight(proved),
  close: () => submitter.close(),
};
export type ClientsMethods = typeof methods;
serve(methods);
