import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { groth16 } from 'snarkjs';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { type DevProcess, startDev, succeeded, zkraft } from '../support/cli.ts';
import { runWithGeneratedClient } from '../support/generated-client.ts';
import { findProcesses, listeningSockets } from '../support/open-ports.ts';
import { killPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dataDir = temporaryDirectory('dev');
const leaves = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8')) as string[];

interface ResponseBody {
  readonly [field: string]: unknown;
  readonly task_id: string;
  readonly status: string;
  readonly proof: Parameters<typeof groth16.verify>[2];
  readonly public_signals: string[];
  readonly circuit_id: string;
}

describe('zkraft dev', () => {
  let network: DevProcess;
  const call = async (
    path: string,
    body?: unknown,
    headers: Record<string, string> = {},
  ): Promise<{ status: number; headers: Headers; body: ResponseBody }> => {
    const response = await fetch(`${network.gatewayUrl}${path}`, {
      ...(body === undefined
        ? {}
        : { method: 'POST', body: JSON.stringify(body), headers: { 'content-type': 'application/json', ...headers } }),
    });
    return { status: response.status, headers: response.headers, body: (await response.json()) as ResponseBody };
  };
  const finished = async (id: string): Promise<ResponseBody> => {
    for (let tries = 0; tries < 12; tries++) {
      const { body } = await call(`/api/v1/tasks/${id}?wait=20s`);
      if (['completed', 'failed', 'cancelled'].includes(body.status)) return body;
    }
    throw new Error(`task ${id} did not finish`);
  };

  before(async () => {
    network = await startDev(dataDir);
  });
  after(async () => {
    await network?.stop();
    // Terminate the worker threads of snarkjs, which would otherwise prevent the process from exiting.
    await (globalThis as { curve_bn128?: { terminate(): Promise<void> } }).curve_bn128?.terminate();
  });

  it('zkraft dev produces proofs that snarkjs verifies with the key served by the gateway', async () => {
    const submitted = await Promise.all(
      [
        { leaf_index: 0, depth: 4 },
        { leaf_index: 11, depth: 8 },
        { leaf_index: 3, external_hash: '0x2a' },
      ].map((task) => call('/api/v1/tasks/merkle', { leaves, ...task })),
    );
    const results = [];
    for (const { status, body } of submitted) {
      assert.equal(status, 202);
      results.push(await finished(body.task_id));
    }
    for (const result of results) {
      assert.equal(result.status, 'completed', JSON.stringify(result));
      const key = (await call(`/api/v1/circuits/${result.circuit_id}/verification-key`)).body;
      assert.equal(await groth16.verify(key, result.public_signals, result.proof), true);
      assert.equal(result.public_signals[0], result.merkle_root);
      const other = [String(BigInt(result.public_signals[0] as string) + 1n), result.public_signals[1] as string];
      assert.equal(await groth16.verify(key, other, result.proof), false);
    }
    assert.deepEqual(
      results.map((r) => r.circuit_id),
      ['merkle-4', 'merkle-8', 'merkle-8'],
    );
    assert.deepEqual(
      results.map((r) => r.public_signals[1]),
      ['0', '0', '42'],
    );
  });

  it('a client generated from /openapi.json creates a tree, submits, waits, cancels and reads an error', async () => {
    const program = `
      const tree = await ok(api.createTree({ depth: 8 }));
      const { root } = await ok(api.appendLeaves(tree.tree_id, { leaves: ['11', '22', '33'] }));
      const finish = async (id: string): Promise<api.TaskOrBatch> => {
        const task = await ok(api.getTask(id, { wait: '20s' }));
        return task.completed_at === undefined ? finish(id) : task;
      };

      const { task_id } = await ok(api.submitMerkleTask({ tree_id: tree.tree_id, leaf_index: 1, metadata: { by: 'me' } }));
      const task = await finish(task_id);
      // The status narrows the type, and only a completed task has public signals.
      const signals = !('size' in task) && task.status === 'completed' && task.public_signals;

      const items = Array.from({ length: 200 }, (_, i) => ({ leaf_index: 0, external_hash: String(i) }));
      const batch = await ok(api.submitMerkleTask({ tree_id: tree.tree_id, items }));
      await ok(api.cancelTask(batch.task_id));
      const { status } = await finish(batch.task_id);

      const { tasks } = await ok(api.listTasks({ metadata: { 'metadata.by': 'me' } }));
      const late = await api.cancelTask(task_id);
      const error = late.status === 409 && [late.data.code, late.data.status];
      console.log(JSON.stringify({ root, signals, status, task_id, listed: tasks.map((one) => one.task_id), error }));`;
    const { root, task_id, ...seen } = JSON.parse(await runWithGeneratedClient(network.gatewayUrl, program));
    assert.deepEqual(seen, {
      signals: [root, '0'],
      status: 'cancelled',
      listed: [task_id],
      error: ['task_ended', 'completed'],
    });
  });

  it('the gateway echoes the request ID of a submission', async () => {
    const { body, headers } = await call(
      '/api/v1/tasks/merkle',
      { leaves, leaf_index: 9, depth: 4 },
      { 'x-request-id': 'my-request-7' },
    );
    assert.equal(headers.get('x-request-id'), 'my-request-7');
    assert.equal(body.request_id, 'my-request-7');
    assert.equal((await finished(body.task_id)).status, 'completed');
  });

  it('zkraft dev listens only on the ports that it reports at startup, all on the loopback address', (t) => {
    const sockets = listeningSockets(network.pid);
    if (sockets === undefined) return t.skip('needs /proc');
    const documented = ['gateway_url', 'coordinator_url', 'worker_url'].map(
      (name) => new URL(network.ready[name] as string).port,
    );
    const grpc = (network.ready.coordinator_grpc as string).split(':').at(-1) as string;
    assert.deepEqual(sockets.sort(), [...documented, grpc].map((port) => `127.0.0.1:${port}`).sort());
    const postgres = findProcesses(dataDir).filter((line) => / -D .*|postgres/.test(line) && !line.includes('main.js'));
    for (const line of postgres) assert.deepEqual(listeningSockets(Number(line.split(' ')[0])) ?? [], [], line);
  });

  it('zkraft dev serves the health and metrics routes of every service', async () => {
    for (const base of ['gateway_url', 'coordinator_url', 'worker_url']) {
      for (const path of ['/livez', '/health', '/ready', '/metrics']) {
        const response = await fetch(`${network.ready[base]}${path}`);
        assert.equal(response.status, 200, `${base}${path}: ${await response.clone().text()}`);
        await response.text();
      }
    }
    const health = (await (await fetch(`${network.ready.coordinator_url}/health`)).json()) as {
      raft: { state: string; is_leader: boolean };
    };
    assert.equal(health.raft.state, 'Leader');
    assert.equal(health.raft.is_leader, true);
  });

  it('every service of zkraft dev rejects a Host header that is not a loopback name', async () => {
    for (const base of ['gateway_url', 'coordinator_url', 'worker_url']) {
      const request = get(`${network.ready[base]}/health`, { headers: { host: 'evil.example' } });
      const [response] = (await once(request, 'response')) as [IncomingMessage];
      assert.equal(response.resume().statusCode, 421, base);
    }
  });

  it('zkraft submit writes proof files that zkraft verify accepts', async () => {
    const out = join(dataDir, 'out');
    const args = [
      'submit',
      '--url',
      network.gatewayUrl,
      '--leaves',
      'examples/leaves.json',
      '--index',
      '1,2',
      '--depth',
      '4',
      '--out',
      out,
      '--json',
    ];
    const run = await zkraft(args);
    assert.equal(run.code, 0, run.stderr);
    const tasks = run.json().tasks as { task_id: string; status: string }[];
    assert.deepEqual(
      tasks.map((task) => task.status),
      ['completed', 'completed'],
    );
    assert.match(succeeded(await zkraft(['verify', out, '--saved-keys'])).stdout, /2 proofs for the root \d+/);
  });

  it('zkraft submit --indices writes a valid proof for each batch item, in request order', async () => {
    const out = join(dataDir, 'batch');
    const where = ['--url', network.gatewayUrl, '--leaves', 'examples/leaves.json', '--depth', '4', '--out', out];
    const run = await zkraft(['submit', ...where, '--indices', '5,0..3,5', '--json']);
    assert.equal(run.code, 0, run.stderr);
    const { task_id: id, results } = run.json() as { task_id: string; results: { leaf_index: number }[] };
    assert.deepEqual(
      results.map((result) => result.leaf_index),
      [5, 0, 1, 2, 3, 5],
    );
    const batch = (await (await fetch(`${network.gatewayUrl}/api/v1/tasks/${id}`)).json()) as Record<string, unknown>;
    assert.deepEqual([batch.status, (batch.counts as Record<string, number>).completed], ['completed', 6]);
    const readJson = (path: string) => JSON.parse(readFileSync(join(out, id, path), 'utf8'));
    const key = readJson('verification_key.json');
    for (const position of results.keys()) {
      assert.ok(await groth16.verify(key, readJson(`${position}/public.json`), readJson(`${position}/proof.json`)));
    }
  });

  it('zkraft dev rejects a data directory that another instance is using, in one JSON line', async () => {
    const second = await zkraft(['dev', '--json', '--data-dir', dataDir, '--server-port', '0'], {
      DATABASE_URL: 'postgresql://app:hunter2@127.0.0.1:1/app',
    });
    assert.equal(second.code, 4, second.stdout + second.stderr);
    assert.equal(JSON.parse(second.stdout.split('\n')[0] ?? '').error.code, 'already_running');
    assert.match(
      second.stderr,
      /^Warning: Ignoring the database URL from environment DATABASE_URL.*--database-url\.\n.*FATAL.*already_running\n$/,
    );
    assert.doesNotMatch(second.stderr, /hunter2/);
  });

  it('zkraft dev restarts a killed PostgreSQL server', async () => {
    assert.equal(network.ready.database, 'server');
    await killPostgres(network.ready.database_url as string);
    await eventually(async () => (await call('/ready')).status === 200);
  });

  it('zkraft dev completes an accepted task after SIGKILL and a restart', async () => {
    const workerId = async () =>
      ((await (await fetch(`${network.ready.worker_url}/health`)).json()) as ResponseBody).worker_id;
    const firstWorkerId = await workerId();
    const { body } = await call('/api/v1/tasks/merkle', { leaves, leaf_index: 7, depth: 4 });
    await network.stop('SIGKILL');
    network = await startDev(dataDir, [], [4]);
    assert.equal((await finished(body.task_id)).status, 'completed');
    assert.equal(await workerId(), firstWorkerId, 'a new worker ID would have to wait for the old leases to expire');
  });

  it('zkraft dev exits with 0 on SIGINT and leaves no processes running', async () => {
    assert.equal(await network.stop('SIGINT'), 0);
    await eventually(() => findProcesses(dataDir).length === 0);
  });
});
