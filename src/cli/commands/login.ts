/** `zkraft login`: saves the URLs of a network's gateways and an API key for later commands. */

import { createInterface } from 'node:readline';
import { Writable } from 'node:stream';
import type { Identity } from '../../client/index.ts';
import { certificateFault, tryReadTextFile, ZkraftError } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import {
  ALLOW_PLAINTEXT_OPTION,
  allowsPlaintext,
  JSON_OPTION,
  stringOption,
  usageError,
} from '../framework/options.ts';
import type { CommandContext } from '../framework/run.ts';
import { readStdinLine } from '../framework/stdin.ts';
import { clientOf } from '../shared/network/gateway-calls.ts';
import { type GatewayAddress, splitUrls } from '../shared/network/network.ts';
import { forgetLogin, loginFile, saveLogin } from '../shared/network/saved-login.ts';

/** Time for which a login waits for each gateway of a list. */
const CHECK_MS = 5_000;

export const login = defineCommand(
  'login [url]',
  'Save gateway URLs and an API key for later commands',
  (yargs) =>
    yargs
      .positional('url', { type: 'string', describe: 'URLs of the gateways of one network, comma-separated' })
      .option('ca-file', stringOption('PEM certificate of a private CA, to be trusted for these URLs only'))
      .option('allow-plaintext', ALLOW_PLAINTEXT_OPTION)
      .option('forget', { type: 'boolean', default: false, describe: 'Delete the saved login' })
      .option('json', JSON_OPTION)
      .example('$0 login https://zk.example', 'Ask for the API key')
      .example('$0 login https://zk.example < key.txt', 'Read the API key from a file')
      .example('$0 login https://a.example,https://b.example', 'Use whichever gateway works')
      .epilogue(
        'If the gateway requires an API key, the command reads it from ZKRAFT_API_KEY or from standard input. ' +
          'The login keeps --allow-plaintext for these URLs. ' +
          'Commands use the login unless --url, --dir or ZKRAFT_URL is set, or the working directory has a local network.',
      ),
  async (argv, { terminal, signal }) => {
    const { url, forget } = argv;
    if (forget === (url !== undefined)) {
      throw usageError('specify either the URL of a gateway or --forget', 'url');
    }
    if (url === undefined) {
      await forgetLogin();
      return terminal.result({ success: true }, ['Deleted the saved login.']);
    }
    const ca = argv['ca-file'] === undefined ? undefined : (tryReadTextFile(argv['ca-file']) ?? '');
    if (ca !== undefined && !(url.startsWith('https:') && ca.includes('-BEGIN CERTIFICATE-'))) {
      const message = '--ca-file needs an https:// URL and a readable PEM certificate, such as operator/ca.crt';
      throw usageError(message, 'ca-file');
    }
    const urls = splitUrls(url);
    const allowPlaintext = allowsPlaintext(argv) || undefined;
    const identify = async (apiKey?: string) =>
      (await clientOf({ urls, apiKey, ca, allowPlaintext }, signal)).identity();
    let apiKey = process.env.ZKRAFT_API_KEY || undefined;
    const identity = await identify(apiKey).catch(async (error: unknown) => {
      checkTrust(ZkraftError.from(error), url);
      if (apiKey !== undefined || ZkraftError.from(error).code !== 'unauthenticated') throw error;
      apiKey = await readApiKey(signal);
      return await identify(apiKey);
    });
    if (urls.length > 1) {
      await Promise.all(
        urls.map((one) => checkGateway({ urls: [one], apiKey, ca, allowPlaintext }, identity, { terminal, signal })),
      );
    }
    const { authentication, owner, scopes } = identity;
    const needsKey = authentication === 'keys';
    await saveLogin({ urls, api_key: needsKey ? apiKey : undefined, ca, allow_plaintext: allowPlaintext });
    terminal.result({ success: true, url, owner, scopes, file: loginFile() }, [
      needsKey ? `Logged in to ${url} as ${owner} (${scopes.join(', ')}).` : `Logged in to ${url}, which needs no key.`,
      `Saved in ${loginFile()}.`,
    ]);
  },
);

function checkTrust(error: ZkraftError, url: string): void {
  if (certificateFault(error) !== 'untrusted') return;
  const message = `the certificate of ${url} is not from a trusted CA, or the CA does not permit that name`;
  const remedy = 'name the current CA certificate with --ca-file';
  throw new ZkraftError('usage', message, { field: 'ca-file', cause: error, remedy });
}

/** Checks one gateway of a list now, so that a wrong URL does not first show during an outage. The gateway may be down. */
async function checkGateway(
  address: GatewayAddress,
  expected: Identity,
  { terminal, signal }: CommandContext,
): Promise<void> {
  const url = address.urls.join();
  try {
    const { authentication, owner } = await (await clientOf(address, signal, CHECK_MS)).identity({ retriesMax: 0 });
    if (authentication === expected.authentication && owner === expected.owner) return;
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    checkTrust(error, url);
    if (error.retryable) return terminal.warn(`${url} could not be checked: ${error.message}`);
    if (error.code !== 'unauthenticated') throw error;
  }
  throw usageError(
    `${url} does not accept the same API keys as the others`,
    'url',
    'list only gateways of one network',
  );
}

/** Prompts for the key on a terminal, and does not echo it. */
async function promptForApiKey(signal: AbortSignal): Promise<string> {
  process.stderr.write('API key: ');
  const discard = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: discard, terminal: true, signal });
  const { value = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  process.stderr.write('\n');
  return value;
}

async function readApiKey(signal: AbortSignal): Promise<string> {
  const value = await (process.stdin.isTTY ? promptForApiKey(signal) : readStdinLine('API key', signal));
  if (value.includes('\uFFFD'))
    throw usageError('the API key holds a character that is not valid UTF-8', undefined, 'copy the key again');
  if (value.trim() !== '') return value.trim();
  const message = 'this gateway requires an API key';
  const remedy = 'set ZKRAFT_API_KEY, or write the key to standard input';
  throw new ZkraftError('unauthenticated', message, { remedy });
}
