/** Identifies the user who runs the CLI, and builds the command that starts another `zkraft` process. */
import { randomUUID } from 'node:crypto';
import { userInfo } from 'node:os';
import { fileURLToPath } from 'node:url';

/** Returns the audit log identity for a command: the operating system user and a new request ID. */
export function auditIdentity(): { readonly actor: string; readonly requestId: string } {
  return { actor: `operator ${accountName()}`, requestId: `cli-${randomUUID()}` };
}

function accountName(): string {
  try {
    return userInfo().username.slice(0, 64) || 'unknown';
  } catch {
    // In a container, the user ID may have no name.
    return `uid ${process.getuid?.() ?? 'unknown'}`;
  }
}

/** Returns the command that starts another `zkraft` process. */
export function cliCommand(): { readonly command: string; readonly args: readonly string[] } {
  return { command: process.execPath, args: [fileURLToPath(new URL('../main.js', import.meta.url))] };
}
