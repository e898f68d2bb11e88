import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type NetworkReport, networkReportLines } from '../../bench/network/index.ts';
import { semaphoreWorkload } from '../../bench/network/workload.ts';
import { circuitFromFiles, createProver } from '../../src/prover/index.ts';
import { BENCH_CACHE, benchCircuit } from '../support/bench-circuits.ts';
import { zkraft } from '../support/cli.ts';

describe('zkraft bench network', () => {
  it('the report gives local and network throughput, the ratio between the two, and the CPU time of each process', async (t) => {
    const run = await zkraft(['bench', 'network', '--batch', '8', '--runs', '1', '--cache-dir', BENCH_CACHE, '--json']);
    assert.equal(run.code, 0, run.stdout + run.stderr);
    const report: NetworkReport = JSON.parse(run.stdout);
    for (const line of networkReportLines(report)) t.diagnostic(line);
    const { local, network, ratio } = report;
    assert.equal(local.proofs_per_s, Number((8_000 / local.batch_ms.median).toPrecision(5)));
    assert.equal(ratio, Number((network.proofs_per_s / local.proofs_per_s).toPrecision(5)));
    if (process.platform !== 'linux') return;
    const busiest = [local, network].map(
      ({ cpu_ms_per_proof }) => Object.entries(cpu_ms_per_proof).sort(([, a], [, b]) => b - a)[0]?.[0],
    );
    assert.deepEqual(busiest, ['benchmark', 'worker-1']);
  });

  it('the Semaphore inputs have the same root and scope, and different nullifiers and messages', async ({ signal }) => {
    const { zkey, wasm, inputs } = await semaphoreWorkload(2, BENCH_CACHE, { signal, onStage: () => {} });
    const circuit = await circuitFromFiles({ zkey, wasm });
    await using prover = await createProver({ threads: 1 });
    const [first, second] = await Promise.all(inputs.map((input) => prover.prove(circuit, input)));
    const isEqual = first?.publicSignals.map((value, i) => value === second?.publicSignals[i]);
    assert.deepEqual(isEqual, [true, false, false, true]);
  });

  it('bench network rejects an input file that is not an array', async () => {
    const { zkey, wasm, input } = await benchCircuit('semaphore-20');
    const run = await zkraft(['bench', 'network', '--zkey', zkey, '--wasm', wasm, '--input', input]);
    assert.equal(run.code, 2);
    assert.match(run.stderr, /--input must contain a JSON array of at least 100 inputs/);
  });
});
