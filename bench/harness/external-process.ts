/**
 * Runs an executable and measures its elapsed time, CPU time and peak memory.
 *
 * Node does not expose the resource usage that `wait4` returns. On Linux, CPU time comes from the parent's counters for
 * reaped children (/proc/self/stat, fields 16 and 17, in 10 ms ticks), and peak memory from polling the child's VmHWM.
 * Neither figure is available on other platforms. No other child of the calling process may exit during a measurement.
 */
import { spawn } from 'node:child_process';
import { createReadStream } from 'node:fs';
import { finished } from 'node:stream/promises';
import { processStatFields, tryReadFile, ZkraftError } from '../../src/common/index.ts';
import type { Sample } from './statistics.ts';

/** Clock ticks per second in /proc (USER_HZ). The value is 100 on every Linux architecture that Node supports. */
const TICKS_PER_SECOND = 100;
const POLL_MS = 5;
/**
 * Maximum number of characters kept from each output stream. The limit is high because `zkraft prove --json` prints
 * every public signal.
 */
const OUTPUT_CHARS_MAX = 2 ** 24;
const ERROR_CHARS_MAX = 2_000;

/**
 * Runs a command and returns its resource usage and standard output. Rejects with `file_not_found` if the command
 * cannot start, or with `bench_failed` if the command fails. Aborting `signal` kills the command, and the promise then
 * rejects with the signal's reason.
 */
export async function runMeasured(
  command: string,
  args: readonly string[],
  signal: AbortSignal,
): Promise<Sample & { readonly stdout: string }> {
  signal.throwIfAborted();
  const childrenCpu = watchChildrenCpu();
  const startedMs = performance.now();
  const output = { stdout: '', stderr: '' };
  let peakKb: number | undefined;
  await new Promise<void>((resolve, reject) => {
    const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'], signal, killSignal: 'SIGKILL' });
    const samplePeakMemory = (): void => {
      peakKb = (child.pid === undefined ? undefined : peakKbOf(child.pid)) ?? peakKb;
    };
    samplePeakMemory();
    const timer = setInterval(samplePeakMemory, POLL_MS);
    for (const stream of ['stdout', 'stderr'] as const) {
      child[stream].setEncoding('utf8').on('data', (text: string) => {
        output[stream] = (output[stream] + text).slice(-OUTPUT_CHARS_MAX);
      });
    }
    child.on('error', (cause) => {
      clearInterval(timer);
      if (!signal.aborted)
        reject(new ZkraftError('file_not_found', `cannot execute ${command}: ${cause.message}`, { cause }));
    });
    child.on('close', (code, killedBy) => {
      clearInterval(timer);
      if (signal.aborted) reject(signal.reason);
      else if (code === 0) resolve();
      else {
        const text = (output.stdout + output.stderr).trim().slice(-ERROR_CHARS_MAX);
        const status = killedBy ?? `code ${code}`;
        reject(
          new ZkraftError(
            'bench_failed',
            `${[command, ...args].join(' ')} exited with ${status}${text && `: ${text}`}`,
          ),
        );
      }
    });
  });
  const wallMs = performance.now() - startedMs;
  return {
    stdout: output.stdout,
    wallMs,
    cpuMs: childrenCpu(),
    peakRssMb: peakKb === undefined ? undefined : peakKb / 1024,
  };
}

/** Reads a whole file. Otherwise, only the first of the processes that read it would wait for the disk. */
export const readIntoPageCache = (path: string, signal: AbortSignal): Promise<void> =>
  finished(createReadStream(path, { signal, highWaterMark: 2 ** 20 }).resume());

/** Returns a function that gives the CPU time, in milliseconds, of the child processes that have exited since this call. */
export function watchChildrenCpu(): () => number | undefined {
  const readMs = (): number | undefined => {
    const fields = processStatFields('self');
    return fields && ((Number(fields[13]) + Number(fields[14])) * 1000) / TICKS_PER_SECOND;
  };
  const beforeMs = readMs();
  return () => (beforeMs === undefined ? undefined : (readMs() ?? beforeMs) - beforeMs);
}

/** Returns the peak memory of this process. On Linux, `maxRSS` would be at least the size of the parent at the fork. */
export const ownPeakRssMb = (): number => (peakKbOf(process.pid) ?? process.resourceUsage().maxRSS) / 1024;

function peakKbOf(pid: number): number | undefined {
  const found = /^VmHWM:\s*(\d+) kB/m.exec(tryReadFile(`/proc/${pid}/status`) ?? '');
  return found ? Number(found[1]) : undefined;
}
