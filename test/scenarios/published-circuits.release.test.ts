/** Registers and proves three published circuits and one large circuit on a running network that stores keys in S3. */
import assert from 'node:assert/strict';
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { usageOf } from '../../bench/cluster/usage.ts';
import { createClient, type Task } from '../../src/client/index.ts';
import { benchCircuit } from '../support/bench-circuits.ts';
import { FOREIGN_CIRCUITS } from '../support/foreign-circuits.ts';
import { foreignPackage } from '../support/foreign-packages.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { type Network, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { S3_SKIP, startS3 } from '../support/s3.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';

const PUBLISHED = ['UniRep scopeNullifier', "Sismo's Hydra S1", "Sismo's Hydra S3"];
const LARGE = scaled('dense-16', 'dense-20');
const PEAK_BYTES_MAX = 300e6;
const TIMEOUT_MS = 30 * 60_000;

const readJson = async (path: string) => JSON.parse(await readFile(path, 'utf8'));

after(closeSnarkjs);

const title = `three published circuits and ${LARGE} are proved through S3 while the gateway and coordinators stay under 300 MB`;
it(title, { skip: S3_SKIP }, async (t) => {
  const circuits = await prepareCircuits();
  const s3 = await startS3();
  t.after(() => s3.stop());
  const options = {
    report: (line: string) => t.diagnostic(line),
    depths: [],
    coordinators: RELAXED_TIMEOUTS,
    workers: { 'zkp-backend': 'wasm' },
    env: s3.env,
  };
  // The network never restarts a process by itself, and `withNetwork` rejects if a process exits.
  const { tasks, peaks, states, loggedErrors } = await withNetwork(options, async (network) => {
    const client = createClient({ url: network.gatewayUrl });
    const tasks: Task[] = [];
    for (const [i, { name, zkey, wasm, input }] of circuits.entries()) {
      const circuitId = `circuit-${i}`;
      const sample = join(network.dir, 'sample.json');
      await writeFile(sample, JSON.stringify(input));
      // The large circuit is registered without a sample input, so the scheduler must use an estimated proving cost.
      const files = ['--zkey', zkey, '--wasm', wasm, ...(name === LARGE ? [] : ['--sample-input', sample])];
      const add = network.startCli(circuitId, ['circuits', 'add', circuitId, ...files, '--url', network.gatewayUrl]);
      assert.equal(await add.waitForExit(TIMEOUT_MS), 0, `${name} was not registered: ${add.tail()}`);
      const { task_id: taskId } = await client.submitProof({ circuit_id: circuitId, input });
      const task = await client.waitForTask(taskId, { timeoutMs: TIMEOUT_MS });
      assert.equal(task.status, 'completed', `${name}: ${task.error}`);
      tasks.push(task);
      const figures = peaksOf(network).map(({ service, bytes }) => `${service} ${Math.ceil(bytes / 1e6)} MB`);
      t.diagnostic(`VmHWM after ${name}: ${figures.join(', ')}`);
    }
    const [database] = await network.query<{ bytes: string }>('SELECT pg_database_size(current_database()) AS bytes');
    const largeKey = await stat((await benchCircuit(LARGE)).zkey);
    assert.ok(Number(database?.bytes) < largeKey.size, 'the keys must not be stored in PostgreSQL');
    return { tasks, peaks: peaksOf(network) };
  });
  assert.deepEqual([...states.violations, ...loggedErrors], []);
  for (const [i, { name, verificationKey }] of circuits.entries()) {
    const { proof, public_signals: publicSignals = [] } = tasks[i] ?? assert.fail(`${name} has no result`);
    assert.ok(await snarkjsVerify(await readJson(verificationKey), publicSignals, proof as never), name);
  }
  for (const { service, bytes } of peaks) assert.ok(bytes < PEAK_BYTES_MAX, `${service} reached ${bytes} bytes`);
});

/** Returns each circuit's input and the paths of its files. Verification keys come from the publishers or snarkjs. */
async function prepareCircuits() {
  const circuits = [];
  for (const name of PUBLISHED) {
    const { from, files, input } = FOREIGN_CIRCUITS.find((circuit) => circuit.name === name) ?? assert.fail(name);
    const directory = await foreignPackage(from);
    circuits.push({
      name,
      zkey: join(directory, files.zkey),
      wasm: join(directory, files.wasm),
      verificationKey: join(directory, files.vkey),
      input: await input(),
    });
  }
  const large = await benchCircuit(LARGE);
  return [...circuits, { ...large, name: LARGE, input: await readJson(large.input) }];
}

const peaksOf = (network: Network) =>
  (['gateway', ...COORDINATORS] as const).map((service) => ({
    service,
    bytes: (usageOf(network.command(service).pid)?.peakRssMb ?? Number.NaN) * 2 ** 20,
  }));
