/**
 * Fits the connections of a gateway and a coordinator to the limit on open files.
 *
 * Every connection takes a file descriptor. Without a bound, idle connections could take the last one, and Raft could then
 * not write a snapshot. A process therefore reserves what it needs for itself, and its clients share the rest.
 */
import { type Logger, softLimit, ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { S3_SOCKETS_MAX } from '../store/index.ts';
import { s3OptionsOf } from './s3.ts';

/** A generous estimate for Node, four threads, temporary files and the database connections outside the main pool. */
const PROCESS_FILES = 96;
/** Connections of a port below which it is of no use: one owner of a gateway may then have 16 requests in progress. */
const CONNECTIONS_MIN = 64;
/** Connections of a port below which the limit deserves a warning. A gateway accepts no more in any case. */
const CONNECTIONS_ENOUGH = 4_096;

/** A service, and the descriptors that it needs besides the connections of its clients or workers. */
export interface ServiceFiles {
  readonly name: string;
  readonly files: number;
}

export interface OpenFilesOptions {
  /**
   * Descriptors that other parts of the process may need, such as the worker of `zkraft dev`. They reduce the connections, but
   * never prevent the start, because the estimate grows with the CPUs of the host.
   */
  readonly otherFiles?: number;
  /** The limit on open files. Node raises the soft limit to the hard limit when it starts. */
  readonly limit?: number;
}

/**
 * Returns how many connections each of the `services` of this process may accept from clients or workers, which is Infinity
 * if there is no limit. Logs the limit. Throws `config_invalid` if it is too low for the services to work.
 */
export function fitConnections(
  services: readonly ServiceFiles[],
  config: Config,
  logger: Logger,
  { otherFiles = 0, limit = softLimit('open files') }: OpenFilesOptions = {},
): number {
  const storeFiles = config.get('database.max_open_conns') + (s3OptionsOf(config) ? S3_SOCKETS_MAX : 0);
  const ownFiles = services.reduce((sum, { files }) => sum + files, PROCESS_FILES + storeFiles);
  const reserved = ownFiles + otherFiles;
  const limitMin = ownFiles + services.length * CONNECTIONS_MIN;
  const remedy = `raise the hard limit to at least ${reserved + services.length * CONNECTIONS_ENOUGH} (ulimit -n, LimitNOFILE in systemd, or --ulimit nofile in Docker)`;
  if (limit < limitMin) {
    const message = `the process is limited to ${limit} open files, and cannot work with fewer than ${limitMin}`;
    throw new ZkraftError('config_invalid', message, { remedy });
  }
  const connections = Math.max(CONNECTIONS_MIN, Math.floor((limit - reserved) / services.length));
  const subject = services.map(({ name }) => `the ${name}`).join(' and ');
  const each = services.length > 1 ? ' each' : '';
  const message = `the limit of ${limit} open files leaves room for ${connections} connections${each} for ${subject}`;
  const fields = { open_files_max: limit, open_files_reserved: reserved };
  if (connections < CONNECTIONS_ENOUGH) logger.warn(fields, `${message}; ${remedy}`);
  else if (Number.isFinite(limit)) logger.info(fields, message);
  return connections;
}
