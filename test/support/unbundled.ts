/**
 * Makes the `zkraft` executable in this process run the modules in `dist/src` instead of its bundle. A preloaded module
 * that patches one of them must import this module, or the patch has no effect.
 */
import { createRequire, Module } from 'node:module';

const require = createRequire(import.meta.url);
const bundle = require.resolve('../../bundles/cli/program.cjs');

// Threads also run the preloaded modules, so load the program only on demand.
require.cache[bundle] = Object.defineProperties(new Module(bundle), {
  loaded: { value: true },
  exports: { get: () => require('../../src/cli/program.js') },
});
