/** The cost of a million proofs, as `bench worker` and `bench cluster` report it. */
import { plural } from '../../src/common/index.ts';
import { estimateIn, type Figures, figuresOf, formatEstimate, formatNumber } from './report.ts';
import { estimateOf } from './statistics.ts';

const MILLION = 1e6;

export const CORE_HOURS_NOTE =
  'Core-hours per million: the time for a million proofs, multiplied by the cores that prove. A thread counts as one core.';

/** Returns the figures of a row from the proofs per second of each round. `cores` is undefined if it is not known. */
export function costFigures(rates: readonly number[], cores: number | undefined): Figures {
  const hours = rates.map((perSecond) => MILLION / perSecond / 3_600);
  return {
    ...figuresOf('proofs_per_s', estimateOf(rates)),
    ...(cores !== undefined && figuresOf('core_hours_per_million', estimateOf(hours.map((each) => each * cores)))),
    ...figuresOf('hours_per_million', estimateOf(hours)),
  };
}

/**
 * Describes the result of `costFigures`, with the number of `unit`, such as "host", that a million proofs a day need.
 * That number has a range if the two ends of the interval give different ones.
 */
export function costText(figures: Figures, unit: string): string {
  const [rate = { value: 0 }, hours = { value: 0 }] = ['proofs_per_s', 'hours_per_million'].map((key) =>
    estimateIn(figures, key),
  );
  const [fewest = 1, most = 1] = [hours.low, hours.high].map((bound = hours.value) => Math.ceil(bound / 24));
  const needed = `${fewest < most ? `${formatNumber(fewest)} to ` : ''}${plural(most, `such ${unit}`)}`;
  return `${formatEstimate('proofs_per_s', rate)} proofs/s; a million a day need ${needed}`;
}
