/**
 * `zkraft bench compare`: divides each figure of one saved report by that of another. Tables are matched by their titles,
 * rows by their names and figures by their keys, apart from releases, kernels, threads and the name of a single circuit.
 */
import { basename } from 'node:path';
import { messageOf, readJsonFile, VERSION, ZkraftError } from '../../src/common/index.ts';
import { BUSY_PERCENT } from '../harness/machine.ts';
import {
  type Answer,
  type Estimate,
  estimateIn,
  type Figures,
  figuresOf,
  machineText,
  REPORT_VERSION,
  type Report,
  type Result,
  type Row,
} from '../harness/report.ts';
import { estimateOf, independentRatio, inverseOf } from '../harness/statistics.ts';
import type { Options } from '../options.ts';
import {
  type Clock,
  circuitChanges,
  gateOf,
  type KnownCircuit,
  type Slowdown,
  slowdownAnswers,
  slowdownTable,
} from './gate.ts';
import { schemaErrors } from './json-schema.ts';
import { LATER_FIELDS, REPORT_SCHEMA } from './report-schema.ts';

type Pair<Value> = readonly [before: Value, after: Value];

const PAIRED_RUN = 'zkraft bench circuits --baseline-zkey FILE --baseline-wasm FILE';
const SEPARATE_RUNS = `separate runs often differ by more than these intervals, even on one machine. For a gate, measure both versions in one run: ${PAIRED_RUN}`;
const SAVE_REPORT = 'save a report with zkraft bench NAME --out FILE';
const METHOD =
  'Each ratio is the new figure divided by the old one. Its interval combines those of the two runs without pairing them, and does not cover a change of the machine between them.';

/** Reads a report. Throws `file_invalid` if it is none, or if its format is too old or too new. */
export function readReport(path: string): Report {
  const invalid = (problem: string, remedy: string) =>
    new ZkraftError('file_invalid', `${path} ${problem}`, { remedy });
  let json: Partial<Report> | null;
  try {
    json = readJsonFile(path) as typeof json;
  } catch (cause) {
    throw invalid(`cannot be read as JSON: ${messageOf(cause)}`, SAVE_REPORT);
  }
  const format = json?.report_version;
  if (typeof format === 'number' && format > REPORT_VERSION)
    throw invalid(`has the report_version ${format}, and this release reads up to ${REPORT_VERSION}`, 'upgrade zkraft');
  const required = REPORT_SCHEMA.required.filter((field) => format !== undefined || !(field in LATER_FIELDS));
  const [, [error]] = schemaErrors({ ...REPORT_SCHEMA, required }, json);
  if (error === undefined) return json as Report;
  const isTooOld = format === undefined && typeof json?.bench === 'string';
  throw invalid(
    isTooOld ? 'is too old to compare' : `is not a benchmark report: ${error.instancePath || 'it'} ${error.message}`,
    SAVE_REPORT,
  );
}

export const compareFiles = (paths: Pair<string>, options: Options<'compare'>): Report =>
  compareReports([readReport(paths[0]), readReport(paths[1])], paths, options);

/** Throws `usage` if the reports have no figure in common. */
export function compareReports(reports: Pair<Report>, paths: Pair<string>, options: Options<'compare'>): Report {
  const [before, after] = reports;
  const { by, 'fail-if-slower': thresholdPercent } = options;
  const circuits = pairCircuits(reports);
  const tables = before.bench === after.bench ? pairTables(reports, circuits) : [];
  if (tables.length === 0) {
    const message = `${paths[0]} (bench ${before.bench}) and ${paths[1]} (bench ${after.bench}) have no figure in common`;
    throw new ZkraftError('usage', message, { remedy: 'compare two runs of one benchmark, with the same measures' });
  }
  const slowdowns = tables.flatMap(({ title, rows }) => {
    const timed = rows.filter(([, row]) => isJudged(row));
    return timed.flatMap((pair) =>
      slowdownOf(timed.length > 1 ? `${title}, ${withoutRelease(pair[1])}` : title, pair, by),
    );
  });
  const missing = missingRows(before, tables);
  const failures = after.failures?.map((failure) => `the run of ${paths[1]} failed: ${failure}`) ?? [];
  const isComplete = slowdowns.length > 0 && missing.length + failures.length === 0;
  const gate = thresholdPercent === undefined ? undefined : gateOf(slowdowns, thresholdPercent, by, isComplete);
  const remedy = isComplete
    ? `measure both versions in one run with ${PAIRED_RUN}`
    : 'the new report needs every time of the old one, so run the benchmark to its end with the same flags';
  const ratioTables = tables.map(({ title, rows }) => ({
    title: `ratios for ${title}`,
    params: {},
    rows: rows.map(([old, { name, figures }]) => ({ name, figures: ratiosOf(old.figures, figures) })),
  }));
  return {
    report_version: REPORT_VERSION,
    bench: 'compare',
    label: '',
    version: VERSION,
    date: new Date().toISOString(),
    machine: after.machine,
    node: after.node,
    isRemote: after.isRemote,
    simulated: after.simulated ?? before.simulated,
    gate,
    answers: [
      ...slowdownAnswers(slowdowns, gate, remedy),
      ...circuits.flatMap(([old, now]) => circuitChanges(old, now, circuits.length > 1 ? ` of ${now.name}` : '')),
      describeRun('before', before, paths[0]),
      describeRun('after', after, paths[1]),
    ],
    results: [...(slowdowns.length > 0 ? [slowdownTable(slowdowns)] : []), ...ratioTables],
    notes: [METHOD],
    warnings: [
      ...(missing.length > 0 ? [`${paths[1]} lacks ${missing.join('; ')}.`] : []),
      ...differencesOf(reports, tables),
      SEPARATE_RUNS,
    ],
    failures,
  };
}

const describeRun = (
  subject: string,
  { label, version = 'of an unknown release', date }: Report,
  path: string,
): Answer => ({
  subject,
  figure: [label || basename(path), `zkraft ${version}`, date?.slice(0, 10)].filter(Boolean).join(', '),
});

/** Pairs the entries whose names are equal and unique. Each further naming applies to the entries that are left. */
function pairByName<Value>(
  [before, after]: Pair<readonly Value[]>,
  ...namings: ((value: Value) => string)[]
): Pair<Value>[] {
  const partners = new Map<Value, Value>();
  for (const nameOf of namings) {
    const free = before.filter((value) => ![...partners.values()].includes(value));
    const unpaired = after.filter((value) => !partners.has(value));
    for (const value of unpaired) {
      const isNamesake = (other: Value): boolean => nameOf(other) === nameOf(value);
      const [partner, ...others] = free.filter(isNamesake);
      if (partner !== undefined && others.length === 0 && unpaired.filter(isNamesake).length === 1)
        partners.set(value, partner);
    }
  }
  return after.flatMap((value) => (partners.has(value) ? [[partners.get(value) as Value, value] as const] : []));
}

/** Returns the circuits of a report. One of 1.0.0-rc.4 has them only in the parameters of its tables. */
function circuitsOf({ circuits = [], results }: Report): KnownCircuit[] {
  const names = results.flatMap(({ params }) => (params.circuit === undefined ? [] : `${params.circuit}`));
  return [...new Set(names)].map((name) => {
    const own = results.filter(({ params }) => params.circuit === name);
    const { constraints, zkey_bytes } = own[0]?.params ?? {};
    const peakRssMb = own.map(({ rows }) => rows[0]?.figures.peak_rss_mb).find(Boolean);
    const identity = circuits.find((circuit) => circuit.name === name && !circuit.baseline);
    return { name, constraints: Number(constraints), zkey_bytes: Number(zkey_bytes), peakRssMb, ...identity };
  });
}

/** A circuit is named after its key file, so two reports with one circuit each are taken to be about the same one. */
function pairCircuits([before, after]: Pair<Report>): Pair<KnownCircuit>[] {
  const lists = [circuitsOf(before), circuitsOf(after)] as const;
  const areSingle = lists.every(({ length }) => length === 1);
  return pairByName(lists, ({ name }) => (areSingle ? '' : name));
}

interface Table {
  readonly title: string;
  readonly results: Pair<Result>;
  readonly rows: readonly Pair<Row>[];
}

/** The summary of `bench circuits` only repeats figures of the other tables. */
const tablesOf = ({ bench, results }: Report): readonly Result[] =>
  bench === 'circuits' ? results.filter(({ params }) => params.measure !== undefined) : results;

const withoutRelease = ({ name }: Row): string => name.replace(/ \d+\.\d+\.\d+\S*/, '');
const withoutKernel = (row: Row): string => withoutRelease(row).replace(/ \(.*\)/, '');

function pairTables([before, after]: Pair<Report>, circuits: readonly Pair<KnownCircuit>[]): Table[] {
  const neutralTitle = ({ title, params: { circuit } }: Result): string => {
    const index = circuits.findIndex((pair) => pair.some(({ name }) => name === circuit));
    const at = `${title} `.lastIndexOf(` ${circuit} `);
    return index < 0 || at < 0 ? title : `${title.slice(0, at)} #${index}${title.slice(at + ` ${circuit}`.length)}`;
  };
  const withoutConditions = (result: Result): string => neutralTitle(result).replace(/ \d+( threads?|(\.\d+)+)/g, '');
  return pairByName([tablesOf(before), tablesOf(after)], neutralTitle, withoutConditions)
    .map((results) => {
      const rows = pairByName([results[0].rows, results[1].rows], withoutRelease, withoutKernel);
      return { title: results[1].title, results, rows };
    })
    .filter(({ rows }) => rows.length > 0);
}

/** Returns the time of one operation, or of a task at the 95th percentile. */
function timeOf({ figures, rounds = [] }: Row, by: Clock): Estimate | undefined {
  const samples = rounds.flatMap((round) => round[`${by}_ms`] ?? []);
  if (samples.length > 0) return estimateOf(samples);
  if (by === 'cpu') return undefined;
  const rate = estimateIn(figures, 'proofs_per_s');
  return estimateIn(figures, 'wall_ms') ?? estimateIn(figures, 'p95_ms') ?? (rate && inverseOf(rate));
}

/** Excludes the other provers, and the rows that only show one sample of another row. */
const isJudged = (row: Row): boolean =>
  !row.baseline && (row.rounds ?? row.figures.p95_ms ?? timeOf(row, 'wall')?.high) !== undefined;

/** Names the times of the old report that the new one lacks, as it does after an interrupted or overloaded run. */
function missingRows(before: Report, tables: readonly Table[]): string[] {
  const paired = new Set(tables.flatMap(({ rows }) => rows.flatMap(([old, now]) => (isJudged(now) ? [old] : []))));
  return tablesOf(before).flatMap(({ title, rows }) =>
    rows.filter((row) => isJudged(row) && !paired.has(row)).map(({ name }) => `${title}, ${name}`),
  );
}

/** Compares the elapsed times if a row lacks the time `preferred`. */
function slowdownOf(subject: string, [before, after]: Pair<Row>, preferred: Clock): Slowdown[] {
  for (const by of [preferred, 'wall'] as const) {
    const [old, now] = [timeOf(before, by), timeOf(after, by)];
    if (old && now) return [{ subject, by, ratio: independentRatio(now, old) }];
  }
  return [];
}

function ratiosOf(before: Figures, after: Figures): Figures {
  const keys = Object.keys(after).filter((key) => !/_(low|high)$|ratio|speedup|^runs$/.test(key));
  const ratios = keys.map((key) => {
    const [old, now] = [estimateIn(before, key), estimateIn(after, key)];
    return old?.value && now?.value ? figuresOf(`${key}_ratio`, independentRatio(now, old)) : {};
  });
  return Object.assign({}, ...ratios);
}

/** Lists what differs besides the release and the circuit, and can therefore explain a ratio. */
function differencesOf(reports: Pair<Report>, tables: readonly Table[]): string[] {
  const differences = new Set<string>();
  const check = (subject: string, [old, now]: readonly unknown[]): void => {
    if (old !== undefined && now !== undefined && old !== now)
      differences.add(`${subject} differ: ${old} before, and ${now} after.`);
  };
  check('the machines', reports.map(machineText));
  check(
    "the systems' kernels",
    reports.map(({ machine }) => machine.os_release),
  );
  const loads = reports.map(({ machine }) => machine.other_load_percent ?? 0);
  if (Math.max(...loads) >= BUSY_PERCENT)
    differences.add(`other processes used ${loads[0]}% of the CPUs before, and ${loads[1]}% after.`);
  for (const { results, rows } of tables) {
    check(
      'the threads',
      results.map(({ params }) => params.threads),
    );
    check(
      'the targets for p95, in ms,',
      results.map(({ params }) => params.target_p95_ms),
    );
    for (const pair of rows) check('the provers', pair.map(withoutRelease));
  }
  const paired = new Set(tables.flatMap(({ results }) => results));
  const added = tablesOf(reports[1]).filter((result) => !paired.has(result));
  if (added.length > 0) differences.add(`only the new report has ${added.map(({ title }) => title).join('; ')}.`);
  for (const failure of reports[0].failures ?? []) differences.add(`the old run failed: ${failure}`);
  return [...differences];
}
