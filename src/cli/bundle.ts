/** Loads the CLI from its bundle, which is much faster than loading its modules one by one. */
import { createRequire } from 'node:module';

// An `import` would scan the whole bundle for its exports.
export const { runExecutable } = createRequire(import.meta.url)(
  '../../bundles/cli/program.cjs',
) as typeof import('./program.ts');
