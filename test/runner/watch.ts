/** `npm test -- --watch`: builds and runs the selected tests again after every edit. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, type FSWatcher, readdirSync, watch } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { exitOnSignals } from './run-file.ts';

const WATCHED = [
  'bench',
  'circuits',
  'docker',
  'docs',
  'examples',
  'kernels',
  'packages',
  'proto',
  'scripts',
  'src',
  'test',
];
/** Hidden files, editors' backups and installed packages. */
const IGNORED = /^\.|~$|^node_modules$/;
/** Time for an editor or Git to finish writing files. */
const SETTLE_MS = 100;

/** Watches each directory, because on Linux the `recursive` option of Node 20 opens a watcher for every file. */
function watchTree(directory: string, onEdit: () => void): FSWatcher[] {
  if (!existsSync(directory)) return [];
  const below = readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && !IGNORED.test(entry.name))
    .flatMap(({ name }) => watchTree(`${directory}/${name}`, onEdit));
  return [watch(directory, (_, name) => IGNORED.test(name ?? '') || onEdit()), ...below];
}

/** Runs the test runner with `args` until a signal ends this process. An edit during a run starts another after it. */
export async function watchTests(args: readonly string[]): Promise<never> {
  let run: ChildProcess | undefined;
  exitOnSignals();
  process.on('exit', () => run?.kill());
  for (;;) {
    let watchers: FSWatcher[] = [];
    const edited = new Promise<void>((resolve) => {
      watchers = WATCHED.flatMap((directory) => watchTree(directory, resolve));
    });
    run = spawn(process.execPath, ['scripts/run.mjs', 'test/runner/main.ts', ...args], { stdio: 'inherit' });
    await once(run, 'exit');
    console.log('\nWaiting for an edit. Press Ctrl-C to stop.\n');
    await edited;
    for (const watcher of watchers) watcher.close();
    await sleep(SETTLE_MS);
  }
}
