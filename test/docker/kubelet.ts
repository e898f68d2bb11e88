/**
 * A one-node Kubernetes cluster in a sandbox, with the images of this checkout. It enforces no network policies.
 *
 * As a program (`node dist/test/docker/kubelet.js`), it holds a cluster for manual work until it is interrupted.
 */
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import {
  buildImages,
  configurePodman,
  IMAGE_PROGRAMS,
  imageName,
  PAUSE_IMAGE,
  POSTGRES_IMAGE,
  TARGETS,
} from './images.ts';
import { SANDBOX_ADDRESS, Sandbox, withoutSandbox } from './sandbox.ts';

const CNI_PLUGINS = '/usr/lib/cni';
const SERVERS = [
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'kubelet',
  'kube-proxy',
  'coredns',
];
const PROGRAMS = [...IMAGE_PROGRAMS, ...SERVERS, 'kubectl', 'containerd', 'iptables', `${CNI_PLUGINS}/bridge`];

/** The `skip` option for tests that need a cluster. */
export const WITHOUT_CLUSTER = withoutSandbox(PROGRAMS);

const NODE = 'sandbox';
const POD_NETWORK = '10.244.0.0/24';
/** The CPUs that the node advertises, so that pods are scheduled with their real requests. */
const CPUS = 32;
const VOLUMES = 24;
/** The kubelet insists on these values. It reads them from ordinary files, which cover the kernel's. */
const TUNABLES = {
  'vm/overcommit_memory': 1,
  'vm/panic_on_oom': 0,
  'kernel/panic': 10,
  'kernel/panic_on_oops': 1,
  'kernel/keys/root_maxkeys': 1_000_000,
  'kernel/keys/root_maxbytes': 25_000_000,
};

/** Writes a file in the sandbox's directory, as JSON unless it is a string, and returns its path. */
function write(sandbox: Sandbox, name: string, content: string | object): string {
  const path = join(sandbox.dir, name);
  writeFileSync(path, typeof content === 'string' ? content : JSON.stringify(content));
  return path;
}

function serve(sandbox: Sandbox, program: string, flags: Readonly<Record<string, string | number | boolean>>): void {
  const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  // `tee` keeps the whole log for manual work.
  const script = `exec "$@" 2> >(tee ${program}.log >&2)`;
  sandbox.serve(['bash', '-c', script, program, program, ...args], { cwd: sandbox.dir });
}

async function startControlPlane(sandbox: Sandbox): Promise<void> {
  const token = randomUUID();
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const accountKey = write(sandbox, 'accounts.key', String(privateKey.export({ type: 'sec1', format: 'pem' })));
  const certificate = join(sandbox.dir, 'tls/apiserver.crt');
  const kubeconfig = write(sandbox, 'kubeconfig', {
    clusters: [
      { name: 'test', cluster: { server: `https://${SANDBOX_ADDRESS}:6443`, 'certificate-authority': certificate } },
    ],
    users: [{ name: 'admin', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
    'current-context': 'test',
  });
  sandbox.env.KUBECONFIG = kubeconfig;
  serve(sandbox, 'etcd', { 'data-dir': '/run/etcd' });
  serve(sandbox, 'kube-apiserver', {
    'etcd-servers': 'http://127.0.0.1:2379',
    'advertise-address': SANDBOX_ADDRESS,
    'cert-dir': 'tls',
    'token-auth-file': write(sandbox, 'tokens.csv', `${token},admin,1,system:masters\n`),
    'authorization-mode': 'RBAC',
    'kubelet-preferred-address-types': 'InternalIP',
    'service-cluster-ip-range': '10.96.0.0/24',
    'service-account-issuer': 'https://kubernetes.default.svc',
    'service-account-key-file': accountKey,
    'service-account-signing-key-file': accountKey,
  });
  await sandbox.until('kubectl get --raw /readyz');
  const common = { kubeconfig, 'leader-elect': false, 'secure-port': 0 };
  serve(sandbox, 'kube-scheduler', common);
  serve(sandbox, 'kube-controller-manager', {
    ...common,
    'root-ca-file': certificate,
    'service-account-private-key-file': accountKey,
    'flex-volume-plugin-dir': '/run/volume-plugins',
  });
}

async function startContainerd(sandbox: Sandbox): Promise<void> {
  mkdirSync(join(sandbox.dir, 'cni'));
  const ipam = { type: 'host-local', subnet: POD_NETWORK, routes: [{ dst: '0.0.0.0/0' }] };
  write(sandbox, 'cni/pods.conflist', {
    cniVersion: '1.0.0',
    name: 'pods',
    plugins: [{ type: 'bridge', bridge: 'pods', isGateway: true, hairpinMode: true, ipam }],
  });
  const config = `version = 2
    root = "${sandbox.dir}/containerd"
    disabled_plugins = ["io.containerd.internal.v1.opt"]
    [plugins."io.containerd.grpc.v1.cri"]
    sandbox_image = "${PAUSE_IMAGE}"
    restrict_oom_score_adj = true
    disable_apparmor = true
    cni = { bin_dir = "${CNI_PLUGINS}", conf_dir = "${sandbox.dir}/cni" }`;
  serve(sandbox, 'containerd', { config: write(sandbox, 'containerd.toml', config) });
  await sandbox.until('ctr version');
}

async function startNode(sandbox: Sandbox): Promise<void> {
  for (const [name, value] of Object.entries(TUNABLES)) {
    await sandbox.run([
      'mount',
      '--bind',
      write(sandbox, name.replaceAll('/', '.'), `${value}\n`),
      `/proc/sys/${name}`,
    ]);
  }
  // Without topology files, the kubelet counts the directories.
  await sandbox.run(`cd /sys/devices/system; mount -t tmpfs tmpfs cpu; mkdir cpu/cpu{0..${CPUS - 1}}
    echo 0-${CPUS - 1} >cpu/online; if [[ -d node ]]; then mount -t tmpfs tmpfs node; fi`);
  const kubeconfig = join(sandbox.dir, 'kubeconfig');
  const config = write(sandbox, 'kubelet.json', {
    apiVersion: 'kubelet.config.k8s.io/v1beta1',
    kind: 'KubeletConfiguration',
    authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
    authorization: { mode: 'AlwaysAllow' },
    cgroupDriver: 'cgroupfs',
    clusterDNS: [SANDBOX_ADDRESS],
    clusterDomain: 'cluster.local',
    resolvConf: '',
    volumePluginDir: '/run/volume-plugins',
    protectKernelDefaults: true,
    failSwapOn: false,
    // These two need no right to raise limits.
    oomScoreAdj: 0,
    maxOpenFiles: Number(await sandbox.run('ulimit -Hn')),
    // The images cannot be pulled again, and the host's disk may be nearly full.
    imageGCHighThresholdPercent: 100,
    evictionHard: { 'memory.available': '100Mi', 'nodefs.available': '1Gi' },
  });
  serve(sandbox, 'kubelet', {
    kubeconfig,
    config,
    'root-dir': join(sandbox.dir, 'kubelet'),
    'cert-dir': 'tls',
    'node-ip': SANDBOX_ADDRESS,
  });
  serve(sandbox, 'kube-proxy', {
    kubeconfig,
    'cluster-cidr': POD_NETWORK,
    'conntrack-max-per-core': 0,
    'oom-score-adj': 0,
  });
  // The kubernetes plugin is also given the root zone, so that other names fail at once.
  const corefile = `.:53 {\nkubernetes cluster.local . {\nkubeconfig ${kubeconfig} test\n}\n}\n`;
  serve(sandbox, 'coredns', { conf: write(sandbox, 'Corefile', corefile) });
  await sandbox.run(
    `printf 'nameserver ${SANDBOX_ADDRESS}\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' >/etc/resolv.conf`,
  );
}

/**
 * Adds `count` volumes to a new StorageClass. With `sizeMiB`, each is a tmpfs that can be filled. A volume serves one
 * claim, and is not reused after the claim is deleted.
 */
export async function addVolumes(cluster: Sandbox, className: string, count: number, sizeMiB?: number): Promise<void> {
  const items: object[] = [
    {
      apiVersion: 'storage.k8s.io/v1',
      kind: 'StorageClass',
      metadata: {
        name: className,
        annotations: { 'storageclass.kubernetes.io/is-default-class': String(className === 'standard') },
      },
      provisioner: 'kubernetes.io/no-provisioner',
      volumeBindingMode: 'WaitForFirstConsumer',
    },
  ];
  for (let index = 0; index < count; index++) {
    const name = `${className}-${index}`;
    const path = join(cluster.dir, 'volumes', name);
    mkdirSync(path, { recursive: true });
    if (sizeMiB !== undefined) await cluster.run(`mount -t tmpfs -o size=${sizeMiB}m,mode=755 tmpfs ${path}`);
    const onNode = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: [NODE] }] };
    items.push({
      apiVersion: 'v1',
      kind: 'PersistentVolume',
      metadata: { name },
      spec: {
        storageClassName: className,
        // The nominal size satisfies any claim.
        capacity: { storage: '1Ti' },
        accessModes: ['ReadWriteOnce'],
        local: { path },
        nodeAffinity: { required: { nodeSelectorTerms: [onNode] } },
      },
    });
  }
  await cluster.run([
    'kubectl',
    'create',
    '--filename',
    write(cluster, 'volumes.json', { apiVersion: 'v1', kind: 'List', items }),
  ]);
}

async function importImages(cluster: Sandbox): Promise<void> {
  const names = [PAUSE_IMAGE, POSTGRES_IMAGE, ...TARGETS.map(imageName)].join(' ');
  await cluster.run(`podman save --quiet --multi-image-archive ${names} | ctr --namespace k8s.io images import -`);
}

/**
 * Builds the images and starts a cluster, whose default StorageClass is `standard`. Commands in the returned sandbox
 * have an administrator's KUBECONFIG, resolve the cluster's names, and reach pods, Services and, at SANDBOX_ADDRESS,
 * node ports.
 */
export async function startCluster(): Promise<Sandbox> {
  await buildImages();
  const cluster = await Sandbox.start();
  try {
    await configurePodman(cluster);
    await Promise.all([startControlPlane(cluster), startContainerd(cluster).then(() => importImages(cluster))]);
    await startNode(cluster);
    await addVolumes(cluster, 'standard', VOLUMES);
    await cluster.until(`kubectl wait node/${NODE} --for condition=Ready --timeout 0
      kubectl get serviceaccount default; getent hosts kubernetes.default`);
    return cluster;
  } catch (error) {
    await cluster.close();
    throw error;
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  if (WITHOUT_CLUSTER) throw new Error(WITHOUT_CLUSTER);
  const cluster = await startCluster();
  const words = ['env', `PATH='${cluster.env.PATH}'`, `KUBECONFIG=${cluster.env.KUBECONFIG}`, ...cluster.prefix];
  console.log(`Run a command in the cluster's sandbox with: sh ${write(cluster, 'enter', `exec ${words.join(' ')} "$@"\n`)} COMMAND
The servers' logs are in ${cluster.dir}.
To rebuild and import the images: kill -HUP ${process.pid}
To remove the cluster: kill -INT ${process.pid}`);
  process.once('SIGINT', () => void cluster.close());
  process.on('SIGHUP', () => {
    buildImages()
      .then(() => importImages(cluster))
      .then(() => console.log('The images have been imported. New containers use them.'), console.error);
  });
}
