/** Checks a report against the published JSON Schema, with Ajv. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Ajv2020 } from 'ajv/dist/2020.js';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** The published schema allows further fields, for later releases. This release must write only those that it lists. */
const closed = (_: string, value: { properties?: object }): object =>
  value?.properties ? { ...value, additionalProperties: false } : value;

const schema = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'docs/reference/bench-report.schema.json'), 'utf8'), closed);
const validate = new Ajv2020({ allowUnionTypes: true }).compile(schema);

export function assertConforms(report: unknown): void {
  assert.ok(validate(JSON.parse(JSON.stringify(report))), JSON.stringify(validate.errors));
}
