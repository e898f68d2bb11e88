/**
 * Writes the files of `zkraft cluster init`: a folder for each host and one for the operator, or the secrets of the
 * container deployments. A run creates what is missing and rewrites only what differs, so it can always be repeated.
 *
 * The operator's folder is the source of everything in the hosts' folders, except for the hosts' own TLS keys.
 */
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { chmod } from 'node:fs/promises';
import { isIP } from 'node:net';
import { dirname, join, relative } from 'node:path';
import { unescape as decode } from 'node:querystring';
import { Document, stringify } from 'yaml';
import {
  checkOutputs,
  diskFailure,
  hideFromGit,
  isLoopback,
  makePrivateDirectory,
  messageOf,
  PACKAGE_ROOT,
  readTextFile,
  replaceFile,
  sha256Hex,
  syncDirectory,
  tryReadFile,
  tryReadTextFile,
  ZkraftError,
} from '../common/index.ts';
import { constrainCa, haveSameKey, hostsOutside, isConstrainedTo, isDnsName, type Role } from '../common/x509/index.ts';
import { type Config, loadConfig, parseYaml, ROOT_CERT, resolveRootCert, SETTING_KEYS } from '../config/index.ts';
import { isEmbedded, newApiKey, parseDatabaseOptions } from '../store/index.ts';
import {
  type CertificateFiles,
  caFiles,
  ensureCa,
  ensureCertificate,
  filesOf,
  GATEWAY_DAYS,
  INTERNAL_CA,
  LOCAL_HOSTS,
  type Renewal,
  readCa,
} from './certs.ts';
import { coordinatorPlan } from './coordinator-plan.ts';
import { installServer } from './postgres-programs.ts';

/** The choices that a cluster remembers in `operator/cluster.yaml`. */
interface Choices {
  readonly hosts: readonly string[];
  /** Further names in every host's certificate, such as that of a load balancer. */
  readonly gateway_names: readonly string[];
  readonly allow_single_party_keys: boolean;
}

interface OutputOptions extends Renewal {
  readonly out: string;
  /** Whether to replace the CAs, all certificates and the worker token. `replacedDir` keeps the old files. */
  readonly newCa?: boolean | undefined;
}

/** Returns where a run with `newCa` keeps the old files. It is outside every folder that a host gets. */
export const replacedDir = ({ out, now }: OutputOptions): string =>
  join(out, `_replaced-${now.toISOString().replaceAll(':', '')}`);

/** An undefined choice or URL keeps the value of the previous run. */
export interface InitOptions extends OutputOptions {
  readonly choices: { readonly [K in keyof Choices]?: Choices[K] | undefined };
  readonly databaseUrl?: string | undefined;
  /** The URL from the environment. It must not move an existing cluster to another database, so only a new one uses it. */
  readonly defaultDatabaseUrl?: string;
}

export interface InitResult {
  readonly hosts: readonly { host: string; dir: string; gatewayUrl: string; raftAddress: string; isNew: boolean }[];
  readonly operatorDir: string;
  /** Paths of the files that this run wrote, relative to `out`. */
  readonly changed: readonly string[];
  readonly warnings: readonly string[];
}

const HOSTS_MAX = 7;
const OPERATOR = 'operator';
/** Files of the operator's folder that every host gets. */
const SHARED = [INTERNAL_CA, 'worker-ca.crt', 'worker-ca.key', 'encryption.key', 'worker-token', 'api-key.sha256'];
/** Files of the package's systemd directory that every host gets. */
const UNITS = ['start', 'zkraft-coordinator.service', 'zkraft-gateway.service', 'system.conf'];

/** Rejects with `usage`, `file_exists` or `config_invalid` before it writes anything if an argument or a needed file is unusable. */
export async function initHosts(options: InitOptions): Promise<InitResult> {
  const operatorDir = join(options.out, OPERATOR);
  const own = (name: string): string => join(operatorDir, name);
  const previous = (parseYaml(tryReadTextFile(own('cluster.yaml')) ?? '', own('cluster.yaml')) ?? undefined) as
    | Choices
    | undefined;
  const choices = choose(options.choices, previous);
  const keptUrl = options.databaseUrl === undefined ? tryReadTextFile(own('database-url'))?.trim() : undefined;
  const givenUrl = options.databaseUrl ?? keptUrl ?? options.defaultDatabaseUrl;
  if (!givenUrl || isEmbedded({ connectionString: givenUrl })) {
    throw usage(
      'database-url',
      'is required, and must name a PostgreSQL server that all hosts reach',
      `if you have none, ${installServer()}`,
    );
  }
  const databaseUrl = resolveRootCert(givenUrl, keptUrl ? operatorDir : '.');
  const warnings = warningsFor(choices, previous, databaseUrl);
  // The hosts' folders may hold the last copies of the secrets, which new ones would overwrite.
  const hasHostFolder = choices.hosts.some((host) => existsSync(join(options.out, nodeId(host), 'encryption.key')));
  const required = options.newCa ? ['encryption.key'] : SHARED.slice(0, 4);
  if (previous || hasHostFolder || options.newCa) for (const name of required) requireFile(own(name));
  const extra = loadConfig({ file: existsSync(own('host-settings.yaml')) ? own('host-settings.yaml') : undefined });

  if (!existsSync(own('encryption.key')))
    await checkOutputs(operatorDir, { 'api-key': undefined, 'settings.yaml': undefined });
  for (const host of choices.hosts) {
    // The CA is the first file that a host's folder gets. Without it, the folder's files are the user's.
    const dir = join(options.out, nodeId(host));
    if (previous?.hosts.includes(host) || existsSync(join(dir, INTERNAL_CA))) continue;
    const names = [...SHARED, ...UNITS, 'database-url', 'settings.yaml'];
    await checkOutputs(dir, Object.fromEntries(names.map((name) => [name, undefined])));
  }

  const output = new Output(options);
  await output.keepReplaced([OPERATOR, ...choices.hosts.map(nodeId)]);
  await output.secret(own('encryption.key'));
  await output.secret(own('worker-token'), options.newCa);
  await output.firstApiKey(operatorDir);
  const databaseCa = ROOT_CERT.exec(databaseUrl)?.[0];
  if (databaseCa) await output.copy(decode(databaseCa), own('database-ca.crt'));
  await output.put(own('database-url'), `${databaseUrl.replace(ROOT_CERT, 'database-ca.crt')}\n`);
  const shared = [...SHARED, 'database-url', ...(databaseCa ? ['database-ca.crt'] : [])];
  const ca = { ...caFiles(operatorDir), certFile: own(INTERNAL_CA) };
  await output.ca(filesOf(operatorDir, 'worker-ca'), 'zkraft worker CA');
  // The root comes last, so that an interrupted replacement never leaves a new root beside the old worker CA.
  await output.ca(ca, 'zkraft root CA');
  await output.certificate(ca, filesOf(operatorDir, OPERATOR), OPERATOR, [], 'operator');
  if (!existsSync(own('host-settings.yaml'))) {
    await output.put(own('host-settings.yaml'), '# Further settings, which zkraft cluster init copies to all hosts.\n');
  }
  await output.put(own('settings.yaml'), settingsOf(undefined, choices, extra));

  const hosts = [];
  for (const host of choices.hosts) {
    const dir = join(options.out, nodeId(host));
    for (const name of shared) await output.copy(own(name), join(dir, name));
    for (const name of UNITS) await output.copy(join(PACKAGE_ROOT, 'systemd', name), join(dir, name));
    await chmod(join(dir, 'start'), 0o700);
    const names = [host, ...choices.gateway_names];
    await output.certificate(ca, filesOf(dir, 'host'), nodeId(host), names, 'server', GATEWAY_DAYS);
    // The coordinator's unit selects this certificate for the workers' port.
    await output.certificate(ca, filesOf(dir, 'grpc'), nodeId(host), names, 'server');
    await output.certificate(ca, filesOf(dir, 'raft'), nodeId(host), [host], 'coordinator');
    await output.put(join(dir, 'settings.yaml'), settingsOf(host, choices, extra));
    const gatewayUrl = `https://${addressOf(host, extra.get('server.port'))}`;
    const raftAddress = addressOf(host, extra.get('coordinator.raft.raft_port'));
    hosts.push({ host, dir, gatewayUrl, raftAddress, isNew: !previous?.hosts.includes(host) });
  }
  warnings.push(...(await writeClientCa(output, ca, choices, options.now)));
  // This file comes last, so that a repeat of an interrupted run still reports the new hosts.
  await output.put(own('cluster.yaml'), `# Written by zkraft cluster init. Do not edit.\n${stringify(choices)}`);
  return { hosts, operatorDir, changed: output.changed, warnings };
}

/**
 * Makes `ca.crt`, which clients import, permit exactly the cluster's names. Returns a warning if the clients' copies no longer
 * work for one of them.
 */
async function writeClientCa(output: Output, ca: CertificateFiles, choices: Choices, now: Date): Promise<string[]> {
  const file = caFiles(dirname(ca.certFile)).certFile;
  const names = [...choices.hosts, ...choices.gateway_names];
  const previous = tryReadTextFile(file);
  const isSameCa = previous !== undefined && haveSameKey(previous, readTextFile(ca.certFile));
  if (isSameCa && (await isConstrainedTo(previous, names))) return [];
  await output.put(file, await constrainCa(await readCa(ca), names, now));
  await chmod(file, 0o644);
  if (previous === undefined) return [];
  const remedy = `Clients must import ${file} again, or repeat zkraft login with --ca-file.`;
  if (!isSameCa) return [`${remedy} The previous file was not from the current CA.`];
  const added = await hostsOutside(previous, names);
  if (added.length === 0) return [];
  // A client rejects a certificate if any of its names is not permitted, and every host has the gateway names.
  const affected = added.some((name) => choices.gateway_names.includes(name))
    ? 'every host that you restart'
    : 'the new hosts';
  return [
    `${remedy} Their copy does not permit ${added.join(', ')}, so they will reject ${affected}. Joined workers need no change.`,
  ];
}

/** Validates the given choices, and completes them with those of the previous run. */
function choose(given: InitOptions['choices'], previous: Choices | undefined): Choices {
  const hosts = given.hosts ?? previous?.hosts;
  const names = given.gateway_names ?? previous?.gateway_names ?? [];
  if (hosts === undefined)
    throw usage('hosts', 'is required for a new cluster, as in --hosts a.example,b.example,c.example');
  for (const [field, list] of Object.entries({ hosts, 'gateway-names': names })) {
    for (const [i, name] of list.entries()) {
      if (isIP(name) === 0 ? !isDnsName(name) || name.includes('*') : /^[0:.]+$|%/.test(name))
        throw usage(
          field,
          `has the invalid entry "${name}"`,
          'use DNS names or IP addresses, without a scheme or port',
        );
      if (list.indexOf(name) !== i) throw usage(field, `lists ${name} twice`, 'remove one');
    }
  }
  const unusable = hosts.find((host) => host === OPERATOR || host.length > 64);
  if (unusable) throw usage('hosts', `cannot have a host named ${unusable}`, 'use another name of up to 64 characters');
  if (hosts.some(isLoopback) && !hosts.every(isLoopback))
    throw usage('hosts', 'has a loopback address, which the other hosts cannot reach', 'use an address that they can');
  if (hosts.length > HOSTS_MAX || (!previous && hosts.length % 2 === 0))
    throw usage('hosts', `lists ${hosts.length} hosts`, 'use 1, 3, 5 or 7, which tolerate the loss of 0, 1, 2 or 3');
  const kept = previous?.hosts.filter((host) => hosts.includes(host)) ?? [];
  if (previous && kept.length === 0)
    throw usage(
      'hosts',
      `omits all of ${previous.hosts.join(',')}`,
      'list them too, or use another --out for a new cluster',
    );
  return {
    // Only the first host can create a cluster, so a new host must not come first.
    hosts: [...new Set([...kept, ...hosts])],
    gateway_names: names,
    allow_single_party_keys: given.allow_single_party_keys ?? previous?.allow_single_party_keys ?? false,
  };
}

function serversOf(databaseUrl: string): string[] {
  try {
    return parseDatabaseOptions({ connectionString: databaseUrl }, '--database-url').hosts.map(({ host }) => host);
  } catch (error) {
    throw new ZkraftError('usage', messageOf(error), { field: 'database-url' });
  }
}

function warningsFor(choices: Choices, previous: Choices | undefined, databaseUrl: string): string[] {
  const { hosts } = choices;
  const isLocal = serversOf(databaseUrl).every((host) => host.startsWith('/') || isLoopback(host));
  const removed = previous?.hosts.filter((host) => !hosts.includes(host)) ?? [];
  return [
    isLocal &&
      hosts.length > 1 &&
      !hosts.every(isLoopback) &&
      '--database-url names a local address, but all hosts must reach the same database.',
    hosts.length % 2 === 0 && `${hosts.length} hosts tolerate no more failures than ${hosts.length - 1}. Add another.`,
    ...removed.map(
      (host) =>
        `${host} is no longer listed. Run zkraft admin raft remove-peer ${nodeId(host)}, and delete its folder.`,
    ),
    previous === undefined &&
      !choices.allow_single_party_keys &&
      'The gateways will reject every task for the development keys of zkraft setup, with single_party_key. After publishing those keys, replace them through a ceremony (docs/guides/production-keys.md). If every verifier trusts you, repeat this command with --allow-single-party-keys instead.',
  ].filter((warning) => warning !== false);
}

/** Returns the settings file of a host, or of the operator if `host` is undefined. The `extra` settings take precedence. */
function settingsOf(host: string | undefined, choices: Choices, extra: Config): string {
  const raftPort = extra.get('coordinator.raft.raft_port');
  const peers = choices.hosts.map((peer) => ({ id: nodeId(peer), address: addressOf(peer, raftPort) }));
  const tls = (name: string) => ({ cert_file: `${name}.crt`, key_file: `${name}.key`, ca_file: INTERNAL_CA });
  const document = new Document({
    database: { url_file: 'database-url' },
    encryption: { key_file: 'encryption.key' },
    ...(host === undefined
      ? { coordinator: { id: OPERATOR, raft: { peers, ...tls(OPERATOR) } } }
      : coordinatorPlan(nodeId(host), peers, { grpc: tls('host'), raft: tls('raft'), workerCa: 'worker-ca.crt' })),
  });
  const wildcard = host?.includes(':') ? '::' : '0.0.0.0';
  // Hosts with loopback addresses can share one machine.
  const listen = host && isLoopback(host) ? host : wildcard;
  const settings = host && {
    'coordinator.grpc_host': listen,
    'worker.token_file': 'worker-token',
    'server.host': listen,
    'metrics.host': listen === host ? host : '127.0.0.1',
    'auth.mode': 'keys',
    'auth.first_key_sha256_file': 'api-key.sha256',
    'circuits.allow_single_party_keys': choices.allow_single_party_keys,
  };
  const given = SETTING_KEYS.filter((key) => extra.sourceOf(key) !== 'default').map((key) => [key, extra.get(key)]);
  for (const [key, value] of Object.entries({ ...settings, ...Object.fromEntries(given) })) {
    document.setIn(key.split('.'), value);
  }
  document.commentBefore =
    ' Written by zkraft cluster init. Make changes in operator/host-settings.yaml and run it again.';
  return document.toString();
}

export const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
/** The GPU workers of Compose use the certificate named `worker`. */
const WORKERS = ['worker-1', 'worker-2', 'worker'];
const PASSWORDS = ['database-password', 'worker-token', 'metrics-token', 'grafana-password'];

/**
 * Writes the secrets that the Compose file and the Helm chart mount, and returns the paths that changed. Clients import none of
 * these CAs.
 *
 * Containers run as another user, so the files that they mount have mode 444. The directory keeps other users out.
 */
export async function initContainers(options: OutputOptions): Promise<readonly string[]> {
  const at = (name: string): string => join(options.out, name);
  if (options.newCa || PASSWORDS.some((name) => existsSync(at(name)))) requireFile(at('encryption-key'));
  if (!existsSync(at('encryption-key'))) await checkOutputs(options.out, { 'api-key': undefined });
  const output = new Output(options);
  await output.keepReplaced(['.', 'raft', 'grpc']);
  // The master key comes first, so that it exists whenever another secret does.
  const mounted = ['encryption-key', ...PASSWORDS].map(at);
  for (const file of mounted) await output.secret(file, options.newCa && file === at('worker-token'));
  await chmod(options.out, 0o700);
  await output.firstApiKey(options.out);
  const workerCa = filesOf(at('grpc'), 'worker-ca');
  await output.ca(workerCa, 'zkraft worker');
  mounted.push(at('api-key.sha256'), workerCa.certFile, workerCa.keyFile);
  for (const [caName, nodeRole, others, otherRole] of [
    ['raft', 'coordinator', [OPERATOR], 'operator'],
    ['grpc', 'server', WORKERS, 'worker'],
  ] as const) {
    const ca = caFiles(at(caName));
    await output.ca(ca, `zkraft ${caName}`);
    mounted.push(ca.certFile);
    for (const name of [...COORDINATORS, ...others]) {
      const isNode = COORDINATORS.includes(name);
      const files = filesOf(at(caName), name);
      if (isNode) await output.certificate(ca, files, name, [name, `${name}.coordinators`, ...LOCAL_HOSTS], nodeRole);
      else await output.certificate(ca, files, name, [], otherRole);
      mounted.push(files.certFile, files.keyFile);
    }
  }
  for (const file of mounted) await chmod(file, 0o444);
  return output.changed;
}

/** Writes private files under one directory, and records which of them changed. */
class Output {
  readonly changed: string[] = [];
  readonly #options: OutputOptions;

  constructor(options: OutputOptions) {
    this.#options = options;
  }

  async put(file: string, text: string): Promise<void> {
    try {
      if (tryReadFile(file) === text) return await chmod(file, 0o600);
      for (const dir of [this.#options.out, dirname(file)]) await makePrivateDirectory(dir);
      await hideFromGit(file);
      await replaceFile(file, text);
      await syncDirectory(dirname(file));
    } catch (error) {
      throw diskFailure(error, `--out ${this.#options.out}`, 'usage');
    }
    this.#record(file);
  }

  copy(from: string, file: string): Promise<void> {
    return this.put(file, readTextFile(from));
  }

  /** Copies what `newCa` will replace in `folders`. The originals stay until then, so an interrupted run can be repeated. */
  async keepReplaced(folders: readonly string[]): Promise<void> {
    const { out, now, newCa } = this.#options;
    if (!newCa) return;
    const to = replacedDir(this.#options);
    const archive = new Output({ out: to, now });
    for (const folder of folders.filter((name) => existsSync(join(out, name)))) {
      for (const name of readdirSync(join(out, folder))) {
        if (/\.(crt|key)$|^worker-token$/.test(name) && name !== 'encryption.key')
          await archive.copy(join(out, folder, name), join(to, folder, name));
      }
    }
  }

  /** Creates 256 random bits in hexadecimal, unless the file exists and `replace` is false. */
  async secret(file: string, replace = false): Promise<void> {
    if (replace || !existsSync(file)) await this.put(file, randomBytes(32).toString('hex'));
  }

  /** Only the hash must remain in `dir`, so that the key can move to a password manager. */
  async firstApiKey(dir: string): Promise<void> {
    if (existsSync(join(dir, 'api-key.sha256'))) return;
    const { key } = newApiKey();
    await this.put(join(dir, 'api-key'), `${key}\n`);
    await this.put(join(dir, 'api-key.sha256'), sha256Hex(key));
  }

  async ca(files: CertificateFiles, name: string): Promise<void> {
    if (await ensureCa(files, name, this.#options.now, this.#options.newCa)) this.#record(files.certFile);
  }

  async certificate(
    ca: CertificateFiles,
    files: CertificateFiles,
    name: string,
    hosts: string[],
    role: Role,
    days?: number,
  ): Promise<void> {
    if (await ensureCertificate(ca, files, name, hosts, this.#options, role, days)) this.#record(files.certFile);
  }

  #record(file: string): void {
    this.changed.push(relative(this.#options.out, file));
  }
}

function requireFile(file: string): void {
  if (existsSync(file)) return;
  const message = `${file} is missing, and a new one would not work with the existing network`;
  const remedy = 'restore the file from your copy or from a host, or use another --out for a new network';
  throw new ZkraftError('config_invalid', message, { field: 'out', remedy });
}

/** Returns the name of a host's folder, certificate and Raft node, none of which can contain a colon. */
const nodeId = (host: string): string => host.replace(/^:/, '0:').replaceAll(':', '-');

const addressOf = (host: string, port: number): string => `${host.includes(':') ? `[${host}]` : host}:${port}`;

const usage = (field: string, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('usage', `--${field} ${problem}`, { field, remedy });
