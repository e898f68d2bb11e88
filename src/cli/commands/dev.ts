/** `zkraft dev`: runs all services in one foreground process, with their own database. */

import { resolve } from 'node:path';
import { shellPath, shellWord } from '../../common/index.ts';
import { type Config, SETTINGS } from '../../config/index.ts';
import { withLocalDefaults } from '../../dev/local-network.ts';
import type { DevNetwork } from '../../dev/network.ts';
import { defineService, runUntilStopped } from '../framework/exit-log.ts';
import { parseDepths, parseThreads } from '../framework/numbers.ts';
import { printConfig, printConfigFlag, settingsFlags, settingsOf, stringOption } from '../framework/options.ts';
import { runAsService } from '../framework/run.ts';
import { outsideDataNote, ownKeyNote, ROOT_DATABASE_NOTE } from '../shared/network/local-data.ts';

const SECTIONS = [
  'data',
  'server',
  'trees',
  's3',
  'tls',
  'webhooks',
  'circuits',
  'coordinator',
  'worker',
  'zkp',
  'rate_limit',
  'cors',
  'auth',
  'logging',
  'metrics',
];

/** Besides the usual settings, `--help` lists those whose flags an error or a tuning note can recommend. */
const MAIN_SETTINGS = ['data.dir', 'server.port', 'zkp.backend', 'zkp.kernel', 'worker.memory_mb'] as const;

const REFUSAL_NOTE =
  'With these settings, the network refuses tasks for development keys. To accept them, add --circuits-allow-single-party-keys true.';

const DATABASE_NAMES = {
  embedded: 'embedded (PGlite), for development: a power cut can destroy its data',
  server: 'server (a private PostgreSQL)',
  external: 'external (--database-url)',
};

export const dev = defineService(
  'dev',
  'Run a gateway, coordinator, worker and PostgreSQL locally',
  (yargs) =>
    printConfigFlag(settingsFlags(yargs, SECTIONS, MAIN_SETTINGS))
      .option('port', { ...stringOption('Short for --server-port'), conflicts: 'server-port' })
      .option('threads', {
        ...stringOption('Number of threads that prove; sets worker.concurrency [default: one for each CPU]'),
        conflicts: 'worker-concurrency',
      })
      .option('database', {
        choices: ['auto', 'embedded', 'server'] as const,
        requiresArg: true,
        describe:
          'Use PGlite (embedded) or a private PostgreSQL server. auto keeps the kind that the directory has, and otherwise uses a server if one is installed',
        defaultDescription: 'auto',
      })
      .option('database-url', {
        ...stringOption('Use this PostgreSQL database, which no other network may use. DATABASE_URL is ignored'),
        conflicts: 'database',
      })
      .option('depths', {
        type: 'string',
        describe: 'Prepare keys of fixed trees at startup, and only for these comma-separated depths, or none',
        defaultDescription: 'any depth, on first use',
      })
      .option('json', {
        type: 'boolean',
        default: false,
        describe: 'Report startup steps, readiness and shutdown as JSON lines',
      })
      .example('$0 dev', 'Serve on 127.0.0.1:8080 with data in ./.zkraft')
      .example('$0 dev --port 0 --json', 'Use a free port, and print it in the gateway_url of the ready event')
      .epilogue(ROOT_DATABASE_NOTE),
  async (argv, { terminal, signal, log }) => {
    const config = withLocalDefaults(
      settingsOf({
        ...argv,
        ...(argv.port !== undefined && { 'server-port': argv.port }),
        ...(argv.threads !== undefined && { 'worker-concurrency': parseThreads(argv.threads) }),
      }),
    );
    const depths = depthsOf(argv.depths);
    if (argv['print-config'] === true) return await printConfig('dev', config, terminal);
    runAsService();
    const url = argv['database-url'];
    if (url === undefined && config.get('database.url') !== '') {
      terminal.warn(
        `Ignoring the database URL from ${config.sourceOf('database.url')}, which may belong to your application. To use that database, pass --database-url.`,
      );
    }
    const database = url === undefined ? (argv.database ?? 'auto') : { url };
    const { launchDev } = await import('../../dev/network.ts');
    const logger = log.open({
      level: config.sourceOf('logging.level') === 'default' ? 'warn' : config.get('logging.level'),
      format: config.sourceOf('logging.format') === 'default' ? 'console' : config.get('logging.format'),
      output: config.get('logging.output'),
    });
    const { update: onProgress, stop } = terminal.stages('Starting');
    const network = await launchDev({ config, logger, database, depths, signal, onProgress }).finally(stop);
    terminal.event(
      {
        event: 'ready',
        gateway_url: network.gatewayUrl,
        coordinator_url: network.coordinatorUrl,
        coordinator_grpc: network.coordinatorGrpc,
        worker_url: network.workerUrl,
        data_dir: network.dataDir,
        database_url: network.databaseUrl ?? null,
        database: network.database.kind,
      },
      banner(network, depths, config),
    );
    return await runUntilStopped(network, { terminal, signal, log });
  },
);

function depthsOf(flag: string | undefined): number[] | undefined {
  if (flag === undefined) return undefined;
  return flag === '' || flag === 'none' ? [] : parseDepths(flag, 'depths');
}

function keyInstructions({ database, dataDir }: DevNetwork): string[] {
  const isExternal = database.kind === 'external';
  // The URL may contain a password. Without --dir, the command would use an application's DATABASE_URL.
  const target = isExternal ? '--database-url URL' : `--dir ${shellPath(dataDir)}`;
  const urlNote = isExternal ? ", with your database's URL" : '';
  return [
    `Requests and the console need an API key. Create one in another terminal${urlNote}:`,
    '',
    // With a key in its environment, the command would ask the gateway, which requires the scope access.
    '  unset ZKRAFT_API_KEY',
    `  export ZKRAFT_API_KEY=$(zkraft admin keys create --owner dev --scopes admin ${target})`,
    '',
  ];
}

function banner(network: DevNetwork, depths: readonly number[] | undefined, config: Config): string[] {
  const needsKey = config.get('auth.mode') === 'keys';
  const curl = needsKey || network.apiKey ? 'curl -s -H "Authorization: Bearer $ZKRAFT_API_KEY"' : 'curl -s';
  const defaultDepth = config.get('zkp.merkle_tree_depth');
  const depth = depths === undefined || depths.includes(defaultDepth) ? undefined : Math.max(...depths);
  const isDefaultDir = network.dataDir === resolve(SETTINGS['data.dir'].default);
  const dirFlag = isDefaultDir ? '' : ` --dir ${shellPath(network.dataDir)}`;
  const example = [
    'Prove that the secret leaf at index 1 is in a tree:',
    '',
    `  ${curl} ${shellWord(`${network.gatewayUrl}/api/v1/tasks/merkle`)} -H 'content-type: application/json' \\`,
    `    -d '${JSON.stringify({ leaves: ['11', '22', '33'], leaf_index: 1, depth })}'`,
    '',
    `  ${curl} '${network.gatewayUrl}/api/v1/tasks/TASK_ID?wait=20s'`,
    '',
  ];
  return [
    '',
    'zkraft is ready.',
    '',
    `  gateway       ${network.gatewayUrl}   (open it for the console; API reference: ${network.gatewayUrl}/docs)`,
    `  coordinator   ${network.coordinatorUrl}/health   workers connect to ${network.coordinatorGrpc}`,
    ...(network.workerUrl ? [`  worker        ${network.workerUrl}/health`] : []),
    `  data          ${network.dataDir}`,
    `  database      ${DATABASE_NAMES[network.database.kind]}`,
    ...(network.databaseUrl ? [`                psql ${shellWord(network.databaseUrl)}`] : []),
    ...outsideDataNote(network.dataDir, network.database.serverDir),
    '',
    ...(needsKey ? keyInstructions(network) : ownKeyNote(network.dataDir, network)),
    ...(config.get('circuits.allow_single_party_keys') ? [] : [REFUSAL_NOTE, '']),
    ...(depths?.length === 0 ? [] : example),
    ...(depths === undefined ? ['The first task for each tree depth waits while its keys are generated.'] : []),
    `To see the network's status, run:  zkraft status${dirFlag}`,
    'Generated circuit keys are single-party keys, and are not for production. Press Ctrl-C to stop.',
    '',
  ];
}
