/** Shared flags and client setup for the commands that call a gateway. */
import type { Argv, CommandModule } from 'yargs';
import type { Client } from '../../../client/index.ts';
import { ZkraftError } from '../../../common/index.ts';
import { readOwnKey } from '../../../dev/local-network.ts';
import { type CommandBody, defineCommand } from '../../framework/command.ts';
import { JSON_OPTION, usageError } from '../../framework/options.ts';
import type { CommandContext } from '../../framework/run.ts';
import { Terminal } from '../../framework/terminal.ts';
import { findGateway, type GatewayAddress, hasDatabaseSettings, type NetworkArgs, networkFlags } from './network.ts';

export interface GatewayArgs extends NetworkArgs {
  readonly json: boolean;
}

export interface GatewayContext extends CommandContext {
  readonly client: Client;
}

export const gatewayFlags = <T>(yargs: Argv<T>) =>
  networkFlags(yargs)
    .option('json', JSON_OPTION)
    .epilogue('If the gateway requires an API key, use zkraft login or set ZKRAFT_API_KEY.');

/** Creates a client for the gateway that `findGateway` selects. */
export const connect = (argv: NetworkArgs, signal: AbortSignal): Promise<Client> => clientOf(findGateway(argv), signal);

/** Returns a function that prints why a request waits, whenever the network reports progress. */
function showPreparing(): (progress: string) => void {
  let last = '';
  return (progress) => {
    if (progress !== last) new Terminal(false).tell(`Waiting: the network is ${progress}`);
    last = progress;
  };
}

/**
 * Creates a client whose calls end when `signal`, the command's signal, aborts. A call that passes a signal follows only
 * that one, so a request that cleans up after Ctrl-C must pass its own.
 */
export async function clientOf(
  { urls, apiKey, ca, allowPlaintext }: GatewayAddress,
  signal: AbortSignal,
  timeoutMs?: number,
): Promise<Client> {
  const { createClient } = await import('../../../client/node.ts');
  const { proxiedFetch, proxyForUrl } = await import('../../../common/proxy.ts');
  const fetch = proxiedFetch(ca);
  const client = createClient({
    url: urls,
    apiKey: apiKey || undefined,
    allowPlaintext,
    timeoutMs,
    fetch,
    signal,
    onPreparing: showPreparing(),
  });
  // Report a malformed proxy variable now. The client would take it for an outage.
  for (const url of urls) proxyForUrl(new URL(url));
  return client;
}

/**
 * Creates a client for a command that can also use the database. Returns undefined if it should use the database: when
 * the user gave database settings, or did not set ZKRAFT_API_KEY for a local network that requires a key.
 */
export async function connectUnlessDirect(argv: NetworkArgs, signal: AbortSignal): Promise<Client | undefined> {
  if (hasDatabaseSettings(argv)) return undefined;
  const gateway = findGateway(argv);
  if (gateway.dir === undefined || process.env.ZKRAFT_API_KEY) return await clientOf(gateway, signal);
  // Ignore a saved key: logging in as an ordinary owner must not lock the operator out of their own network.
  const client = await clientOf({ ...gateway, apiKey: readOwnKey(gateway.dir) }, signal);
  try {
    await client.identity();
    return client;
  } catch (error) {
    if (ZkraftError.from(error).code === 'unauthenticated') return undefined;
    throw error;
  }
}

/** Defines a command that runs with a client. */
export function gatewayCommand<Args extends GatewayArgs>(
  command: string,
  describe: string,
  builder: (yargs: Argv<object>) => Argv<Args>,
  body: CommandBody<NoInfer<Args>, GatewayContext>,
): CommandModule {
  return defineCommand(
    command,
    describe,
    builder,
    async (argv, context) => (await body(argv, { ...context, client: await connect(argv, context.signal) })) ?? 0,
  );
}

/** Parses an optional flag as a non-negative integer. */
export function integerFlag<Flag extends string>(
  argv: { readonly [K in NoInfer<Flag>]?: string | undefined },
  flag: Flag,
): number | undefined {
  const text = argv[flag];
  if (text === undefined) return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw usageError(`--${flag} must be a non-negative integer, got ${text}`, flag);
}
