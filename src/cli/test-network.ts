/**
 * The process of a network that `zkraft/testing` starts: `zkraft dev`, which stops when its standard input ends. The
 * arguments are the directory to remove at exit, which may be empty, and the flags of the command.
 */
import { rmSync } from 'node:fs';
import { settingVariables } from '../config/index.ts';
import { runExecutable } from './bundle.ts';

const [temporaryDir, ...flags] = process.argv.slice(2);
const databaseUrl = process.env.ZKRAFT_TESTING_DATABASE_URL;
if (databaseUrl !== undefined) flags.push(`--database-url=${databaseUrl}`);

// These variables configure the user's other networks.
const variables = new Set(settingVariables());
for (const name of Object.keys(process.env)) {
  if (variables.has(name) || name.startsWith('ZKRAFT_')) delete process.env[name];
}

if (temporaryDir) process.on('exit', () => rmSync(temporaryDir, { recursive: true, force: true, maxRetries: 3 }));
process.stdin.on('close', () => process.emit('SIGTERM', 'SIGTERM')).resume();
await runExecutable(['dev', '--json', ...flags]);
process.exit();
