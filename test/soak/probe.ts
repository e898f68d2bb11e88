/**
 * A module preloaded into the soak test's services. In a coordinator, it measures what cannot be observed from outside,
 * and writes a `Reading` as JSON to each connection on the Unix socket `CONFIG_FILE.sock`.
 */
import '../support/unbundled.ts';
import { createServer } from 'node:net';
import { Replica } from '../../src/coordinator/replica.ts';
import { encodeState } from '../../src/coordinator/state/index.ts';
import { PgSchedulingStore } from '../../src/store/tasks/scheduling.ts';

export interface Reading {
  /** RSS before garbage collection, after which V8 returns memory to the system unpredictably. */
  readonly rssBytes: number;
  /** Heap in use after garbage collection. */
  readonly heapBytes: number;
  /** The largest size so far of a snapshot of the replicated state. */
  readonly snapshotBytes: number;
  /** Number of index scans that ready-task queries have requested so far: one for each owner and priority. */
  readonly readyScans: number;
}

const SNAPSHOT_INTERVAL_MS = 500;
let snapshotBytes = 0;
let readyScans = 0;

function read(): Reading {
  const rssBytes = process.memoryUsage.rss();
  // Run the garbage collector twice, because finalizers triggered by the first run can release more objects.
  for (let times = 0; times < 2; times++) globalThis.gc?.();
  return { rssBytes, heapBytes: process.memoryUsage().heapUsed, snapshotBytes, readyScans };
}

const { readyTasks } = PgSchedulingStore.prototype;
PgSchedulingStore.prototype.readyTasks = function (positions, ...rest) {
  readyScans += positions.length;
  return readyTasks.call(this, positions, ...rest);
};

const { start } = Replica.prototype;
Replica.prototype.start = function () {
  setInterval(() => {
    snapshotBytes = Math.max(snapshotBytes, encodeState(this.state).length);
  }, SNAPSHOT_INTERVAL_MS).unref();
  const configFile = process.argv[process.argv.indexOf('--config') + 1];
  createServer((socket) => socket.end(JSON.stringify(read())))
    .listen(`${configFile}.sock`)
    .unref();
  return start.call(this);
};
