/** Loads the CLI from its bundle, which is much faster than loading its modules one by one. */
import { createRequire } from 'node:module';

// An `import` would scan the whole bundle for its exports.
const require = createRequire(import.meta.url);

export function runExecutable(argv: readonly string[]): Promise<void> {
  const { enableCodeCache } = require('../../bundles/code-cache.cjs') as typeof import('./code-cache.ts');
  enableCodeCache(/^[a-z]+$/.exec(argv[0] ?? '')?.[0] ?? 'help');
  return (require('../../bundles/cli/program.cjs') as typeof import('./program.ts')).runExecutable(argv);
}
