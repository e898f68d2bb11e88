/** `zkraft workers`: inspects and manages workers through the coordinator's admin service. */
import type { Argv, CommandModule } from 'yargs';
import type { WorkerInfo } from '../../common/rpc/index.ts';
import { runWithClient } from '../gateway-calls.ts';
import { JSON_OPTION, settingsOf, stringOption } from '../options.ts';
import { run } from '../run.ts';
import { table } from '../terminal.ts';

interface Args {
  readonly json: boolean;
  readonly coordinator: string;
  readonly 'coordinator-admin-token'?: string;
}

interface IdArgs extends Args {
  readonly id: string;
}

const targetFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option('coordinator', {
      type: 'string',
      requiresArg: true,
      default: '127.0.0.1:9090',
      describe: 'gRPC address (host:port) of any coordinator. For TLS, set WORKER_TLS_CA_FILE',
    })
    .option('coordinator-admin-token', {
      type: 'string',
      requiresArg: true,
      describe:
        'Admin token, required if the coordinator sets coordinator.admin_token [env: COORDINATOR_ADMIN_TOKEN or COORDINATOR_ADMIN_TOKEN_FILE]',
    })
    .option('json', JSON_OPTION);

async function loadClient(argv: Args) {
  const { changeWorker, getWorker, listWorkers } = await import('../admin-calls.ts');
  const { coordinator: address, 'coordinator-admin-token': tokenFlag } = argv;
  const { coordinatorCredentials } = await import('../../launch/credentials.ts');
  const config = settingsOf(tokenFlag === undefined ? {} : { 'coordinator-admin-token': tokenFlag });
  const token = config.get('coordinator.admin_token');
  const credentials = coordinatorCredentials(config);
  return { changeWorker, getWorker, listWorkers, at: { address, token, credentials } };
}

const ls: CommandModule<object, Args> = {
  command: 'ls',
  describe: 'List workers with their state, load and version',
  builder: (yargs) =>
    targetFlags(yargs).example('$0 workers ls --coordinator 10.0.0.5:9090', 'List the workers of a remote cluster'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { listWorkers, at: endpoint } = await loadClient(argv);
      const workers = await listWorkers(endpoint);
      terminal.result(
        { success: true, workers: workers.map(workerJson) },
        table(
          ['WORKER', 'STATE', 'LOAD', 'VERSION', 'BACKENDS', 'HOST', 'UNSCHEDULABLE REASON'],
          workers.map((worker) => [
            worker.workerId,
            worker.registered ? worker.liveness : 'not registered',
            `${worker.used}/${worker.slots}`,
            worker.softwareVersion,
            worker.backends.join(','),
            worker.host,
            worker.refusedBecause,
          ]),
        ),
      );
      return 0;
    }),
};

const show: CommandModule<object, IdArgs> = {
  command: 'show <id>',
  describe: 'Show a worker and the tasks assigned to it',
  builder: (yargs) =>
    targetFlags(yargs)
      .positional('id', { type: 'string', demandOption: true, describe: 'Worker ID' })
      .example('$0 workers show worker-1 --json', 'Print the details of worker-1 as JSON'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { getWorker, at: endpoint } = await loadClient(argv);
      const worker = await getWorker(endpoint, argv.id);
      terminal.result({ success: true, worker: workerJson(worker) }, linesOf(worker));
      return 0;
    }),
};

const URL_OPTION = stringOption('Send the request to this gateway instead, with an admin key in ZKRAFT_API_KEY');

const change = (
  action: 'drain' | 'quarantine' | 'release',
  describe: string,
  example: string,
): CommandModule<object, IdArgs & { readonly url?: string | undefined }> => ({
  command: `${action} <id>`,
  describe,
  builder: (yargs) =>
    (action === 'quarantine' ? targetFlags(yargs) : targetFlags(yargs).option('url', URL_OPTION))
      .positional('id', { type: 'string', demandOption: true, describe: 'Worker ID' })
      .example(`$0 workers ${action} worker-1`, example),
  handler: (argv) => {
    const { json, url, id } = argv;
    if (url !== undefined && action !== 'quarantine') {
      return runWithClient({ json, url }, async ({ client, terminal, signal }) => {
        await client[`${action}Worker`](id, { signal });
        terminal.result({ success: true, worker_id: id, requested: action }, [
          `Requested the ${action} of ${id}. zkraft status shows the result.`,
        ]);
        return 0;
      });
    }
    return run(json, async ({ terminal }) => {
      const { changeWorker, at: endpoint } = await loadClient(argv);
      const worker = await changeWorker(endpoint, action, argv.id);
      terminal.result({ success: true, worker: workerJson(worker) }, linesOf(worker));
      return 0;
    });
  },
});

export const workers: CommandModule = {
  command: 'workers',
  describe: 'List, drain, quarantine and release workers',
  builder: (yargs) =>
    yargs
      .command(ls)
      .command(show)
      .command(
        change(
          'drain',
          'Stop assigning tasks to a worker and let its current tasks finish',
          'Prepare worker-1 for maintenance',
        ),
      )
      .command(
        change(
          'quarantine',
          "Revoke a worker's current tasks and assign it no new ones",
          'Block a worker that is no longer trusted',
        ),
      )
      .command(
        change('release', 'Return a drained or quarantined worker to service', 'Allow worker-1 to receive tasks again'),
      )
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 workers ls', 'List the workers of the local coordinator'),
  handler: () => {},
};

const workerJson = ({ leases, ...worker }: WorkerInfo) => ({
  worker_id: worker.workerId,
  registered: worker.registered,
  liveness: worker.liveness,
  slots: worker.slots,
  used: worker.used,
  software_version: worker.softwareVersion,
  backends: worker.backends,
  host: worker.host,
  session_id: Number(worker.sessionId),
  cached_circuits: worker.cachedCircuits,
  stopping: worker.stopping,
  drained: worker.drained,
  quarantined: worker.quarantined,
  bad_proofs: worker.badProofs,
  refused_because: worker.refusedBecause,
  leases: leases.map((lease) => ({
    task_id: lease.taskId,
    request_id: lease.requestId,
    attempt: lease.attempt,
    epoch: Number(lease.epoch),
    started: lease.started,
  })),
});

function linesOf(worker: WorkerInfo): string[] {
  return [
    ...table(undefined, [
      ['worker', worker.workerId],
      ['state', worker.registered ? worker.liveness : 'not registered'],
      ['load', `${worker.used} of ${worker.slots}`],
      ['version', worker.softwareVersion],
      ['backends', worker.backends.join(', ')],
      ['host', worker.host],
      ['bad proofs', String(worker.badProofs)],
      ['schedulable', worker.refusedBecause === '' ? 'yes' : `no: ${worker.refusedBecause}`],
    ]),
    ...worker.leases.map(
      ({ taskId, attempt, started, requestId }) =>
        `task ${taskId}, attempt ${attempt}, ${started ? 'started' : 'assigned'}, request ${requestId}`,
    ),
  ];
}
