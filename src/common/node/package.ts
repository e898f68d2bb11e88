/** Location and version of the installed package. */
import { createRequire } from 'node:module';
import { dirname } from 'node:path';

const require = createRequire(import.meta.url);

/** Absolute path of the directory that contains package.json, `circuits/` and `proto/`. */
export const PACKAGE_ROOT: string = dirname(require.resolve('zkraft/package.json'));

export const VERSION: string = (require('zkraft/package.json') as { version: string }).version;
