/** Derives the worker's threads and its memory offer from the CPUs and memory that its container or machine provides. */
import { availableParallelism, totalmem } from 'node:os';
import {
  type ReadTextFile,
  readCgroupLimits,
  softLimit,
  THREADS_MAX,
  tryReadFile,
  ZkraftError,
} from '../common/index.ts';

export interface Budget {
  /** Memory available to the process. */
  readonly memoryBytes: number;
  /** Number of CPUs, at least 1. A fractional quota is rounded down, because the main thread also needs CPU time. */
  readonly cpus: number;
  /** Number of threads, at least 1. */
  readonly concurrency: number;
}

/** Open files of a proving thread and of the thread that keeps its calculator's deadline, mostly for their event loops. */
export const THREAD_FILES = 8;

const MIB = 1024 * 1024;
const GIB = 1024 * MIB;
/** Memory reserved for the main thread, gRPC, the keys of loaded circuits and V8 overhead. */
const RESERVED_BYTES = 384 * MIB;
/**
 * Memory reserved for each thread after the first: its V8 heap, its inputs and its cached witness calculators. A worker
 * has one thread for each slot, and one for its spare slot.
 */
const THREAD_BYTES = 64 * MIB;
/**
 * Memory per proving thread, for its V8 heap, the proving key and the witness calculator. The snarkjs backend gives the
 * witness calculator a large WebAssembly memory regardless of the circuit.
 */
const PER_PROOF_BYTES = 768 * MIB;
/** Least memory that a worker may offer. A built-in Merkle circuit of any depth fits in it. */
const OFFER_BYTES_MIN = 64 * MIB;
/** The address space that Node reserves for a WebAssembly memory, however little it holds, and the most that it can hold. */
const WASM_MEMORY = { reservedBytes: 10 * GIB, bytesMax: 4 * GIB };
/**
 * A thread has WebAssembly memories for its verifier, two built-in witness generators, and calculators. The check of
 * the address space uses this estimate, because loading every thread would slow the start.
 */
const THREAD_MEMORIES = 5;
/** The main thread, the spare thread and the thread of a test proof. */
const OTHER_THREADS = 3;

export interface Machine {
  readonly memoryBytes: number;
  readonly cpus: number;
}

/**
 * Returns the memory and CPUs available to this process, and the concurrency that they allow. Tests pass the arguments
 * to simulate other environments.
 */
export function readBudget(
  read?: ReadTextFile,
  machine: Machine = { memoryBytes: totalmem(), cpus: availableParallelism() },
): Budget {
  const limits = readCgroupLimits(read);
  const memoryBytes = Math.min(machine.memoryBytes, limits.memoryBytes);
  const cpus = Math.max(1, Math.floor(Math.min(machine.cpus, limits.cpus)));
  const proofsInMemory = Math.floor((memoryBytes - RESERVED_BYTES) / PER_PROOF_BYTES);
  return {
    memoryBytes,
    cpus,
    concurrency: Math.max(1, Math.min(cpus, proofsInMemory, THREADS_MAX)),
  };
}

/** Returns the default amount of memory that a worker with `slots` offers for proving keys and proofs in progress. */
export const provingMemoryBytes = (
  slots: number,
  { memoryBytes }: Pick<Budget, 'memoryBytes'> = readBudget(),
): number => Math.floor(Math.max(memoryBytes - RESERVED_BYTES - slots * THREAD_BYTES, memoryBytes / 2));

/**
 * Returns the memory that a worker offers, given `worker.memory_mb` in bytes or 0. It never offers more than the default,
 * because its container or machine could not hold the tasks.
 */
export const offeredMemoryBytes = (
  configuredBytes: number,
  slots: number,
  budget: Pick<Budget, 'memoryBytes'> = readBudget(),
): number => Math.min(configuredBytes || Number.POSITIVE_INFINITY, provingMemoryBytes(slots, budget));

/** Throws `config_invalid` if the result of `offeredMemoryBytes` is too small for the built-in circuits. */
export function requireMemory(
  configuredBytes: number,
  slots: number,
  budget: Pick<Budget, 'memoryBytes'> = readBudget(),
): void {
  if (offeredMemoryBytes(configuredBytes, slots, budget) >= OFFER_BYTES_MIN) return;
  const field = 'worker.memory_mb';
  const need = `a worker needs at least ${OFFER_BYTES_MIN / MIB} MiB for keys and proofs`;
  const isHostTooSmall = provingMemoryBytes(slots, budget) < OFFER_BYTES_MIN;
  if (isHostTooSmall) {
    const hostMib = Math.floor(budget.memoryBytes / MIB);
    const message = `the container or machine has only ${hostMib} MiB of memory, and ${need} besides its own`;
    const remedy = `give it at least ${(RESERVED_BYTES + slots * THREAD_BYTES + OFFER_BYTES_MIN) / MIB} MiB`;
    throw new ZkraftError('config_invalid', message, { remedy });
  }
  const remedy = 'give the amount in MiB, such as 8192 for 8 GiB, or 0 for all available memory';
  throw new ZkraftError('config_invalid', `${field} is ${configuredBytes / MIB}, but ${need}`, { field, remedy });
}

/**
 * Throws `backend_unavailable` if the process has an address-space limit that a fully loaded worker could reach. The test
 * proof does not show that, because it has one thread.
 */
export function requireAddressSpace(
  threads: number,
  offeredBytes: number,
  read: ReadTextFile = tryReadFile,
  nodeFlags = `${process.execArgv} ${process.env.NODE_OPTIONS}`,
): void {
  const reservesAddressSpace = !nodeFlags.includes('--disable-wasm-trap-handler');
  if (!reservesAddressSpace) return;
  const limit = softLimit('address space', read);
  const memories = THREAD_MEMORIES * (threads + OTHER_THREADS) + Math.ceil(offeredBytes / WASM_MEMORY.bytesMax);
  const neededBytes = memories * WASM_MEMORY.reservedBytes;
  if (limit >= neededBytes) return;
  const message =
    `the process has an address-space limit of ${Math.round(limit / GIB)} GiB, ` +
    `but this worker can need ${neededBytes / GIB} GiB, ` +
    `because Node reserves ${WASM_MEMORY.reservedBytes / GIB} GiB for each WebAssembly memory`;
  const remedy =
    'remove the limit (ulimit -v unlimited, or LimitAS=infinity in systemd), and limit memory with worker.memory_mb instead; if you cannot, set NODE_OPTIONS=--disable-wasm-trap-handler';
  throw new ZkraftError('backend_unavailable', message, { remedy });
}

/**
 * Returns a warning for each further limit that a loaded worker could reach. At such a limit, Node aborts or gives only an
 * error such as EAGAIN, so the limit must be named beforehand. The needs are generous estimates, and stop no worker.
 */
export function limitWarnings(threads: number, offeredBytes: number, read: ReadTextFile = tryReadFile): string[] {
  // A proving thread has a second thread that keeps its calculator's deadline.
  const threadsNeeded = 48 + 2 * threads;
  const rlimit = (name: string, unit: string, needed: number, flag: string, directive: string) => ({
    limit: softLimit(name, read),
    unit,
    needed,
    where: `ulimit ${flag}, or ${directive} in systemd`,
  });
  const limits = [
    rlimit('processes', 'processes and threads', threadsNeeded, '-u', 'LimitNPROC'),
    rlimit('open files', 'open files', 128 + THREAD_FILES * threads, '-n', 'LimitNOFILE'),
    rlimit('file size', 'bytes in a file', offeredBytes, '-f', 'LimitFSIZE'),
    rlimit('data size', 'bytes of data', offeredBytes + RESERVED_BYTES, '-d', 'LimitDATA'),
    rlimit('cpu time', 'seconds of CPU time', Number.POSITIVE_INFINITY, '-t', 'LimitCPU'),
    {
      limit: readCgroupLimits(read).pids,
      unit: 'processes and threads',
      needed: threadsNeeded,
      where: '--pids-limit in Docker, or TasksMax in systemd',
    },
  ];
  return limits
    .filter(({ limit, needed }) => limit < needed)
    .map(({ limit, unit, needed, where }) => {
      const remedy = Number.isFinite(needed) ? `raise the limit to ${needed} ${unit}` : 'remove the limit';
      return `the worker is limited to ${limit} ${unit}, which can make it fail or crash; ${remedy} (${where})`;
    });
}
