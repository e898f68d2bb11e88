/**
 * `npm run demo`: starts a local network, stores a tree, submits tasks, verifies the proofs with snarkjs, and shows
 * that altered proofs and invalid requests are rejected. Exits with 0 only if every step has the expected result.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type CompletedTask, createClient, ZkraftError } from '../src/client/index.ts';
import { PACKAGE_ROOT } from '../src/common/index.ts';
import { readOwnKey } from '../src/dev/local-network.ts';

const DATA_DIR = join(PACKAGE_ROOT, '.zkraft', 'demo');
const PORT_FLAGS = ['--server-port', '--coordinator-grpc-port', '--coordinator-http-port', '--metrics-port'];
const PROOF_TIMEOUT_MS = 180_000;
const STOP_TIMEOUT_MS = 30_000;

const secondsSince = (startMs: number): string => `${((performance.now() - startMs) / 1000).toFixed(1)} s`;

console.log('Starting a database, a coordinator, a gateway and a worker. The first run also generates keys.');
const network = startNetwork();
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
  process.on(signal, () => network.stop().finally(() => process.exit(130)));
try {
  await network.gatewayUrl.then(demonstrate).finally(network.stop);
  console.log(`\nStopped cleanly after ${secondsSince(0)}. To keep a network running, use: npm start`);
} catch (error) {
  console.error(`\nThe demo failed: ${(error as Error).message}`);
  process.exitCode = 1;
}
// Exit explicitly, because snarkjs leaves its worker threads running.
process.exit();

/** Starts `zkraft dev` on free ports. */
function startNetwork(): { gatewayUrl: Promise<string>; stop(): Promise<void> } {
  const args = ['dev', '--json', '--data-dir', DATA_DIR, '--depths', '8', ...PORT_FLAGS.map((flag) => `${flag}=0`)];
  // A separate process group keeps Ctrl-C from reaching the child, so the child receives only the SIGINT from `stop`.
  const child = spawn(process.execPath, [join(PACKAGE_ROOT, 'dist/src/cli/main.js'), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
  });
  let reportedError: string | undefined;
  let log = '';
  child.stderr.on('data', (text) => {
    log = (log + text).slice(-4_000);
  });
  const exited = once(child, 'close').then(([code, signal]) => {
    if (code !== 0) throw new Error(reportedError ?? `zkraft dev exited with ${signal ?? code}:\n${log}`);
  });
  const gatewayUrl = new Promise<string>((resolve, reject) => {
    exited.then(() => reject(new Error('zkraft dev stopped before it was ready')), reject);
    createInterface({ input: child.stdout }).on('line', (line) => {
      const event = line.startsWith('{') ? JSON.parse(line) : {};
      if (event.event === 'progress') console.log(`  ${event.stage}`);
      if (event.success === false) reportedError = event.error.message;
      if (event.event !== 'ready') return;
      console.log(`  database: ${event.database}`);
      resolve(event.gateway_url);
    });
  });
  const stop = (): Promise<void> => {
    if (!child.killed) child.kill('SIGINT');
    setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS).unref();
    return exited;
  };
  return { gatewayUrl, stop };
}

async function demonstrate(gatewayUrl: string): Promise<void> {
  const client = createClient({ url: gatewayUrl, apiKey: readOwnKey(DATA_DIR) });
  const { groth16 } = await import('snarkjs');
  const leaves: string[] = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8'));

  console.log(`\n1. Storing examples/leaves.json as a tree at ${gatewayUrl}`);
  const { tree_id } = await client.createTree({ depth: 8 });
  const tree = await client.appendLeaves(tree_id, leaves);
  console.log(`   tree ${tree_id}: ${tree.size} leaves, version ${tree.version}, root ${tree.root?.slice(0, 12)}...`);
  const changed = await client.appendLeaves(tree_id, ['42']);
  console.log(`   An append created version ${changed.version}. Tasks can still use version ${tree.version}.`);

  console.log('\n2. Submitting tasks and waiting for their proofs');
  const requests = [
    ...[0, 5, leaves.length - 1].map((leaf_index) => ({ tree_id, version: tree.version, leaf_index })),
    ...[1, 7].map((leaf_index) => ({ leaves, leaf_index, depth: 8 })),
  ];
  const submittedMs = performance.now();
  const tasks = await Promise.all(
    requests.map(async (request, i) => {
      const options = { timeoutMs: PROOF_TIMEOUT_MS };
      const task = await client.prove({ ...request, external_hash: String(i), fresh: true }, options);
      const source = 'tree_id' in request ? 'the stored tree' : 'a tree in the request';
      console.log(`   ${task.task_id}  leaf ${request.leaf_index} of ${source}: proved by ${task.worker_id}`);
      return task;
    }),
  );
  const provingTime = secondsSince(submittedMs);

  console.log("\n3. Verifying the proofs with snarkjs and the gateway's verification key");
  const key = await client.verificationKey('merkle-8');
  for (const [i, { task_id, circuit_id, merkle_root, version, proof, public_signals }] of tasks.entries()) {
    assert.ok(await groth16.verify(key, public_signals, proof), `task ${task_id}: invalid proof`);
    const expected = [version === undefined ? merkle_root : tree.root, String(i)];
    assert.deepEqual(public_signals, expected, `task ${task_id}: the proof is for a different root or external hash`);
    console.log(`   ${task_id}  ${circuit_id}, root ${merkle_root?.slice(0, 12)}...: VERIFIED`);
  }

  console.log('\n4. Verifying altered proofs');
  const [{ proof, public_signals }, other] = tasks as [CompletedTask, CompletedTask];
  for (const [description, signals, altered] of [
    ['a valid proof with a different root', public_signals.with(0, `${BigInt(public_signals[0] ?? 0) + 1n}`), proof],
    ['a proof assembled from two valid proofs', public_signals, { ...proof, pi_a: other.proof.pi_a }],
  ] as const) {
    assert.equal(await groth16.verify(key, signals, altered), false, `${description} was accepted`);
    console.log(`   ${description}: REJECTED`);
  }

  console.log('\n5. Submitting invalid and duplicate requests');
  for (const [description, body] of [
    ['leaf index out of range', { tree_id, leaf_index: changed.size }],
    ['a zero leaf', { leaves: ['1', '0'], leaf_index: 1 }],
  ] as const) {
    const error = await client.submitMerkleTask(body).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof ZkraftError && error.row.http === 400, `${description} was not rejected as invalid`);
    console.log(`   ${description}: 400 ${error.code}\n     "${error.message}"`);
  }
  // The database persists between runs. A new `external_hash` ensures that the first request below is not treated as a
  // duplicate of a task from an earlier run.
  const repeated = { leaves, leaf_index: 2, depth: 8, external_hash: String(Date.now()) };
  const original = await client.submitMerkleTask(repeated);
  const again = await client.submitMerkleTask(repeated);
  assert.deepEqual([original.created, again.created, again.task_id], [true, false, original.task_id]);
  console.log('   a repeated request: 200 with the ID of the existing task');
  await client.deleteTree(tree_id);

  console.log(`
Summary
   The network generated ${tasks.length} membership proofs in ${provingTime}. A proof does not reveal its leaf.
   The coordinator verified each proof before accepting it, and snarkjs verified it again.
   The keys come from a single-party setup. Use them only for development.`);
}
