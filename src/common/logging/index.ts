/**
 * Creates pino loggers that write JSON lines or human-readable text.
 *
 * Callers must never log leaves, Merkle paths, witnesses, keys or connection strings. The redaction here is only a
 * safeguard against mistakes.
 */

import { createRequire } from 'node:module';
import { Writable } from 'node:stream';
import pino, { type Logger, type LoggerOptions } from 'pino';
import { printable, printableLines } from '../core/index.ts';
import { LogFile, reportOutputProblemsTo, standardWriter } from './outputs.ts';

export type { Logger };

export interface LoggingOptions {
  readonly level: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent';
  /** `auto` means `console` if the destination is a terminal, and `json` otherwise. */
  readonly format: 'auto' | 'json' | 'console';
  /** Destination: `stdout`, `stderr` or a file path. */
  readonly output: string;
}

const SECRET_KEYS = [
  'password',
  'secret',
  'token',
  'authorization',
  'api_key',
  'apiKey',
  'database_url',
  'databaseUrl',
  'connectionString',
  'leaves',
  'leaf',
  'siblings',
  'witness',
  'input',
  'inputs',
];

const CENSOR = '[redacted]';
const SECRET = new Set(SECRET_KEYS);

/**
 * Redacts secret fields nested one level deep. Pino's wildcard redaction paths can do the same, but they make logging
 * much slower.
 */
function redactNested(record: Record<string, unknown>): Record<string, unknown> {
  let censored = record;
  for (const name in record) {
    // Skip the `err` field, because the error serializer in `createLogger` redacts that field.
    if (name === 'err') continue;
    const safe = withoutSecrets(record[name]);
    if (safe === record[name]) continue;
    if (censored === record) censored = { ...record };
    censored[name] = safe;
  }
  return censored;
}

/** Returns a copy of `object` with its secret fields redacted, or `object` itself if no field is secret. */
function withoutSecrets(object: unknown): unknown {
  if (typeof object !== 'object' || object === null || Array.isArray(object)) return object;
  if (!Object.keys(object).some((name) => SECRET.has(name))) return object;
  return Object.fromEntries(Object.entries(object).map(([name, value]) => [name, SECRET.has(name) ? CENSOR : value]));
}

const isTerminal = (output: string): boolean =>
  (output === 'stdout' || output === 'stderr') && process[output].isTTY === true;

/** Returns the format that a logger with these options writes. */
export const logFormatOf = ({ format, output }: LoggingOptions): 'json' | 'console' =>
  format !== 'auto' ? format : isTerminal(output) ? 'console' : 'json';

/** Formats a record as its message followed by NAME=VALUE pairs. A value that is not a simple word is written as JSON. */
function messageWithFields({
  time: _time,
  level: _level,
  err: _err,
  msg = '',
  ...fields
}: Record<string, unknown>): string {
  const text = (value: unknown) =>
    typeof value === 'string' && /^[\w.:/-]+$/.test(value) ? value : JSON.stringify(value);
  return printable([msg, ...Object.entries(fields).map(([name, value]) => `${name}=${text(value)}`)].join(' '));
}

/** Formats an error as JSON. The formatter of the log then writes the lines of its `stack` without JSON's escapes. */
function errorText(error: unknown): string {
  const withSafeStack = (name: string, value: unknown) =>
    name === 'stack' && typeof value === 'string' ? printableLines(value) : value;
  return printableLines(JSON.stringify(error, withSafeStack, 2));
}

/** Creates the logger of this process, which also reports dropped output. Throws if its file cannot be opened. */
export function createLogger(options: LoggingOptions): Logger {
  const logger = openLogger(options);
  reportOutputProblemsTo((message) => logger.warn(message));
  return logger;
}

function openLogger(options: LoggingOptions): Logger {
  const config: LoggerOptions = {
    level: options.level,
    base: {},
    timestamp: pino.stdTimeFunctions.isoTime,
    redact: { paths: [...SECRET_KEYS, 'req.headers.authorization'], censor: CENSOR },
    formatters: { level: (label) => ({ level: label }), log: redactNested },
    serializers: { err: (error: Error) => withoutSecrets(pino.stdSerializers.err(error)) },
  };
  const { output } = options;
  const destination = output === 'stdout' || output === 'stderr' ? standardWriter(output) : new LogFile(output);
  if (logFormatOf(options) === 'console') {
    // On a terminal, erase the current line first, because it may hold a progress bar.
    const prefix = isTerminal(options.output) ? '\r\u001b[K' : '';
    // Import the formatter on demand, because the import delays start-up.
    const pretty = createRequire(import.meta.url)('pino-pretty') as typeof import('pino-pretty');
    const stream = pretty({
      destination: new Writable({
        write: (chunk: Buffer, _encoding, done) => {
          destination.write(prefix + chunk.toString());
          done();
        },
      }),
      colorize: isTerminal(options.output),
      translateTime: 'SYS:HH:MM:ss.l',
      messageFormat: messageWithFields,
      customPrettifiers: { err: errorText },
      // Only an error, with its stack trace, gets further lines.
      include: 'time,level,err',
    });
    return pino(config, stream);
  }
  // JSON escapes only the C0 controls.
  return pino(config, { write: (line) => destination.write(printableLines(line)) });
}

/** A logger that discards all records, for library use and tests. */
export const silentLogger: Logger = pino({ level: 'silent' });
