/** The layout of a release's data set, and the services with which it is recorded and opened. See README.md. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { type CoordinatorState, encodeState } from '../../src/coordinator/state/index.ts';
import { startService, zkraft } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';

export const DATA = join(PACKAGE_ROOT, 'test/compatibility/data');
export const NETWORK_FILE = 'network.tar.gz';
export const LOG_FILE = 'state-logs.json.br';
export const releases = (): string[] => readdirSync(DATA);

/** Raft log entries from index 1 on. Each has its text and, if it was recorded, the `digestOf` the state after it. */
export type StateLog = (readonly [entry: string, digest?: string])[];

export const digestOf = (state: CoordinatorState): string => sha256Hex(encodeState(state)).slice(0, 8);

/** A request without the prefix /api/v1/, such as `['POST trees', { name: 'members' }]`. */
export type Request = readonly [line: string, body?: object, idempotencyKey?: string];

/** The contents of expected.json in the archive. */
export interface Expected {
  readonly apiKey: string;
  readonly revokedKey: string;
  readonly webhook: { readonly id: string; readonly secret: string };
  /** Requests in order, with the answers of the release. They are sent while no coordinator runs. */
  readonly exchanges: readonly (readonly [Request, unknown])[];
  /** The public signals of each task that was unfinished, in the order of its proofs. */
  readonly unfinished: Readonly<Record<string, readonly (readonly string[])[]>>;
}

/** The fields that zkraft's answers have in common with the tests. */
export interface Answer {
  readonly task_id: string;
  readonly status: string;
  readonly [field: string]: unknown;
}

/** The command that made the job in the archive. */
export const JOB = 'submit --circuit area --template template.json --rows rows.csv --out job';

/** A gateway, a coordinator and a worker, whose files are in `dir`. */
export class Services {
  apiKey = '';
  readonly #dir: string;
  readonly #env: NodeJS.ProcessEnv;
  readonly #processes: TestProcess[] = [];
  #url = '';

  constructor(dir: string, databaseUrl: string) {
    this.#dir = dir;
    this.#env = { DATABASE_URL: databaseUrl, ZKRAFT_ENCRYPTION_KEY_FILE: join(dir, 'encryption.key') };
  }

  /** Runs a command in the directory, with the database's settings or else through the gateway. */
  async run(command: string, via: 'database' | 'gateway' = 'database'): Promise<string> {
    const env = via === 'database' ? this.#env : { ZKRAFT_URL: this.#url, ZKRAFT_API_KEY: this.apiKey };
    const { code, stdout, stderr } = await zkraft(command.split(' '), env, this.#dir);
    assert.equal(code, 0, `zkraft ${command}: ${stdout}${stderr}`);
    return stdout;
  }

  async startGateway(): Promise<void> {
    const flags = '--server-port 0 --auth-mode keys --rate-limit-enabled false --circuits-allow-single-party-keys true';
    // Without a limit on retention, the answers do not depend on the age of the data.
    const retention = '--server-task-retention 0s --server-task-input-retention 876000h';
    const others = `${retention} --webhooks-allowed-private-addresses 127.0.0.1`;
    this.#url = (await this.#start('gateway', `${flags} ${others}`)).ready.http as string;
  }

  /** `flags` and `env` are the coordinator's. */
  async startProving(
    flags = '',
    env: NodeJS.ProcessEnv = {},
  ): Promise<{ coordinator: TestProcess; worker: TestProcess }> {
    const ports = '--coordinator-grpc-port 0 --coordinator-http-port 0 --coordinator-raft-raft-port 0';
    const raft = ['--coordinator-raft-raft-dir', join(this.#dir, 'raft')];
    const coordinator = await this.#start('coordinator', `${ports} ${flags}`, raft, env);
    const own = `--worker-id w1 --threads 1 --metrics-port 0 --worker-coordinator-address ${coordinator.ready.grpc}`;
    return { coordinator, worker: await this.#start('worker', own, ['--data-dir', this.#dir]) };
  }

  /** Returns the status and the body, which is wrapped in `{ text }` unless it is JSON. */
  async send([line, body, idempotencyKey]: Request, apiKey = this.apiKey): Promise<Answer> {
    const [method = '', path] = line.split(' ');
    const response = await fetch(`${this.#url}/api/v1/${path}`, {
      method,
      headers: {
        authorization: `Bearer ${apiKey}`,
        ...(body && { 'content-type': 'application/json' }),
        ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
      },
      ...(body && { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    const isJson = response.headers.get('content-type')?.startsWith('application/json');
    return { http_status: response.status, ...(isJson ? JSON.parse(text) : { text }) };
  }

  /** Waits for a task or batch to end. */
  async finished(id: string): Promise<Answer> {
    for (let poll = 0; poll < 6; poll++) {
      const task = await this.send([`GET tasks/${id}?wait=20s`]);
      if (!['pending', 'assigned', 'in_progress'].includes(task.status)) return task;
    }
    return assert.fail(`task ${id} did not end`);
  }

  /** Waits for a task or batch to complete, and returns its tasks. */
  async proofs(id: string): Promise<Answer[]> {
    const task = await this.finished(id);
    assert.equal(task.status, 'completed', JSON.stringify(task));
    return task.proof ? [task] : ((await this.send([`GET tasks/${id}/results`])).results as Answer[]);
  }

  async kill(): Promise<void> {
    await Promise.all(this.#processes.splice(0).map((service) => service.stop('SIGKILL')));
  }

  async #start(command: string, flags: string, paths: readonly string[] = [], env = {}): Promise<TestProcess> {
    const service = await startService(command, [...flags.trim().split(' '), ...paths], { ...this.#env, ...env });
    this.#processes.push(service);
    return service;
  }
}
