/** Runs the commands of the guide's workflow in a project whose pull request makes its circuit slower. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { it } from 'node:test';
import { parse } from 'yaml';
import type { Report } from '../../bench/index.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { MAIN, zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { WORKFLOW } from './gate-workflow.ts';
import { assertConforms } from './report-schema.ts';

const dir = temporaryDirectory('gate-workflow');
const read = (path: string): Buffer => readFileSync(join(dir, path));

const squarings = (input: string, count: number): string => `pragma circom 2.1.6;
template Claim(n) {
  signal input ${input};
  signal output out;
  signal x[n];
  x[0] <== ${input} * ${input};
  for (var i = 1; i < n; i++) x[i] <== x[i - 1] * x[i - 1] + 1;
  out <== x[n - 1];
}
component main = Claim(${count});
`;

/** Lists the paths of all fields, without the indices of arrays. */
const fieldsOf = (value: unknown, path = ''): string[] =>
  Object.entries(typeof value === 'object' && value !== null ? value : {}).flatMap(([key, child]) => {
    const own = Array.isArray(value) ? path : `${path}.${key}`;
    return [own, ...fieldsOf(child, own)];
  });

it('the workflow fails with 3, and still writes the report to the summary', () => {
  for (const [path, content] of Object.entries({
    'package.json': '{}',
    'node_modules/.bin/zkraft': `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`,
    'base/zk/claim.circom': squarings('secret', 300),
    'base/zk/input.json': '{"secret": "3"}',
    'zk/claim.circom': squarings('renamed', 3_000),
    'zk/input.json': '{"renamed": "3"}',
  })) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), content, { mode: 0o700 });
  }
  const env = { PATH: process.env.PATH, HOME: dir, GITHUB_STEP_SUMMARY: join(dir, 'summary.md') };
  const steps: { name?: string; run: string }[] = parse(WORKFLOW).jobs.gate.steps;
  // The steps without a name install the project.
  const results = steps.filter(({ name }) => name).map(({ run }) => spawnSync('bash', ['-ec', run], { cwd: dir, env }));
  assert.deepEqual(
    results.map(({ status }) => status),
    [0, 3, 0],
    results.map(({ stderr }) => stderr).join('\n'),
  );
  assert.match(`${read('summary.md')}`, /Gate:\*\* failed.*times as slow.*300 to 3,000/s);
});

it('an input that only the baseline rejects is blamed on it', async () => {
  const flags = `--zkey build/new/circuit.zkey --wasm build/new/circuit.wasm --input zk/input.json
    --baseline-zkey build/old/circuit.zkey --baseline-wasm build/old/circuit.wasm`;
  const { code, stderr } = await zkraft(['bench', 'circuits', ...flags.split(/\s+/)], {}, dir);
  assert.equal(code, 2, stderr);
  assert.match(stderr, /baseline rejects.*--baseline-input/s);
});

it('a report identifies both versions, keeps each round, and has every field of the saved one', async () => {
  const files = (prefix: string, build: string, input: string): string[] =>
    Object.entries({ zkey: `${build}/circuit.zkey`, wasm: `${build}/circuit.wasm`, input }).map(
      ([flag, path]) => `--${prefix}${flag}=${path}`,
    );
  const versions = [
    ...files('', 'build/old', 'base/zk/input.json'),
    ...files('baseline-', 'build/new', 'zk/input.json'),
  ];
  const flags = '--measures task,first,witness --runs 3 --fail-if-slower 9000 --label undo --json'.split(' ');
  const { code, stdout } = await zkraft(['bench', 'circuits', ...versions, ...flags], {}, dir);
  const report: Report = JSON.parse(stdout);
  assert.deepEqual([code, report.gate?.verdict], [0, 'passed']);
  assert.ok(Number(report.results[0]?.rows[0]?.figures.time_ratio) < 1);
  assertConforms(report);
  assert.deepEqual(
    report.circuits?.map((circuit) => [circuit.zkey_sha256, circuit.wasm_sha256, circuit.input_sha256]),
    [versions.slice(0, 3), versions.slice(3)].map((own) =>
      own.map((flag) => sha256Hex(read(flag.split('=')[1] ?? ''))),
    ),
  );
  assert.deepEqual(
    report.results
      .slice(2)
      .map(({ rows }) => rows.slice(0, 2).map(({ rounds }) => rounds?.filter(({ cpu_ms }) => cpu_ms).length)),
    Array(3).fill([3, 3]),
  );
  const saved = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'test/bench/data/report-1.json'), 'utf8'));
  const fields = new Set(fieldsOf(report));
  assert.deepEqual([report.label, fieldsOf(saved).filter((field) => !fields.has(field))], ['undo', []]);
});
