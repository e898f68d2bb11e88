/**
 * Follows deploy.md, upgrade.md and recover.md with the `npm pack` tarball, as a normal user, on machines that are network namespaces.
 * The operator's commands come from the guides, with depth 4. The tests share one network and depend on their order.
 *
 * If ZKRAFT_TEST_PREVIOUS_TARBALL is the path of an earlier release's tarball, the network is deployed from that instead,
 * and the only further test is an upgrade to this build, during which one host is rolled back.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import {
  chmodSync,
  copyFileSync,
  cpSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inc } from 'semver';
import { checkResults } from '../../bench/internal/cluster/simulated-job.ts';
import type { ClusterStatus, Task } from '../../src/client/index.ts';
import { encodeJoinToken, PACKAGE_ROOT, parseJoinToken, VERSION } from '../../src/common/index.ts';
import { findBinaries } from '../../src/dev/postgres/binaries.ts';
import type { VerificationKey } from '../../src/prover/formats/index.ts';
import { createProver } from '../../src/prover/index.ts';
import { type Machine, Machines, USER, WITHOUT_NAMESPACES } from '../support/network/machines.ts';
import { HANG_TIMEOUT_MS, type TestProcess } from '../support/network/process.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { Application } from './application.ts';

const missing = ['systemd-analyze', 'curl', 'openssl'].find((tool) => spawnSync(tool, ['--help']).error);
const skip = WITHOUT_NAMESPACES || (missing !== undefined && `${missing} is not installed`);

const GUIDES = ['deploy', 'upgrade', 'recover']
  .map((name) => readFileSync(join(PACKAGE_ROOT, `docs/guides/${name}.md`)))
  .join('\n');
const NEXT_VERSION = inc(VERSION.replace(/-.*/, ''), 'minor') as string;
const UNITS = ['zkraft-coordinator.service', 'zkraft-gateway.service'];
const DATABASE = 'postgres://zkraft:secret@10.0.0.20/postgres?sslrootcert=database/ca.crt';
const CURL = 'curl --silent --show-error --fail-with-body --max-time 10 --connect-timeout 2';
const TRUST = '--cacert cluster/operator/ca.crt';
const AUTHORIZE = '--header "Authorization: Bearer $(cat cluster/operator/api-key)"';
/** The errors of curl for a server that accepts a connection, and closes it without a response. */
const CLOSED = /curl: \((16|18|35|52|55|56)\)/;
const RAFT = '--config cluster/operator/settings.yaml';

const PREVIOUS_TARBALL = process.env.ZKRAFT_TEST_PREVIOUS_TARBALL;
const JOB_ROWS = 1_500;
/** A job whose batches are small, so that it submits some in every step of an upgrade. */
const JOB = `
import { readFileSync } from 'node:fs';
import { createClient } from 'zkraft/client';
import { proveItems } from 'zkraft/client/node';
const client = createClient({ url: process.argv.slice(2), apiKey: readFileSync('cluster/operator/api-key', 'utf8').trim() });
await client.createTree({ name: 'members', depth: 4 });
await client.appendLeaves('members', [11n, 22n, 33n]);
const items = Array.from({ length: ${JOB_ROWS} }, (_, row) => ({ leaf_index: row % 3, external_hash: String(row) }));
await proveItems(client, { tree_id: 'members', items, out: 'job' }, { batchRows: 8 });`;

/** Returns a shell code block of a guide, by its heading and its position below that heading. */
function guide(heading: string, index = 0): string {
  const section = GUIDES.split(/^##+ /m).find((text) => text.startsWith(`${heading}\n`)) ?? '';
  const block = [...section.matchAll(/^ *```sh\n(.*?)^ *```$/gms)][index]?.[1];
  assert.ok(block, `the guide has no such block under "${heading}"`);
  return `DATABASE='${DATABASE}'\n${block.replaceAll('--depth 20', '--depth 4')}`;
}

/** Repeats `attempt` until it succeeds. Slower than `until`, because each attempt starts a process. */
async function eventually<T>(attempt: () => Promise<T>): Promise<T> {
  for (const endMs = Date.now() + HANG_TIMEOUT_MS; ; await sleep(500)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > endMs) throw error;
    }
  }
}

/** Pauses workers for four fifths of the time that `action` takes. They always hold leases, but a small job lasts. */
async function whileSlowed(workers: readonly TestProcess[], action: () => Promise<void>): Promise<void> {
  let ticks = 0;
  const send = (signal: NodeJS.Signals): void => {
    for (const worker of workers) worker.signal(signal);
  };
  const timer = setInterval(() => send(++ticks % 5 === 0 ? 'SIGCONT' : 'SIGSTOP'), 100);
  try {
    await action();
  } finally {
    clearInterval(timer);
    send('SIGCONT');
  }
}

describe('a network that is deployed from the tarball', { skip }, () => {
  let app: Application;
  let machines: Machines;
  let operator: Machine;
  let workerMachine: Machine;
  let worker: TestProcess;
  let joinCommand: string;
  const hosts: Machine[] = [];
  /** The running start script of each host. */
  const scripts = new Map<Machine, TestProcess>();
  let key: VerificationKey | undefined;
  let submissions = 0;
  /** The directory of the release to which the network is upgraded, and a task that is in the backup before that. */
  let next: string;
  let beforeUpgrade: { id: string; hash: string };

  const first = (): Machine => hosts[0] as Machine;
  const digests = () => operator.run('find cluster -type f -printf "%p %m %T@ " -exec sha256sum {} ";" | sort');

  /** Calls a host's gateway from the operator's machine. Retries only a request that exceeded the rate limit. */
  async function api<Body = Task>(host: Machine, path: string, flags = ''): Promise<Body> {
    const url = `https://${host.address}:8080/api/v1/${path}`;
    try {
      return JSON.parse(await operator.run(`${CURL} ${TRUST} ${AUTHORIZE} ${flags} ${url}`));
    } catch (error) {
      if (!String(error).includes('"rate_limited"')) throw error;
      await sleep(1_000);
      return api(host, path, flags);
    }
  }

  /** Does what the guide's scp and ssh do. Without systemd, a script must end before it can run again. */
  async function copyAndStart(host: Machine): Promise<void> {
    const source = join(operator.home, 'cluster', host.address);
    assert.equal(spawnSync('cp', ['-rp', source, host.home]).status, 0);
    await scripts.get(host)?.stop();
    const script = host.start(`exec ./${host.address}/start --foreground`);
    scripts.set(host, script);
    await eventually(async () => assert.ok(script.hasExited || script.stdout.split('"event":"ready"').length > 2));
    assert.ok(!script.hasExited, script.tail());
  }

  /** Makes a later release from the installed one, with another version and one more migration. Returns its directory. */
  function scratchBuild(name: string, { isCompatible }: { isCompatible: boolean }): string {
    const dir = app.path(name);
    cpSync(app.path('node_modules/zkraft'), dir, { recursive: true });
    const manifest = JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'));
    writeFileSync(join(dir, 'package.json'), JSON.stringify({ ...manifest, version: NEXT_VERSION }));
    const sql = join(dir, 'dist/src/store/migrations/sql');
    const latest = Math.max(...readdirSync(sql).map((file) => Number.parseInt(file, 10)));
    const file = join(sql, `${String(latest + 1).padStart(4, '0')}_notes`);
    const header = isCompatible ? `-- compatible from: ${latest}\n` : '';
    writeFileSync(`${file}.up.sql`, `${header}ALTER TABLE tasks ADD note text; ALTER TABLE trees ADD note text;`);
    writeFileSync(`${file}.down.sql`, 'ALTER TABLE tasks DROP note; ALTER TABLE trees DROP note;');
    return dir;
  }

  /** Selects the release that a machine runs from now on. By default, that of the tarball. */
  const install = (machine: Machine, release = app.path('node_modules/zkraft')) =>
    machine.run(`mkdir -p bin; ln -sf ${release}/dist/src/cli/main.js bin/zkraft`);

  /** Installs a release on one host at a time. After each host, every gateway must deliver a proof. */
  async function replaceHosts(release: string | undefined, version: string): Promise<void> {
    for (const host of hosts) {
      await install(host, release);
      await copyAndStart(host);
      await settled();
      assert.equal(JSON.parse(await operator.run(`${CURL} ${TRUST} https://${host.address}:8080/`)).version, version);
      for (const other of hosts) await assertProved(other, await submit(other));
    }
  }

  const migrationStatus = () => operator.run(`zkraft admin migrate status ${RAFT}`);

  const workerOf = async (version: string) => {
    const { workers } = await api<{ workers: Record<string, string>[] }>(first(), 'cluster/workers');
    return (
      workers.find((each) => each.software_version === version && !each.ended_at) ??
      assert.fail(`no worker of ${version}`)
    );
  };

  /** Waits until `zkraft status` can see a worker that has just connected. The leader publishes its status once a second. */
  const untilWorkerIsPublished = () =>
    eventually(async () => {
      const { workers } = await api<ClusterStatus>(first(), 'cluster');
      assert.ok(workers.some(({ liveness }) => liveness === 'active'));
    });

  const post = <Body = Task>(host: Machine, path: string, body: object) =>
    api<Body>(host, path, `--header 'Content-Type: application/json' --data '${JSON.stringify(body)}'`);

  /** Waits until every host is a voter in contact with the leader and has a working gateway. Returns the leader. */
  function settled(): Promise<string> {
    const peersAt = async (address: string): Promise<{ node: string; [field: string]: unknown }[]> =>
      JSON.parse(await operator.run(`zkraft admin raft list-peers ${RAFT} --address ${address}:7000 --json`)).peers;
    return eventually(async () => {
      const leader = (await peersAt(first().address)).find((peer) => peer.leader)?.node;
      assert.ok(leader);
      const voters = (await peersAt(leader)).filter((peer) => peer.role === 'voter' && (peer.leader || peer.in_touch));
      assert.deepEqual(
        voters.map(({ node }) => node).sort(),
        hosts.map(({ address }) => address),
      );
      for (const host of hosts) await api(host, 'tasks?limit=1');
      return leader;
    });
  }

  /** Submits a task with an external hash of its own. */
  async function submit(host: Machine): Promise<{ id: string; hash: string }> {
    const hash = String(++submissions);
    const body = { leaves: ['11', '22', '33'], leaf_index: 1, depth: 4, external_hash: hash };
    return { id: (await post(host, 'tasks/merkle', body)).task_id, hash };
  }

  /** Waits for the task's proof, and checks with snarkjs that it is valid and belongs to this task. */
  async function assertProved(host: Machine, { id, hash }: { id: string; hash: string }): Promise<void> {
    const task = await eventually(async () => {
      const task = await api(host, `tasks/${id}?wait=5s`);
      assert.match(task.status, /completed|failed|cancelled/, JSON.stringify(task));
      return task;
    });
    assert.ok(task.status === 'completed', JSON.stringify(task));
    assert.equal(task.public_signals.at(-1), hash);
    key ??= await api<VerificationKey>(host, 'circuits/merkle-4/verification-key');
    assert.ok(await snarkjsVerify(key, task.public_signals, task.proof));
  }

  /**
   * Submits tasks and appends leaves at every gateway while `action` runs. Every acknowledged task must be proved, and
   * every acknowledged leaf must be in the tree. Returns the number of tasks.
   */
  async function whileTasksFlow(action: () => Promise<void>): Promise<number> {
    const acknowledged: { id: string; hash: string }[] = [];
    const appended: string[] = [];
    const { tree_id: tree } = await post<{ tree_id: string }>(first(), 'trees', {});
    let isFlowing = true;
    const flows = hosts.map(async (host) => {
      for (; isFlowing; await sleep(1_000)) {
        const task = await submit(host).catch(() => undefined);
        if (task === undefined) continue;
        acknowledged.push(task);
        await post(host, `trees/${tree}/leaves`, { leaves: [task.hash] }).then(
          () => appended.push(task.hash),
          () => {},
        );
        // Waiting for the proof keeps the queue short on a slow machine.
        await api(host, `tasks/${task.id}?wait=5s`).catch(() => {});
      }
    });
    try {
      await action();
    } finally {
      isFlowing = false;
      await Promise.all(flows);
    }
    assert.notEqual(appended.length, 0);
    const url = `https://${first().address}:8080/api/v1/trees/${tree}/leaves`;
    const leaves = (await eventually(() => operator.run(`${CURL} ${TRUST} ${AUTHORIZE} ${url}`))).split('\n');
    assert.deepEqual(
      appended.filter((leaf) => !leaves.includes(leaf)),
      [],
    );
    for (const task of acknowledged) await assertProved(first(), task);
    return acknowledged.length;
  }

  /** Cuts a host off just after its gateway has accepted tasks. The others must prove those, and new ones, without it. */
  async function assertSurvivesWithout(host: Machine): Promise<void> {
    const others = hosts.filter((other) => other !== host);
    const accepted = await Promise.all(Array.from({ length: 10 }, () => submit(host)));
    await host.cutOff();
    await assert.rejects(submit(host), /curl: \(28\)/);
    for (const other of others) await assertProved(other, await eventually(() => submit(other)));
    for (const task of accepted) await assertProved(others[0] as Machine, task);
    await host.reconnect();
  }

  before(async () => {
    app = new Application(PREVIOUS_TARBALL ? {} : undefined);
    await app.install(PREVIOUS_TARBALL ? [resolve(PREVIOUS_TARBALL)] : []);
    chmodSync(app.directory, 0o755);
    // Copy Node, because the user may have no access to its directory.
    copyFileSync(process.execPath, app.path('node_modules/.bin/node'));
    machines = new Machines(app.path('node_modules/.bin'));
    operator = await machines.add('10.0.0.100');
    workerMachine = await machines.add('10.0.0.10');
    for (const n of [1, 2, 3]) hosts.push(await machines.add(`10.0.0.${n}`));

    const database = await machines.add('10.0.0.20');
    await operator.run(guide('Patroni on three hosts').replace(/--hosts \S+/, `--hosts ${database.address}`));
    spawnSync('cp', ['-rp', join(operator.home, 'database'), database.home]);
    const { bin } = findBinaries({ account: USER, dataMajor: undefined });
    // Put the test server's backup tools on PATH, because the system's pg_dump refuses a newer server.
    for (const tool of ['pg_dump', 'pg_restore', 'psql'])
      symlinkSync(join(bin, tool), app.path(`node_modules/.bin/${tool}`));
    await database.run(`echo secret > password
      ${bin}/initdb --pgdata data --username zkraft --pwfile password --encoding UTF8 --no-sync
      echo 'hostssl all all all scram-sha-256' > data/pg_hba.conf`);
    const tls = '--ssl=on --ssl-cert-file=../database/postgres.crt --ssl-key-file=../database/postgres.key';
    const server = database.start(`exec ${bin}/postgres -D data -h ${database.address} -k '' -F -N 300 ${tls}`);
    await eventually(async () => assert.match(server.stderr, /ready to accept connections/));
  });
  after(async () => {
    await Promise.all([machines?.remove(), closeSnarkjs()]);
    app?.remove();
  });

  it('cluster init, one start command per host and one join command give a network that proves', async () => {
    // The guide offers this flag in place of a ceremony. Later runs remember it.
    await operator.run(guide("Generate the hosts' folders").replace('--out cluster', '$& --allow-single-party-keys'));
    await Promise.all(hosts.map(copyAndStart));
    await settled();
    await operator.run(guide('Start the hosts', 1));
    await operator.run(guide('Publish circuit keys'));
    joinCommand = await operator.run(guide('Add workers'));
    assert.match(joinCommand, /^env ZKRAFT_WORKER_TOKEN=\S+ zkraft worker$/);
    worker = await workerMachine.start(`exec ${joinCommand}`).untilReady();
    await untilWorkerIsPublished();
    await operator.run(guide('Connect clients'));
    for (const host of hosts) await assertProved(host, await submit(host));
  });

  if (PREVIOUS_TARBALL) {
    it('a job of the previous release loses nothing during an upgrade to this build and a rollback', async (t) => {
      const build = new Application();
      t.after(() => build.remove());
      await build.install([]);
      chmodSync(build.directory, 0o755);
      next = build.path('node_modules/zkraft');
      const machine = await machines.add('10.0.0.11');
      await install(machine, next);
      const newer = await machine.start(`exec ${await operator.run(guide('Add workers'))}`).untilReady();
      const urls = hosts.map(({ address }) => `https://${address}:8080`).join(' ');
      const job = operator.start(
        `NODE_EXTRA_CA_CERTS=cluster/operator/ca.crt exec node ${app.write('job.mjs', JOB)} ${urls}`,
      );
      const query = (sql: string) => operator.run(`psql '${DATABASE}' --no-align --tuples-only --command "${sql}"`);
      const items = 'FROM zkraft.tasks WHERE batch_id IS NOT NULL';
      const proved = `${items} AND status = 'completed'`;

      /** Waits until the workers of both releases have each proved a further row. */
      async function assertProgress(step: string): Promise<void> {
        const leader = await settled();
        const workers = `SELECT count(DISTINCT worker_id) ${proved} AND completed_at > '${new Date().toISOString()}'`;
        await eventually(async () => assert.ok(job.hasExited || (await query(workers)) === '2', `stalled ${step}`));
        assert.ok(!job.hasExited, job.failure(`ended ${step}`));
        console.error(`${step}: ${await query(`SELECT count(*) ${proved}`)} rows are proved, and ${leader} leads`);
      }
      async function replaceEach(release: string | undefined, action: string, chosen = hosts): Promise<void> {
        for (const host of chosen) {
          await install(host, release);
          await copyAndStart(host);
          await assertProgress(`after the ${action} of ${host.address}`);
        }
      }
      await whileSlowed([worker, newer], async () => {
        await assertProgress('before the upgrade');
        await operator.run(guide('Upgrade'));
        await install(operator, next);
        console.error(await migrationStatus());
        await operator.run(guide('Upgrade', 1));
        assert.doesNotMatch(await migrationStatus(), /pending/);
        await assertProgress('after the migration');
        // Until the last host is upgraded, the state version allows a rollback in place.
        await replaceEach(next, 'upgrade', hosts.slice(0, 1));
        await install(operator);
        await operator.run(guide('Roll back'));
        await replaceEach(undefined, 'rollback', hosts.slice(0, 1));
        await install(operator, next);
        await operator.run(guide('Upgrade', 1));
        await replaceEach(next, 'upgrade');
      });

      assert.equal(await job.waitForExit(10 * HANG_TIMEOUT_MS), 0, job.tail());
      assert.equal(await query(`SELECT status, count(*) ${items} GROUP BY status`), `completed|${JOB_ROWS}`);
      const file = join(operator.home, 'job/results.jsonl');
      await checkResults(file, JOB_ROWS);
      const lines = readFileSync(file, 'utf8').trim().split('\n');
      const claims = lines.map((line, row) => {
        const { proof, public_signals: publicSignals } = JSON.parse(line);
        assert.equal(publicSignals.at(-1), String(row));
        return { proof, publicSignals };
      });
      await using prover = await createProver({ threads: 1 });
      assert.deepEqual(await prover.verifyBatch(key as VerificationKey, claims), []);
    });
    return;
  }

  it("each host runs its units' ExecStart lines, without privileges", () => {
    for (const [host, { pid }] of scripts) {
      const expected = UNITS.map((unit) => {
        const text = readFileSync(join(host.home, host.address, unit), 'utf8');
        return /^ExecStart=\/usr\/bin\/env zkraft (.*)$/m
          .exec(text)?.[1]
          ?.replace('%S', join(host.home, '../.local/state'));
      });
      const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ');
      const commandOf = (child: string) =>
        readFileSync(`/proc/${child}/cmdline`, 'utf8').split('\0').slice(2, -1).join(' ');
      assert.deepEqual(children.map(commandOf), expected);
      for (const child of children) {
        assert.notEqual(statSync(`/proc/${child}`).uid, 0);
        assert.match(readFileSync(`/proc/${child}/status`, 'utf8'), /^CapEff:\s+0+$/m);
      }
    }
  });

  it("systemd-analyze accepts the hosts' units, also with the drop-in for root, the follower's unit, and the worker's, also for a GPU", async () => {
    const verify = (units: string) => first().run(`systemd-analyze verify ${units} 2>&1`);
    await first().run(`for unit in ${UNITS.join(' ')}; do
      install -D -m 644 10.0.0.1/system.conf system/$unit.d/system.conf; cp 10.0.0.1/$unit system; done`);
    for (const units of ['10.0.0.1', 'system', app.path('node_modules/zkraft/systemd')]) {
      assert.doesNotMatch(await verify(`${units}/*.service`), /zkraft/);
    }
    const shipped = app.path('node_modules/zkraft/systemd');
    await first().run(`install -D -m 644 ${shipped}/gpu.conf gpu/zkraft-worker@.service.d/gpu.conf
      cp ${shipped}/zkraft-worker.service gpu/zkraft-worker@.service`);
    assert.doesNotMatch(await verify('gpu/zkraft-worker@1.service'), /zkraft/);
  });

  it('a host listens on three ports, which refuse plaintext and callers without credentials', async () => {
    for (const host of hosts) {
      const sockets = await host.run("ss -Hltn | awk '$4 !~ /^127/ { print $4 }' | sort");
      assert.deepEqual(sockets.split('\n'), ['0.0.0.0:7000', '0.0.0.0:8080', '0.0.0.0:9090']);
      const get = (flags: string, scheme: string, port: number) =>
        operator.run(`${CURL} ${flags} ${scheme}://${host.address}:${port}/api/v1/tasks`);
      await assert.rejects(get(AUTHORIZE, 'http', 8080), CLOSED);
      await assert.rejects(get(AUTHORIZE, 'https', 8080), /curl: \(60\)/);
      await assert.rejects(get(TRUST, 'https', 8080), /error: 401/);
      for (const port of [7000, 9090]) await assert.rejects(get('--http2-prior-knowledge', 'http', port), CLOSED);
      await assert.rejects(get(TRUST, 'https', 7000), CLOSED);
    }
    const leader = await settled();
    const stranger = `zkraft worker --data-dir stranger --worker-coordinator-address ${leader}:9090 --tls-ca-file cluster/operator/ca.crt`;
    await assert.rejects(operator.run(`exec ${stranger}`), /exit code 2.*unauthenticated/s);
  });

  it('running cluster init again changes nothing', async () => {
    const before = await digests();
    await operator.run(guide("Generate the hosts' folders"));
    assert.equal(await digests(), before);
  });

  it('no task is lost while each host in turn is cut off', async (t) => {
    const leaders = new Set([await settled()]);
    const tasks = await whileTasksFlow(async () => {
      for (const host of hosts) {
        await assertSurvivesWithout(host);
        leaders.add(await settled());
      }
    });
    assert.ok(leaders.size > 1);
    t.diagnostic(`${tasks} tasks in the background; leaders: ${[...leaders].join(', ')}`);
  });

  it('renewal replaces the certificate on every port, and loses no task', async () => {
    async function served(host: Machine): Promise<string[]> {
      const hello = (port: number) =>
        operator.run(`openssl s_client -alpn h2,http/1.1 -connect ${host.address}:${port} || true`);
      const outputs = await Promise.all([7000, 8080, 9090].map(hello));
      return [...new Set(outputs.map((output) => new X509Certificate(output).serialNumber))];
    }
    await operator.run(guide('Renew certificates'));
    await whileTasksFlow(async () => {
      for (const host of hosts) {
        const renewed = ['raft.crt', 'host.crt', 'grpc.crt'].map(
          (name) => new X509Certificate(readFileSync(join(operator.home, 'cluster', host.address, name))).serialNumber,
        );
        assert.ok(!(await served(host)).some((serial) => renewed.includes(serial)));
        await copyAndStart(host);
        await settled();
        assert.deepEqual(await served(host), renewed);
      }
    });
    await operator.run('zkraft status');
  });

  it('an upgrade to a release with a migration loses nothing, and the old worker keeps proving', async (t) => {
    next = scratchBuild('next', { isCompatible: true });
    beforeUpgrade = await submit(first());
    await assertProved(first(), beforeUpgrade);
    const tasks = await whileTasksFlow(async () => {
      await operator.run(guide('Upgrade'));
      await install(operator, next);
      assert.match(await migrationStatus(), /_notes +pending/);
      await operator.run(guide('Upgrade', 1));
      assert.match(await migrationStatus(), /_notes +applied/);
      await replaceHosts(next, NEXT_VERSION);
    });
    assert.equal((await workerOf(VERSION)).state, 'active');
    t.diagnostic(`${tasks} tasks in the background`);
  });

  it('a rollback loses nothing, and a worker of the newer release keeps proving', async (t) => {
    const machine = await machines.add('10.0.0.11');
    await install(machine, next);
    const newer = await machine.start(`exec ${await operator.run(guide('Add workers'))}`).untilReady();
    const { worker_id: older } = await workerOf(VERSION);
    await operator.run(`zkraft admin workers drain ${older}`);
    const tasks = await whileTasksFlow(async () => {
      await install(operator);
      await operator.run(guide('Roll back'));
      await replaceHosts(undefined, VERSION);
    });
    assert.deepEqual([(await workerOf(VERSION)).state, (await workerOf(NEXT_VERSION)).state], ['drained', 'active']);
    await operator.run(`zkraft admin workers release ${older}`);
    await newer.stop();
    t.diagnostic(`${tasks} tasks in the background`);
  });

  it('an added host serves requests and counts towards the majority', async () => {
    const added = await machines.add('10.0.0.4');
    await whileTasksFlow(async () => {
      await operator.run(guide('Add a host'));
      await copyAndStart(added);
      await operator.run(guide('Add a host', 1));
      hosts.push(added);
      const leader = await settled();
      // Three of four hosts are a majority only with the new one.
      await assertSurvivesWithout(hosts.find(({ address }) => address === leader) as Machine);
      await settled();
    });
  });

  it('the worker has run throughout without logging its token, and exits when it is revoked', async () => {
    assert.ok(!worker.hasExited, worker.tail());
    await operator.run(`zkraft admin workers revoke ${/"worker_id":"(.*?)"/.exec(worker.stdout + worker.stderr)?.[1]}`);
    assert.equal(await worker.waitForExit(), 2, worker.tail());
    await worker.closed;
    const output = worker.stdout + worker.stderr;
    assert.match(output, /"level":"fatal".*"code":"worker_revoked"/);
    assert.ok(!output.includes(joinCommand.split(/[. ]/)[2] ?? ''));
  });

  it('after a migration that the old release refuses, the backup brings that release back', async () => {
    const lost = await submit(first());
    await Promise.all([...scripts.values()].map((script) => script.stop()));
    await install(operator, next);
    await operator.run(`zkraft admin migrate down ${RAFT}`);
    await install(operator, scratchBuild('breaking', { isCompatible: false }));
    await operator.run(guide('Upgrade', 1));
    await install(operator);
    await assert.rejects(first().run(`./${first().address}/start --foreground`), /schema_outdated/);

    for (const host of hosts) await host.run('rm -r .local/state/zkraft-coordinator/raft');
    await operator.run(guide('Roll back from the backup').replace('-database zkraft', '-database postgres'));
    await Promise.all(hosts.map(copyAndStart));
    await settled();
    worker = await workerMachine.start(`exec ${await operator.run(guide('Add workers'))}`).untilReady();
    await assertProved(first(), beforeUpgrade);
    await assert.rejects(api(first(), `tasks/${lost.id}`), /task_not_found/);
    for (const host of hosts) await assertProved(host, await submit(host));
  });

  it('after the steps for a compromised host, neither its certificate nor a secret of an invitation works', async () => {
    const stolen = parseJoinToken((await operator.run(guide('Add workers'))).split(/[= ]/)[2] ?? '');
    const [lost] = hosts.splice(2, 1) as [Machine];
    await scripts.get(lost)?.stop();
    await worker.stop();
    const waiting = await submit(first());
    await eventually(() => api(first(), 'cluster/workers'));
    await operator.run(guide('After a host is compromised').replace(/--hosts \S+/, '$&,10.0.0.4'));
    await Promise.all(hosts.map(copyAndStart));
    const leader = await settled();
    await operator.run(guide('Start the hosts', 1).replace('10.0.0.3', '10.0.0.4'));
    await eventually(() => operator.run(guide('After a host is compromised', 1)));

    const files = '--cert-file raft.crt --key-file raft.key --ca-file ../new-ca.crt';
    copyFileSync(join(operator.home, 'cluster/operator/internal-ca.crt'), join(lost.home, 'new-ca.crt'));
    const administer = `cd ${lost.address}; zkraft admin raft list-peers --address ${leader}:7000 ${files}`;
    await assert.rejects(lost.run(administer), /certificate/);
    // The new CA's fingerprint is public, so an intruder can put it in a token.
    joinCommand = await operator.run(guide('Add workers'));
    const forged = encodeJoinToken({ ...parseJoinToken(joinCommand.split(/[= ]/)[2] ?? ''), secret: stolen.secret });
    await assert.rejects(lost.run(`exec zkraft worker --join ${forged}`), /join_token_rejected/);

    await workerMachine.start(`exec ${joinCommand}`).untilReady();
    await assertProved(first(), waiting);
    await untilWorkerIsPublished();
    // Earlier tests stored trees of depth 20, but only depth 4 has keys, so this one warning is expected.
    const { problems } = JSON.parse(await operator.run('zkraft status --json'));
    for (const { code } of problems) assert.equal(code, 'no_circuit_key');
  });
});
