/** Finds and runs pg_dump, pg_restore and psql. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Client } from 'pg';
import { ZkraftError } from '../common/index.ts';
import { binDirectories } from '../deploy/postgres-programs.ts';
import { type DatabaseOptions, type Host, MAINTENANCE_CONNECTION, parseDatabaseOptions } from '../store/index.ts';

export type PgToolName = 'pg_dump' | 'pg_restore' | 'psql';

export interface PgTool {
  readonly path: string;
  /** Full version, for example `18.4`. */
  readonly version: string;
  readonly major: number;
}

export interface PgToolQuery {
  /** Minimum acceptable major version. */
  readonly majorMin: number;
  /** Reason for `majorMin`. The error message reads "... or newer is required because <reason>". */
  readonly because: string;
  /** The only directory to search, if set. */
  readonly binDir?: string | undefined;
}

const PROBE_MS = 10_000;

/**
 * Finds the tool with the lowest major version that is at least `majorMin`. An older tool is preferred because a newer
 * tool may set parameters that the server does not recognize. Rejects with `postgres_missing` if no version qualifies.
 */
export async function findPgTool(name: PgToolName, query: PgToolQuery): Promise<PgTool> {
  const { majorMin, because, binDir } = query;
  const directories =
    binDir === undefined ? binDirectories([name]) : [binDir].filter((dir) => existsSync(join(dir, name)));
  const found: PgTool[] = [];
  for (const subdirectory of directories) {
    const tool = await probe(join(subdirectory, name));
    if (tool?.major === majorMin) return tool;
    if (tool !== undefined) found.push(tool);
  }
  const suitable = found.filter(({ major }) => major >= majorMin).sort((a, b) => a.major - b.major)[0];
  if (suitable !== undefined) return suitable;
  const others = [...new Set(found.map(({ path, version }) => `${path} is version ${version}`))].join(', ');
  const where = binDir === undefined ? 'on this machine' : `in ${binDir}`;
  const instead = others === '' ? `none was found ${where}` : others;
  throw new ZkraftError(
    'postgres_missing',
    `${name} ${majorMin} or newer is required because ${because}; ${instead}. ` +
      `Install the package postgresql-client-${majorMin}, or specify the directory of the executables with --pg-bin`,
    { field: 'pg-bin' },
  );
}

async function probe(path: string): Promise<PgTool | undefined> {
  try {
    const { stdout } = await promisify(execFile)(path, ['--version'], { timeout: PROBE_MS });
    const version = /\(PostgreSQL\) ((\d+)[.\d]*)/.exec(stdout);
    if (version?.[1] === undefined) return undefined;
    return { path, version: version[1], major: Number(version[2]) };
  } catch {
    return undefined;
  }
}

export interface PgToolProcess {
  readonly child: ChildProcess;
  /**
   * Resolves when the tool exits with code 0. Otherwise rejects with `cancelled` if the signal aborted, or with
   * `PgToolOptions.code` and a message that includes the last part of stderr.
   */
  readonly exited: Promise<void>;
}

export interface PgToolOptions {
  readonly path: string;
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  readonly code: 'backup_failed' | 'restore_failed';
  /** Consequence of a failure, included in the error message. */
  readonly consequence: string;
  readonly signal?: AbortSignal | undefined;
  readonly stdin?: 'pipe';
}

const STDERR_CHARS_MAX = 2_000;
/** Time between SIGTERM and SIGKILL on cancellation. */
const KILL_DELAY_MS = 5_000;

export function runPgTool({ path, args, env, code, consequence, signal, stdin }: PgToolOptions): PgToolProcess {
  const child = spawn(path, [...args], { env, stdio: [stdin ?? 'ignore', 'pipe', 'pipe'] });
  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = (stderr + text).slice(-STDERR_CHARS_MAX);
  });
  let timer: NodeJS.Timeout | undefined;
  const stop = (): void => {
    child.kill('SIGTERM');
    timer = setTimeout(() => child.kill('SIGKILL'), KILL_DELAY_MS);
  };
  signal?.addEventListener('abort', stop, { once: true });
  if (signal?.aborted) stop();
  const exited = new Promise<void>((resolve, reject) => {
    child.once('error', (error) =>
      reject(new ZkraftError(code, `cannot run ${path}: ${error.message}`, { cause: error })),
    );
    child.once('close', (exitCode, killedBy) => {
      // Exit code 0 means that the work was completed, even if cancellation was requested.
      if (exitCode === 0) resolve();
      else if (signal?.aborted) reject(new ZkraftError('cancelled', `${path} was interrupted`));
      else {
        const reason = stderr.trim() || `exited with ${exitCode ?? killedBy}`;
        reject(new ZkraftError(code, [`${path} failed; ${consequence}. Output:`, ...reason.split('\n')]));
      }
    });
  }).finally(() => {
    clearTimeout(timer);
    signal?.removeEventListener('abort', stop);
  });
  // Avoid an unhandled rejection while the caller is still reading standard output.
  exited.catch(() => {});
  return { child, exited };
}

/**
 * Returns the environment `base` plus the libpq variables for connecting to one of the configured hosts. Passing the
 * connection details in the environment keeps the password off the command line, which other users can read.
 */
export function libpqEnvironment(
  options: DatabaseOptions,
  { host, port }: Host,
  base: NodeJS.ProcessEnv,
): NodeJS.ProcessEnv {
  const { config, tls } = parseDatabaseOptions(options, undefined, base);
  const { user, database, password } = new Client(config);
  const query = new URLSearchParams(options.connectionString?.split('?')[1] ?? '');
  const sslMode = tls.modeOf(host);
  const variables: readonly (readonly [string, string | null | undefined])[] = [
    ['PGHOST', host],
    ['PGPORT', String(port)],
    ['PGUSER', user],
    ['PGDATABASE', database],
    ['PGPASSWORD', password],
    ['PGSSLMODE', sslMode],
    // Always a file, because libpq does not know the CAs of Node.js, nor before version 16 the value `system`.
    ['PGSSLROOTCERT', sslMode.startsWith('verify-') ? caFile(tls.cas()) : undefined],
    ['PGSSLCERT', tls.certFile],
    ['PGSSLKEY', tls.keyFile],
    ['PGCHANNELBINDING', tls.needsChannelBinding ? 'require' : query.get('channel_binding')],
    ['PGOPTIONS', query.get('options')],
    ['PGAPPNAME', MAINTENANCE_CONNECTION],
    // The tools set their own formats and timeouts, but pg_dump would convert text to the role's default encoding.
    ['PGCLIENTENCODING', 'UTF8'],
  ];
  // With these, libpq would connect to another server, or in another way, than zkraft itself.
  const { PGHOSTADDR: _address, PGSERVICE: _service, PGSSLROOTCERT: _rootCert, ...env } = base;
  for (const [name, value] of variables) if (value) env[name] = value;
  return env;
}

const caFiles = new Map<string, string>();

/** Returns the path of a temporary file that holds `pem`, and is removed on exit. */
function caFile(pem: string): string {
  const cached = caFiles.get(pem);
  if (cached !== undefined) return cached;
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-ca-'));
  process.once('exit', () => rmSync(dir, { recursive: true, force: true }));
  const file = join(dir, 'ca.pem');
  writeFileSync(file, pem);
  caFiles.set(pem, file);
  return file;
}
