/**
 * Records system calls with `strace -f` and checks the order of writes and syncs.
 *
 * Each trace line starts with a thread ID. A call that overlaps another thread's call is split into `<unfinished ...>`
 * at its start and `<... fdatasync resumed>` at its return.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

/** The reason to skip tests that need strace, or `false` if strace works. */
export const WITHOUT_STRACE: string | false =
  spawnSync('strace', ['-o', '/dev/null', 'true']).status === 0
    ? false
    : 'strace is not installed or is not permitted to trace processes';

/**
 * Runs Node.js and its children under strace, and returns the write and sync calls in order. If the command fails,
 * throws an error that contains the command's standard error output.
 * - `trace`: the path of strace's output file.
 * - `args`: the arguments for Node.js.
 * - `paths`: whether file descriptors include their path, as in `23</path/to/file>`.
 */
export function tracedNode(trace: string, args: readonly string[], { paths = false } = {}): string[] {
  const calls = ['-e', 'trace=write,fdatasync,fsync', '-s', '2000', '-o', trace];
  const node = [process.execPath, ...args];
  const { status, stderr } = spawnSync('strace', ['-f', ...(paths ? ['-y'] : []), ...calls, ...node], {
    encoding: 'utf8',
  });
  if (status !== 0) throw new Error(stderr);
  return readFileSync(trace, 'utf8').split('\n');
}

/** Returns the descriptor of a `write` call in the form that `isSynced` takes, or `undefined` for other lines. */
export const writtenTo = (line: string | undefined): string | undefined =>
  /\bwrite\((\d+(?:<[^>]*>)?),/.exec(line ?? '')?.[1];

/** Checks whether a sync of `descriptor` both started and succeeded within `lines`. */
export function isSynced(lines: readonly string[], descriptor: string): boolean {
  const begins = (line: string): boolean => /\bf(data)?sync\(/.test(line) && line.includes(`sync(${descriptor}`);
  return lines.some((line, i) => {
    if (!begins(line)) return false;
    if (/= 0$/.test(line)) return true;
    const thread = line.split(' ')[0];
    const resumed = new RegExp(`^${thread}\\s+<\\.\\.\\. f(data)?sync resumed>\\)\\s+= 0$`);
    return lines.slice(i + 1).some((other) => resumed.test(other));
  });
}
