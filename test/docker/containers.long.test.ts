/** Runs the Compose cluster in emulated containers (see containers.ts), proves a task and shuts the cluster down. */
import assert from 'node:assert/strict';
import { chmodSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { freePort } from '../../src/common/index.ts';
import { type DedicatedPostgres, startDedicatedPostgres } from '../support/postgres.ts';
import { closeSnarkjs, loadSnarkjs } from '../support/snarkjs-oracle.ts';
import { readCompose } from './compose.ts';
import { type Machine, makeMachine, type RunningContainer, startContainer } from './containers.ts';
import { makeSecrets } from './settings.ts';

const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
const WAIT_MS = 90_000;

const compose = readCompose();
const running = new Map<string, RunningContainer>();
const ports = new Map<string, number>();
const addresses = new Map<string, string>();
let machine: Machine;
let postgres: DedicatedPostgres;
let apiKey: string;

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
  const { exited } = startContainer({ machine, compose, service, addresses, tmp: true, ...more });
  const { code, output } = await exited;
  assert.equal(code, 0, `${service}: ${output}`);
}

function start(service: string, env: Readonly<Record<string, string>>): void {
  const healthPort = portOf(`${service} http`);
  running.set(service, startContainer({ machine, compose, service, addresses, env, healthPort }));
}

/** Creates the database and role that the Compose file names, and makes the role log in with a password. */
async function makeDatabase(): Promise<void> {
  const { DATABASE_NAME, DATABASE_USER } = compose.services.migrate?.environment ?? {};
  const password = readFileSync(join(machine.secrets, 'database-password'), 'utf8');
  const client = new Client({ connectionString: postgres.connectionString() });
  await client.connect();
  try {
    await client.query(`CREATE ROLE ${DATABASE_USER} LOGIN PASSWORD '${password}'`);
    await client.query(`CREATE DATABASE ${DATABASE_NAME} OWNER ${DATABASE_USER}`);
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

before(async () => {
  postgres = await startDedicatedPostgres();
  machine = makeMachine();
  makeSecrets(machine.secrets);
  const free = await Promise.all(Array.from({ length: 3 * COORDINATORS.length + 3 }, freePort));
  for (const name of COORDINATORS)
    for (const port of ['grpc', 'http', 'raft']) ports.set(`${name} ${port}`, free.pop() ?? 0);
  for (const name of ['gateway', 'worker-1', 'worker-2']) ports.set(`${name} http`, free.pop() ?? 0);
  for (const name of COORDINATORS) {
    addresses.set(`${name}:7000`, `127.0.0.1:${portOf(`${name} raft`)}`);
    addresses.set(`${name}:9090`, `127.0.0.1:${portOf(`${name} grpc`)}`);
  }
  await makeDatabase();
});
after(async () => {
  await Promise.all([...running.values()].map((entry) => entry.stop()));
  await closeSnarkjs();
  await postgres?.stop();
  if (machine) rmSync(machine.dir, { recursive: true, force: true });
});

describe('Compose services in emulated containers', () => {
  it('the migrate and setup jobs succeed when each is run twice', async () => {
    await runJob('migrate');
    await runJob('migrate');
    // To save time, generate keys only for Merkle depth 4.
    const command = compose.services.setup?.command?.map((word) => (word === '8,16,20' ? '4' : word)) ?? [];
    assert.deepEqual(command, ['setup', '--depth', '4', '--publish']);
    await runJob('setup', command);
    await runJob('setup', command);
  });

  it('the coordinators, the gateway and the workers become ready, and exactly one coordinator is the leader', async () => {
    for (const name of COORDINATORS) {
      start(name, {
        COORDINATOR_GRPC_PORT: String(portOf(`${name} grpc`)),
        COORDINATOR_HTTP_PORT: String(portOf(`${name} http`)),
        COORDINATOR_RAFT_RAFT_PORT: String(portOf(`${name} raft`)),
      });
    }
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
    const created = running.get('gateway')?.exec(['keys', 'create', '--name', 'acme', '--json']);
    assert.equal(created?.code, 0, created?.output);
    apiKey = (JSON.parse(created?.output ?? '') as { key: string }).key;
    const body = JSON.stringify({ leaves: ['11', '22', '33'], leaf_index: 1, depth: 4 });
    const submit = (authorization?: string): Promise<Response> =>
      fetch(url('gateway', '/api/v1/tasks/merkle'), {
        method: 'POST',
        headers: { 'content-type': 'application/json', ...(authorization === undefined ? {} : { authorization }) },
        body,
      });
    assert.equal((await submit()).status, 401);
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
    assert.match(String(task.worker_id), /^worker-[12]$/);
    const { verification_key: key, ...bareKey } = await getJson(`/api/v1/circuits/${task.circuit_id}/verification-key`);
    const snarkjs = await loadSnarkjs();
    assert.equal(
      await snarkjs.groth16.verify((key ?? bareKey) as never, task.public_signals as never, task.proof as never),
      true,
    );
  });

  it('every running service exports zkraft_build_info and the expiry time of each of its own certificates', async () => {
    for (const name of running.keys()) {
      const text = await (await fetch(url(name, '/metrics'))).text();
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

  it('the services write data to their volumes, and the jobs leave no temporary files', () => {
    for (const name of ['raft-1', 'raft-2', 'raft-3', 'worker-1', 'worker-2', 'keys']) {
      assert.ok(readdirSync(join(machine.dir, 'volumes', name)).length > 0, name);
    }
    const own = readdirSync(machine.dir).sort();
    assert.deepEqual(own, ['made-secrets', 'node', 'run', 'tree', 'volumes']);
    assert.deepEqual(
      readdirSync(join(machine.tree)).filter((name) => name.startsWith('.')),
      [],
    );
    for (const name of ['migrate', 'setup'])
      assert.deepEqual(readdirSync(join(machine.dir, 'run', name, 'tmp')), [], name);
  });
});
