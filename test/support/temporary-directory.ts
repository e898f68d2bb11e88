/** Temporary directories that need no clean-up by the test. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const directories: string[] = [];

process.on('exit', () => {
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
});

/** Creates an empty directory whose name starts with `zkraft-NAME-`. It is removed when the process exits. */
export function temporaryDirectory(name: string): string {
  const directory = mkdtempSync(join(tmpdir(), `zkraft-${name}-`));
  directories.push(directory);
  return directory;
}
