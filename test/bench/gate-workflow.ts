/** The workflow for GitHub Actions in the benchmark guide. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { blocksOf } from '../readme/blocks.ts';

export const [WORKFLOW = ''] = blocksOf(readFileSync(join(PACKAGE_ROOT, 'docs/guides/bench.md'), 'utf8'), 'yaml');
