/**
 * The prover benchmarks by name. The CLI keeps its own list of the names, so that it can print help without loading
 * this module. Keep the two lists in sync.
 */
import { ZkraftError } from '../src/common/index.ts';
import type { Bench } from './bench.ts';
import { appendBench } from './prover/append/index.ts';
import { batchBench } from './prover/batch/index.ts';
import { fieldBench } from './prover/field/index.ts';
import { gpuBench } from './prover/gpu/index.ts';
import { hashBench } from './prover/hash/index.ts';
import { proveBench } from './prover/prove/index.ts';
import { verifyBench } from './prover/verify/index.ts';
import { verifyBatchBench } from './prover/verify-batch/index.ts';

export type BenchName = 'prove' | 'batch' | 'verify' | 'verify-batch' | 'hash' | 'field' | 'append' | 'gpu';

export const BENCHES: Readonly<Record<BenchName, Bench>> = {
  prove: proveBench,
  batch: batchBench,
  verify: verifyBench,
  'verify-batch': verifyBatchBench,
  hash: hashBench,
  field: fieldBench,
  append: appendBench,
  gpu: gpuBench,
};

/** Returns the benchmark with this name. Throws `usage` if there is none. */
export function benchNamed(name: string): Bench {
  const found = Object.values(BENCHES).find((bench) => bench.name === name);
  if (found) return found;
  throw new ZkraftError('usage', `unknown benchmark ${name}`, { field: 'name' });
}
