/** Processes that hold a directory's lock or compete for it, in this PID namespace or in their own. */
import assert from 'node:assert/strict';
import { type ChildProcessByStdio, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import type { Readable, Writable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { lockDir } from '../../src/common/index.ts';
import { until } from './polling.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const MAIN = fileURLToPath(new URL('./lock-holder-main.js', import.meta.url));
/** Runs a command as PID 1 of new PID, mount and network namespaces, as in a container. */
const CONTAINER = ['unshare', '--map-root-user', '--pid', '--net', '--fork', '--mount-proc'];

export const containerSkip = (): string | false =>
  spawnSync(CONTAINER[0] as string, [...CONTAINER.slice(1), 'true']).status !== 0 &&
  'needs unshare and user namespaces';

export const holderCommand = (dir: string, file: string): string[] => [process.execPath, MAIN, dir, file];

export class Contender {
  readonly child: ChildProcessByStdio<Writable, Readable, null>;
  /** Promise that resolves when the process has ended. It is the last writer of its standard output. */
  readonly closed: Promise<unknown>;

  constructor(dir: string, file: string, { inContainer = false } = {}) {
    const [command = '', ...args] = [...(inContainer ? CONTAINER : []), ...holderCommand(dir, file)];
    this.child = spawn(command, args, { detached: true, stdio: ['pipe', 'pipe', 'inherit'] });
    this.closed = once(this.child, 'close');
  }

  /** Signals the process group, which includes `unshare`. */
  signal(signal: NodeJS.Signals): void {
    process.kill(-(this.child.pid as number), signal);
  }

  async kill(): Promise<void> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.signal('SIGKILL');
    await this.closed;
  }
}

/** Starts a process, and waits until it holds the lock. */
export async function startHolder(dir: string, file: string, options = { inContainer: false }): Promise<Contender> {
  const holder = new Contender(dir, file, options);
  await once(holder.child.stdout, 'data');
  return holder;
}

interface Contest {
  readonly processes: number;
  readonly acquisitions: number;
  /** Duration of the first pause of a holder. The others take 100 ms. */
  readonly firstPauseMs: number;
}

/**
 * Lets processes in separate containers compete for one lock, and kills and pauses holders and other contenders. Rejects
 * if two hold the lock together. Each holder keeps the lock until it is told to release it, so no overlap is missed.
 */
export async function contest({ processes, acquisitions, firstPauseMs }: Contest) {
  const dir = temporaryDirectory('lock');
  const contenders = new Set<Contender>();
  const holders: Contender[] = [];
  const counts = { acquisitions: 0, killedHolders: 0, pausedHolders: 0, killedOthers: 0, pausedOthers: 0 };
  const start = (): void => {
    const contender = new Contender(dir, 'lock', { inContainer: true });
    contender.child.stdout.on('data', () => contenders.has(contender) && holders.push(contender));
    contenders.add(contender);
  };
  const replace = async (contender: Contender): Promise<void> => {
    contenders.delete(contender);
    if (holders.includes(contender)) holders.splice(holders.indexOf(contender), 1);
    await contender.kill();
    start();
  };
  const pause = async (contender: Contender, durationMs: number): Promise<void> => {
    contender.signal('SIGSTOP');
    await sleep(durationMs);
    contender.signal('SIGCONT');
  };
  try {
    for (let i = 0; i < processes; i++) start();
    for (; counts.acquisitions < acquisitions; counts.acquisitions++) {
      await until(() => holders.length > 0, 'a process acquires the lock');
      const holder = holders[0] as Contender;
      const turn = counts.acquisitions % 10;
      if (turn === 3) await pause(holder, counts.pausedHolders++ === 0 ? firstPauseMs : 100);
      else await sleep(5);
      assert.equal(holders.length, 1, 'two processes hold the lock');
      for (const { child } of contenders) assert.equal(child.exitCode, null, 'a contender has failed');
      if (turn === 1 || turn === 6) {
        counts.killedHolders++;
        await replace(holder);
        continue;
      }
      holders.shift();
      holder.child.stdin.write('\n');
      // The lock is now changing hands, so this contender may be in any step of acquiring it.
      await sleep(Math.random() * 5);
      const other = [...contenders][Math.floor(Math.random() * processes)] as Contender;
      if (turn === 4) {
        counts.killedOthers++;
        await replace(other);
      } else if (turn === 8) {
        counts.pausedOthers++;
        await pause(other, 100);
      }
    }
  } finally {
    await Promise.all([...contenders].map((contender) => contender.kill()));
  }
  (await lockDir(dir, { file: 'lock', field: 'dir', code: 'internal' })).release();
  assert.deepEqual(
    readdirSync(dir).filter((name) => name.startsWith('lock')),
    [],
  );
  return counts;
}
