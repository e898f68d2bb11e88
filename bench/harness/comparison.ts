/** The answers and the summary of a comparison of provers, whose results have zkraft in their first row. */
import { VERSION } from '../../src/common/index.ts';
import { type Answer, estimateIn, figuresOf, formatEstimate, type Result, type Row } from './report.ts';
import { inverseOf, speedupText } from './statistics.ts';

const shortName = ({ name }: Row): string => name.replace(` ${VERSION}`, '');

/** Compares the first row with each other. A single row gives its time. */
export function answersOf({ title: subject, rows: [first, ...others] }: Result): Answer[] {
  const time = first && estimateIn(first.figures, 'wall_ms');
  if (first === undefined || time === undefined) return [];
  const comparisons = others.flatMap((other) => {
    const ratio = estimateIn(other.figures, 'ratio_wall');
    if (ratio === undefined) return [];
    // A further kernel tier is the subject of its comparison, because the question is what that tier gains.
    return other.baseline
      ? `${shortName(first)} is ${speedupText(ratio, shortName(other))}`
      : `${shortName(other)} is ${speedupText(inverseOf(ratio), shortName(first))}`;
  });
  const figures = comparisons.length > 0 ? comparisons : [`${formatEstimate('wall_ms', time)} with ${first.name}`];
  return figures.map((figure) => ({ subject, figure }));
}

/** A table of a comparison, before it has a title. */
export interface Measurement extends Omit<Result, 'title'> {
  /** What was measured, such as "first call". */
  readonly measure: string;
  /** The circuit, followed by the browser if there is one. */
  readonly place: string;
}

export const resultOf = ({ measure, place, ...table }: Measurement): Result => ({
  title: `${measure} of ${place}`,
  ...table,
});

/** Returns the times, in a row for each place and prover, and a column for each measure. */
export function summaryOf(measurements: readonly Measurement[]): Result {
  const places = [...new Set(measurements.map(({ place }) => place))];
  const summary = new Map<string, Row>();
  for (const { measure, place, rows } of measurements) {
    for (const { name, baseline = false, figures } of rows) {
      const time = estimateIn(figures, 'wall_ms');
      if (time === undefined) continue;
      const label = places.length > 1 ? `${place}, ${name}` : name;
      const row = summary.get(label) ?? { name: label, baseline, figures: {} };
      Object.assign(row.figures, figuresOf(`${measure.replaceAll(' ', '_')}_ms`, time));
      summary.set(label, row);
    }
  }
  const { constraints, threads } = (places.length === 1 && measurements[0]?.params) || {};
  const params = { ...(constraints && { constraints }), ...(threads && { threads }) };
  return { title: places.length > 1 ? 'times' : `times for ${places[0]}`, params, rows: [...summary.values()] };
}
