/** The file in which `zkraft login` saves the URLs of a network's gateways and an API key. Only its user can read it. */
import { rm } from 'node:fs/promises';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';
import {
  diskFailure,
  hideFromGit,
  makePrivateDirectory,
  replaceFile,
  tryReadTextFile,
  ZkraftError,
} from '../../../common/index.ts';
import { pathVariable } from '../../framework/options.ts';

export interface Login {
  readonly urls: readonly string[];
  /** The API key, which is sent only to `urls`. It is absent if the gateway requires none. */
  readonly api_key?: string | undefined;
  /** PEM certificates of a private CA, which are trusted only for `urls`. */
  readonly ca?: string | undefined;
  /** Whether the user has allowed `urls` without TLS. The choice applies to no other connection. */
  readonly allow_plaintext?: boolean | undefined;
}

export const loginFile = (): string =>
  join(pathVariable('XDG_CONFIG_HOME') ?? join(homedir(), '.config'), 'zkraft', 'login.json');

/** Returns the saved login, if there is one. Throws `config_invalid` if its file is damaged. */
export function readLogin(): Login | undefined {
  let file: string;
  try {
    file = loginFile();
  } catch {
    // A service's user may have no home directory.
    return undefined;
  }
  const text = tryReadTextFile(file);
  if (text === undefined) return undefined;
  try {
    const login = JSON.parse(text) as Login;
    if (login.urls.every((url) => URL.canParse(url))) return login;
  } catch {
    // Do not report the parser's message, because it can quote the key.
  }
  throw new ZkraftError('config_invalid', `${loginFile()} is damaged`, {
    remedy: 'remove it with zkraft login --forget',
  });
}

export async function saveLogin(login: Login): Promise<void> {
  const file = loginFile();
  try {
    await makePrivateDirectory(dirname(file));
    await hideFromGit(file);
    await replaceFile(file, `${JSON.stringify(login, null, 2)}\n`);
  } catch (error) {
    throw diskFailure(error, file, 'file_invalid');
  }
}

export const forgetLogin = (): Promise<void> => rm(loginFile(), { force: true });
