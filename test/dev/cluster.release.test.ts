/** Tests `zkraft cluster up`, `status` and `down` on one shared cluster. The tests run in order. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { getPriority } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { createClient, type Task } from '../../src/client/index.ts';
import { MAIN, start, succeeded, zkraft } from '../support/cli.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { until } from '../support/polling.ts';

const LEAVES = Array.from({ length: 16 }, (_, i) => BigInt(101 + i));

/** Waits until the diagnosis names a damaged log, runs its command in a shell, and waits until no problem remains. */
async function runRemedy({ gatewayUrl }: ClusterUnderTest): Promise<void> {
  const problems = async () => (await createClient({ url: gatewayUrl }).health()).problems;
  let command: string | undefined;
  await until(async () => {
    command = (await problems()).find(({ detail }) => detail?.includes('is damaged'))?.command;
    return command !== undefined;
  });
  execFileSync('sh', ['-c', `zkraft() { "$0" "${MAIN}" "$@"; }; ${command}`, process.execPath]);
  await until(async () => (await problems()).length === 0);
}

it('the command that status prints replaces the damaged log of the only coordinator', async (t) => {
  const cluster = await ClusterUnderTest.start(4, '--coordinators', '1', '--workers', '1');
  t.after(() => cluster.remove());
  const early = await zkraft(['admin', 'raft', 'release-database', '--force-new-cluster', '--dir', cluster.dir]);
  assert.match(early.stderr, /already_running/);
  const { pid } = await cluster.leader();
  rmSync(join(cluster.dir, 'coordinator-1/raft/end.mark'));
  process.kill(pid, 'SIGKILL');
  await runRemedy(cluster);
});

describe('zkraft cluster', () => {
  let cluster: ClusterUnderTest;
  let firstTaskId: string;
  before(async () => {
    cluster = await ClusterUnderTest.start(4);
  });
  after(() => cluster?.remove());

  const submit = (leafIndex: number, extra: object = {}) =>
    createClient({ url: cluster.gatewayUrl }).submitMerkleTask({
      leaves: LEAVES,
      leaf_index: leafIndex,
      depth: 4,
      ...extra,
    });
  const waitForTask = (taskId: string): Promise<Task> =>
    createClient({ url: cluster.gatewayUrl }).waitForTask(taskId, { timeoutMs: 60_000 });

  it('the workers have loaded the proving key when the cluster is ready, and their logs contain only JSON', () => {
    for (const name of ['worker-1', 'worker-2']) {
      const lines = readFileSync(join(cluster.dir, 'logs', `${name}.log`), 'utf8').split('\n');
      const messages = lines.slice(0, -1).map((line) => JSON.parse(line).msg);
      assert.ok(messages.includes('preloaded a proving key'), String(messages));
    }
  });

  it('zkraft cluster status lists every process and the leader, and the gateway, coordinators and workers have descending CPU priorities', async () => {
    const { leader, processes } = await cluster.healthy();
    assert.deepEqual(
      processes.map(({ name }) => name),
      ['coordinator-1', 'coordinator-2', 'coordinator-3', 'gateway', 'worker-1', 'worker-2'],
    );
    assert.match(leader ?? '', /^coordinator-[123]$/);
    const niceness = new Map(processes.map(({ name, pid }) => [name, getPriority(pid)]));
    const nicenessOf = (name: string): number => niceness.get(name) ?? Number.NaN;
    const expected = [0, 2, 5].map((increment) => Math.min(19, getPriority() + increment));
    assert.deepEqual(['gateway', 'coordinator-3', 'worker-2'].map(nicenessOf), expected);
    const humanReadable = await zkraft(['cluster', 'status', '--dir', cluster.dir]);
    assert.equal(humanReadable.code, 0, humanReadable.stdout);
    assert.match(humanReadable.stdout, /^PROCESS +PID +HEALTH +ADDRESS +ACTIVITY/m);
    assert.match(humanReadable.stdout, /^coordinator-\d +\d+ +ok .*Leader, term \d+, applied \d+, 2 workers/m);
  });

  it('the local cluster proves a submitted task', async () => {
    firstTaskId = (await submit(3)).task_id;
    const task = await waitForTask(firstTaskId);
    assert.equal(task.status, 'completed', task.error);
  });

  it('the local cluster restarts a killed leader and continues to prove tasks', async () => {
    const leader = await cluster.leader();
    process.kill(leader.pid, 'SIGKILL');
    const { task_id: taskId } = await submit(4, { fresh: true });
    assert.equal((await waitForTask(taskId)).status, 'completed');
    const { processes } = await cluster.healthy();
    const restarted = processes.find(({ name }) => name === leader.name);
    assert.notEqual(restarted?.pid, leader.pid);
  });

  it('a worker joins with the token from zkraft admin workers invite, proves the task that waited for a dedicated worker, and exits when it is revoked', async () => {
    await cluster.healthy();
    const workers = async (...args: string[]) => {
      // Retry during an election. An earlier attempt at revocation may then have succeeded.
      for (;;) {
        const result = await zkraft(['admin', 'workers', ...args, '--dir', cluster.dir, '--json']);
        if (result.code === 0 || result.stdout.includes('worker_not_found')) return result.json();
        assert.match(result.stdout, /no_leader|outcome_unknown/);
      }
    };
    const tokenFile = join(cluster.dir, 'join-token');
    const client = createClient({ url: cluster.gatewayUrl });
    const { owner } = await client.usage();
    const setOwner = async (flag: string) =>
      assert.equal((await zkraft(['admin', 'owners', 'set', owner, flag, '--dir', cluster.dir])).code, 0);
    await setOwner('--dedicated-workers');
    const { task_id: taskId } = await submit(6);
    await until(async () => /dedicated workers/.test((await client.getTask(taskId)).waiting_reason ?? ''));
    const { invitation } = (await workers(
      'invite',
      '--out',
      tokenFile,
      '--owners',
      `${owner},other`,
      '--slots',
      '3',
    )) as { invitation: Record<string, string> };
    const minutesLeft = (Date.parse(invitation.expires_at ?? '') - Date.now()) / 60_000;
    assert.ok(minutesLeft > 30 && minutesLeft <= 60);
    assert.deepEqual([invitation.uses_left, statSync(tokenFile).mode & 0o777], [1, 0o600]);

    const flags = ['--data-dir', join(cluster.dir, 'joined'), '--worker-concurrency', '1', '--metrics-port', '0'];
    const worker = start(['worker', '--join-file', tokenFile, ...flags]).child;
    try {
      const exited = once(worker, 'close');
      let log = '';
      await new Promise<void>((resolve, reject) => {
        worker.stderr?.on('data', (chunk) => {
          log += chunk;
          if (log.includes('registered with the leader')) resolve();
        });
        worker.stdout?.resume();
        void exited.then(() => reject(new Error(log)));
      });
      const { workerId, key, certificate } = JSON.parse(
        readFileSync(join(cluster.dir, 'joined/worker/identity.json'), 'utf8'),
      );
      writeFileSync(join(cluster.dir, 'certs/worker/joined.key'), key);
      writeFileSync(join(cluster.dir, 'certs/worker/joined.crt'), certificate);
      const task = await waitForTask(taskId);
      assert.deepEqual([task.status, task.worker_id], ['completed', workerId]);
      const { owners, slots_max: slotsMax } = await client.getWorker(workerId);
      assert.deepEqual([owners, slotsMax], [[owner, 'other'], 3]);
      await workers('revoke', workerId);
      assert.equal((await exited)[0], 2, log);
      assert.match(log, /"level":"fatal".*"code":"worker_revoked"/);
      const status = (await zkraft(['status', '--dir', join(cluster.dir, 'joined'), '--json'])).json();
      assert.match(
        `${status.reason} ${status.command}`,
        /was revoked.* zkraft worker --data-dir \S+ --join-file join-token$/,
      );
    } finally {
      worker.kill('SIGKILL');
      await setOwner('--no-dedicated-workers');
    }
  });

  it('the Raft port accepts a Raft certificate, and rejects a worker certificate or a plaintext connection', async () => {
    const certs = (name: string) => ({
      COORDINATOR_RAFT_CA_FILE: `${cluster.dir}/certs/raft/ca.crt`,
      COORDINATOR_RAFT_CERT_FILE: `${cluster.dir}/certs/${name}.crt`,
      COORDINATOR_RAFT_KEY_FILE: `${cluster.dir}/certs/${name}.key`,
    });
    const listPeers = (env = {}) =>
      zkraft(['admin', 'raft', 'list-peers', '--address', `127.0.0.1:${cluster.firstPort + 30}`, '--json'], env);
    const peers = await listPeers(certs('raft/coordinator-1'));
    assert.equal(peers.code, 0, peers.stdout);
    assert.equal((peers.json().peers as unknown[]).length, 3);
    for (const env of [{}, certs('grpc/worker-1'), certs('worker/joined')]) {
      const rejected = await listPeers(env);
      // Exit code 2 would mean that the command rejected its settings and did not connect.
      assert.ok(rejected.code === 1 || rejected.code === 4, rejected.stdout);
    }
  });

  it('zkraft cluster up rejects a directory in which a cluster is already running', async () => {
    const second = await zkraft(['cluster', 'up', '--dir', cluster.dir, '--json']);
    assert.equal(second.code, 4, second.stdout);
    assert.match(second.stdout, /already_running/);
  });

  it('zkraft cluster up warns that it ignores the variables of settings', async () => {
    const { stderr } = await zkraft(['cluster', 'up', '--dir', cluster.dir], { ZKRAFT_AUTH_MODE: 'keys' });
    assert.match(stderr, /Ignoring .*ZKRAFT_AUTH_MODE/);
  });

  it('"cluster down" stops a cluster whose supervisor was killed', async () => {
    await cluster.killSupervisor();
    const down = await zkraft(['cluster', 'down', '--dir', cluster.dir, '--json']);
    assert.equal(down.code, 0, down.stdout);
    assert.equal((await zkraft(['cluster', 'status', '--dir', cluster.dir])).code, 4);
  });

  it('"cluster up" restarts a stopped cluster with its tasks intact', async () => {
    await cluster.up('--depths', '4');
    assert.equal((await waitForTask(firstTaskId)).status, 'completed');
  });

  it('"cluster up" runs without a damaged first coordinator, and the command that status prints replaces it', async () => {
    assert.equal(await cluster.stop(), 0);
    rmSync(join(cluster.dir, 'coordinator-1/raft/end.mark'));
    await cluster.up('--depths', '4');
    await runRemedy(cluster);
    await cluster.healthy();
  });

  it('remove-peer replaces a coordinator that still runs with a Raft directory that was moved aside', async () => {
    const { leader, processes } = await cluster.healthy();
    const { name, pid } = processes.find((one) => one.kind === 'coordinator' && one.name !== leader) ?? assert.fail();
    renameSync(join(cluster.dir, name, 'raft'), join(cluster.dir, name, 'raft.old'));
    succeeded(await zkraft(['admin', 'raft', 'remove-peer', name, '--dir', cluster.dir]));
    assert.notEqual((await cluster.healthy()).processes.find((one) => one.name === name)?.pid, pid);
  });

  it('"cluster up" replaces the processes that a killed supervisor left running', async () => {
    await cluster.killSupervisor();
    await cluster.up('--depths', '4');
    assert.equal((await waitForTask((await submit(6)).task_id)).status, 'completed');
    assert.equal(await cluster.stop(), 0);
  });
});
