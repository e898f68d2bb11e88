/** Runs a network with the program of any release, on the files of one directory. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { TestProcess } from '../support/network/process.ts';
import type { Answer, Kind, Request } from './data-set.ts';

/** The number of consecutive ports that a network has. `zkraft cluster up` uses the first 50. */
export const PORTS = 54;
/** The only private address that webhooks may reach. Those of `BACKUP_FILE` have another, on which no test listens. */
export const WEBHOOK_HOST = '127.0.0.2';

const SETTINGS = {
  ZKRAFT_AUTH_MODE: 'keys',
  ZKRAFT_RATE_LIMIT_ENABLED: 'false',
  ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: 'true',
  ZKRAFT_WEBHOOKS_ALLOWED_PRIVATE_ADDRESSES: WEBHOOK_HOST,
  // Without a limit on retention, the answers do not depend on the age of the data.
  ZKRAFT_SERVER_TASK_RETENTION: '0s',
  ZKRAFT_SERVER_TASK_INPUT_RETENTION: '876000h',
};

export interface Site {
  readonly kind: Kind;
  /** The working directory of every command. The data of `zkraft dev` or `zkraft cluster up` is in its `network`. */
  readonly dir: string;
  /** The gateway's port, which is the first of `PORTS`. */
  readonly firstPort: number;
  /** The root of the package whose program runs. Default: this build. */
  readonly root?: string;
}

export class Network {
  readonly site: Site;
  readonly url: string;
  apiKey = '';
  /** The environment with which the services of the kind `backup` find their database. */
  databaseEnv: NodeJS.ProcessEnv = {};
  readonly #processes: TestProcess[] = [];

  constructor(site: Site) {
    this.site = site;
    this.url = `http://127.0.0.1:${site.firstPort}`;
  }

  path(name: string): string {
    return join(this.site.dir, name);
  }

  /** Starts a command, which is split at spaces. By default, it uses the gateway. */
  spawn(command: string, env: NodeJS.ProcessEnv = { ZKRAFT_URL: this.url, ZKRAFT_API_KEY: this.apiKey }): TestProcess {
    const main = join(this.site.root ?? PACKAGE_ROOT, 'dist/src/cli/main.js');
    const options = { cwd: this.site.dir, env: { ...process.env, XDG_CONFIG_HOME: '/nonexistent', ...env } };
    return new TestProcess(`zkraft ${command}`, [main, ...command.split(' ')], options);
  }

  /** Like `spawn`, but waits for the command to succeed, and returns its output. */
  async run(command: string, env?: NodeJS.ProcessEnv): Promise<string> {
    const child = this.spawn(command, env);
    if ((await child.waitForExit()) !== 0) throw child.failure('failed');
    await child.closed;
    return child.stdout;
  }

  /** Starts a service, which runs until `stop`. */
  async serve(command: string, env: NodeJS.ProcessEnv = {}): Promise<TestProcess> {
    const service = this.spawn(`${command} --json`, env);
    this.#processes.push(service);
    return await service.untilReady();
  }

  /** Starts the gateway and, unless the kind is `backup`, the rest of the network except a joined worker. */
  start(settings: NodeJS.ProcessEnv = {}): Promise<TestProcess> {
    const { kind, firstPort } = this.site;
    const env = { ...SETTINGS, ...settings };
    if (kind === 'backup') return this.serve(`gateway --server-port ${firstPort}`, { ...env, ...this.databaseEnv });
    if (kind !== 'cluster') {
      const ports = `--port ${firstPort} ${FREE_PORTS.slice(1).join(' ')}`;
      return this.serve(`dev --data-dir network --database ${kind} --depths 1 --threads 1 ${ports}`, env);
    }
    // A cluster removes the variables of settings from the environment of its services, so a preloaded module sets them.
    const preload = `data:text/javascript,${encodeURIComponent(`Object.assign(process.env,${JSON.stringify(env)})`)}`;
    const command = `cluster up --dir network --coordinators 1 --workers 0 --depths 1 --first-port ${firstPort}`;
    return this.serve(command, { NODE_OPTIONS: `--import ${preload}` });
  }

  /** Starts a cluster's joined worker. */
  startJoinedWorker(flags = ''): Promise<TestProcess> {
    return this.serve(`worker --data-dir joined --threads 1 --metrics-port 0 ${flags}`.trim());
  }

  /** Starts the coordinator and a worker for the kind `backup`, and returns the coordinator. `env` is the coordinator's. */
  async startProving(env: NodeJS.ProcessEnv = {}): Promise<TestProcess> {
    const ports = '--coordinator-grpc-port 0 --coordinator-http-port 0 --coordinator-raft-raft-port 0';
    const coordinator = await this.serve(`coordinator ${ports} --coordinator-raft-raft-dir raft`, {
      ...this.databaseEnv,
      ...env,
    });
    const address = `--worker-coordinator-address ${coordinator.ready.grpc}`;
    await this.serve(`worker --data-dir . --worker-id w1 --threads 1 --metrics-port 0 ${address}`);
    return coordinator;
  }

  /** Stops the services in the reverse order of their start. */
  async stop(): Promise<void> {
    for (const service of this.#processes.splice(0).reverse()) await service.stop();
  }

  /** Returns the status and the body, which is wrapped in `{ text }` unless it is JSON. */
  async send([line, body, idempotencyKey]: Request, apiKey = this.apiKey): Promise<Answer> {
    const [method = '', path] = line.split(' ');
    const response = await fetch(`${this.url}/api/v1/${path}`, {
      method,
      headers: {
        authorization: `Bearer ${apiKey}`,
        // A kept connection would fail after a restart of the gateway.
        connection: 'close',
        ...(body && { 'content-type': 'application/json' }),
        ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
      },
      ...(body && { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    const isJson = response.headers.get('content-type')?.startsWith('application/json');
    return { http_status: response.status, ...(isJson ? JSON.parse(text) : { text }) };
  }

  /** Like `send`, but the request must succeed. */
  async call(...request: Request): Promise<Answer> {
    const answer = await this.send(request);
    assert.ok((answer.http_status as number) < 300, `${request[0]}: ${JSON.stringify(answer)}`);
    return answer;
  }

  /** Returns the array `field` of the answer to a request without a body. */
  async list(line: string, field: string): Promise<Answer[]> {
    return (await this.call(line))[field] as Answer[];
  }

  /** Waits for a task or batch to end. */
  async finished(id: string): Promise<Answer> {
    for (let poll = 0; poll < 6; poll++) {
      const task = await this.call(`GET tasks/${id}?wait=20s`);
      if (!['pending', 'assigned', 'in_progress'].includes(task.status)) return task;
    }
    return assert.fail(`task ${id} did not end`);
  }

  /** Waits for a task or batch to complete, and returns its tasks. */
  async proofs(id: string): Promise<Answer[]> {
    const task = await this.finished(id);
    assert.equal(task.status, 'completed', JSON.stringify(task));
    return task.proof ? [task] : await this.list(`GET tasks/${id}/results`, 'results');
  }
}
