/** Shared flags and client setup for the commands that call a gateway. */
import type { ArgumentsCamelCase, Argv, CommandModule } from 'yargs';
import type { Client } from '../client/index.ts';
import { ZkraftError } from '../common/index.ts';
import { JSON_OPTION, stringOption } from './options.ts';
import { type CommandContext, run } from './run.ts';

export interface GatewayArgs {
  readonly json: boolean;
  readonly url: string;
}

export interface GatewayContext extends CommandContext {
  readonly client: Client;
}

export const gatewayFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option('url', {
      ...stringOption('Gateway URL [env: ZKRAFT_URL]'),
      default: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080',
    })
    .option('json', JSON_OPTION)
    .epilogue('Set ZKRAFT_API_KEY if the gateway requires an API key.');

/** Runs a command handler with a client for `--url`. */
export const runWithClient = (
  { json, url }: GatewayArgs,
  body: (context: GatewayContext) => Promise<number | undefined>,
): Promise<void> =>
  run(json, async (context) => {
    const apiKey = process.env.ZKRAFT_API_KEY;
    const { createClient } = await import('../client/node.ts');
    return await body({ ...context, client: createClient({ url, ...(apiKey ? { apiKey } : {}) }) });
  });

/** Defines a command that runs with a client and exits with 0 unless `body` throws. */
export function gatewayCommand<Args>(
  command: string,
  describe: string,
  builder: (yargs: Argv<object>) => Argv<Args & GatewayArgs>,
  body: (argv: ArgumentsCamelCase<Args & GatewayArgs>, context: GatewayContext) => Promise<void>,
): CommandModule<object, Args & GatewayArgs> {
  return {
    command,
    describe,
    builder,
    handler: (argv) => runWithClient(argv as GatewayArgs, (context) => body(argv, context).then(() => 0)),
  };
}

/** Converts the field names of an SDK result to snake_case, for JSON output. */
export function snakeCase(result: object): Record<string, unknown> {
  const rename = (name: string) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
  const convert = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(convert);
    return typeof value === 'object' && value !== null ? snakeCase(value) : value;
  };
  return Object.fromEntries(Object.entries(result).map(([name, value]) => [rename(name), convert(value)]));
}

/** Parses an optional flag as a non-negative integer. */
export function integerFlag<Flag extends string>(
  argv: { readonly [K in NoInfer<Flag>]?: string | undefined },
  flag: Flag,
): number | undefined {
  const text = argv[flag];
  if (text === undefined) return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new ZkraftError('usage', `--${flag} must be a non-negative integer, got ${text}`, { field: flag });
}
