/** `npm run -s zkraft -- ...`: runs the CLI of this checkout, after downloading PostgreSQL if the command needs it. */

/** The commands that need a PostgreSQL server, each with its default data directory if it has one. */
const DATA_DIRECTORIES = {
  'cluster up': '.zkraft-cluster/postgres',
  'bench cluster': undefined,
  'bench trees': undefined,
};

const command = process.argv.slice(2).join(' ');
const match = Object.entries(DATA_DIRECTORIES).find(([name]) => `${command} `.startsWith(`${name} `));
if (match && !/--(help|print-config|url)\b/.test(command)) {
  const { ensurePostgres } = await import('./setup/postgres.ts');
  // Continue if the download fails, because the command then explains how to install PostgreSQL.
  await ensurePostgres(match[1]).catch((error: Error) => console.error(error.message));
}
await import('../src/cli/main.ts');
