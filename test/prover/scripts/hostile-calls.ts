/**
 * Usage: hostile-calls.js ADDON TIER CALLS. Calls the functions of a native tier with hostile addresses and lengths,
 * while another thread changes the lists of points. Prints, as JSON, how many calls of each function completed and were
 * refused.
 *
 * V8 reserves at least 8 GiB of inaccessible pages after a WebAssembly memory, and does not handle a fault in native
 * code. An access to even one byte after the memory therefore kills this process with SIGSEGV.
 */
import { once } from 'node:events';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { loadAddon, type NativeTier } from '../../../src/prover/node/index.ts';
import { mulberry32 } from '../kernels/harness.ts';

const BYTES = 65_536;
/** The lists of targets and operands are at the addresses 0 and 4 * LIST. */
const LIST = 32;

const random = mulberry32(isMainThread ? 1 : 2);
const pick = <T>(...choices: T[]): T => choices[random(choices.length)] as T;

const insideAddress = (): number => 1024 + 16 * random(2048);
/** Most of these addresses are so close to the end that a range ends just before or just after it. */
const hostileAddress = (): number =>
  pick(BYTES - random(200), BYTES - 8 * random(256), BYTES - 16 * random(512), 2 ** 32 - random(4096), random(2 ** 32));
/** Some of these counts give a small size in bytes if it is computed with 32 bits, or with 64 for two counts. */
const hostileCount = (): number =>
  pick(random(2048), random(2 ** 32), 2 ** (26 + random(6)) + random(3), 2 ** 32 - 1 - random(8), Number.NaN);

if (isMainThread) {
  const [path = '', tier, calls] = process.argv.slice(2);
  const memory = new WebAssembly.Memory({ initial: 1, maximum: 65_536, shared: true });
  const bytes = new Uint8Array(memory.buffer);
  await once(new Worker(new URL(import.meta.url), { workerData: memory }), 'message');
  const functions = Object.entries(loadAddon(path, tier as NativeTier).addon).map(([name, native]) => {
    const counts = /_stage_/.test(name) ? [2, 3] : /^g|_sum_|_cross/.test(name) ? [2] : [3];
    return { name, native, counts, completed: 0, refused: 0 };
  });
  Error.stackTraceLimit = 0;
  for (let call = 0; call < Number(calls); call++) {
    const chosen = functions[call % functions.length] as (typeof functions)[number];
    const args = [0, 1, 2, 3].map((i) => {
      const isHostile = random(4) === 0;
      if (chosen.counts.includes(i)) return isHostile ? hostileCount() : random(chosen.counts.length > 1 ? 8 : LIST);
      if (isHostile) return hostileAddress();
      return chosen.name.startsWith('g') && i < 2 ? 4 * LIST * i : insideAddress();
    });
    // The addon stops at the first invalid point address in a list. Zero is valid, so with zeros here only the check
    // of the list's length keeps the addon from reading past the end of the memory.
    bytes.fill(0, BYTES - 4 * LIST);
    try {
      chosen.native(bytes, ...args);
      chosen.completed++;
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      chosen.refused++;
    }
  }
  console.log(JSON.stringify(functions));
  process.exit(0);
} else {
  const lists = new Int32Array((workerData as WebAssembly.Memory).buffer, 0, 2 * LIST);
  const referenceTo = (address: number): number => (address >>> 4) | (random(16) << 28);
  parentPort?.postMessage('started');
  for (;;) {
    // A reference stays invalid only briefly, so that it can change between a check and a use.
    const [i, valid, invalid] = [random(lists.length), referenceTo(insideAddress()), referenceTo(hostileAddress())];
    for (let repeat = 0; repeat < 16; repeat++) {
      Atomics.store(lists, i, invalid);
      Atomics.store(lists, i, valid);
    }
  }
}
