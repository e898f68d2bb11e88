/** Derives the worker's threads and its memory offer from the CPUs and memory that its container or machine provides. */
import { availableParallelism, totalmem } from 'node:os';
import { type ReadTextFile, readCgroupLimits, THREADS_MAX } from '../common/index.ts';

export interface Budget {
  /** Memory available to the process. */
  readonly memoryBytes: number;
  /** Number of CPUs, at least 1. A fractional quota is rounded down, because the main thread also needs CPU time. */
  readonly cpus: number;
  /** Number of threads, at least 1. */
  readonly concurrency: number;
}

const MIB = 1024 * 1024;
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
