/** `zkraft cluster`: writes the files of a cluster on several hosts, or runs one on this machine. */

import { availableParallelism } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import type { Argv } from 'yargs';
import { plural, shellPath, shellWord } from '../../common/index.ts';
import { DEFAULT_SETTINGS, envOf, settingVariables } from '../../config/index.ts';
import type { InitResult } from '../../deploy/init.ts';
import type { ProcessStatus, RunningCluster } from '../../dev/cluster/index.ts';
import { defineCommand, parentCommand } from '../framework/command.ts';
import { defineService, runUntilStopped } from '../framework/exit-log.ts';
import { parseDepths } from '../framework/numbers.ts';
import {
  CLUSTER_DIR,
  JSON_OPTION,
  numberOption,
  requiredOption,
  settingsOf,
  stringOption,
  usageError,
} from '../framework/options.ts';
import { cliCommand } from '../framework/process-info.ts';
import { runAsService } from '../framework/run.ts';
import { table } from '../framework/terminal.ts';
import { outsideDataNote, ownKeyNote, ROOT_DATABASE_NOTE } from '../shared/network/local-data.ts';

const common = <T>(yargs: Argv<T>) =>
  yargs
    .option('dir', {
      ...stringOption("Directory for the cluster's certificates, settings, logs and data"),
      default: CLUSTER_DIR,
    })
    .option('json', JSON_OPTION);

const SIZES = [1, 3, 5, 7] as const;
const WORKERS_MAX = 16;
/**
 * Default first port for each kind of listener. With `--first-port`, the gateway uses that port instead, and the first
 * port of each following kind is `BLOCK` higher than that of the preceding kind.
 */
const PORTS = { gateway: 8080, grpc: 9090, http: 8090, raft: 7000, worker: 9464 } as const;
const BLOCK = 10;
const COMPROMISE_NOTE =
  'API keys, invitations and the master key stay valid. If a host was compromised, replace them too: see docs/guides/recover.md.';

const init = defineCommand(
  'init',
  'Write the settings, certificates, secrets and systemd units of a cluster on several hosts',
  (yargs) =>
    yargs
      .option(
        'hosts',
        stringOption('Comma-separated names or IP addresses of all hosts; a new cluster has 1, 3, 5 or 7'),
      )
      .option('database-url', stringOption('URL of a PostgreSQL database, which may be empty [env: DATABASE_URL]'))
      .option('out', requiredOption('Directory for one folder per host and one for the operator'))
      .option('gateway-names', stringOption("Further names for the hosts' certificates, such as a load balancer's"))
      .option('allow-single-party-keys', {
        type: 'boolean',
        describe: 'Accept the keys of zkraft setup, with which their creator could forge proofs',
      })
      .option('renew', { type: 'boolean', describe: 'Renew all certificates, not only those that expire in 60 days' })
      .option('new-ca', { type: 'boolean', describe: 'Replace the CAs and all certificates; needs a short outage' })
      .option('containers', {
        type: 'boolean',
        describe: 'Write the secrets for Docker Compose instead',
        conflicts: ['hosts', 'database-url', 'gateway-names', 'allow-single-party-keys'],
      })
      .option('json', JSON_OPTION)
      .example('$0 cluster init --hosts a,b,c --database-url postgres://... --out cluster', 'Prepare three hosts')
      .example('$0 cluster init --hosts a,b,c,d,e --out cluster', 'Add two hosts')
      .example('$0 cluster init --out cluster --renew', 'Renew the certificates')
      .epilogue(
        'The command connects to nothing. An omitted option keeps its value from the previous run, and existing secrets are kept. ' +
          'To change settings of all hosts, edit operator/host-settings.yaml and run the command again. See docs/guides/deploy.md.',
      ),
  async (argv, { terminal }) => {
    const { initContainers, initHosts, replacedDir } = await import('../../deploy/init.ts');
    const options = { out: argv.out, renew: argv.renew, newCa: argv['new-ca'], now: new Date() };
    const replaced_dir = options.newCa ? replacedDir(options) : undefined;
    const replaced = `Replaced the CAs, the certificates and the worker token. The old files, including the CAs' private keys, are in ${replaced_dir}. Delete that folder once the cluster runs with the new files.`;
    const upToDate = `Everything in ${argv.out} is up to date.`;
    if (argv.containers) {
      const changed = await initContainers(options);
      const summary = changed.length === 0 ? upToDate : `Wrote to ${argv.out}: ${changed.join(', ')}.`;
      terminal.result(
        { success: true, changed, replaced_dir },
        options.newCa
          ? [
              replaced,
              'Run docker compose up --detach --force-recreate, and give joined workers new invitations.',
              COMPROMISE_NOTE,
            ]
          : [summary],
      );
      return;
    }
    const listOf = (text?: string) => text?.toLowerCase().split(/\s*,\s*/);
    const result = await initHosts({
      ...options,
      databaseUrl: argv['database-url'],
      defaultDatabaseUrl: settingsOf({}).get('database.url'),
      choices: {
        hosts: listOf(argv.hosts),
        gateway_names: listOf(argv['gateway-names'])?.filter(Boolean),
        allow_single_party_keys: argv['allow-single-party-keys'],
      },
    });
    const { operatorDir: operator_dir, changed, warnings } = result;
    const hosts = result.hosts.map(({ host, dir, gatewayUrl }) => ({ host, dir, gateway_url: gatewayUrl }));
    const lines = changed.length === 0 ? [upToDate] : nextSteps(result);
    terminal.result(
      { success: true, hosts, operator_dir, changed, warnings, replaced_dir },
      options.newCa ? [replaced, ...newCaSteps(result)] : lines,
    );
    for (const warning of warnings) terminal.warn(warning);
  },
);

const startOf = ({ host, dir }: InitResult['hosts'][number]): string =>
  `  scp -rp ${shellPath(dir)} ${shellWord(host.includes(':') ? `[${host}]:` : `${host}:`)} && ssh ${host} sudo ./${basename(dir)}/start`;

function loginOf(hosts: InitResult['hosts'], operatorDir: string): string {
  const urls = hosts.map(({ gatewayUrl }) => gatewayUrl).join();
  return `  zkraft login ${shellWord(urls)} --ca-file ${shellPath(join(operatorDir, 'ca.crt'))} < ${shellPath(join(operatorDir, 'api-key'))}`;
}

const newCaSteps = ({ hosts, operatorDir }: InitResult): string[] => [
  '',
  'Update all hosts at the same time, because old and new certificates reject each other:',
  ...hosts.map(startOf),
  '',
  'Then give clients the new ca.crt, log in again, and give each worker a new invitation:',
  loginOf(hosts, operatorDir),
  '  zkraft admin workers invite',
  '',
  COMPROMISE_NOTE,
];

function nextSteps({ hosts, operatorDir, changed }: InitResult): string[] {
  const settings = join(operatorDir, 'settings.yaml');
  const isNew = hosts.every((host) => host.isNew);
  const added = hosts.filter((host) => host.isNew);
  const updated = hosts.filter((host) => !host.isNew && changed.some((path) => dirname(path) === basename(host.dir)));
  const section = (title: string, lines: readonly string[]) => (lines.length === 0 ? [] : ['', title, ...lines]);
  const purpose =
    added.length > 0 ? 'The new host needs no restart of the others; to apply further changes' : 'To apply that';
  return [
    `Keep ${operatorDir} private and back it up: it has the CA's key, the master key and the first API key.`,
    ...section(
      'Copy each new folder to its host, where zkraft must be installed, and start it (sudo is optional):',
      added.map(startOf),
    ),
    ...(isNew
      ? section('Then log in, publish development keys and invite a worker:', [
          loginOf(hosts, operatorDir),
          '  zkraft setup --depth 20 --publish',
          '  zkraft admin workers invite',
        ])
      : section(
          'Then add it to the cluster:',
          added.map(
            ({ raftAddress }) =>
              `  zkraft admin raft add-peer ${shellWord(raftAddress)} --config ${shellPath(settings)}`,
          ),
        )),
    ...section(`These folders have changed. ${purpose}, restart one host at a time:`, updated.map(startOf)),
  ];
}

const up = defineService(
  'up',
  'Run coordinators, a gateway, workers and PostgreSQL in the foreground',
  (yargs) =>
    common(yargs)
      .option('coordinators', { ...numberOption('Number of coordinators'), default: 3, choices: SIZES })
      .option('workers', { ...numberOption(`Number of workers, 0 to ${WORKERS_MAX}`), default: 2 })
      .option('depths', {
        ...stringOption('Comma-separated Merkle tree depths whose circuit keys are prepared at startup'),
        default: '8,16,20',
      })
      .option(
        'first-port',
        numberOption(
          'Gateway port; all other listeners use higher ports [default: the standard ports of each service]',
        ),
      )
      .option('raft-timeout', {
        ...stringOption('Raft heartbeat timeout and election timeout, such as 500ms or 1s'),
        default: '1s',
      })
      .option(
        'zkp-kernel',
        stringOption("The workers' kernel tier, such as native [default: auto] [env: ZKRAFT_KERNEL]"),
      )
      .example('$0 cluster up', 'Start three coordinators and two workers')
      .example('$0 cluster up --coordinators 5 --first-port 20000', 'Start five coordinators on non-default ports')
      .epilogue(ROOT_DATABASE_NOTE),
  async (argv, { terminal, signal, log }) => {
    if (!Number.isInteger(argv.workers) || argv.workers < 0 || argv.workers > WORKERS_MAX) {
      throw usageError(`--workers must be an integer from 0 to ${WORKERS_MAX}, got ${argv.workers}`, 'workers');
    }
    runAsService();
    const kernelEnv = Object.fromEntries(envOf('zkp.kernel').map((name) => [name, process.env[name]]));
    const ignored = settingVariables().filter((name) => process.env[name] && !(name in kernelEnv));
    if (ignored.length > 0) {
      terminal.warn(
        `Ignoring ${ignored.join(', ')}: a cluster generates its own settings. zkraft dev accepts them all.`,
      );
    }
    const { launchCluster } = await import('../../dev/cluster/index.ts');
    const progress = terminal.stages('Starting');
    const logger = log.open({ level: 'warn', format: 'console', output: 'stderr' });
    const depths = parseDepths(argv.depths, 'depths');
    const kernel = settingsOf({ 'zkp-kernel': argv['zkp-kernel'] }, kernelEnv).get('zkp.kernel');
    const cluster = await launchCluster({
      dir: argv.dir,
      coordinators: argv.coordinators,
      workers: argv.workers,
      workerConcurrency: Math.max(1, Math.floor(availableParallelism() / Math.max(1, argv.workers))),
      ports: portsFrom(argv['first-port']),
      raftTimeout: argv['raft-timeout'],
      settings: { worker: { zkp: { kernel } } },
      depths,
      reusedKeysDir: join(DEFAULT_SETTINGS['data.dir'], 'artifacts'),
      main: cliCommand(),
      logger,
      signal,
      onProgress: progress.update,
    }).finally(progress.stop);
    const { gatewayUrl, databaseUrl, dir, processes } = cluster;
    terminal.event(
      {
        event: 'ready',
        gateway_url: gatewayUrl,
        database_url: databaseUrl,
        dir,
        processes: processes.map(({ name, url }) => ({ name, url })),
      },
      banner(cluster, depths),
    );
    return await runUntilStopped(cluster, { terminal, signal, log });
  },
);

const status = defineCommand(
  'status',
  'Show the processes of a local cluster; exit with 1 if any is unhealthy or down',
  (yargs) => common(yargs).example('$0 cluster status', 'Inspect the cluster started by zkraft cluster up'),
  async (argv, { terminal }) => {
    const { clusterStatus } = await import('../../dev/cluster/control.ts');
    const { gatewayUrl, leader, processes } = await clusterStatus(argv.dir);
    const rows = processes.map((child) => [
      child.name,
      String(child.pid ?? '-'),
      child.health,
      child.url,
      child.activity,
    ]);
    const success = processes.every(({ health }) => health === 'ok');
    terminal.result({ success, gateway_url: gatewayUrl, leader, processes: processes.map(rowOf) }, [
      ...table(['PROCESS', 'PID', 'HEALTH', 'ADDRESS', 'ACTIVITY'], rows),
      ...processes.flatMap(({ name, problems, logFile, health }) =>
        health === 'ok' ? [] : [`${name}: ${problems.join('; ') || 'not responding'} (${logFile})`],
      ),
    ]);
    return success ? 0 : 1;
  },
);

const down = defineCommand(
  'down',
  'Stop a local cluster and keep its data',
  (yargs) => common(yargs).example('$0 cluster down', 'Stop the cluster from another terminal'),
  async (argv, { terminal }) => {
    const { stopCluster } = await import('../../dev/cluster/control.ts');
    const count = await stopCluster(argv.dir);
    terminal.result({ success: true, processes: count }, [`Stopped ${plural(count, 'process', 'processes')}.`]);
  },
);

export const cluster = parentCommand(
  'cluster',
  'Prepare a cluster on several hosts, or run one on this machine',
  [init, up, status, down],
  ['$0 cluster up', 'Start a cluster with its gateway on 127.0.0.1:8080'],
);

function portsFrom(first: number | undefined) {
  if (first === undefined) return PORTS;
  const firstMax = 65_535 - 5 * BLOCK - WORKERS_MAX;
  if (!Number.isInteger(first) || first < 1 || first > firstMax) {
    throw usageError(`--first-port must be an integer from 1 to ${firstMax}, got ${first}`, 'first-port');
  }
  return {
    gateway: first,
    grpc: first + BLOCK,
    http: first + 2 * BLOCK,
    raft: first + 3 * BLOCK,
    worker: first + 4 * BLOCK,
  };
}

const rowOf = ({ name, kind, pid, url, health, activity, problems, logFile }: ProcessStatus) => ({
  name,
  pid,
  kind,
  url,
  health,
  activity,
  problems,
  log_file: logFile,
});

function banner(cluster: RunningCluster, depths: readonly number[]): string[] {
  const { processes, dir, databaseUrl, databaseDir } = cluster;
  const depth = depths.includes(DEFAULT_SETTINGS['zkp.merkle_tree_depth']) ? '' : ` --depth ${Math.max(...depths)}`;
  const flag = dir === resolve(CLUSTER_DIR) ? '' : ` --dir ${shellPath(dir)}`;
  return [
    '',
    'The cluster is ready.',
    '',
    ...processes.map(({ name, url }) => `  ${name.padEnd(15)} ${url}${name === 'gateway' ? '' : '/health'}`),
    `  ${'database'.padEnd(15)} psql ${shellWord(databaseUrl)}`,
    `  ${'settings, logs'.padEnd(15)} ${dir}`,
    ...outsideDataNote(dir, databaseDir),
    '',
    ...ownKeyNote(dir, cluster),
    'Prove that the secret leaf at index 1 is in a tree:',
    '',
    `  echo '["11","22","33"]' > leaves.json`,
    `  zkraft submit${flag} --leaves leaves.json --index 1${depth}`,
    '',
    `To add a worker, run:  zkraft admin workers invite${flag}`,
    `To watch a failover, kill the leader process. To see the leader and its PID, run:  zkraft cluster status${flag}`,
    'Generated circuit keys are single-party keys, and are not for production. Press Ctrl-C to stop.',
    '',
  ];
}
