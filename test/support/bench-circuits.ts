/** Provides the benchmark's circuits to tests. Generating the key of `dense-20` on first use takes several minutes. */
import { join } from 'node:path';
import type { CircuitPaths } from '../../bench/circuits/files.ts';
import { builtInCircuit, type CircuitName } from '../../bench/circuits/fixtures.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** Cache directory for benchmark circuits. The layout is the same as for `zkraft bench --cache-dir`. */
export const BENCH_CACHE = process.env.ZKRAFT_TEST_BENCH_CACHE ?? join(PACKAGE_ROOT, '.cache', 'bench');

export const benchCircuit = (name: CircuitName): Promise<CircuitPaths> =>
  builtInCircuit(name, BENCH_CACHE, { signal: new AbortController().signal, onStage: () => {} });
