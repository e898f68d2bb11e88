/**
 * The thread of the embedded database. It opens PGlite, serves a Unix socket, and does the work of PostgreSQL's
 * background processes, which PGlite lacks. It shuts the database down and exits when it receives a message.
 */
import { once } from 'node:events';
import { createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { PGlite } from '@electric-sql/pglite';
import { Multiplexer } from './multiplexer.ts';

export interface ThreadOptions {
  readonly data: string;
  readonly socketPath: string;
  /** Time after which a client that is silent in a transaction is disconnected. */
  readonly idleMsMax: number;
  /** Interval between checkpoints and between searches for tables to vacuum. */
  readonly maintenanceMs: number;
}

export type ThreadMessage = 'ready' | { readonly failure: string };

const CONNECTIONS_MAX = 200;
/** The search path is for psql, whose role is not named after the schema here as it is on a private server. */
const SETTINGS = [
  'search_path=zkraft,public',
  'shared_buffers=32MB',
  'max_wal_size=256MB',
  // These files count against the limit of the whole process; see DATABASE_FILES in src/dev/network.ts.
  'max_files_per_process=128',
  'log_min_messages=fatal',
  'log_error_verbosity=terse',
];

/** Lists the statements that autovacuum would run with its default thresholds. */
const MAINTENANCE = `
SELECT CASE WHEN is_bloated THEN 'VACUUM ANALYZE ' ELSE 'ANALYZE ' END || oid::regclass AS statement
FROM pg_class, LATERAL (SELECT pg_stat_get_dead_tuples(oid) > 50 + 0.2 * reltuples AS is_bloated) AS vacuum
WHERE relkind = 'r' AND (is_bloated OR pg_stat_get_mod_since_analyze(oid) > 50 + 0.1 * reltuples)`;

const { data, socketPath, idleMsMax, maintenanceMs } = workerData as ThreadOptions;
const port = parentPort as MessagePort;
const report = (message: ThreadMessage): void => port.postMessage(message);

function fail(failure: string): never {
  report({ failure });
  process.exit(1);
}

const pglite = await PGlite.create(data, {
  // initdb writes a whole log segment and clears the buffers several times, so small ones save a fifth of its time.
  initDbStartParams: ['--locale=C', '--no-sync', '--wal-segsize=1', '--set=shared_buffers=4MB'],
  startParams: [...PGlite.defaultStartParams, ...SETTINGS.flatMap((setting) => ['-c', setting])],
  // A fatal error ends PGlite's only session, after which PGlite can loop forever.
  onStderr: (line) => {
    const failure = /\] (?:FATAL|PANIC): +(.*)/.exec(line)?.[1];
    return failure !== undefined && fail(failure);
  },
});
// PGlite ignores a trap such as a stack overflow: it sends no reply, and continues in an undefined state.
const step = pglite.Module._PostgresMainLoopOnce;
pglite.Module._PostgresMainLoopOnce = () => {
  try {
    step();
  } catch (thrown) {
    // An SQL error also throws, but not an instance of Error.
    if (thrown instanceof Error) fail(thrown.message);
    throw thrown;
  }
};
// PostgreSQL's timeouts use this function. They cannot interrupt a statement, and those between statements are fatal,
// so one slow client would stop the database. The multiplexer limits idle transactions instead.
Object.assign(globalThis, { setTimeout: () => 0 });

const multiplexer = await Multiplexer.create(pglite, idleMsMax);
const server = createServer((socket) => multiplexer.serve(socket));
server.maxConnections = CONNECTIONS_MAX;
await once(server.listen(socketPath), 'listening');
port.once('message', () => {
  server.close();
  multiplexer.disconnectAll();
  void multiplexer.inTurn(() => pglite.close().then(() => process.exit(0)));
});
report('ready');

const run = (sql: string) => multiplexer.inTurn(() => pglite.query<{ statement: string }>(sql));
for (;;) {
  await sleep(maintenanceMs);
  for (const { statement } of (await run(MAINTENANCE)).rows) {
    // A migration may have dropped the table meanwhile.
    await run(statement).catch(() => {});
    // Let the requests that arrived meanwhile join the queue.
    await sleep(1);
  }
  await run('CHECKPOINT');
}
