/** The JSON Schema of a report, from which docs/reference/bench-report.schema.json is generated. */
import { REPORT_VERSION } from '../harness/report.ts';

const described = (type: string | string[]) => (description: string) => ({ type, description });
const [text, number, flag] = [described('string'), described('number'), described('boolean')];
const listOf = (items: object, description: string) => ({ type: 'array', items, description });
const texts = (description: string) => listOf({ type: 'string' }, description);
const digest = (description: string) => ({ ...text(`SHA-256 of ${description}`), pattern: '^[0-9a-f]{64}$' });
const positive = (description: string) => ({ ...number(description), exclusiveMinimum: 0 });
const params = (description: string) => ({
  type: 'object',
  additionalProperties: { type: ['string', 'number'] },
  description,
});

const objectOf = (required: Record<string, object>, optional: Record<string, object> = {}) => ({
  type: 'object',
  required: Object.keys(required),
  properties: { ...required, ...optional },
});

const simulated = flag('True if a part of the measured system was a stand-in');

const row = objectOf(
  {
    name: text('What was measured, such as a prover and its version'),
    figures: {
      type: 'object',
      additionalProperties: { type: ['number', 'null'] },
      description:
        'Measured values. A key ends with its unit: _ms, _mb (MiB), _kb, _bytes, _percent or _per_s. KEY_low and KEY_high are the bounds of the confidence interval of KEY, at 95% unless the table has the parameter confidence_percent',
    },
  },
  {
    baseline: flag('True if the row is what the others are compared with'),
    rounds: listOf(
      objectOf({ wall_ms: positive('Elapsed time') }, { cpu_ms: positive('CPU time of all threads') }),
      'The time of one operation in each round, in the order of the rounds',
    ),
  },
);

const circuit = objectOf(
  {
    name: text("The circuit's name, or that of its key file"),
    constraints: number('Number of constraints'),
    zkey_bytes: number('Size of the unpacked proving key'),
    zkey_sha256: digest('the unpacked proving key'),
  },
  {
    wasm_sha256: digest('the unpacked witness calculator'),
    input_sha256: digest(
      'the file with the input. Absent if the benchmark generated its inputs, and in a report about a GPU',
    ),
    baseline: flag('True for the earlier version in a comparison'),
  },
);

const machine = objectOf(
  {
    cpu: text('Model of the processor'),
    cores: number('CPUs that the process could use'),
    memory_gb: number('Memory that the process could use, in GiB'),
    platform: text('Operating system and architecture'),
  },
  {
    os_release: text("Release of the operating system's kernel"),
    other_load_percent: number('Share of the CPUs that other processes used'),
  },
);

const gate = objectOf({
  threshold_percent: number('The value of --fail-if-slower'),
  by: { enum: ['cpu', 'wall'], description: 'The time that was compared' },
  verdict: { enum: ['passed', 'failed', 'undecided'], description: 'The exit code is 0, 3 and 4 for these' },
});

/** The fields that the reports of 1.0.0-rc.4 can lack. */
export const LATER_FIELDS = {
  report_version: { const: REPORT_VERSION, description: 'Version of this format' },
  label: text('The text of --label, or the empty string'),
  version: text('Version of zkraft'),
  date: text('Start of the run, in ISO 8601 and UTC'),
};

export const REPORT_SCHEMA = {
  $schema: 'https://json-schema.org/draft/2020-12/schema',
  title: 'zkraft benchmark report',
  description:
    'What a benchmark writes with --out or --json. Within a report_version, fields and figures are added but not removed. Texts are for people, and can change.',
  ...objectOf(
    {
      ...LATER_FIELDS,
      bench: text('Name of the benchmark, such as circuits'),
      machine,
      node: text('Version of Node.js in the measured processes'),
      answers: listOf(
        objectOf({ subject: text('What was measured'), figure: text('What was found') }, { simulated }),
        'The main results in words, the most important first',
      ),
      results: listOf(
        objectOf(
          {
            title: text('What the table shows'),
            params: params('Conditions of the measurement, such as measure, circuit and threads'),
            rows: listOf(row, 'The rows of the table'),
          },
          { simulated },
        ),
        'The tables. The first is the summary',
      ),
      notes: texts('What a reader needs to interpret the results'),
    },
    {
      circuits: listOf(circuit, 'The circuits that were proved'),
      gate,
      warnings: texts('Reasons to doubt the results'),
      failures: texts('What failed or gave a wrong result. The command then exits with 1'),
      isRemote: flag('True if machine describes only the client'),
      gpu: params('Facts about the GPU and its driver'),
      simulated: text('What was replaced by a stand-in'),
      command: text('The command line that the results recommend'),
    },
  ),
};
