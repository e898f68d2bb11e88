/** Temporary directories that need no clean-up by the test. */
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const directories: string[] = [];

process.on('exit', () => {
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
});

/** Creates an empty directory whose name starts with `zkraft-NAME-`. It is removed when the process exits. */
export function temporaryDirectory(name: string): string {
  // On macOS, the temporary directory is behind a symbolic link, and zkraft reports some paths resolved.
  const directory = mkdtempSync(join(realpathSync(tmpdir()), `zkraft-${name}-`));
  directories.push(directory);
  return directory;
}
