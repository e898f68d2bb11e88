/** Keeps generated secrets out of Git repositories, without hiding the user's own files. */
import { constants, existsSync } from 'node:fs';
import { realpath, writeFile } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { messageOf } from '../core/errors.ts';
import { directoryAndParents, makeDirectory, tryReadFile } from './files.ts';

export const GIT_IGNORE = '.gitignore';
const EVERYTHING = '*';

/**
 * Creates a directory with mode 0700 whose contents Git ignores. Rejects with the system error. An existing directory
 * may be the user's, so it is left unchanged unless its name starts with `.zkraft`.
 */
export async function makePrivateDirectory(path: string): Promise<void> {
  const dir = resolve(path);
  const isOwn = !existsSync(dir) || basename(dir).startsWith('.zkraft');
  await makeDirectory(dir, 0o700);
  if (isOwn) await addRule(dir, EVERYTHING, dir);
}

/**
 * Names a file or directory in the `.gitignore` beside it, if it is in a Git repository and not in a private directory.
 * The parent of `path` must exist.
 */
export async function hideFromGit(path: string): Promise<void> {
  const parent = await realpath(dirname(path));
  // A pattern cannot contain a line break, but `?` matches one.
  const pattern = basename(path)
    .replace(/[\\*?[ ]/g, '\\$&')
    .replace(/[\r\n]/g, '?');
  for (const dir of directoryAndParents(parent)) {
    if (tryReadFile(join(dir, GIT_IGNORE))?.trim() === EVERYTHING) return;
    if (existsSync(join(dir, '.git'))) return await addRule(parent, `/${pattern}`, path);
  }
}

/** Appends a missing rule. A failure is only a warning, because it must not stop a service. */
async function addRule(dir: string, rule: string, hidden: string): Promise<void> {
  const file = join(dir, GIT_IGNORE);
  const lines = (tryReadFile(file) ?? '').split(/\r?\n/);
  if (lines.includes(rule)) return;
  // Git does not follow a link either.
  const flag = constants.O_WRONLY | constants.O_APPEND | constants.O_CREAT | constants.O_NOFOLLOW;
  const mode = rule === EVERYTHING ? 0o600 : 0o666;
  await writeFile(file, `${lines.at(-1) ? '\n' : ''}${rule}\n`, { flag, mode }).catch((error: unknown) => {
    process.emitWarning(`cannot hide ${hidden} from Git (${messageOf(error)}); do not commit it`);
  });
}
