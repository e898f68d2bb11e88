/**
 * Runs a private PostgreSQL from a child process that tests can kill. Usage: `postgres-child.js DATA_DIR`.
 *
 * Prints one line of JSON with the server's details or an error, and stops the server when standard input closes.
 */
import { ZkraftError } from '../../src/common/index.ts';
import { startPrivatePostgres } from '../../src/dev/postgres/index.ts';

const [, , dir = ''] = process.argv;
try {
  const server = await startPrivatePostgres({ dir, durable: false });
  const { connectionString, pid, serverDir, version } = server;
  console.log(JSON.stringify({ connectionString, pid, serverDir, version, uid: process.getuid?.() }));
  process.stdin.resume();
  await new Promise((resolve) => process.stdin.once('end', resolve));
  await server.stop();
} catch (error) {
  console.log(JSON.stringify(ZkraftError.from(error)));
  process.exitCode = 1;
}
