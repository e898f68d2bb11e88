/**
 * Runs the commands of docker/README.md on the unedited Compose file, in a sandbox with each container engine. The tests
 * of an engine share one cluster, and run in order.
 */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { MAIN } from '../support/cli.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { COMPOSE } from './compose.ts';
import { buildImages, configurePodman, IMAGE_PROGRAMS, NODE_IMAGE, POSTGRES_IMAGE, TARGETS } from './images.ts';
import { SANDBOX_ADDRESS, Sandbox, withoutSandbox } from './sandbox.ts';

interface Engine {
  readonly name: string;
  readonly programs: readonly string[];
  /** The targets that Podman builds in advance. */
  readonly prebuilt: readonly string[];
  /** Starts the engine in the sandbox, and provides the commands `docker` and `docker compose`. */
  start(): Promise<void>;
  /** Stops and starts the daemon, and with it every container. Podman has no such daemon. */
  restart?(): Promise<void>;
}

const DOCKER: Engine = {
  name: 'Docker Engine',
  programs: ['docker', 'docker-buildx', 'dockerd', 'slirp4netns'],
  prebuilt: [],
  async start() {
    // The documented commands build every image, which needs the package registries.
    await sandbox.addUplink();
    // Compose asks Docker Hub for an image before it builds it, and a test must not send that request.
    await shell('echo 127.0.0.1 registry-1.docker.io >>/etc/hosts');
    addProgram('.docker/cli-plugins/docker-compose', 'exec docker-compose "$@"');
    // conda-forge's Buildx reports the version 0.0.0, which Compose rejects.
    addProgram(
      '.docker/cli-plugins/docker-buildx',
      `[ "$1" = docker-cli-plugin-metadata ] || exec docker-buildx "$@"; docker-buildx "$@" | sed s/v0.0.0/v0.17.0/`,
    );
    // As under systemd, the daemon starts again after it has stopped.
    sandbox.serve('while dockerd --data-root ~/docker-data; do :; done');
    await sandbox.until('docker info');
    await shell(`podman save --quiet --multi-image-archive ${NODE_IMAGE} ${POSTGRES_IMAGE} | docker load`);
  },
  async restart() {
    await shell('pid=$(</run/docker.pid); kill $pid; tail --pid $pid --follow /dev/null');
    await sandbox.until('docker info');
  },
};

const PODMAN: Engine = {
  name: 'Podman',
  programs: ['/usr/lib/podman/netavark', '/usr/lib/podman/aardvark-dns'],
  // This sandbox reaches no registry, so the builds of the documented commands need these layers.
  prebuilt: [...TARGETS, 'worker-gpu'],
  async start() {
    addProgram('bin/docker', 'if [ "$1" = compose ]; then shift; exec docker-compose "$@"; fi; exec podman "$@"');
    const exports = documented('podman.socket').join('\n');
    for (const [, name = '', value = ''] of exports.matchAll(/(\w+)=(\S+)/g)) sandbox.env[name] = value;
    sandbox.serve('mkdir /run/podman; exec podman system service --time 0 $DOCKER_HOST');
    // Podman leaves the timing of health checks to systemd, which the sandbox lacks.
    sandbox.serve('while sleep 5; do for id in $(podman ps --quiet); do podman healthcheck run $id & done; wait; done');
  },
};

const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
const SERVICES = [...COORDINATORS, 'gateway', 'worker-1', 'worker-2'];
const DATA = '/var/lib/zkp/data';
const JOB_ROWS = 3_000;
const JOB_TIMEOUT_MS = 20 * 60_000;
const ZKRAFT = 'node dist/src/cli/main.js';
/** The sandbox's default router, where a server stands in for the Internet. */
const OUTSIDE = '10.200.0.2:443';

/** Prints those of the `HOST:PORT` arguments that accept a connection. */
const CONNECT = `for target; do if timeout 10 bash -c ": </dev/tcp/\${target/://}" 2>/dev/null; then echo $target; fi & done; wait`;
/** Opens a TLS connection to a Raft port with a worker's certificate. */
const JOIN_RAFT = `const read = (name) => fs.readFileSync("/run/secrets/" + name);
  tls.connect(7000, "coordinator-1", { cert: read("grpc.crt"), key: read("grpc.key"), rejectUnauthorized: false })
    .on("error", () => {}).resume()`;

let sandbox: Sandbox;
/** Makes each task different, because the gateway does not prove an identical task again. */
let submissions = 0;

const shell = (script: string): Promise<string> => sandbox.run(script, { cwd: sandbox.dir });
const compose = (args: string): Promise<string> => shell(`docker compose --file ${COMPOSE} ${args}`);
const read = (...path: string[]): string => readFileSync(join(sandbox.dir, ...path), 'utf8');
const container = (service: string): string => `zkraft-${service}-1`;
const inspect = async (name: string) => JSON.parse(await shell(`docker inspect ${name}`))[0];
const addressOf = async (service: string, network: string): Promise<string> =>
  (await inspect(container(service))).NetworkSettings.Networks[`zkraft_${network}`].IPAddress;

/** Returns the commands of the README's first code block that contains `text`. */
function documented(text: string): string[] {
  const blocks = [...read('docker/README.md').matchAll(/^```sh\n([^`]+)\n```/gm)].map(([, block = '']) => block);
  const block = blocks.find((entry) => entry.includes(text));
  assert.ok(block, text);
  return block.split('\n');
}
const follow = (text: string): Promise<string> => shell(documented(text).join('\n'));

/** Checks the proof in a directory with snarkjs. */
async function assertVerifies(dir: string): Promise<void> {
  const json = (name: string) => JSON.parse(read(dir, `${name}.json`));
  assert.equal(await snarkjsVerify(json('verification_key'), json('public'), json('proof')), true);
}

/** Gets a verified proof through the published port, and returns its task. */
async function prove(): Promise<{ task_id: string; worker_id: string }> {
  writeFileSync(join(sandbox.dir, 'leaves.txt'), `11\n22\n${++submissions}\n`);
  const [task] = JSON.parse(await shell('zkraft submit --leaves leaves.txt --index 1 --out proofs --json')).tasks;
  await assertVerifies(`proofs/${task.task_id}`);
  return task;
}

async function leaders(): Promise<string[]> {
  const health = await shell(
    'for port in 8090 8091 8092; do curl --silent 127.0.0.1:$port/health && echo || true; done',
  );
  const states = health.split('\n').map((line) => JSON.parse(line).raft);
  return states.filter((raft) => raft.is_leader).map((raft) => raft.node_id);
}

async function reachable(service: string, targets: readonly string[]): Promise<string[]> {
  const open = (
    await sandbox.run(['docker', 'exec', container(service), 'bash', '-c', CONNECT, '-', ...targets])
  ).split('\n');
  return targets.filter((target) => open.includes(target));
}

function addProgram(path: string, script: string): void {
  mkdirSync(join(sandbox.dir, dirname(path)), { recursive: true });
  writeFileSync(join(sandbox.dir, path), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
}

async function setUp(engine: Engine): Promise<void> {
  await buildImages(engine.prebuilt);
  sandbox = await Sandbox.start();
  await configurePodman(sandbox);
  const isSource = (path: string): boolean => !/docker\/(secrets|\.env)$/.test(path);
  const context = readFileSync(join(PACKAGE_ROOT, '.dockerignore'), 'utf8').match(/(?<=^!).+/gm) ?? [];
  for (const path of ['docker', 'examples/leaves.json', '.dockerignore', ...context]) {
    cpSync(join(PACKAGE_ROOT, path), join(sandbox.dir, path), { recursive: true, filter: isSource });
  }
  sandbox.env.PATH = `${join(sandbox.dir, 'bin')}:${sandbox.env.PATH}`;
  addProgram('bin/zkraft', `exec ${process.execPath} ${MAIN} "$@"`);
  await engine.start();
  await shell(`ip netns add outside; ip link set nowhere netns outside; ip -n outside link set nowhere up
    ip -n outside address add ${OUTSIDE.split(':')[0]}/24 dev nowhere`);
  const listen = (port: number) => [process.execPath, '--eval', `http.createServer().listen(${port})`];
  sandbox.serve(['ip', 'netns', 'exec', 'outside', ...listen(443)]);
  sandbox.serve(listen(2222));
  await sandbox.until('docker compose ls');
}

function describeCluster(engine: Engine): void {
  before(() => setUp(engine));
  after(async () => {
    await closeSnarkjs();
    await sandbox?.close();
  });

  it('the documented commands start a cluster that proves a task once development keys are accepted, and that rejects a request without a key', async () => {
    await follow('mkdir -p docker/secrets');
    await follow('zkraft login http://127.0.0.1:8080');
    await assert.rejects(prove(), /single_party_key/);
    await follow('ZKRAFT_ALLOW_SINGLE_PARTY_KEYS=true');
    assert.match((await prove()).worker_id, /^worker-[12]$/);
    assert.equal(
      await shell('curl --silent --output /dev/null --write-out %{http_code} 127.0.0.1:8080/api/v1/tasks'),
      '401',
    );
  });

  it('every service runs as user 10001, without capabilities, on a read-only root, and within its limits', async () => {
    for (const service of SERVICES) {
      const facts = await compose(
        `exec -T ${service} sh -c 'cat /proc/1/status /proc/mounts /sys/fs/cgroup/pids/pids.max'`,
      );
      for (const fact of [/^Uid:\t10001\t/m, /^CapBnd:\t0+$/m, /^NoNewPrivs:\t1$/m, /^\S+ \/ \w+ ro,/m, /\n\d+$/]) {
        assert.match(facts, fact, service);
      }
    }
    assert.match(await compose('logs worker-1'), /"threads":2,/);
  });

  it('a worker reaches the coordinators and the host, but not PostgreSQL, the gateway or other machines', async () => {
    const work = (await addressOf('worker-1', 'work')).replace(/\d+$/, '1');
    const open = ['coordinator-1:9090', 'coordinator-1:8090', 'coordinator-1:7000', 'worker-2:9464', `${work}:2222`];
    const closed = [
      'postgres:5432',
      `${await addressOf('postgres', 'database')}:5432`,
      `${await addressOf('gateway', 'database')}:8080`,
      `${await addressOf('gateway', 'edge')}:8080`,
      OUTSIDE,
    ];
    assert.deepEqual(await reachable('coordinator-1', closed), closed);
    assert.deepEqual(await reachable('worker-1', [...open, ...closed, `${work}:8080`]), open);
    assert.deepEqual(await reachable('postgres', ['coordinator-1:9090', OUTSIDE]), ['coordinator-1:9090']);
  });

  it("the Raft port rejects a worker's certificate", async () => {
    await compose(`exec -T worker-1 node --eval '${JOIN_RAFT}'`);
    const rejection = new RegExp(`${await addressOf('worker-1', 'work')}\\b.*rejected or disconnected a Raft peer`);
    await sandbox.until(async () => rejection.test(await compose('logs coordinator-1')));
  });

  it('the published ports accept connections only on loopback', async () => {
    const targets = ['127.0.0.1', SANDBOX_ADDRESS].flatMap((host) =>
      [5432, 7000, 8080, 8090, 8091, 8092, 9090, 9091, 9092, 9464].map((port) => `${host}:${port}`),
    );
    const open = (await sandbox.run(['bash', '-c', CONNECT, '-', ...targets])).split('\n').sort();
    assert.deepEqual(open, targets.slice(2, 9));
  });

  it('a worker that is also on the edge network, as S3 requires, reaches other machines but not PostgreSQL', async () => {
    writeFileSync(join(sandbox.dir, 's3.yaml'), 'services: { worker-1: { networks: [edge] } }');
    const targets = `${OUTSIDE} ${await addressOf('postgres', 'database')}:5432`;
    assert.equal(
      await compose(`--file s3.yaml run --rm --no-deps -T --entrypoint bash worker-1 -c '${CONNECT}' - ${targets}`),
      OUTSIDE,
    );
  });

  it('every service exports zkraft_build_info and the expiry time of each of its own certificates', async () => {
    for (const service of SERVICES) {
      const [network, port] =
        service === 'gateway' ? ['edge', 8080] : ['work', service.startsWith('worker') ? 9464 : 8090];
      const url = `${await addressOf(service, network)}:${port}/metrics`;
      const text = await shell(`curl --silent --oauth2-bearer "$(<docker/secrets/metrics-token)" ${url}`);
      assert.match(text, /^zkraft_build_info/m);
      const uses = [...text.matchAll(/^zkraft_certificate_end_seconds\{use="(\w+)"\} \d{10}$/gm)].map(([, use]) => use);
      assert.deepEqual(
        uses,
        service === 'gateway' ? [] : service.startsWith('worker') ? ['grpc'] : ['grpc', 'raft'],
        service,
      );
    }
  });

  it("the cluster proves a task after the leader's container is stopped", async () => {
    const [leader = '', ...others] = await leaders();
    assert.deepEqual(others, []);
    await compose(`stop ${leader}`);
    await prove();
    assert.equal((await leaders()).filter((name) => name !== leader).length, 1);
    await compose('up --detach --wait');
  });

  const { restart } = engine;
  it('a job gets one proof for each row, although the engine restarts', { skip: restart === undefined }, async (t) => {
    await shell(`seq ${JOB_ROWS} >members.txt; (echo leaf_index,external_hash; seq -f %g,1 0 ${JOB_ROWS - 1}) >items.csv
      zkraft trees import members --leaves members.txt --depth 20`);
    const job = sandbox.start('zkraft submit --tree members --items items.csv --out job', { cwd: sandbox.dir });
    const completed = async (): Promise<number> => {
      const query = "SELECT count(*) FROM zkraft.tasks WHERE circuit_id = 'merkle-20' AND status = 'completed'";
      return Number(await compose(`exec -T postgres psql --username zkp_user zkp_network --tuples-only -c "${query}"`));
    };
    await sandbox.until(async () => job.hasExited || (await completed()) > 0);
    assert.ok(!job.hasExited, job.stderr);
    await restart?.();
    await sandbox.until(async () => (await completed().catch(() => 0)) > 0);
    const count = await completed();
    t.diagnostic(`${count} of ${JOB_ROWS} rows were proved when the engine had restarted`);
    assert.ok(count < JOB_ROWS, 'the job ended before the restart');

    assert.equal(await job.waitForExit(JOB_TIMEOUT_MS), 0, job.stderr);
    assert.match(await shell('zkraft verify job --saved-keys'), /^Verified 3,?000 proofs\./);
    assert.equal(await completed(), JOB_ROWS);
    await compose('up --detach --wait');
  });

  it('a restore brings back the tasks of the backup and no later ones, and the cluster proves again', async () => {
    const [backup = '', ...restore] = documented('admin restore --from /backups/monday');
    const kept = await prove();
    await shell(backup);
    const lost = await prove();
    await shell(restore.join('\n'));
    const tasks = await shell('zkraft tasks ls --json');
    assert.deepEqual([tasks.includes(kept.task_id), tasks.includes(lost.task_id)], [true, false]);
    await prove();
  });

  it('the cluster recovers from one coordinator, and the other two join it again', async () => {
    await follow('--force-new-cluster');
    await prove();
    const peers = () => compose(`exec -T coordinator-1 ${ZKRAFT} admin raft list-peers`).catch(() => '');
    await sandbox.until(async () => (await peers()).match(/\bvoter\b/g)?.length === 3);
  });

  it('the documented commands list the peers, restart a coordinator, take the cluster down and migrate', async () => {
    const [peers = '', restart = '', down = ''] = documented('admin raft list-peers');
    assert.equal((await shell(peers)).match(/\bvoter\b/g)?.length, 3);
    await shell(restart);
    await prove();
    await follow('admin migrate up');
    await shell(down);
    await compose('up --detach --wait');
    await prove();
  });

  it('the CAs can be replaced, and the cluster proves again', async () => {
    const ca = () => compose('exec -T coordinator-1 cat /run/secrets/raft-ca.crt');
    const earlier = await ca();
    await follow('--new-ca');
    assert.notEqual(await ca(), earlier);
    await prove();
  });

  it('the GPU worker fails without a GPU, and proves on the software adapter if that is not hidden', async () => {
    writeFileSync(
      join(sandbox.dir, 'gpu.yaml'),
      'services:\n  worker-gpu:\n    devices: !reset []\n    group_add: !reset []\n',
    );
    // This command builds the image if it is missing. With --rm, Podman would lose the exit code.
    const run = '--file gpu.yaml run --no-deps -T';
    await assert.rejects(
      compose(`${run} worker-gpu`),
      /exited with 4:.*no GPU is usable: no card is visible.*--runtime nvidia/s,
    );
    const script = `seq 3 >${DATA}/leaves; ${ZKRAFT} prove --backend webgpu --leaves ${DATA}/leaves --index 1 --depth 4 --out ${DATA}/proof`;
    const proved = await compose(
      `${run} --env VK_LOADER_DRIVERS_DISABLE= --entrypoint sh worker-gpu -c '${script}' 2>&1`,
    );
    assert.match(proved, /Proved and verified \(merkle-4, webgpu \(/);
    const volume = await shell('docker volume inspect --format {{.Mountpoint}} zkraft_worker-gpu');
    await assertVerifies(relative(sandbox.dir, `${volume}/proof`));
    assert.ok(readdirSync(volume).some((name) => name.startsWith('mesa_shader_cache')));
  });

  it("the worker-gpu image has one of webgpu's binaries, and the libraries that NVIDIA's driver loads", async () => {
    const run = (script: string) =>
      shell(`docker run --rm --network none --entrypoint sh zkraft-worker-gpu:${VERSION} -c '${script}'`);
    assert.equal(await run('ls node_modules/webgpu/dist'), `linux-${process.arch}`);
    const libraries = await run('/sbin/ldconfig --print-cache');
    for (const name of ['libEGL.so.1', 'libXext.so.6', 'libX11.so.6']) assert.ok(libraries.includes(name), name);
  });

  it('a GPU worker joins with an invitation, through addresses that no certificate lists, and completes tasks', async () => {
    await compose('stop worker-1 worker-2');
    const addresses = '127.0.0.1:9090,127.0.0.1:9091,127.0.0.1:9092';
    const { token } = JSON.parse(await shell(`zkraft admin workers invite --addresses ${addresses} --json`));
    await shell(`docker run --detach --name joined --init --network host --volume joined:${DATA} \\
      --env ZKRAFT_WORKER_TOKEN=${token} zkraft-worker-gpu:${VERSION}`);
    await prove();
    assert.match(await shell('docker logs joined 2>&1'), /webgpu.*llvmpipe.*software.*registered with the leader/);
    await shell('docker stop --time 60 joined');
    assert.equal((await inspect('joined')).State.ExitCode, 0);
  });

  it('every service stops with exit code 0, and a cluster that was taken down keeps its data', async () => {
    const { task_id: taskId } = await compose('start worker-1').then(prove);
    await compose('stop');
    for (const service of [...SERVICES, 'postgres'])
      assert.equal((await inspect(container(service))).State.ExitCode, 0, service);
    await compose('--profile gpu down --remove-orphans');
    await compose('up --detach --wait');
    assert.ok((await shell('zkraft tasks ls --json')).includes(taskId));
    await prove();
  });
}

for (const engine of [DOCKER, PODMAN]) {
  const skip = withoutSandbox([...IMAGE_PROGRAMS, 'curl', 'docker-compose', 'iptables', ...engine.programs]);
  describe(`docker/compose.yaml on ${engine.name}`, { skip }, () => describeCluster(engine));
}
