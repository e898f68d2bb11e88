/** `zkraft admin workers`: invites, inspects and manages workers through a gateway. */
import type { Argv } from 'yargs';
import type { ClusterWorker, WorkerDetails } from '../../../client/index.ts';
import {
  backendNote,
  describeBackend,
  describeFigures,
  describeNotes,
  formatMs,
  hideFromGit,
  invitationName,
  parseDurationMs,
  plural,
  shellPath,
  writeOutputs,
  ZkraftError,
} from '../../../common/index.ts';
import { parentCommand } from '../../framework/command.ts';
import { argument, stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { table } from '../../framework/terminal.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';
import { fleetNoteLines } from '../../shared/network/status-view.ts';
import { conditionLines, factLines, noteLines } from '../../shared/network/worker-view.ts';
import { drainAndWait } from './worker-drain.ts';
import { listWorkers, wholeWorkerId, withWorkerId } from './worker-ids.ts';

/** Time limit of the request that withdraws an invitation, which is also sent after Ctrl-C. */
const CLEANUP_MS_MAX = 10_000;

const withId = (
  yargs: Argv<object>,
  describe = 'Worker ID; a generated one can end after 4 of its hexadecimal digits',
) => gatewayFlags(yargs).positional('id', argument(describe));

/** Describes the limits of an invitation, or returns an empty string if it has none. */
const limitsText = (
  { owners, pool, pool_only }: Pick<ClusterWorker, 'owners' | 'pool' | 'pool_only'>,
  slots: number | null,
): string =>
  [
    pool && `pool ${pool}${pool_only ? ' only' : ''}`,
    owners && `only for ${owners.join(',')}`,
    slots && `at most ${plural(slots, 'task')} at once`,
  ]
    .filter(Boolean)
    .join('; ');

const invite = gatewayCommand(
  'invite',
  'Create a join token and print the command that adds a worker',
  (yargs) =>
    gatewayFlags(yargs)
      .option(
        'uses',
        stringOption('Number of workers that may join, or with --ephemeral, be present at once [default: 1]'),
      )
      .option(
        'ttl',
        stringOption(
          'Time for which the token is valid, such as 10m or 24h [default: 1h, or no limit with --ephemeral]',
        ),
      )
      .option('ephemeral', { type: 'boolean', describe: 'Forget each worker that leaves or dies, and free its place' })
      .option(
        'owners',
        stringOption(
          'Comma-separated owners whose tasks are the only ones that the worker receives [default: all without dedicated workers]',
        ),
      )
      .option('pool', stringOption('Pool to which the workers belong; tasks and circuits can then name it'))
      .option('pool-only', { type: 'boolean', describe: 'Give the workers only the tasks of their pool' })
      .option('slots', stringOption('Number of tasks that each worker may hold at once [default: no limit]'))
      .option(
        'addresses',
        stringOption(
          'Comma-separated addresses (host:port) at which the worker reaches the coordinators [default: their advertised addresses]',
        ),
      )
      .option('out', stringOption('Write the token to a new file that only you can read, instead of printing it'))
      .example('$0 admin workers invite', 'Invite one worker for one hour')
      .example(
        '$0 admin workers invite --owners acme --slots 4',
        "Invite a worker for at most 4 of acme's tasks at once",
      )
      .example('$0 admin workers invite --uses 20 --ttl 24h --out join-token', 'Write a token for 20 workers to a file')
      .example(
        '$0 admin workers invite --pool spot --ephemeral --uses 100',
        'Invite an autoscaled pool of up to 100 workers',
      ),
  async (argv, { client, terminal }) => {
    const { ttl, out, ephemeral } = argv;
    const requested = argv.addresses?.split(',').map((address) => address.trim());
    const owners = argv.owners?.split(',').map((owner) => owner.trim());
    await checkOut({ path: out, isPrivate: true }, terminal);
    const { invitation, token, addresses } = await client.createInvitation({
      uses: integerFlag(argv, 'uses'),
      ttl,
      ephemeral,
      owners,
      pool: argv.pool,
      pool_only: argv['pool-only'],
      slots: integerFlag(argv, 'slots'),
      addresses: requested,
    });
    if (out !== undefined) {
      await writeOutputs({ path: out, isPrivate: true, content: `${token}\n` }).catch(async (error: unknown) => {
        // Nobody has seen the token, so it is harmless if the caller lacks the scope to cancel it.
        await client.cancelInvitation(invitation.id, { signal: AbortSignal.timeout(CLEANUP_MS_MAX) }).catch(() => {});
        throw error;
      });
      await hideFromGit(out);
    }
    const { id, uses_left: uses, expires_at } = invitation;
    const limits = limitsText(invitation, invitation.slots);
    // Other users of the worker's machine could read the token in its arguments.
    const command =
      out === undefined
        ? `env ZKRAFT_WORKER_TOKEN=${token} zkraft worker`
        : `zkraft worker --join-file ${shellPath(out)}`;
    const terms = [uses === 1 ? 'one worker' : `${uses} workers`];
    if (ephemeral) terms.push('at a time');
    terms.push(`until ${expires_at ?? 'it is cancelled'}`);
    if (limits !== '') terms.push(`(${limits})`);
    terminal.note([
      `Invitation ${id} admits ${terms.join(' ')}. Keep the token secret, because workers see private inputs.`,
      `Run this on a machine that can reach ${addresses.join(', ')}:`,
      '',
    ]);
    terminal.result({ success: true, invitation, addresses, command, ...(out === undefined && { token }) }, [command]);
  },
);

const invitations = gatewayCommand(
  'invitations',
  'List the invitations that have not expired or still have ephemeral workers',
  (yargs) => gatewayFlags(yargs).example('$0 admin workers invitations', 'Show which tokens can still be used'),
  async (_argv, { client, terminal }) => {
    const listed = await client.invitations();
    const rows = listed.map((i) => [
      i.id,
      i.uses_left,
      i.expires_at ?? 'never',
      limitsText(i, i.slots),
      [
        i.from_chart && 'from the Helm chart',
        i.ephemeral && `ephemeral, ${plural(i.workers ?? 0, 'worker')} present`,
        i.quarantined && `quarantined as ${invitationName(i.id)}`,
      ]
        .filter(Boolean)
        .join('; '),
    ]);
    terminal.result(
      { success: true, invitations: listed },
      table(['INVITATION', 'USES LEFT', 'EXPIRES', 'LIMITS', 'NOTE'], rows),
    );
  },
);

const uninvite = gatewayCommand(
  'uninvite <id>',
  'Cancel an invitation, and revoke its workers if it is ephemeral',
  (yargs) =>
    withId(yargs, 'Invitation ID').example(
      '$0 admin workers uninvite 3f9a1c07b2de',
      'Invalidate a token that has leaked',
    ),
  async ({ id }, { client, terminal }) => {
    await client.cancelInvitation(id);
    terminal.result({ success: true, invitation_id: id }, [
      `Invitation ${id} is cancelled. If it was ephemeral, its workers are revoked.`,
    ]);
  },
);

const revoke = gatewayCommand(
  'revoke <id>',
  'Permanently remove a worker that joined with a token, and cancel that token',
  (yargs) =>
    withId(yargs)
      .epilogue('If the invitation is ephemeral, this revokes all its workers. To block only one, quarantine it.')
      .example('$0 admin workers revoke gpu-1-5be0c41d9a27', 'Disconnect the worker and invalidate its certificate'),
  async (argv, context) => {
    const { client, terminal } = context;
    const revoked = await client.revokeWorker(await wholeWorkerId(argv.id, context));
    const cancelled = revoked.cancelled_invitation_id;
    const invitationNote = cancelled === null ? '' : `, and its invitation ${cancelled} is cancelled`;
    terminal.result(revoked, [
      `Worker ${revoked.worker_id} is revoked${invitationNote}.`,
      ...(revoked.revoked_workers > 1
        ? [`The invitation was ephemeral, so all its ${revoked.revoked_workers} workers are revoked.`]
        : []),
    ]);
  },
);

/** Number of dead and stopped workers that `ls` prints without `--all`. */
const ENDED_SHOWN_MAX = 10;

const ls = gatewayCommand(
  'ls',
  'List workers with their state, slots and version',
  (yargs) =>
    gatewayFlags(yargs)
      .option('all', {
        type: 'boolean',
        describe: `Print every dead or stopped worker, not only the last ${ENDED_SHOWN_MAX}`,
      })
      .example('$0 admin workers ls --json', 'Print every field of every worker'),
  async (argv, { client, terminal }) => {
    const all = await listWorkers({ client });
    const endedAtMs = ({ ended_at }: ClusterWorker): number => Date.parse(ended_at ?? '');
    const ended = all.filter(({ ended_at }) => ended_at !== null).sort((a, b) => endedAtMs(b) - endedAtMs(a));
    const shown = [
      ...all.filter(({ ended_at }) => ended_at === null),
      ...(argv.all ? ended : ended.slice(0, ENDED_SHOWN_MAX)),
    ];
    const rows = shown.map((worker) => [
      worker.worker_id,
      worker.state,
      `${worker.used}/${worker.slots}`,
      worker.software_version,
      describeBackend(worker.backends, worker.kernel),
      worker.host,
      [
        endText(worker),
        worker.last_end && `returned, last ${lastEndText(worker)}`,
        worker.recent_deaths && `${plural(worker.recent_deaths, 'death')} in the last hour`,
        noteOf(worker) || (backendNote(worker) ?? ''),
        limitsText(worker, worker.slots_max),
        ...describeNotes(worker.notes).map(({ label }) => label),
      ]
        .filter(Boolean)
        .join('; '),
    ]);
    terminal.result(
      { success: true, workers: all },
      table(['WORKER', 'STATE', 'SLOTS', 'VERSION', 'BACKENDS', 'HOST', 'NOTE'], rows),
    );
    if (all.length > shown.length && !argv.json)
      terminal.note(`To list ${plural(all.length - shown.length, 'earlier dead or stopped worker')}, add --all.`);
    for (const line of fleetNoteLines(all)) terminal.note(line);
  },
);

/** Returns why a worker receives no tasks, unless its state already says so. */
const noteOf = ({ state, unschedulable_reason: reason }: ClusterWorker): string =>
  reason === state ? '' : (reason ?? '');

const describeEnd = (state: string, at: string, tasks: number): string =>
  `${state === 'dead' ? 'lost' : 'stopped'} at ${at}, ${plural(tasks, 'task')} retried`;

/** Says when and how a worker ended, or returns an empty string if it has not. */
const endText = ({ liveness, ended_at: at, tasks_retried: tasks }: ClusterWorker): string =>
  at === null ? '' : describeEnd(liveness, at, tasks ?? 0);

/** Like `endText`, for a worker that has returned. */
const lastEndText = ({ last_end: end }: ClusterWorker): string =>
  end ? describeEnd(end.state, end.ended_at, end.tasks_retried) : '';

/** Defines a command that prints the worker that `call` returns. */
const workerCommand = (
  name: string,
  call: (given: string, context: GatewayContext) => Promise<WorkerDetails>,
  describe: string,
  example: string,
) =>
  gatewayCommand(
    `${name} <id>`,
    describe,
    (yargs) => withId(yargs).example(`$0 admin workers ${name} worker-1`, example),
    async (argv, context) => {
      const worker = await call(argv.id, context);
      context.terminal.result({ success: true, worker }, linesOf(worker));
    },
  );

/**
 * Completes the ID for a quarantine. The gateway also accepts an ID that no worker has, so a mistyped ID would leave the
 * intended worker in service.
 */
async function idToBlock(given: string, context: GatewayContext): Promise<string> {
  try {
    return await wholeWorkerId(given, context);
  } catch (thrown) {
    const { code, message } = ZkraftError.from(thrown);
    if (code !== 'worker_not_found' || given.includes('...')) throw thrown;
    const remedy = `to block the ID ${given} before a worker registers with it, add --force`;
    throw new ZkraftError(code, message, { field: 'id', remedy, cause: thrown });
  }
}

function linesOf(worker: WorkerDetails): string[] {
  const { state, liveness, usage, speed } = worker;
  return [
    ...factLines({ Worker: worker.worker_id }),
    ...conditionLines(worker),
    ...factLines({
      Ended: endText(worker),
      'Last end': lastEndText(worker),
      Deaths: worker.recent_deaths ? `${worker.recent_deaths} in the last hour` : undefined,
      Note: state === 'incompatible' && !worker.drained ? undefined : noteOf(worker),
      ...(usage && describeFigures(usage, worker.memory_bytes)),
      Slots: `${worker.used} of ${worker.slots} in use`,
      Speed: speed && `${formatMs(speed.ms_per_proof)} per proof of ${speed.circuit_id}`,
      Backend: describeBackend(worker.backends, worker.kernel),
      Version: worker.software_version,
      Host: worker.host,
      Liveness: liveness === state || liveness === 'active' || worker.ended_at !== null ? undefined : liveness,
      Identity: worker.identity,
      Expires: worker.certificate_expires_at && `${worker.certificate_expires_at} (certificate)`,
      Limits: limitsText(worker, worker.slots_max),
      Invalid: plural(worker.bad_proofs, 'proof'),
    }),
    ...noteLines(worker.notes),
    ...worker.leases.flatMap(({ task_id, attempt, started, request_id }) =>
      factLines({ Task: `${task_id}, attempt ${attempt}, ${started ? 'started' : 'assigned'}, request ${request_id}` }),
    ),
  ];
}

const show = workerCommand(
  'show',
  (given, context) => withWorkerId(given, context, (id) => context.client.getWorker(id)),
  "Show a worker's state, totals, speed, memory and tasks",
  'See what worker-1 is proving',
);
const drain = gatewayCommand(
  'drain <id>',
  'Stop assigning tasks to a worker and let its current tasks finish',
  (yargs) =>
    withId(yargs)
      .option('wait', { type: 'boolean', describe: 'Return only when the worker has no task' })
      .option('timeout', stringOption('Maximum time to wait [default: 1h]'))
      .example('$0 admin workers drain worker-1 --wait', 'Wait until worker-1 is safe to stop'),
  async ({ id: given, wait, timeout }, context) => {
    const { client, terminal } = context;
    if (wait) {
      const timeoutMs = parseDurationMs(timeout ?? '1h', 'timeout');
      const { id, worker } = await withWorkerId(given, context, async (id) => ({
        id,
        worker: await drainAndWait(id, { timeoutMs }, context),
      }));
      const lines = worker
        ? [
            `Worker ${id} has no task, and is safe to stop.`,
            `To return it to service, run zkraft admin workers release ${id}`,
          ]
        : [`Worker ${id} has left the network, and has no task.`, 'If it joins again, it will not be drained.'];
      terminal.result({ success: true, worker }, lines);
      return;
    }
    if (timeout !== undefined) throw usageError('--timeout needs --wait', 'timeout');
    const worker = await client.drainWorker(await wholeWorkerId(given, context));
    terminal.result({ success: true, worker }, linesOf(worker));
  },
);
const quarantine = gatewayCommand(
  'quarantine <id>',
  "Revoke the tasks of all workers with this worker's certificate, and assign them no new ones",
  (yargs) =>
    withId(yargs)
      .option('force', { type: 'boolean', describe: 'Block exactly this ID, even if no worker has it yet' })
      .example('$0 admin workers quarantine worker-1', 'Block a worker that is no longer trusted'),
  async ({ id, force }, context) => {
    const { client, terminal } = context;
    const worker = await client.quarantineWorker(force ? id : await idToBlock(id, context));
    terminal.result({ success: true, worker }, linesOf(worker));
  },
);
const release = workerCommand(
  'release',
  async (given, context) => await context.client.releaseWorker(await wholeWorkerId(given, context)),
  'Return a drained, ejected or quarantined worker to service',
  'Allow worker-1 to receive tasks again',
);

export const workers = parentCommand(
  'workers',
  'Invite, list, drain, quarantine and revoke workers',
  [invite, invitations, uninvite, ls, show, drain, quarantine, release, revoke],
  ['$0 admin workers ls', 'List the workers'],
);
