/**
 * Runs the test files that its arguments name in one process, so that they load and compile their common modules once.
 * Each file becomes a suite, to which its top-level hooks apply. A file is loaded only when the one before has ended.
 */
import { after, describe } from 'node:test';
import { pathToFileURL } from 'node:url';

let isComplete = false;
process.on('exit', () => {
  if (!isComplete) process.exitCode = 1;
});

for (const path of process.argv.slice(2)) {
  await new Promise<void>((resolve) => {
    describe(path, () => {
      after(() => resolve());
      // The outer suite's hook runs even if the file cannot be loaded, or one of its hooks fails.
      describe(path, async () => {
        await import(pathToFileURL(`dist/${path.replace(/\.ts$/, '.js')}`).href);
      });
    });
  });
}
isComplete = true;
