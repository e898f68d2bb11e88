/** The files of the timing page, which `zkraft bench circuits --browser` also uses. */
import { dirname, join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { snarkjsFile } from '../prover/snarkjs-curve.ts';
import type { Site } from './server.ts';

export function timingSite(): Site {
  const snarkjs = dirname(dirname(snarkjsFile()));
  return {
    '.': join(PACKAGE_ROOT, 'dist/bundles/timing'),
    zkraft: join(PACKAGE_ROOT, 'dist/bundles/browser'),
    'snarkjs.min.js': join(snarkjs, 'build/snarkjs.min.js'),
    'snarkjs.json': join(snarkjs, 'package.json'),
    'snarkjs-licence.txt': join(snarkjs, 'COPYING'),
  };
}
