/**
 * Runs the commands of docker/README.md against a real kube-apiserver with etcd. There is no kubelet, so pods are
 * admitted but never start.
 *
 * Pod Security rejects only pods; for a workload's template it merely warns. The test therefore also runs
 * kube-controller-manager, and checks the pods that the controllers create from the templates.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { freePort } from '../support/free-port.ts';
import { memoryDirectory } from '../support/memory-directory.ts';
import { MANIFESTS, podsOf, readManifests } from './kubernetes.ts';
import { makeSecrets } from './settings.ts';

const PROGRAMS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kubectl'];
const PATH = [process.env.ZKRAFT_TEST_KUBERNETES ?? join(PACKAGE_ROOT, '.cache/kubernetes/bin'), process.env.PATH].join(
  delimiter,
);
const missing = PROGRAMS.find((name) => !PATH.split(delimiter).some((dir) => existsSync(join(dir, name))));
const CONTROLLERS = ['deployment', 'replicaset', 'statefulset', 'job', 'serviceaccount'];
const WAIT_MS = 300_000;

interface Pod {
  readonly metadata: { readonly name: string; readonly labels?: Readonly<Record<string, string>> };
}

describe('the manifests on a Kubernetes API server', {
  skip: missing && `${missing} is not installed; see test/README.md`,
}, () => {
  const servers: ChildProcess[] = [];
  let dir: string;
  let log = '';

  const env = () => ({ PATH, HOME: dir, KUBECONFIG: join(dir, 'kubeconfig') });
  const shell = (command: string) => spawnSync('sh', ['-c', command], { cwd: dir, env: env(), encoding: 'utf8' });

  /** Runs a command that must succeed without a warning, and returns its output. */
  function succeed(command: string): string {
    const { status, stdout, stderr } = shell(command);
    assert.deepEqual({ command, status, stderr }, { command, status: 0, stderr: '' });
    return stdout;
  }

  function serve(program: string, flags: Readonly<Record<string, string | number>>): void {
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const child = spawn(program, args, { cwd: dir, env: env(), stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.on('data', (chunk) => {
      log = `${log}${chunk}`.slice(-5_000);
    });
    servers.push(child);
  }

  async function until(description: string, condition: () => boolean): Promise<void> {
    for (const endMs = Date.now() + WAIT_MS; !condition(); await sleep(2_000)) {
      const isAlive = servers.every(({ exitCode }) => exitCode === null);
      assert.ok(isAlive && Date.now() < endMs, `gave up waiting until ${description}\n${log}`);
    }
  }

  const pods = (): Pod[] => JSON.parse(succeed('kubectl -n zkraft get pods --output json')).items;
  const components = (): string[] =>
    pods()
      .map(({ metadata }) => metadata.labels?.['app.kubernetes.io/component'] ?? metadata.name)
      .sort();

  before(async () => {
    dir = memoryDirectory('zkraft-kubernetes-');
    cpSync(join(PACKAGE_ROOT, MANIFESTS), join(dir, MANIFESTS), { recursive: true });
    makeSecrets(join(dir, 'docker/secrets'));
    const [etcd, peer, port] = [
      `http://127.0.0.1:${await freePort()}`,
      `http://127.0.0.1:${await freePort()}`,
      await freePort(),
    ];
    const token = randomUUID();
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    writeFileSync(join(dir, 'accounts.key'), privateKey.export({ type: 'sec1', format: 'pem' }));
    writeFileSync(join(dir, 'tokens.csv'), `${token},admin,1,system:masters\n`);
    const cluster = { server: `https://127.0.0.1:${port}`, 'certificate-authority': join(dir, 'tls/apiserver.crt') };
    writeFileSync(
      env().KUBECONFIG,
      JSON.stringify({
        clusters: [{ name: 'test', cluster }],
        users: [{ name: 'admin', user: { token } }],
        contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
        'current-context': 'test',
      }),
    );
    serve('etcd', {
      'data-dir': 'etcd',
      'listen-client-urls': etcd,
      'advertise-client-urls': etcd,
      'listen-peer-urls': peer,
    });
    serve('kube-apiserver', {
      'etcd-servers': etcd,
      'bind-address': '127.0.0.1',
      'advertise-address': '127.0.0.1',
      'endpoint-reconciler-type': 'none',
      'secure-port': port,
      'cert-dir': 'tls',
      'token-auth-file': 'tokens.csv',
      'authorization-mode': 'RBAC',
      'service-cluster-ip-range': '10.96.0.0/24',
      'service-account-issuer': 'https://kubernetes.default.svc',
      'service-account-key-file': 'accounts.key',
      'service-account-signing-key-file': 'accounts.key',
    });
    await until('the API server is ready', () => shell('kubectl get --raw /readyz').status === 0);
    serve('kube-controller-manager', {
      kubeconfig: 'kubeconfig',
      controllers: CONTROLLERS.join(),
      'leader-elect': 'false',
      'secure-port': 0,
    });
  });
  after(async () => {
    const running = servers.filter(({ exitCode }) => exitCode === null);
    for (const server of running) server.kill('SIGKILL');
    await Promise.all(running.map((server) => once(server, 'exit')));
    rmSync(dir, { recursive: true, force: true });
  });

  it('the installation commands of docker/README.md succeed without warnings, and the controllers create every pod', async () => {
    const readme = readFileSync(join(PACKAGE_ROOT, 'docker/README.md'), 'utf8');
    const commands =
      /^zkraft cluster init --containers --out docker\/secrets\n(kubectl [^`]+)\n```/m.exec(readme)?.[1]?.split('\n') ??
      [];
    assert.match(commands.at(-1) ?? '', /^kubectl apply --kustomize/);
    for (const command of commands) succeed(command);
    const expected = ['coordinator', 'coordinator', 'coordinator', 'gateway', 'gateway', 'setup', 'worker', 'worker'];
    await until('the pods exist', () => pods().length >= expected.length);
    assert.deepEqual(components(), expected);
    succeed('kubectl -n zkraft get pod coordinator-1 coordinator-2 coordinator-3');
    // A second application must not change an immutable field.
    succeed(commands.at(-1) ?? '');
  });

  it('the Secrets contain every file that a coordinator mounts, and neither ca.key', () => {
    const { container } = podsOf(readManifests()).find(({ owner }) => owner.kind === 'StatefulSet') ?? {};
    for (const secret of ['raft-certs', 'grpc-certs']) {
      const keys = Object.keys(JSON.parse(succeed(`kubectl -n zkraft get secret ${secret} --output json`)).data);
      const mounted = (container?.volumeMounts ?? [])
        .filter(({ name }) => name === secret)
        .map(({ subPath, subPathExpr }) => subPath ?? subPathExpr?.replace('$(COORDINATOR_ID)', 'coordinator-3') ?? '');
      assert.ok(mounted.length >= 3);
      assert.deepEqual(
        mounted.filter((key) => !keys.includes(key)),
        [],
      );
      assert.ok(!keys.includes('ca.key'));
    }
  });

  it('the optional manifests are accepted, and their pods are admitted', async () => {
    const before = pods().length;
    for (const name of ['backup', 'restore', 'stopped-coordinator', 'worker-autoscaler']) {
      succeed(`kubectl apply --filename ${MANIFESTS}/${name}.yaml`);
    }
    succeed('kubectl -n zkraft create job backup-now --from cronjob/backup');
    await until('the pods exist', () => pods().length === before + 3);
  });

  it('the namespace enforces the restricted level: a template that meets only the baseline level yields no pod', async () => {
    const workers = readFileSync(join(dir, MANIFESTS, 'workers.yaml'), 'utf8');
    const weakened = workers
      .replaceAll(/(name|component): worker$/gm, '$1: weakened')
      .replace('drop: [ALL]', 'drop: []');
    writeFileSync(join(dir, 'weakened.yaml'), weakened);
    assert.match(shell('kubectl apply --filename weakened.yaml').stderr, /would violate PodSecurity "restricted/);
    const status = () => succeed('kubectl -n zkraft get deployment weakened --output jsonpath={.status.conditions}');
    await until('the pod is rejected', () => /forbidden: violates PodSecurity \\"restricted/.test(status()));
    assert.ok(!components().includes('weakened'));
  });
});
