/** `zkraft admin workers`: inspects and manages workers through the coordinator's admin service. */
import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Argv, CommandModule } from 'yargs';
import { diskFailure, parseDurationMs, systemCodeOf, ZkraftError } from '../../../common/index.ts';
import type { Invitation, WorkerInfo } from '../../../common/rpc/index.ts';
import { runWithClient } from '../../gateway-calls.ts';
import { CLUSTER_DIR, JSON_OPTION, settingsOf, stringOption } from '../../options.ts';
import { run } from '../../run.ts';
import { table } from '../../terminal.ts';

interface Args {
  readonly json: boolean;
  readonly coordinator?: string | undefined;
  readonly dir?: string | undefined;
  readonly 'coordinator-admin-token'?: string;
}

interface IdArgs extends Args {
  readonly id: string;
}

const COORDINATOR = '127.0.0.1:9090';

const targetFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option('coordinator', {
      type: 'string',
      requiresArg: true,
      describe: `gRPC address (host:port) of any coordinator. For TLS, set ZKRAFT_TLS_CA_FILE [default: the cluster in ${CLUSTER_DIR} if there is one, otherwise ${COORDINATOR}]`,
    })
    .option('dir', {
      ...stringOption('Directory of a cluster started with zkraft cluster up'),
      conflicts: 'coordinator',
    })
    .option('coordinator-admin-token', {
      type: 'string',
      requiresArg: true,
      describe:
        'Admin token, required if the coordinator sets coordinator.admin_token [env: ZKRAFT_COORDINATOR_ADMIN_TOKEN or ZKRAFT_COORDINATOR_ADMIN_TOKEN_FILE]',
    })
    .option('json', JSON_OPTION);

async function loadClient(argv: Args) {
  const calls = await import('../../admin-calls.ts');
  const { coordinator, 'coordinator-admin-token': tokenFlag } = argv;
  const isLocal = coordinator === undefined && existsSync(join(CLUSTER_DIR, 'cluster.json'));
  const dir = argv.dir ?? (isLocal ? CLUSTER_DIR : undefined);
  if (dir !== undefined) {
    const { localClusterAdmin } = await import('../../../dev/cluster/admin.ts');
    return { ...calls, at: localClusterAdmin(dir) };
  }
  const { coordinatorCredentials } = await import('../../../launch/credentials.ts');
  const config = settingsOf(tokenFlag === undefined ? {} : { 'coordinator-admin-token': tokenFlag });
  const token = config.get('coordinator.admin_token');
  const credentials = coordinatorCredentials(config);
  return { ...calls, at: { address: coordinator ?? COORDINATOR, token, credentials } };
}

const invite: CommandModule<object, Args & { uses: number; ttl: string; addresses?: string; out?: string }> = {
  command: 'invite',
  describe: 'Create a join token and print the command that adds a worker',
  builder: (yargs) =>
    targetFlags(yargs)
      .option('uses', { type: 'number', requiresArg: true, default: 1, describe: 'Number of workers that may join' })
      .option('ttl', { ...stringOption('Time for which the token is valid, such as 10m or 24h'), default: '1h' })
      .option(
        'addresses',
        stringOption(
          'Comma-separated addresses (host:port) at which the worker reaches the coordinators [default: their advertised addresses]',
        ),
      )
      .option('out', stringOption('Write the token to a new file that only you can read, instead of printing it'))
      .example('$0 admin workers invite', 'Invite one worker for one hour')
      .example(
        '$0 admin workers invite --uses 20 --ttl 24h --out join-token',
        'Write a token for 20 workers to a file',
      ),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { uses, out } = argv;
      if (!Number.isInteger(uses) || uses < 1 || uses >= 2 ** 32) {
        throw new ZkraftError('usage', `--uses must be a positive integer, got ${uses}`, { field: 'uses' });
      }
      const ttlMs = BigInt(parseDurationMs(argv.ttl, 'ttl'));
      const { createInvitation, cancelInvitation, at } = await loadClient(argv);
      const requested = argv.addresses?.split(',').map((address) => address.trim()) ?? [];
      const response = await createInvitation(at, { uses, ttlMs, addresses: requested });
      const { token, addresses } = response;
      const invitation = invitationJson(response.invitation as Invitation);
      if (out !== undefined) {
        await writeFile(out, `${token}\n`, { mode: 0o600, flag: 'wx' }).catch(async (error: unknown) => {
          await cancelInvitation(at, invitation.id);
          throw diskFailure(error, `--out ${out}`, systemCodeOf(error) === 'EEXIST' ? 'file_exists' : 'usage');
        });
      }
      const command = out === undefined ? `zkraft worker --join ${token}` : `zkraft worker --join-file ${out}`;
      terminal.note(
        `Invitation ${invitation.id} admits ${uses === 1 ? 'one worker' : `${uses} workers`} until ${invitation.expires_at}. ` +
          `Keep the token secret, because workers see private inputs.\nRun this on a machine that can reach ${addresses.join(', ')}:\n`,
      );
      terminal.result({ success: true, invitation, addresses, command, ...(out === undefined && { token }) }, [
        command,
      ]);
      return 0;
    }),
};

const invitations: CommandModule<object, Args> = {
  command: 'invitations',
  describe: 'List the invitations that have not expired',
  builder: (yargs) => targetFlags(yargs).example('$0 admin workers invitations', 'Show which tokens can still be used'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { listInvitations, at } = await loadClient(argv);
      const listed = (await listInvitations(at)).invitations.map(invitationJson);
      const rows = listed.map(({ id, uses_left, expires_at }) => [id, String(uses_left), expires_at]);
      terminal.result({ success: true, invitations: listed }, table(['INVITATION', 'USES LEFT', 'EXPIRES'], rows));
      return 0;
    }),
};

const uninvite: CommandModule<object, IdArgs> = {
  command: 'uninvite <id>',
  describe: 'Cancel an invitation; workers that have already joined are not affected',
  builder: (yargs) =>
    targetFlags(yargs)
      .positional('id', { type: 'string', demandOption: true, describe: 'Invitation ID' })
      .example('$0 admin workers uninvite 3f9a1c07b2de', 'Invalidate a token that has leaked'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { cancelInvitation, at } = await loadClient(argv);
      await cancelInvitation(at, argv.id);
      terminal.result({ success: true, invitation_id: argv.id }, [`Invitation ${argv.id} is cancelled.`]);
      return 0;
    }),
};

const revoke: CommandModule<object, IdArgs> = {
  command: 'revoke <id>',
  describe: 'Permanently remove a worker that joined with a token, and cancel that token',
  builder: (yargs) =>
    targetFlags(yargs)
      .positional('id', { type: 'string', demandOption: true, describe: 'Worker ID' })
      .example('$0 admin workers revoke gpu-1-5be0c41d9a27', 'Disconnect the worker and invalidate its certificate'),
  handler: (argv) =>
    run(argv.json, async ({ terminal }) => {
      const { revokeWorker, at } = await loadClient(argv);
      const { cancelledInvitationId: cancelled } = await revokeWorker(at, argv.id);
      terminal.result({ success: true, worker_id: argv.id, cancelled_invitation_id: cancelled || null }, [
        `Worker ${argv.id} is revoked${cancelled === '' ? '' : `, and its invitation ${cancelled} is cancelled`}.`,
      ]);
      return 0;
    }),
};

const ls: CommandModule<object, Args> = {
  command: 'ls',
  describe: 'List workers with their state, load and version',
  builder: (yargs) =>
    targetFlags(yargs).example(
      '$0 admin workers ls --coordinator 10.0.0.5:9090',
      'List the workers of a remote cluster',
    ),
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
      .example('$0 admin workers show worker-1 --json', 'Print the details of worker-1 as JSON'),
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
      .example(`$0 admin workers ${action} worker-1`, example),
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
  describe: 'Invite, list, drain, quarantine and revoke workers',
  builder: (yargs) =>
    yargs
      .command(invite)
      .command(invitations)
      .command(uninvite)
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
      .command(revoke)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 admin workers ls', 'List the workers of the local coordinator'),
  handler: () => {},
};

const timeOf = (ms: bigint): string => new Date(Number(ms)).toISOString();

const invitationJson = ({ id, usesLeft, expiresAtMs }: Invitation) => ({
  id,
  uses_left: usesLeft,
  expires_at: timeOf(expiresAtMs),
});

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
  certificate_expires_at: worker.certificateExpiresAtMs === 0n ? null : timeOf(worker.certificateExpiresAtMs),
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
      ...(worker.certificateExpiresAtMs === 0n ? [] : [['certificate expires', timeOf(worker.certificateExpiresAtMs)]]),
      ['bad proofs', String(worker.badProofs)],
      ['schedulable', worker.refusedBecause === '' ? 'yes' : `no: ${worker.refusedBecause}`],
    ]),
    ...worker.leases.map(
      ({ taskId, attempt, started, requestId }) =>
        `task ${taskId}, attempt ${attempt}, ${started ? 'started' : 'assigned'}, request ${requestId}`,
    ),
  ];
}
