/**
 * Tests that start the Compose services, prove a task, join a worker and shut the cluster down. containers.long.test.ts
 * runs them in emulated containers, and images.long.test.ts in real ones.
 */
import assert from 'node:assert/strict';
import { chmodSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { createClient } from '../../src/client/index.ts';
import { freePort } from '../support/free-port.ts';
import { type DedicatedPostgres, startDedicatedPostgres } from '../support/postgres.ts';
import { closeSnarkjs, loadSnarkjs } from '../support/snarkjs-oracle.ts';
import { readCompose, type Service } from './compose.ts';
import type { ContainerOptions, RunningContainer } from './containers.ts';

export interface ContainerRuntime {
  /** Directory with the output of `zkraft cluster init --containers`. */
  readonly secrets: string;
  /** Returns the host name under which the containers reach a service. */
  hostOf(service: string): string;
  start(options: ContainerOptions): RunningContainer;
  /** Returns the directory of a volume on the host. */
  volumePath(name: string): string;
  remove(): void;
}

const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
const WAIT_MS = 300_000;

const declared = readCompose();
/** Returns a further worker like a declared one, but with neither secrets nor settings. */
const joining = (like: string, volume: string) =>
  ({ ...declared.services[like], environment: {}, secrets: [], volumes: [`${volume}:/var/lib/zkp/data`] }) as Service;
const compose = {
  ...declared,
  services: {
    ...declared.services,
    'worker-joined': joining('worker-1', 'joined'),
    'worker-gpu-joined': joining('worker-gpu', 'gpu-joined'),
  } as Record<string, Service>,
};
const WORKERS = Object.keys(compose.services).filter((name) => name.startsWith('worker-'));
const running = new Map<string, RunningContainer>();
const ports = new Map<string, number>();
const addresses = new Map<string, string>();
let runtime: ContainerRuntime;
let postgres: DedicatedPostgres;
let apiKey: string;
/** Makes each task different, because the gateway does not prove an identical task again. */
let submissions = 0;

const portOf = (name: string): number => ports.get(name) ?? 0;
const url = (name: string, path: string): string => `http://127.0.0.1:${portOf(`${name} http`)}${path}`;

async function until(description: string, condition: () => Promise<boolean>): Promise<void> {
  const endMs = Date.now() + WAIT_MS;
  while (!(await condition().catch(() => false))) {
    if (Date.now() > endMs || [...running.values()].some((entry) => entry.hasExited())) {
      throw new Error(
        `gave up waiting until ${description}\n${[...running.values()].map((entry) => `${entry.name}: ${entry.output().slice(-2_000)}`).join('\n')}`,
      );
    }
    await sleep(100);
  }
}

const respondsOk = async (name: string, path: string): Promise<boolean> =>
  (await fetch(url(name, path))).status === 200;

/** Runs a one-shot service and asserts that it succeeds. */
async function runJob(service: string, command?: readonly string[]): Promise<void> {
  const more = command === undefined ? {} : { command };
  const { exited } = runtime.start({ compose, service, addresses, tmp: true, ...more });
  const { code, output } = await exited;
  assert.equal(code, 0, `${service}: ${output}`);
}

function start(service: string, env: Readonly<Record<string, string>>): void {
  const healthPort = portOf(`${service} http`);
  running.set(service, runtime.start({ compose, service, addresses, env, healthPort }));
}

/** Creates the database and role that the Compose file names, and makes the role log in with a password. */
async function makeDatabase(): Promise<void> {
  const { DATABASE_DATABASE, DATABASE_USER } = compose.services.setup?.environment ?? {};
  const password = readFileSync(join(runtime.secrets, 'database-password'), 'utf8');
  const client = new Client({ connectionString: postgres.connectionString() });
  await client.connect();
  try {
    await client.query(`CREATE ROLE ${DATABASE_USER} LOGIN PASSWORD '${password}'`);
    await client.query(`CREATE DATABASE ${DATABASE_DATABASE} OWNER ${DATABASE_USER}`);
    const { rows } = await client.query<{ hba_file: string }>('SHOW hba_file');
    const file = rows[0]?.hba_file ?? '';
    writeFileSync(file, `local all ${DATABASE_USER} scram-sha-256\n${readFileSync(file, 'utf8')}`);
    await client.query('SELECT pg_reload_conf()');
  } finally {
    await client.end();
  }
  // Make the PostgreSQL socket accessible to all users, because the services may run as the image's user, who does not
  // own the socket.
  const socketDir = new URL(postgres.connectionString().replace('@/', '@localhost/')).searchParams.get('host') ?? '';
  for (const dir of [socketDir, dirname(socketDir)]) chmodSync(dir, 0o711);
  chmodSync(join(socketDir, '.s.PGSQL.5432'), 0o777);
  addresses.set('postgres', socketDir);
}

async function setUp(createRuntime: () => ContainerRuntime): Promise<void> {
  postgres = await startDedicatedPostgres();
  runtime = createRuntime();
  const free = await Promise.all(Array.from({ length: 3 * COORDINATORS.length + 1 + WORKERS.length }, freePort));
  for (const name of COORDINATORS)
    for (const port of ['grpc', 'http', 'raft']) ports.set(`${name} ${port}`, free.pop() ?? 0);
  for (const name of ['gateway', ...WORKERS]) ports.set(`${name} http`, free.pop() ?? 0);
  for (const name of COORDINATORS) {
    addresses.set(`${name}:7000`, `${runtime.hostOf(name)}:${portOf(`${name} raft`)}`);
    addresses.set(`${name}:9090`, `${runtime.hostOf(name)}:${portOf(`${name} grpc`)}`);
  }
  await makeDatabase();
}

async function tearDown(): Promise<void> {
  await Promise.all([...running.values()].map((entry) => entry.stop()));
  await closeSnarkjs();
  await postgres?.stop();
  runtime?.remove();
}

const submit = (authorization?: string): Promise<Response> =>
  fetch(url('gateway', '/api/v1/tasks/merkle'), {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...(authorization === undefined ? {} : { authorization }) },
    body: JSON.stringify({ leaves: ['11', '22', String(++submissions)], leaf_index: 1, depth: 4 }),
  });

/** Submits a task and checks its proof with snarkjs. Returns the ID of the worker that proved it. */
async function proveTask(): Promise<string> {
  const response = await submit(`Bearer ${apiKey}`);
  assert.equal(response.status, 202, await response.clone().text());
  const { task_id: taskId } = (await response.json()) as { task_id: string };

  const getJson = async (path: string): Promise<Record<string, unknown>> => {
    const got = await fetch(url('gateway', path), { headers: { authorization: `Bearer ${apiKey}` } });
    return (await got.json()) as Record<string, unknown>;
  };
  let task: Record<string, unknown> = {};
  await until('the task is completed', async () => {
    task = await getJson(`/api/v1/tasks/${taskId}?wait=5s`);
    return task.status === 'completed';
  });
  const { verification_key: key, ...bareKey } = await getJson(`/api/v1/circuits/${task.circuit_id}/verification-key`);
  const snarkjs = await loadSnarkjs();
  assert.equal(
    await snarkjs.groth16.verify((key ?? bareKey) as never, task.public_signals as never, task.proof as never),
    true,
  );
  return String(task.worker_id);
}

const adminClient = () =>
  createClient({ url: url('gateway', '/'), apiKey: readFileSync(join(runtime.secrets, 'api-key'), 'utf8').trim() });

/** Starts a worker with a token for addresses that no certificate lists, and waits until it is ready. */
async function joinWorker(name: string): Promise<void> {
  const published = COORDINATORS.map((coordinator) => `127.0.0.2:${portOf(`${coordinator} grpc`)}`);
  const { token } = await adminClient().createInvitation({ addresses: published }, { retriesMax: 10 });
  start(name, { ZKRAFT_WORKER_TOKEN: token, METRICS_PORT: String(portOf(`${name} http`)) });
  await until(`${name} is ready`, () => respondsOk(name, '/ready'));
}

/** Defines the tests of the worker-gpu image. The containers get no device, so lavapipe is their only adapter. */
function gpuTests(): void {
  it('a GPU worker of the Compose file fails without a GPU, and registers once it has an adapter', async () => {
    const { code, output } = await runtime.start({ compose, service: 'worker-gpu', addresses }).exited;
    assert.equal(code, 4, output);
    assert.match(output, /no GPU was found: .*NVIDIA container runtime/);
    start('worker-gpu', { VK_LOADER_DRIVERS_DISABLE: '', METRICS_PORT: String(portOf('worker-gpu http')) });
    await until('worker-gpu is ready', () => respondsOk('worker-gpu', '/ready'));
  });

  it('the worker-gpu image joins with a token, registers lavapipe as its device and completes tasks', async () => {
    const client = adminClient();
    const others = (await client.workers()).workers.map((worker) => worker.worker_id);
    for (const id of others) await client.drainWorker(id);
    await joinWorker('worker-gpu-joined');
    for (let count = 0; count < 3; count++) assert.ok(!others.includes(await proveTask()));
    const registered = /.*registered with the leader.*/.exec(running.get('worker-gpu-joined')?.output() ?? '');
    assert.match(registered?.[0] ?? '', /webgpu.*llvmpipe.*software/);
  });

  it('the worker-gpu image proves on lavapipe, and keeps the compiled shaders in its volume', async () => {
    const [out, volume] = ['/var/lib/zkp/data/proof', runtime.volumePath('gpu-joined')];
    writeFileSync(join(volume, 'leaves.txt'), '11\n22\n33\n');
    const leaf = ['--leaves', '/var/lib/zkp/data/leaves.txt', '--index', '1', '--depth', '4'];
    const local = ['--data-dir', `${out}-keys`, '--out', out];
    const proved = running.get('worker-gpu-joined')?.exec(['prove', '--backend', 'webgpu', ...leaf, ...local]);
    assert.equal(proved?.code, 0, proved?.output);
    assert.match(proved.output, /Proved and verified \(merkle-4, webgpu,/);
    const read = (name: string) => JSON.parse(readFileSync(join(volume, 'proof', `${name}.json`), 'utf8'));
    const snarkjs = await loadSnarkjs();
    assert.equal(await snarkjs.groth16.verify(read('verification_key'), read('public'), read('proof')), true);
    assert.notEqual(statSync(join(volume, 'proof')).uid, process.getuid?.(), 'the container does not run as root');
    assert.ok(readdirSync(volume).some((name) => name.startsWith('mesa_shader_cache')));
  });
}

/** Defines the tests, which run in order. `hasGpuImage` adds those that need the packages of the worker-gpu image. */
export function composeSuite(createRuntime: () => ContainerRuntime, { hasGpuImage = false } = {}): void {
  before(() => setUp(createRuntime));
  after(tearDown);

  it('the coordinators create the schema, and the setup job then succeeds twice', async () => {
    for (const name of COORDINATORS) {
      start(name, {
        COORDINATOR_GRPC_PORT: String(portOf(`${name} grpc`)),
        COORDINATOR_HTTP_PORT: String(portOf(`${name} http`)),
        COORDINATOR_RAFT_RAFT_PORT: String(portOf(`${name} raft`)),
      });
    }
    await until('coordinator-1 is healthy', () => respondsOk('coordinator-1', '/livez'));
    // To save time, generate keys only for Merkle depth 4.
    const command = compose.services.setup?.command?.map((word) => (word === '8,16,20' ? '4' : word)) ?? [];
    assert.deepEqual(command, ['setup', '--depth', '4', '--publish']);
    await runJob('setup', command);
    await runJob('setup', command);
  });

  it('the coordinators, the gateway and the workers become ready, and exactly one coordinator is the leader', async () => {
    start('gateway', { SERVER_PORT: String(portOf('gateway http')) });
    for (const name of ['worker-1', 'worker-2']) start(name, { METRICS_PORT: String(portOf(`${name} http`)) });
    for (const name of running.keys()) await until(`${name} is ready`, () => respondsOk(name, '/ready'));
    const states = await Promise.all(
      COORDINATORS.map(
        async (name) => ((await (await fetch(url(name, '/health'))).json()) as { raft: { state: string } }).raft.state,
      ),
    );
    assert.equal(states.filter((state) => state === 'Leader').length, 1, states.join(', '));
  });

  it('every running service passes the health check of its image', () => {
    for (const entry of running.values()) {
      const { code, output } = entry.health();
      assert.equal(code, 0, `${entry.name}: ${output}`);
    }
  });

  it('the cluster proves a task submitted with an API key and rejects a submission without a key', async () => {
    const created = running.get('gateway')?.exec(['admin', 'keys', 'create', '--name', 'acme', '--json']);
    assert.equal(created?.code, 0, created?.output);
    apiKey = (JSON.parse(created?.output ?? '') as { key: string }).key;
    assert.equal((await submit()).status, 401);
    assert.match(await proveTask(), /^worker-[12]$/);
  });

  it('a worker joins with a token from the gateway, through addresses that no certificate lists', () =>
    joinWorker('worker-joined'));

  if (hasGpuImage) gpuTests();

  it('every running service exports zkraft_build_info and the expiry time of each of its own certificates', async () => {
    const authorization = `Bearer ${readFileSync(join(runtime.secrets, 'metrics-token'), 'utf8')}`;
    for (const name of running.keys()) {
      const text = await (await fetch(url(name, '/metrics'), { headers: { authorization } })).text();
      assert.match(text, /^zkraft_build_info/m);
      const uses = [...text.matchAll(/^zkraft_certificate_end_seconds\{use="(\w+)"\} \d{10}$/gm)].map(([, use]) => use);
      const expected = name === 'gateway' ? [] : name.startsWith('worker') ? ['grpc'] : ['grpc', 'raft'];
      assert.deepEqual(uses, expected, name);
    }
  });

  it('every running service exits with code 0 when it receives its stop signal', async () => {
    const exited = await Promise.all(
      [...running.values()].map(async (entry) => ({ name: entry.name, ...(await entry.stop()) })),
    );
    running.clear();
    for (const { name, code, output } of exited)
      assert.equal(code, 0, `${name} exited with ${code}: ${output.slice(-2_000)}`);
  });

  it('the services write data to their volumes', () => {
    for (const name of ['raft-1', 'raft-2', 'raft-3', 'worker-1', 'worker-2', 'joined', 'keys']) {
      assert.ok(readdirSync(runtime.volumePath(name)).length > 0, name);
    }
  });
}
