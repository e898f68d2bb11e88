/** The process of the hostile owner. It runs nothing else, because its work would be measured as the other owner's latency. */
import { serve } from '../../harness/child.ts';
import { type AttackOutcomes, type AttackTarget, attack } from './hostile-owner.ts';

const stop = new AbortController();
const outcomes: AttackOutcomes = {};

const methods = {
  /** Resolves after `close`. */
  run: (target: AttackTarget) => attack(target, outcomes, stop.signal).then(() => outcomes),
  close: () => stop.abort(),
};
export type HostileMethods = typeof methods;
serve(methods);
