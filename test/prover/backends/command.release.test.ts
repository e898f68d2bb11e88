/** Runs workers with the snarkjs CLI, and with stand-ins for a resident prover, which keeps keys by path and reads commands. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { basename, join } from 'node:path';
import { after, test } from 'node:test';
import { snarkjsCli } from '../../../bench/prover/snarkjs-curve.ts';
import { createClient } from '../../../src/client/index.ts';
import { PACKAGE_ROOT, sha256Hex, tryReadFile } from '../../../src/common/index.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { loadConfig } from '../../../src/config/index.ts';
import { createWorkerProver } from '../../../src/launch/worker.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { areaCircuit } from '../../support/area-circuit.ts';
import { start, startDev, zkraft } from '../../support/cli.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { ClusterUnderTest } from '../../support/network/cluster-up.ts';
import { until } from '../../support/polling.ts';
import { closeSnarkjs, snarkjsProve, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const dir = temporaryDirectory('resident');
const PATHS = ['{zkey}', '{wtns}', '{proof}', '{public}'];
after(closeSnarkjs);

/** Reads a key as a strict prover does, without zkraft's parser. */
function readStandardKey(path: string): Buffer {
  const key = readFileSync(path, { flag: 'r+' });
  const count = key.readUInt32LE(8);
  let at = 12;
  for (let i = 0; i < count; i++) {
    const id = key.readUInt32LE(at);
    assert.ok(id >= 1 && id <= Math.min(count, 10), `unknown section ${id}`);
    at += 12 + Number(key.readBigUInt64LE(at + 4));
  }
  assert.equal(at, key.length);
  return key;
}

test('a resident prover that rejects unknown sections and caches keys by path serves a worker, and loads each key once', async (t) => {
  const keys = new Map<string, Buffer>();
  let proofs = 0;
  const resident = createServer((socket) =>
    socket.once('data', async (request) => {
      const [zkey, wtns, proofPath, publicPath] = JSON.parse(request.toString());
      try {
        if (!keys.has(zkey)) keys.set(zkey, readStandardKey(zkey));
        const { proof, publicSignals } = await snarkjsProve(keys.get(zkey) as Buffer, readFileSync(wtns));
        writeFileSync(proofPath, JSON.stringify(proof));
        writeFileSync(publicPath, JSON.stringify(publicSignals));
        proofs += 1;
        socket.end();
      } catch (error) {
        socket.end(String(error));
      }
    }),
  );
  await once(resident.listen(join(dir, 'socket')), 'listening');
  t.after(() => resident.close());
  const wrapper = `const [socket, ...paths] = process.argv.slice(1);
    net.connect(socket).on('data', (error) => { console.error(String(error)); process.exitCode = 1; }).write(JSON.stringify(paths));`;
  const command = JSON.stringify([process.execPath, '-e', wrapper, join(dir, 'socket'), ...PATHS]);

  const cluster = await ClusterUnderTest.start(4, '--workers', '0');
  t.after(() => cluster.remove());
  const client = createClient({ url: cluster.gatewayUrl });
  const [area, square] = [await areaCircuit(), await cachedCompile(SQUARE_CIRCUIT)];
  const { zkey } = await cachedSetup(square.r1cs);
  assert.deepEqual([openZkey(zkey).isFolded, openZkey(area.zkey).isFolded], [true, false]);
  await client.addCircuit({ circuit_id: 'square', zkey, wasm: square.wasm });
  await client.addCircuit({ circuit_id: 'area', zkey: area.zkey, wasm: area.wasm });
  const { token } = (await zkraft(['admin', 'workers', 'invite', '--json', '--url', cluster.gatewayUrl])).json();

  for (const run of [1, 2]) {
    const flags = ['--threads', '1', '--metrics-port', '0', '--backend', 'command', '--zkp-command', command];
    const worker = start(['worker', '--join', String(token), ...flags], {}, { cwd: dir });
    t.after(() => worker.kill());
    await worker.untilReady();
    const submitted = [1, 2, 3, 4].flatMap((i) => [
      client.submitProof({ circuit_id: 'square', input: { a: 10 * run + i } }),
      client.submitProof({ circuit_id: 'area', input: { w: run, h: i } }),
      // The keys of built-in circuits are folded too.
      client.submitMerkleTask({ leaves: [1n, 2n, 3n, BigInt(10 * run)], leaf_index: i - 1, depth: 4 }),
    ]);
    for (const { task_id } of await Promise.all(submitted)) {
      assert.equal((await client.waitForTask(task_id)).status, 'completed');
    }
    assert.equal(await worker.stop(), 0, worker.tail());
    // Each start has a test proof with the same key.
    assert.deepEqual([proofs, keys.size], [13 * run, 4]);
  }
  for (const [path, key] of keys) assert.ok(basename(path).startsWith(sha256Hex(key)), path);
  t.diagnostic(`${proofs} proofs, ${keys.size} key loads`);
});

test('a worker proves registered and built-in circuits with the snarkjs CLI', async (t) => {
  const area = await areaCircuit();
  const command = [process.execPath, snarkjsCli(), 'groth16', 'prove', ...PATHS];
  const dev = await startDev(join(dir, 'network'), ['--zkp-backend', 'command', '--zkp-command', command.join()], [4]);
  t.after(() => dev.stop());
  const client = createClient({ url: dev.gatewayUrl });
  await client.addCircuit({ circuit_id: 'area', zkey: area.zkey, wasm: area.wasm });
  const task = await client.prove({ circuit_id: 'area', input: area.input });
  assert.ok(await snarkjsVerify(area.verificationKey, ['42'], task.proof as never));
  const { task_id: taskId } = await client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 1, depth: 4 });
  assert.equal((await client.waitForTask(taskId)).status, 'completed');
  const metrics = await (await fetch(`${dev.ready.worker_url}/metrics`)).text();
  assert.match(metrics, /backend="command"/);
});

const testProof = (command: readonly string[]) =>
  createWorkerProver(
    loadConfig({
      flags: { 'data-dir': dir, 'zkp-backend': 'command', 'worker-concurrency': 1, 'zkp-command': command },
    }),
    silentLogger,
  );

test("a program that loops at the end of its input fails the test proof, and runs with the guide's wrapper", async () => {
  const program = join(dir, 'icicle-snark');
  const script = `#!/bin/sh
    while :; do
      read -r line
      case $line in exit) exit 7 ;; prove*) echo "$line" ;; *) printf '%4000s\\nno command\\n' ;; esac
    done`;
  writeFileSync(program, script, { mode: 0o755 });
  await assert.rejects(
    testProof([program, ...PATHS]),
    isCodedError('backend_unavailable', /needs a wrapper.*\n {2}\| no command/s),
  );

  const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/gpu.md'), 'utf8');
  const wrapper = /#!\/bin\/sh\n[^`]*/.exec(guide)?.[0] ?? '';
  await assert.rejects(
    testProof(['env', `PATH=${dir}:${process.env.PATH}`, 'sh', '-c', wrapper, 'wrapper', ...PATHS]),
    isCodedError(
      'backend_unavailable',
      /code 7 .*\n {2}\| prove --zkey \S+\.zkey --witness \S+\.wtns --proof \S+proof\.json --public \S+public\.json$/,
    ),
  );
});

test('a program that hangs fails the test proof at its time limit, and the error has the end of its output without colours', async (t) => {
  const timers = t.mock.method(globalThis, 'setTimeout');
  const marker = join(dir, 'started');
  const script = 'seq 100; printf "\\033[31m no device\\033[0m\\n"; echo started > "$0"; sleep 600';
  const failure = testProof(['sh', '-c', script, marker, ...PATHS]).then(String, (error: Error) => error.message);
  await until(() => tryReadFile(marker) !== undefined);
  timers.mock.calls.findLast(({ arguments: [, ms] }) => ms === 120_000)?.arguments[0]?.();
  assert.match(await failure, /longer than 2 min\. .*:\n {2}\| 82\n.*\n {2}\| +no device$/s);
});
