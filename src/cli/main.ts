#!/usr/bin/env node
/** Entry point of the `zkraft` executable. */
import { createRequire } from 'node:module';

// On Node 20, the AWS SDK would otherwise print a plain-text notice among the JSON log lines.
process.env.AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED ??= 'true';

const argv = process.argv.slice(2);
const [command, subcommand] = argv;
const isLocalTree =
  command === 'trees' &&
  (subcommand === 'root' || subcommand === 'path') &&
  (argv.includes('--leaves') || argv.includes('--entries'));
const wantsHelp = argv.some((word) => word === '-h' || word.startsWith('--help'));
// Start-up is a large part of the run time of these commands, so they run from a bundle, which loads faster.
const { program } =
  (command === 'ceremony' || command === 'prove' || command === 'verify' || isLocalTree) && !wantsHelp
    ? (createRequire(import.meta.url)('../../bundles/local-commands.cjs') as typeof import('./local-commands.ts'))
    : await import('./program.ts');
await program(argv).parseAsync();
