/** Checks the rendered Helm chart against the Kubernetes schemas, zkraft's own checks and the generated Secrets. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { before, describe, it } from 'node:test';
import { parse } from 'yaml';
import { encodeJoinToken, newJoinSecret, PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { DEFAULT_SETTINGS, loadConfig } from '../../src/config/index.ts';
import { ensureSecrets } from '../../src/kubernetes/secrets.ts';
import { checkSettings } from '../../src/launch/check-settings.ts';
import { circuitNeeds } from '../../src/prover/validation/needs.ts';
import { provingMemoryBytes } from '../../src/worker/budget.ts';
import { MemorySecrets } from '../kubernetes/memory-secrets.ts';
import { calculatorOf, keyHeader } from '../support/key-header.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { readCompose } from './compose.ts';
import { imageOf } from './dockerfile.ts';
import {
  CHART,
  type Endpoint,
  isPermitted,
  type Manifest,
  type Pod,
  podsOf,
  render,
  schemaProblems,
  secretFilesOf,
  WITHOUT_HELM,
} from './kubernetes.ts';
import { filesNamed, relocated } from './settings.ts';

const TRIAL = ['--values', `${CHART}/profiles/trial.yaml`];
/** Production with every option. */
const FULL = [
  ...['pools', 'large-circuits'].flatMap((name) => ['--values', `${CHART}/profiles/${name}.yaml`]),
  '--set=database.secret=database,image.registry=registry.example/team,image.pullSecrets={pull},storageClass=fast',
  '--set=ingress.enabled=true,ingress.host=zk.example,ingress.tlsSecret=tls,ingress.className=nginx',
  '--set=coordinator.external.enabled=true,coordinator.external.sourceRanges={203.0.113.0/24}',
  '--set=s3.bucket=circuits,s3.secret=aws,settings.logging.level=warn,pools.gpu.settings.logging.level=debug',
  '--set=pools.cpu.settings.zkp.kernel=native',
  '--set=pools.gpu.drainSeconds=3600,gateway.settings.circuits.validation_memory_bytes_max=1073741824',
  '--set=gateway.settings.rate_limit.enabled=false,gateway.settings.cors.allowed_methods={GET,POST}',
  '--set=followers.pool.secret=pool,followers.pool.flags={--address=0x11},followers.pool.mapping=export default 1',
  '--set=followers.group.secret=group,followers.group.tree=Group,followers.group.flags={--preset=semaphore}',
];
const GIB = 2 ** 30;

const named = <T extends Pod | Manifest>(list: readonly T[], name: string): T =>
  list.find((item) => ('name' in item ? item.name : `${item.kind}/${item.metadata.name}`) === name) ??
  assert.fail(`no ${name}`);

describe('the Helm chart', { skip: WITHOUT_HELM }, () => {
  let [trial, full, restore, recover]: [Manifest[], Manifest[], Manifest[], Manifest[]] = [[], [], [], []];
  const all = (): Manifest[] => [...trial, ...full, ...restore, ...recover];
  const configOf = (name: string) => {
    const env = Object.entries(named(podsOf(full), name).env).filter(([variable]) => !variable.endsWith('_FILE'));
    return loadConfig({ env: Object.fromEntries(env) }).settings;
  };

  before(async () => {
    [trial, full, restore, recover] = await Promise.all([
      render(...TRIAL),
      render(...FULL),
      render(...FULL, '--set=restore.from=latest'),
      render(...TRIAL, '--set=recover.from=coordinator-2'),
    ]);
  });

  it('the manifests pass schema validation and have no unknown fields', async () => {
    for (const manifest of all().filter(({ kind }) => !['ScaledObject', 'ServiceMonitor'].includes(kind)))
      assert.deepEqual(await schemaProblems(manifest), [], `${manifest.kind} ${manifest.metadata.name}`);
  });

  it('the chart has the version of the package, and the PostgreSQL image of the Compose file', () => {
    const { version, appVersion } = parse(readFileSync(join(PACKAGE_ROOT, CHART, 'Chart.yaml'), 'utf8'));
    assert.deepEqual([version, appVersion], [VERSION, VERSION]);
    assert.equal(named(podsOf(trial), 'postgres').container.image, readCompose().services.postgres?.image);
    const { image } = named(podsOf(full), 'worker-gpu').container;
    assert.equal(image, `registry.example/team/zkraft-worker-gpu:${VERSION}`);
  });

  it('the release contains no secret, and no account may change or delete the master key', async () => {
    assert.deepEqual(await render(...FULL), full, 'nothing is random');
    for (const secret of all().filter(({ kind }) => kind === 'Secret')) {
      assert.deepEqual(Object.keys(secret), ['apiVersion', 'kind', 'metadata']);
      assert.match(secret.metadata.name, /^worker-/);
    }
    const rules = all().flatMap((manifest) => manifest.rules ?? []);
    const onKey = rules.filter(({ resourceNames }) => !resourceNames?.length || resourceNames.includes('master-key'));
    assert.deepEqual([...new Set(onKey.flatMap(({ verbs }) => verbs))].sort(), ['create', 'get']);
    assert.equal(
      named(full, 'PersistentVolumeClaim/backups').metadata.annotations?.['helm.sh/resource-policy'],
      'keep',
    );
  });

  it("every pod runs as its image's user with minimal privileges, and only two can use the Kubernetes API", () => {
    for (const { name, spec, container } of podsOf(all())) {
      const user = name === 'postgres' ? 999 : Number.parseInt(imageOf('worker').user, 10);
      const { runAsNonRoot, runAsUser, seccompProfile } = spec.securityContext;
      assert.deepEqual([runAsNonRoot, runAsUser, seccompProfile], [true, user, { type: 'RuntimeDefault' }], name);
      assert.deepEqual(container.securityContext, {
        allowPrivilegeEscalation: false,
        readOnlyRootFilesystem: true,
        capabilities: { drop: ['ALL'] },
      });
      assert.equal(spec.automountServiceAccountToken, ['prepare', 'invitations'].includes(name), name);
      assert.ok(container.resources.limits.memory, name);
    }
  });

  it('each service accepts its settings, and mounts exactly the secrets that they name', async () => {
    const secrets = new MemorySecrets();
    await ensureSecrets(secrets, { now: new Date(), isTrial: false, hasData: false });
    secrets.stored.set('database', { url: 'postgres://db.example/zkraft' });
    const endpoints = { caFingerprint: 'a'.repeat(64), addresses: ['c:9090'], serverNames: [] };
    for (const { secret, key } of JSON.parse(named(podsOf(full), 'invitations').container.args?.[0] ?? ''))
      secrets.stored.set(secret, { [key]: encodeJoinToken({ ...newJoinSecret(), ...endpoints }) });
    for (const name of ['coordinator', 'gateway', 'worker-cpu', 'worker-gpu']) {
      const [pod, dir] = [named(podsOf(full), name), temporaryDirectory(name)];
      const hostPaths = new Map<string, string>();
      for (const [path, [secret, key]] of secretFilesOf(pod, (each) => Object.keys(secrets.stored.get(each) ?? {}))) {
        hostPaths.set(path, join(dir, basename(path)));
        writeFileSync(join(dir, basename(path)), secrets.stored.get(secret)?.[key] ?? assert.fail(`${secret}/${key}`));
      }
      assert.deepEqual([...hostPaths.keys()].sort(), filesNamed(pod.env).sort(), name);
      checkSettings(pod.container.args?.[0] as 'worker', loadConfig({ env: relocated(pod.env, hostPaths) }));
      if (!name.startsWith('worker')) continue;
      assert.equal(hostPaths.size, 1);
      assert.ok(pod.container.env?.every(({ valueFrom }) => valueFrom === undefined));
    }
  });

  it("a worker's cache fits in its volume and its request, and its drain in its grace period", () => {
    for (const [name, drainMs] of Object.entries({ 'worker-cpu': 900_000, 'worker-gpu': 3_600_000 })) {
      const [{ spec, container }, settings] = [named(podsOf(full), name), configOf(name)];
      const [dataGiB = 0, tmpGiB = 0] = (spec.volumes ?? []).map((v) =>
        Number.parseInt(v.emptyDir?.sizeLimit ?? '', 10),
      );
      assert.deepEqual([settings['worker.cache_bytes_max'], dataGiB], [20 * GIB, 22]);
      assert.equal(container.resources.requests?.['ephemeral-storage'], `${dataGiB + tmpGiB}Gi`);
      assert.equal(settings['worker.drain_timeout'], drainMs);
      assert.equal(spec.terminationGracePeriodSeconds, drainMs / 1_000 + 60);
    }
  });

  it('the example pool for large circuits holds two proofs with a domain of 2^24, and two such keys', () => {
    const [{ container }, settings] = [named(podsOf(full), 'worker-large'), configOf('worker-large')];
    const key = keyHeader(24, { coefficientsPerWire: 10 });
    const { keyBytes, proofBytes } = circuitNeeds(key, calculatorOf(key));
    const memoryBytes = Number.parseInt(container.resources.limits.memory ?? '', 10) * 2 ** 20;
    assert.ok(keyBytes + 2 * proofBytes <= provingMemoryBytes(settings['worker.concurrency'], { memoryBytes }));
    const fileBytes = Object.values(key.ranges).reduce((sum, { length }) => sum + length, 0);
    assert.ok(2 * fileBytes <= settings['worker.cache_bytes_max']);
  });

  it("a gateway's memory and disk follow from its settings, whose defaults the chart knows", () => {
    const [custom, standard] = [named(podsOf(full), 'gateway'), named(podsOf(trial), 'gateway')];
    const mib = (bytes: number): string => `${bytes / 2 ** 20}Mi`;
    assert.equal(custom.container.resources.limits.memory, mib(3 * GIB));
    const [validator, quota] = [
      DEFAULT_SETTINGS['circuits.validation_memory_bytes_max'],
      DEFAULT_SETTINGS['server.storage_bytes_max'],
    ];
    assert.equal(standard.container.resources.limits.memory, mib(GIB + 2 * validator));
    assert.equal(standard.spec.volumes?.at(-1)?.emptyDir?.sizeLimit, mib(4 * GIB + 2 * quota));
  });

  it("a component's settings override the shared ones, and keep their types", () => {
    const levels = ['coordinator', 'worker-cpu', 'worker-gpu'].map((name) => configOf(name)['logging.level']);
    assert.deepEqual(levels, ['warn', 'warn', 'debug']);
    const gateway = configOf('gateway');
    assert.deepEqual([gateway['rate_limit.enabled'], gateway['cors.allowed_methods']], [false, ['GET', 'POST']]);
    assert.equal(gateway['circuits.allow_single_party_keys'], false);
  });

  it("a pool's extraEnv reaches only its workers, and can show the software adapter", async () => {
    const extraEnv = [
      { name: 'LD_LIBRARY_PATH', value: '/opt/driver/lib' },
      { name: 'CUDA_LICENSE', valueFrom: { secretKeyRef: { name: 'prover', key: 'license' } } },
      { name: 'VK_LOADER_DRIVERS_DISABLE', value: '' },
    ];
    const manifests = await render(...FULL, `--set-json=pools.gpu.extraEnv=${JSON.stringify(extraEnv)}`);
    const extraOf = (from: Manifest[], pod: string) =>
      named(podsOf(from), pod).container.env?.filter(({ name }) => !name.startsWith('ZKRAFT_'));
    assert.deepEqual(extraOf(manifests, 'worker-gpu'), extraEnv);
    assert.deepEqual(extraOf(manifests, 'worker-cpu'), []);
    assert.deepEqual(extraOf(full, 'worker-gpu'), [{ name: 'VK_LOADER_DRIVERS_DISABLE', value: 'lvp_*' }]);
  });

  it("the coordinators' extraEnv reaches only them", async () => {
    const variable = { name: 'OTEL_EXPORTER_OTLP_ENDPOINT', value: 'http://collector:4318' };
    const manifests = await render(...FULL, `--set-json=coordinator.extraEnv=${JSON.stringify([variable])}`);
    const variableOf = (pod: string) =>
      named(podsOf(manifests), pod).container.env?.find(({ name }) => name === variable.name);
    assert.deepEqual(['coordinator', 'gateway'].map(variableOf), [variable, undefined]);
  });

  it('a pool that selects native kernels runs only on amd64 nodes, and the other pools are unchanged', () => {
    const of = (name: string) => [configOf(name)['zkp.kernel'], named(podsOf(full), name).spec.nodeSelector];
    assert.deepEqual(of('worker-cpu'), ['native', { 'example.com/pool': 'compute', 'kubernetes.io/arch': 'amd64' }]);
    assert.deepEqual(of('worker-gpu'), ['auto', { 'example.com/pool': 'gpu' }]);
  });

  it("an autoscaled pool follows its own metric, and Helm leaves its replicas alone; a pool's 0 or false is kept", async () => {
    const { query, ignoreNullValues } = named(full, 'ScaledObject/worker-gpu').spec.triggers?.[0]?.metadata ?? {};
    assert.equal(query, 'max(coordinator_workers_wanted{namespace="proofs",pool="gpu"})');
    assert.equal(ignoreNullValues, 'false');
    assert.equal(named(full, 'Deployment/worker-gpu').spec.replicas, undefined);
    const changes = 'poolDefaults.autoscaling.enabled=true,pools.a.autoscaling.enabled=false,pools.a.replicas=0';
    const manifests = await render(...TRIAL, `--set=${changes},pools.cpu=null`);
    assert.equal(named(manifests, 'Deployment/worker-a').spec.replicas, 0);
    assert.ok(manifests.every(({ kind, metadata }) => kind !== 'ScaledObject' && metadata.name !== 'worker-cpu'));
  });

  it('only a pool with poolOnly asks for such an invitation, so an upgrade replaces no other token', async () => {
    const manifests = await render(...TRIAL, '--set=pools.gpu.poolOnly=true');
    const { args = [] } = named(podsOf(manifests), 'invitations').container;
    const pools: { name: string; poolOnly?: boolean }[] = JSON.parse(String(args.at(-1)));
    assert.deepEqual(
      pools.map(({ name, poolOnly }) => [name, poolOnly]),
      [
        ['cpu', undefined],
        ['gpu', true],
      ],
    );
  });

  it('a follower gets its flags, its mapping and only its own Secret, and always reaches the gateway', async () => {
    const [pool, group] = ['follower-pool', 'follower-group'].map((name) => named(podsOf(full), name)) as [Pod, Pod];
    assert.match(String(pool.container.args), /^trees,follow,pool,.*--mapping=\S+\/mapping.mjs,--address=0x11$/);
    assert.match(String(group.container.args), /^trees,follow,Group,.*=9464,--preset=semaphore$/);
    assert.deepEqual(Object(named(full, 'ConfigMap/follower-pool')).data, { 'mapping.mjs': 'export default 1' });
    assert.deepEqual(
      new Set(JSON.stringify(pool.spec).match(/"secret\w+":(\{"name":)?"\w+/g)),
      new Set(['"secretKeyRef":{"name":"pool']),
    );
    const closed = await render(...FULL, '--set-json=networkPolicy.clients=[{"ipBlock":{"cidr":"10.0.0.0/8"}}]');
    const [from, to] = [pool, named(podsOf(full), 'gateway')].map(({ metadata }) => ({ labels: metadata.labels }));
    assert.ok(isPermitted(closed, from as Endpoint, to as Endpoint, 8080));
  });

  it('the gateway is declared private, and leaves the cluster without TLS only if that is declined', async () => {
    assert.equal(named(podsOf(trial), 'gateway').env.ZKRAFT_SERVER_PRIVATE_NETWORK, 'true');
    const { ZKRAFT_URL, ZKRAFT_ALLOW_PLAINTEXT } = named(podsOf(full), 'follower-pool').env;
    const login = JSON.parse(Object(named(full, 'ConfigMap/followers-login')).data['login.json']);
    assert.deepEqual([login, ZKRAFT_ALLOW_PLAINTEXT], [{ urls: [ZKRAFT_URL], allow_plaintext: true }, undefined]);
    assert.equal(Object(named(full, 'Service/gateway').spec).type, 'ClusterIP');
    const declined = await render(...FULL, '--set=ingress.tlsSecret=,ingress.allowPlaintext=true');
    const hasTls = (manifests: Manifest[]): boolean => 'tls' in named(manifests, 'Ingress/gateway').spec;
    assert.deepEqual([full, declined].map(hasTls), [true, false]);
  });

  it('a backup can read S3 unless it omits the files, and never gets the master key', async () => {
    const accessOf = (manifests: Manifest[]) => {
      const { env, spec } = named(podsOf(manifests), 'backup');
      return [env.ZKRAFT_S3_BUCKET, Object(spec).serviceAccountName, JSON.stringify(spec).includes('master-key')];
    };
    assert.deepEqual(accessOf(full), ['circuits', 'zkraft', false]);
    assert.deepEqual(accessOf(await render(...FULL, '--set=backup.withoutFiles=true')), [undefined, undefined, false]);
  });

  it('a restore or a recovery runs without any service or backup', () => {
    const names = (manifests: Manifest[]) => podsOf(manifests).map(({ name }) => name.replace(/-\w{8}$/, ''));
    assert.deepEqual(names(restore).sort(), ['backup-volume', 'prepare', 'restore', 'test']);
    assert.deepEqual(names(recover).sort(), ['backup-volume', 'postgres', 'prepare', 'recover', 'test']);
  });

  it('the network policies permit exactly the documented connections', async () => {
    const pod = (name: string): Endpoint => ({ labels: named(podsOf(all()), name).metadata.labels });
    const sources: Record<string, Endpoint> = {
      ...Object.fromEntries(['coordinator', 'gateway', 'worker-cpu', 'backup', 'test'].map((n) => [n, pod(n)])),
      prometheus: { namespace: 'monitoring' },
      stranger: { ...pod('coordinator'), namespace: 'other' },
      external: { cidr: '203.0.113.0/24' },
    };
    const reaching = (manifests: Manifest[], to: Endpoint, port: number): string[] =>
      Object.entries(sources).flatMap(([name, from]) => (isPermitted(manifests, from, to, port) ? name : []));
    const allButWorkers = Object.keys(sources).filter((name) => name !== 'worker-cpu');
    assert.deepEqual(reaching(full, pod('coordinator'), 7000), ['coordinator']);
    assert.deepEqual(reaching(full, pod('coordinator'), 9090), ['worker-cpu', 'external']);
    assert.deepEqual(reaching(trial, pod('coordinator'), 9090), ['worker-cpu']);
    assert.deepEqual(reaching(full, pod('coordinator'), 8090), ['prometheus']);
    assert.deepEqual(reaching(full, pod('worker-gpu'), 9464), ['prometheus']);
    assert.deepEqual(reaching(full, pod('gateway'), 8080), allButWorkers);
    for (const { name, spec } of podsOf(all())) {
      const hasUrl = name === 'prepare' || spec.volumes?.some((volume) => volume.name === 'database') === true;
      if (!/^(postgres|backup-volume)/.test(name))
        assert.equal(isPermitted(trial, pod(name), pod('postgres'), 5432), hasUrl, name);
    }

    const [internet, minio] = [{ cidr: '0.0.0.0/0' }, { namespace: 'storage', labels: { app: 'minio' } }];
    const s3 = [...TRIAL, '--set=s3.bucket=b,s3.endpoint=http://minio.storage:9000'];
    const peers = '--set-json=s3.peers=[{"namespaceSelector":{},"podSelector":{"matchLabels":{"app":"minio"}}}]';
    const portsTo = (manifests: Manifest[], to: Endpoint): number[] =>
      [53, 443, 9000].filter((port) => isPermitted(manifests, pod('worker-cpu'), to, port));
    assert.deepEqual(portsTo(trial, { namespace: 'kube-system', labels: { 'k8s-app': 'kube-dns' } }), [53]);
    assert.deepEqual([portsTo(trial, internet), portsTo(full, internet)], [[], [443]]);
    const [byPort, byPeer] = await Promise.all([render(...s3), render(...s3, peers)]);
    assert.deepEqual([portsTo(byPort, minio), portsTo(byPeer, internet)], [[9000], []]);
    assert.ok(portsTo(byPeer, minio).includes(9000));
  });

  it('invalid values are rejected by name', async () => {
    const cases = {
      'database.trial.enabled=false': /database\.secret: name a Secret/,
      'database.secret=also': /database\.secret: name a Secret/,
      'pools.cpu.treads=4': /pools\/cpu.*treads/,
      'pools.cpu.extraEnv[0].value=x': /extraEnv.*name/,
      'pools.cpu.extraEnv[0].name=ZKRAFT_WORKER_ID': /pools\.cpu\.extraEnv has the setting ZKRAFT_WORKER_ID/,
      'pools.GPU.threads=4': /pools.*GPU/,
      'pools.cpu.threads=64': /pools\.cpu\.memoryMiB must be at least 4608/,
      'pools.cpu.backend=command': /pools\.cpu\.backend is command/,
      'pools.cpu.autoscaling.enabled=true': /monitoring\.prometheusUrl is required with pools\.cpu/,
      'pools.cpu.settings.worker.cache_bytes_max=1': /pools\.cpu\.settings: .* worker\.cache_bytes_max/,
      'gateway.settings.auth.mode=none': /gateway\.settings: .* auth\.mode/,
      'pools.cpu.resources.limits.memory=1Gi': /pools\.cpu\.resources\.limits\.memory/,
      'settings.zkp.kernel=avx512,pools.cpu.nodeSelector.kubernetes\\.io/arch=arm64':
        /pools\.cpu\.nodeSelector excludes/,
      'poolDefaults.backend=null': /poolDefaults.*backend/,
      'followers.pool.flags={--once}': /followers\/pool.*secret/,
      'ingress.enabled=true': /ingress\.host is required/,
      'ingress.enabled=true,ingress.host=zk.example': /ingress\.tlsSecret is required.*ingress\.allowPlaintext/,
      'restore.from=../monday': /restore\/from/,
    };
    const check = ([set, error]: [string, RegExp]) => assert.rejects(render(...TRIAL, '--set', set), error, set);
    await Promise.all(Object.entries(cases).map(check));
  });
});
