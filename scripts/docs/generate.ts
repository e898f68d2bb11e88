/**
 * Generates docs/reference and the table of failures from the code, and the README's chart from bench/results
 * (`npm run gen`).
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { REPORT_SCHEMA } from '../../bench/compare/report-schema.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { chartPage } from './circuits-chart.ts';
import { commandsPage } from './commands.ts';
import { errorsPage } from './errors.ts';
import { DESIGN_NOTE, designNote } from './failures.ts';
import { httpPage } from './http.ts';
import { metricsPage } from './metrics.ts';
import { sdkPage } from './sdk.ts';
import { settingsPage } from './settings.ts';

/** Returns the text of every generated page, keyed by its path in the repository. */
export async function pages(): Promise<ReadonlyMap<string, string>> {
  return new Map([
    ['docs/reference/errors.md', errorsPage()],
    ['docs/reference/settings.md', settingsPage()],
    ['docs/reference/commands.md', await commandsPage()],
    ['docs/reference/metrics.md', await metricsPage()],
    ['docs/reference/http.md', await httpPage()],
    ['docs/reference/sdk.md', sdkPage()],
    ['docs/reference/bench-report.schema.json', `${JSON.stringify(REPORT_SCHEMA, null, 2)}\n`],
    [DESIGN_NOTE, designNote()],
    ['docs/circuits.svg', chartPage()],
  ]);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  for (const [path, text] of await pages()) writeFileSync(join(PACKAGE_ROOT, path), text);
  process.exit(0);
}
