/**
 * The diagnosis that `/health` returns, and that `zkraft status` and the console display: a pure function from what the
 * services have written to the database to problems and their remedies. See "Diagnosis" in docs/design/gateway.md.
 */

import type { problem } from '../api/service.ts';
import type { Static } from '../api/typebox.ts';
import {
  describeExit,
  ERROR_TABLE,
  formatMs,
  formatSecond,
  isErrorCode,
  isInvitationName,
  LOCAL_RESTART,
  plural,
  shellWord,
  type ZkraftError,
} from '../common/index.ts';
import { merkleCircuitId, sparseCircuitId } from '../prover/internal.ts';
import type {
  BlockingSession,
  FailedAttempts,
  HealthFacts,
  LeaderStage,
  LeaderStep,
  OwnedCircuit,
  PublishedStatus,
  ServiceFacts,
  Symptoms,
  WorkerStatus,
} from '../store/index.ts';
import { failureRuleOf } from '../tasks/index.ts';
import type { KeyProvider } from './circuits/key-provider.ts';

export type Problem = Static<typeof problem>;

/** What the gateway that responds knows about itself. */
export interface GatewayFacts {
  readonly nowMs: number;
  readonly allowsSingleParty: boolean;
  readonly keyProvider: Omit<KeyProvider, 'provide'> | undefined;
  readonly keyError: ZkraftError | undefined;
  /** The directory of the `zkraft cluster up` that runs the network, if one does. */
  readonly clusterDir?: string | undefined;
  readonly outage?: SubmissionOutage | undefined;
}

/** A period in which a gateway's trial submissions fail. */
export interface SubmissionOutage {
  /** Start of the first trial submission that failed, in milliseconds since the Unix epoch. */
  readonly sinceMs: number;
  /** The error of the last trial, and the sessions for whose locks it waited. */
  readonly error: ZkraftError;
  readonly blockers: readonly BlockingSession[];
}

/** These two equal the thresholds of the alerts in docker/monitoring/alerts.yml. */
const EXPIRY_WARNING_MS = 30 * 86_400_000;
const SKEW_MS_MAX = 60_000;
/** Age from which a report is out of date. A coordinator reports every 2 s, and a gateway between its cleanups. */
const SILENT_MS = { coordinator: 5_000, gateway: 60_000 };
/** Time without a report after which a coordinator that still follows the leader is said to lack the database. */
const UNREPORTED_MS = 20_000;
/** A new coordinator joins without a vote. The leader gets this long to make it a voter before the diagnosis warns. */
const PROMOTION_MS = 20_000;
const NAMES_MAX = 5;
/** Number of lost attempts without a proof from which a registered circuit is named as a possible cause. */
const SUSPICIOUS_LOSSES = 3;
/** Time for which a gateway's exit is shown. The gateway that replaces it can have another name. */
const GATEWAY_EXIT_MS = 600_000;

const RESTART = {
  remedy:
    'On a host from zkraft cluster init, run this command as root, or with --user if a normal user started the host.',
  command: 'systemctl restart zkraft-coordinator',
};

const IF_LOG_LOST = 'If it has lost its Raft directory, also run zkraft admin raft remove-peer NAME.';

/** While commits wait for a standby, coordinators cannot store their reports, and would otherwise seem to have stopped. */
const STANDBY_PROBLEM: Problem = {
  code: 'database_unavailable',
  severity: 'error',
  summary: 'The database accepts no writes',
  detail: 'PostgreSQL has been waiting for a synchronous standby to confirm its commits. Tasks wait.',
  remedy: 'Start the standby, or correct synchronous_standby_names. The services resume by themselves.',
};

/**
 * Describes a database that the gateway cannot use. No API key can be checked then, so every caller gets the remedy. If a
 * lock is the cause, describes that instead, because the submissions that wait for it can occupy every connection.
 */
export function databaseProblem(
  { code, message }: ZkraftError,
  outage?: SubmissionOutage | undefined,
  isAdmin = false,
  clusterDir?: string,
): Problem {
  if (outage?.blockers.length)
    return isAdmin ? outageProblem(outage, clusterDir) : withoutDetails(outageProblem(outage));
  return {
    code: 'database_unavailable',
    severity: 'error',
    summary: `The database is ${code === 'database_unavailable' ? 'unavailable' : 'unusable'}`,
    detail: `${sentence(message)}${outage ? ` ${outageSummary(outage)}.` : ''}`,
    remedy:
      code === 'database_unavailable'
        ? "Correct what the error names. If it names no cause, check that PostgreSQL runs as a primary, and its load, its disk and the gateway's connection to it. The services reconnect by themselves."
        : 'Check the logs of the gateway and of PostgreSQL.',
  };
}

/** Describes why a gateway cannot store submissions. */
export function outageProblem(outage: SubmissionOutage, clusterDir?: string): Problem {
  const { error, blockers } = outage;
  const base = { code: 'submissions_failing', severity: 'error', summary: outageSummary(outage) } as const;
  if (blockers.length === 0) {
    const remedy =
      "Correct what the error names. If it names no cause, read PostgreSQL's log, and check its load and its disk. The gateway resumes by itself.";
    return { ...base, detail: sentence(error.message), remedy };
  }
  const sentences = blockers.map(({ pid, table, role, application, ageMs }) => {
    const facts = [
      application && `application ${application}`,
      role && `role ${role}`,
      ageMs !== null && `in a transaction for ${formatMs(1_000 * Math.round(ageMs / 1_000))}`,
    ].filter(Boolean);
    const session = pid === 0 ? 'A prepared transaction' : `The PostgreSQL session with PID ${pid}`;
    return `${session}${facts.length > 0 ? ` (${facts.join(', ')})` : ''} blocks the table ${table} with a lock.`;
  });
  const detail = sentences.join(' ');
  const calls = blockers.flatMap(({ pid }) => (pid === 0 ? [] : `pg_terminate_backend(${pid})`));
  if (calls.length === 0)
    return { ...base, detail, remedy: 'Commit or roll back that transaction, which pg_prepared_xacts lists.' };
  const remedy = 'Wait until that transaction ends, or roll it back with this command.';
  const sql = `-c 'SELECT ${calls.join(', ')}'`;
  if (clusterDir === undefined) {
    const connect = "First set DATABASE_URL to a URL that connects as that session's role or as a superuser.";
    return { ...base, detail, remedy: `${remedy} ${connect}`, command: `psql "$DATABASE_URL" ${sql}` };
  }
  // The URL contains a password, so the command reads it from the cluster's directory.
  const readUrl = `node -p 'require(process.argv[1]).databaseUrl' ${shellWord(`${clusterDir}/cluster.json`)}`;
  return { ...base, detail, remedy, command: `psql "$(${readUrl})" ${sql}` };
}

const outageSummary = ({ sinceMs }: SubmissionOutage): string =>
  `The gateway has been unable to accept tasks since ${formatSecond(new Date(sinceMs).toISOString())}`;

function withoutDetails({ code, severity, summary }: Problem): Problem {
  const remedy = 'Tell the operator. With an admin key, zkraft status shows the cause and the remedy.';
  return { code, severity, summary, remedy };
}

/**
 * Returns the problems, errors first. Only an administrator gets the details, the real remedies, the warnings and the
 * notes, except that every caller is warned about the workers and saturation, because its own tasks may wait.
 */
export function diagnose(facts: HealthFacts, gateway: GatewayFacts, isAdmin: boolean): Problem[] {
  const live = liveOf(facts.services);
  const members = facts.status?.members.map(({ name }) => name) ?? [];
  // A coordinator cannot start with an expired certificate, so the last report of a silent member still counts.
  const known = facts.services.filter((service) => live.includes(service) || members.includes(service.name));
  const status = facts.hasLeader ? facts.status : null;
  const disk = diskProblem(facts, live);
  // With full disks, no leader can confirm its majority, and no worker can register.
  const isFull = disk?.severity === 'error';
  const causes = [
    // A missing master key has its own problem.
    gateway.outage &&
      !gateway.outage.error.code.startsWith('encryption_key') &&
      outageProblem(gateway.outage, gateway.clusterDir),
    disk,
    !facts.hasLeader && (facts.awaitsStandby ? STANDBY_PROBLEM : leaderProblem(facts, live, isFull, gateway)),
    facts.hasLeader && !isFull && workerProblem(facts, live),
    masterKeyProblem(live, gateway),
  ];
  const hasCause = causes.some((cause) => cause && cause.severity === 'error');
  const found = [
    ...causes,
    ...(hasCause ? [] : progressProblems(status?.symptoms ?? {})),
    !gateway.outage && submissionProblem(live),
    ...(status ? memberProblems(status, facts.services, gateway) : []),
    gatewayExitProblem(facts.services, gateway),
    facts.capacity.length > 0 && backendProblem(status, 'test_failed'),
    backendProblem(status, 'gpu_stopped'),
    exclusionProblem(status?.workers ?? []),
    facts.hasLeader && invitationProblem(facts),
    damageProblem(facts),
    ...circuitProblems(facts, gateway),
    certificateProblem(known, gateway.nowMs),
    workerCertificateProblem(status?.workers ?? [], gateway.nowMs),
    clockProblem(live),
    releaseProblem(live),
    deathNote(status),
  ].filter((one) => typeof one === 'object');
  const errors = found.filter(({ severity }) => severity === 'error');
  const warnings = found.filter(
    ({ severity, code }) => severity === 'warning' && (isAdmin || code === 'no_worker' || code === 'network_saturated'),
  );
  if (isAdmin) return [...errors, ...warnings, ...found.filter(({ severity }) => severity === 'note')];
  return [...errors, ...warnings].map(withoutDetails);
}

/**
 * Adds the coordinators' own reports to the leader's list of members, and counts the voters that can still be lost. The
 * count is negative if fewer than a majority can store entries.
 */
export function describeMembers(status: Pick<PublishedStatus, 'members'>, services: readonly ServiceFacts[]) {
  const members = status.members.map((member) => ({
    ...member,
    software_version: reportOf(member.name, services)?.version ?? null,
    is_disk_full: reportOf(member.name, liveOf(services))?.isDiskFull === true,
  }));
  const voters = members.filter(({ role }) => role === 'voter');
  const working = voters.filter((voter) => voter.is_active && !voter.is_disk_full);
  return { members, tolerated: working.length - majorityOf(voters.length) };
}

function diskProblem({ status, hasLeader }: HealthFacts, live: readonly ServiceFacts[]): Problem | undefined {
  const members = (status?.members ?? []).map((member) =>
    hasLeader ? member : { ...member, is_active: reportOf(member.name, live) !== undefined },
  );
  const full = members.flatMap(({ name }) => reportOf(name, live) ?? []).filter(({ isDiskFull }) => isDiskFull);
  if (full.length === 0) return undefined;
  const { tolerated } = describeMembers({ members }, live);
  const isStopped = tolerated < 0 || full.some(({ isLeader }) => isLeader);
  const names = listOf(full.map(({ name }) => name).sort());
  const effect = isStopped ? 'Tasks wait.' : toleranceText(tolerated);
  return {
    code: 'disk_full',
    severity: isStopped ? 'error' : 'warning',
    summary: "A coordinator's disk is full",
    detail: `The Raft directory of ${names} has less than 512 MiB free. ${effect}`,
    remedy:
      'Free space on the disk of coordinator.raft.raft_dir, or enlarge it, but delete nothing in that directory. The coordinator resumes by itself.',
  };
}

/** Describes the coordinators that a working leader cannot rely on. */
function memberProblems(status: PublishedStatus, services: readonly ServiceFacts[], gateway: GatewayFacts): Problem[] {
  const members = status.members.toSorted((a, b) => a.name.localeCompare(b.name));
  const tolerance = toleranceText(describeMembers(status, services).tolerated);
  const problems: Problem[] = [];
  const lost = members.filter((member) => !member.is_active);
  if (lost.length > 0) {
    const names = listOf(lost.map(({ name }) => name));
    const link = lost.find((member) => member.link_problem)?.link_problem;
    const exited = exitedOf(
      lost.map(({ name }) => name),
      services,
    );
    const cause = exitText(exited) || (link ? `${sentence(link)} ` : '');
    const areRunning = lost.every(({ name }) => reportOf(name, liveOf(services)));
    problems.push({
      code: 'coordinator_unreachable',
      severity: 'warning',
      summary: 'A coordinator is unreachable',
      detail: `The leader cannot reach ${names}. ${cause}${tolerance}`,
      ...(areRunning && exited.length === 0
        ? { remedy: `Check the Raft port and the log of ${names}, which reported to the database a moment ago.` }
        : (replacementOf(exited, gateway) ??
          startAdvice(exited, `Start ${names}, or if it runs, read its log. ${IF_LOG_LOST}`, gateway))),
    });
  }
  const listed = new Set(members.flatMap(({ name }) => reportOf(name, liveOf(services))?.peers ?? []));
  for (const { name, role, is_active: isActive } of members) {
    const isJoining = isActive && status.steady_ms < PROMOTION_MS;
    if (role === 'voter' || isJoining) listed.delete(name);
  }
  if (listed.size > 0) {
    const names = listOf([...listed].sort());
    const cause = exitText(exitedOf([...listed], services));
    problems.push({
      code: 'coordinator_not_voter',
      severity: 'warning',
      summary: 'A configured coordinator is not a voter',
      detail: `The voters do not include ${names}, which coordinator.raft.peers lists. ${cause}${tolerance}`,
      remedy: `Start that coordinator and open its Raft port; the log of the leader, ${status.leader}, says why it cannot join. If you have removed it on purpose, take it out of the other coordinators' settings, and restart them.`,
    });
  }
  const silentMs = (name: string): number =>
    Math.min(status.steady_ms, reportOf(name, services)?.ageMs ?? Number.POSITIVE_INFINITY);
  const silent = members.filter(({ name, is_active }) => is_active && silentMs(name) >= UNREPORTED_MS);
  if (silent.length > 0) {
    const names = listOf(silent.map(({ name }) => name));
    problems.push({
      code: 'coordinator_no_database',
      severity: 'warning',
      summary: 'A coordinator does not write to the database',
      detail: `The cluster is in contact with ${names}, but the database has no recent report from there. A leader without the database schedules no tasks.`,
      remedy: 'Check the database settings of that coordinator, and its connection to PostgreSQL.',
    });
  }
  return problems;
}

/** Explains why no leader has published a status recently, unless the full disks already do. */
function leaderProblem(
  { status, services }: HealthFacts,
  live: readonly ServiceFacts[],
  isFull: boolean,
  gateway: GatewayFacts,
): Problem | undefined {
  const base = { code: 'no_majority', severity: 'error', summary: 'The coordinators have no majority' } as const;
  const voters = status?.members.flatMap(({ name, role }) => (role === 'voter' ? name : [])).sort() ?? [];
  const running = voters.flatMap((voter) => reportOf(voter, live) ?? []);
  const silent = voters.filter((voter) => !reportOf(voter, live));
  if (isFull && running.length >= majorityOf(voters.length)) return undefined;
  const failing = running.find(({ isLeader, error }) => isLeader && error);
  // A leader keeps its followers while it cannot reach the database.
  const leader = failing?.name ?? silent.find((name) => running.some((report) => report.leader === name));
  if (leader !== undefined) {
    const hint = failing ? '' : ' If you stop it, the others elect a new leader.';
    return {
      code: 'coordinator_no_database',
      severity: 'error',
      summary: 'The leader does not write to the database',
      detail: failing
        ? `The leader, ${leader}, reports: ${failing.error}. Tasks wait.`
        : `The other coordinators follow ${leader}, but the database has no recent report from it. Tasks wait.`,
      remedy: `Read the log of ${leader}, and check its database settings and its connection to PostgreSQL.${hint}`,
    };
  }
  // Before the first election, the coordinators are known only from their exits.
  const exited = exitedOf(voters.length === 0 ? services.map(({ name }) => name) : silent, services);
  if (running.length >= majorityOf(voters.length)) {
    return {
      ...base,
      detail: `${running.length} of ${plural(voters.length, 'coordinator')} can reach the database, but none is leading. ${exitText(exited)}Tasks wait.`,
      remedy:
        'Check that the coordinators can reach each other on the Raft port. Their logs name a rejected certificate or a stalled disk.',
    };
  }
  // Only a majority can replace a damaged coordinator, so the others must be started first.
  const damaged = damagedOf(exited);
  const mendable = exited.filter((one) => !damaged.includes(one));
  const startable = silent.filter((voter) => !damaged.some(({ name }) => name === voter));
  const names = voters.length === 0 ? 'a majority of the coordinators, including the first' : listOf(startable);
  const start = `Start ${names}. If they run, their logs say why they cannot use the database, which may belong to another cluster.`;
  return {
    ...base,
    detail:
      voters.length === 0
        ? `No leader has used this database yet. ${exitText(exited)}Tasks wait.`
        : `${listOf(silent)} (${silent.length} of ${voters.length}) stopped, or cannot write to the database. ${exitText(exited)}Tasks wait.`,
    ...(recoveryOf(exited, voters.length, gateway) ?? startAdvice(mendable, start, gateway)),
  };
}

type Advice = Pick<Problem, 'remedy' | 'command'>;
type Exited = ServiceFacts & Required<Pick<ServiceFacts, 'exit'>>;

const hasExit = (report: ServiceFacts | undefined): report is Exited => report?.exit !== undefined;
const exitedOf = (members: readonly string[], services: readonly ServiceFacts[]): Exited[] =>
  members.map((name) => reportOf(name, services)).filter(hasExit);
const damagedOf = (exited: readonly Exited[]) => exited.filter(({ exit }) => exit.code === 'log_corrupt');

/** Returns a sentence, followed by a space, for each of the first exits. */
const exitText = (exited: readonly Exited[]): string =>
  exited
    .slice(0, NAMES_MAX)
    .map((one) => `${describeExit(nameOf(one), one.exit)} `)
    .join('');

/** Says how to start coordinators. `unexplained` is the advice if no error is known. */
function startAdvice(exited: readonly Exited[], unexplained: string, { clusterDir }: GatewayFacts): Advice {
  const correct = 'Correct the cause that the error names.';
  if (clusterDir !== undefined) {
    const command = `zkraft cluster status --dir ${shellWord(clusterDir)}`;
    const remedy =
      exited.length > 0
        ? `${correct} ${LOCAL_RESTART}`
        : `${unexplained} zkraft cluster up restarts a process that exits.`;
    return { remedy: `${remedy} This command shows the processes and names their logs.`, command };
  }
  const remedy =
    exited.length > 0 ? `${correct} Then start the coordinator, unless its service manager does.` : unexplained;
  return { ...RESTART, remedy: `${remedy} ${RESTART.remedy}` };
}

/** Says how to replace a coordinator whose log is damaged or outdated, while the others have a majority. */
function replacementOf(exited: readonly Exited[], { clusterDir }: GatewayFacts): Advice | undefined {
  const [damaged] = damagedOf(exited);
  if (damaged === undefined) return undefined;
  const remove = `zkraft admin raft remove-peer ${shellWord(damaged.name)}`;
  const intro = `A restart does not repair the log. Replace ${damaged.name}, which loses no data`;
  if (clusterDir !== undefined) {
    const remedy = `${intro}: this command moves its Raft directory aside and removes the old member. It then joins again by itself.`;
    return { remedy, command: `${moveAside(damaged, clusterDir)} && ${remove} --dir ${shellWord(clusterDir)}` };
  }
  return {
    remedy: `${intro}: stop it, move its Raft directory aside, run this command, and start it. SETTINGS is operator/settings.yaml of zkraft cluster init. In a container of another coordinator, omit --config.`,
    command: `${remove} --config SETTINGS`,
  };
}

/** Says how to go on if so many logs are damaged that the other voters are no majority. */
function recoveryOf(exited: readonly Exited[], voters: number, { clusterDir }: GatewayFacts): Advice | undefined {
  const damaged = damagedOf(exited);
  if (damaged[0] === undefined || voters - damaged.length >= majorityOf(voters)) return undefined;
  const intro = 'A restart does not repair the log.';
  if (voters !== 1) return { remedy: `${intro} See "Recover from the loss of a majority" in docs/guides/recover.md.` };
  const release = 'zkraft admin raft release-database --force-new-cluster';
  const effect =
    'Tasks and proofs are kept, but invited workers must join again. To restore a backup of the directory instead, see docs/guides/recover.md.';
  if (clusterDir !== undefined) {
    const remedy = `${intro} This command moves the Raft directory aside, and lets the coordinator start with a new one. ${effect}`;
    return { remedy, command: `${moveAside(damaged[0], clusterDir)} && ${release} --dir ${shellWord(clusterDir)}` };
  }
  const remedy = `${intro} Stop the coordinator, move its Raft directory aside, run this command with its settings file, and start it. ${effect}`;
  return { remedy, command: `${release} --config SETTINGS` };
}

/** The new name contains the time of the exit, so that it differs from that of an earlier replacement. */
function moveAside({ name, exit }: Exited, clusterDir: string): string {
  const dir = `${clusterDir}/${name}/raft`;
  return `mv ${shellWord(dir)} ${shellWord(`${dir}.${exit.at.slice(0, 19).replaceAll(/[-:]/g, '')}`)}`;
}

function gatewayExitProblem(services: readonly ServiceFacts[], { nowMs }: GatewayFacts): Problem | undefined {
  const exited = services
    .filter(hasExit)
    .filter(
      ({ role, ageMs, exit }) =>
        role === 'gateway' && ageMs >= SILENT_MS.gateway && nowMs - Date.parse(exit.at) < GATEWAY_EXIT_MS,
    );
  if (exited.length === 0) return undefined;
  return {
    code: 'gateway_unavailable',
    severity: 'warning',
    summary: 'A gateway is not running',
    detail: exitText(exited).trimEnd(),
    remedy: 'Correct the cause that the error names. Then start the gateway, unless its service manager does.',
  };
}

function workerProblem({ capacity, status }: HealthFacts, live: readonly ServiceFacts[]): Problem | undefined {
  const connected = status?.workers.filter(({ liveness }) => liveness === 'active') ?? [];
  const held = connected.find(({ state }) => ['drained', 'quarantined'].includes(state));
  const leader = live.find(({ isLeader }) => isLeader);
  const add = leader?.certificates.some(({ setting }) => setting === 'coordinator.worker_ca_cert_file')
    ? { remedy: 'Start a worker, or invite one and run the printed command.', command: 'zkraft admin workers invite' }
    : {
        remedy: "Start a worker. Add the network's worker.token and TLS settings, if it has any.",
        command: `zkraft worker --worker-coordinator-address ${shellWord(leader?.address ?? 'HOST:PORT')}`,
      };
  const release = held && {
    remedy: 'Release a worker. If it is quarantined, first read its log.',
    command: `zkraft admin workers release ${held.worker_id}`,
  };
  const reasons = connected.flatMap(({ worker_id: id, unschedulable_reason: why }) => (why ? `${id} (${why})` : []));
  const target = leader?.address ?? 'the leader';
  const detail =
    reasons.length > 0
      ? `Connected: ${listOf(reasons)}.`
      : `No worker is connected. If workers are running, read their logs, and check that they can reach ${target}.`;
  const problem = { code: 'no_worker', severity: 'warning', detail, ...(release ?? add) } as const;
  const none = { code: 'no_worker', severity: 'error', summary: 'No worker is available' } as const;
  if (capacity.length === 0) return { ...(backendProblem(status, 'test_failed') ?? problem), ...none };
  if (capacity.every((key) => /[/@]/.test(key))) {
    const detail = 'Every available worker is limited to certain owners or to its pool, so other tasks wait.';
    return { ...problem, summary: 'No shared worker is available', detail };
  }
  return undefined;
}

const BACKEND_PROBLEMS = {
  test_failed: {
    code: 'worker_test_failed',
    summary: 'A worker cannot prove',
    effect: 'failed a test proof, and will start no task',
  },
  gpu_stopped: {
    code: 'gpu_stopped',
    summary: "A worker's GPU process has stopped",
    effect: 'must prove on CPU threads',
  },
} as const;

function backendProblem(status: PublishedStatus | null, kind: keyof typeof BACKEND_PROBLEMS): Problem | undefined {
  const ids = status?.backend_problems.flatMap(({ worker_id: id, problem }) => (problem === kind ? id : [])) ?? [];
  if (ids.length === 0) return undefined;
  const { code, summary, effect } = BACKEND_PROBLEMS[kind];
  const remedy = "Correct the cause that the worker's log gives, and restart the worker.";
  return { code, severity: 'warning', summary, detail: `${listOf(ids)} ${effect}.`, remedy };
}

function deathNote(status: PublishedStatus | null): Problem | undefined {
  if (!status?.recent_deaths?.count) return undefined;
  const { count, workers = count, is_partial: isPartial, tasks_retried: total, latest } = status.recent_deaths;
  const sentences = latest.map(
    ({ worker_id: id, ended_at: at, tasks_retried: tasks, count: times = 1 }) =>
      `${id} was lost ${times > 1 ? `${times} times, last ` : ''}at ${at}, with ${plural(tasks, 'task')} retried.`,
  );
  if (workers > latest.length) {
    const others = latest.length > 0 ? `With ${workers - latest.length} more, the` : 'The';
    sentences.push(`${others} total is ${plural(total, 'task')} retried.`);
  }
  const times = count > workers || isPartial ? ` ${isPartial ? 'at least ' : ''}${count} times` : '';
  const remedy =
    "If that was unexpected, read the worker's log and its host's system log, and start it unless it has returned.";
  return {
    code: 'worker_died',
    severity: 'note',
    summary: `${plural(workers, 'worker')} died${times} in the last hour`,
    detail: sentences.join(' '),
    remedy: `${remedy} ${latest[0] ? 'This command shows' : "The leader's log names"} its host.`,
    ...(latest[0] && { command: `zkraft admin workers show ${latest[0].worker_id}` }),
  };
}

/** Describes the workers that are out of service, other than by an administrator's choice. */
function exclusionProblem(workers: readonly WorkerStatus[]): Problem | undefined {
  const excluded = workers.filter(
    ({ worker_id: id, state, bad_proofs: badProofs }) =>
      state === 'ejected' ||
      state === 'incompatible' ||
      (state === 'quarantined' && badProofs > 0 && !isInvitationName(id)),
  );
  const reasons = excluded.map(({ worker_id: id, state, unschedulable_reason: why }) => `${id} (${why ?? state})`);
  return (
    excluded[0] && {
      code: 'worker_excluded',
      severity: 'warning',
      summary: 'A worker is out of service',
      detail: `This applies to ${listOf(reasons)}.`,
      remedy: 'This command gives the reason and the remedy.',
      command: `zkraft admin workers show ${excluded[0].worker_id}`,
    }
  );
}

const STEPS: Readonly<Record<LeaderStep, string>> = {
  queue: 'read the queue',
  delivery: 'send tasks to workers',
  verification: 'verify proofs',
  results: 'store results',
};

const STAGES: Readonly<Record<LeaderStage, Pick<Problem, 'detail' | 'remedy'>>> = {
  thread: {
    detail: "The leader's main thread is always busy.",
    remedy: 'Submit batches or jobs instead of single tasks, and give the coordinators fast cores of their own.',
  },
  verification: {
    detail: 'Proofs arrive faster than the leader verifies them.',
    remedy: 'Give the coordinators more cores. The leader verifies on half of them, up to four.',
  },
  log: {
    detail: 'Results arrive faster than the coordinators replicate them.',
    remedy: 'Give the coordinators faster disks, and a faster network between them.',
  },
  database: {
    detail: 'Results arrive faster than PostgreSQL stores them.',
    remedy: 'Give PostgreSQL faster cores and disks, and enough memory for its indexes.',
  },
};

/** Says what the leader has observed, and does not guess at a cause. The first error hides its possible effects. */
function progressProblems(symptoms: Symptoms): Problem[] {
  const { failing_step: step, failing_network: network, failing_circuits: circuits = [], unassigned } = symptoms;
  const stalled = { code: 'tasks_stalled', severity: 'error' } as const;
  if (step) {
    const summary = `The leader cannot ${STEPS[step.step] ?? 'process tasks'}`;
    const remedy = 'Read the logs of the leader and of PostgreSQL. The leader keeps trying.';
    return [{ ...stalled, summary, detail: sentence(step.error), remedy }];
  }
  if (unassigned) {
    const detail = `Task ${unassigned.task_id} has waited for at least ${formatMs(unassigned.ms)}, although ${unassigned.worker_id} is free and may run it. The cause is unknown.`;
    const remedy = "Read the leader's log. Restarting the leader loses no task.";
    return [{ ...stalled, summary: 'Tasks are not being assigned', detail, remedy }];
  }
  if (network) return [{ ...attemptProblem(network), severity: 'error', summary: 'All recent attempts have failed' }];
  const problems: Problem[] = [];
  const lost = circuits.find(isLostWithWorker);
  if (lost)
    problems.push({ ...attemptProblem(lost), severity: 'warning', summary: 'A worker was lost during an attempt' });
  const [worst, ...others] = circuits.filter((one) => !isLostWithWorker(one)).sort((a, b) => b.failures - a.failures);
  if (worst) {
    const problem = attemptProblem(worst);
    const more = others.length > 0 ? ` Also failing: ${listOf(others.map((one) => circuitText(one.circuit)))}.` : '';
    const mayBeCircuit = worst.circuit.owner && failureRuleOf(worst.code).fault !== 'unknown';
    const cause = mayBeCircuit ? ' The cause can be the circuit or the network.' : '';
    const summary = "A circuit's recent attempts have failed";
    problems.push({ ...problem, severity: 'warning', summary, detail: `${problem.detail}${cause}${more}` });
  }
  const { saturated, unstarted, unschedulable = [] } = symptoms;
  if (saturated) {
    const summary = 'The network, and not its workers, limits the rate of short proofs';
    // A leader of a later release may name another stage.
    const advice = STAGES[saturated] ?? { remedy: 'See the capacity guide.' };
    problems.push({ code: 'network_saturated', severity: 'warning', summary, ...advice });
  }
  if (unstarted) {
    problems.push({
      ...stalled,
      severity: 'warning',
      summary: 'A worker is slow to start a task',
      detail: `Task ${unstarted.task_id} was assigned to ${unstarted.worker_id} ${formatMs(unstarted.ms)} ago, which is longer than downloading and loading its circuit should take.`,
      remedy: "Read that worker's log.",
    });
  }
  if (unschedulable.length > 0) {
    const needs = unschedulable.map(({ circuit, pool, needed_bytes: bytes }) => {
      const worker = pool === undefined ? 'worker' : `worker of the pool ${pool}`;
      if (bytes === null) return `${circuitText(circuit)} (no ${worker} serves that owner)`;
      const mib = Math.ceil(bytes / 2 ** 20);
      return `${circuitText(circuit)} (no ${worker} offers the ${mib} MiB of memory that they need)`;
    });
    problems.push({
      code: 'tasks_unschedulable',
      severity: 'warning',
      summary: 'Some tasks have no suitable worker',
      detail: `Tasks are waiting for ${listOf(needs)}.`,
      remedy:
        'Start a worker whose invitation covers the owner and the pool, and whose worker.memory_mb is large enough.',
    });
  }
  return problems;
}

/**
 * Returns whether the last attempt ended because its worker fell silent, and nothing points to the circuit. A registered
 * circuit can crash its workers, so it is suspected if that keeps happening.
 */
function isLostWithWorker({ code, failures, circuit }: FailedAttempts): boolean {
  if (code === 'delivery_failed') return true;
  return code === 'lease_expired' && (circuit.owner === '' || failures < SUSPICIOUS_LOSSES);
}

function attemptProblem({ failures, code, circuit, task_id, worker_id }: FailedAttempts) {
  const meaning = isErrorCode(code) ? ` ${ERROR_TABLE[code].text}` : '';
  return {
    code: 'attempts_failing',
    detail: `${plural(failures, 'attempt')} failed, with no proof since. The last was of task ${task_id}, for ${circuitText(circuit)}, on ${worker_id}, with ${code}.${meaning}`,
    remedy: `Read the logs of ${worker_id} and of the leader. After the repair, requeue the failed tasks with zkraft admin tasks requeue --since TIME. The next proof of that circuit clears this message. This command, on a host with the database settings, shows the full error.`,
    command: `zkraft admin tasks show ${task_id}`,
  } as const;
}

function submissionProblem(live: readonly ServiceFacts[]): Problem | undefined {
  const failing = live.filter(({ role, error }) => role === 'gateway' && error);
  return (
    failing[0] && {
      code: 'submissions_failing',
      severity: 'warning',
      summary: 'A gateway could not store its latest submission',
      detail: `The error on ${nameOf(failing[0])} was: ${failing[0].error}.`,
      remedy: 'Read the logs of that gateway and of PostgreSQL. The next task that it stores clears this message.',
    }
  );
}

function releaseProblem(live: readonly ServiceFacts[]): Problem | undefined {
  const versions = [...new Set(live.map(({ version }) => version))].sort();
  if (versions.length < 2) return undefined;
  const namesOf = (version: string) => live.flatMap((one) => (one.version === version ? nameOf(one) : [])).sort();
  return {
    code: 'mixed_releases',
    severity: 'warning',
    summary: 'The hosts run different releases',
    detail: versions.map((version) => `${version} runs on ${listOf(namesOf(version))}.`).join(' '),
    remedy: 'Finish the upgrade or the rollback, one host at a time.',
  };
}

function invitationProblem({ status }: HealthFacts): Problem | undefined {
  const held = status?.workers.find(({ worker_id: id, quarantined }) => quarantined && isInvitationName(id));
  return (
    held && {
      code: 'invitation_quarantined',
      severity: 'warning',
      summary: 'An invitation is quarantined',
      detail: `No worker can join with ${held.worker_id}.`,
      remedy:
        "Find the workers with invalid proofs in the leader's log, and remove their hosts. Then release the invitation.",
      command: `zkraft admin workers release ${held.worker_id}`,
    }
  );
}

function masterKeyProblem(live: readonly ServiceFacts[], { keyError }: GatewayFacts): Problem | undefined {
  const lacking = live.filter(({ lacksMasterKey }) => lacksMasterKey);
  if (keyError === undefined && lacking.length === 0) return undefined;
  const names = [...(keyError ? ['this gateway'] : []), ...lacking.map(nameOf)];
  return {
    code: 'no_master_key',
    severity: keyError !== undefined || lacking.some(({ isLeader }) => isLeader) ? 'error' : 'warning',
    summary: 'A service lacks a master key',
    detail: `Private inputs cannot be decrypted by ${listOf(names)}.`,
    remedy: "Put all of the database's master keys into encryption.key there, and restart the service.",
  };
}

function damageProblem({ damagedFiles }: HealthFacts): Problem | undefined {
  const [first] = damagedFiles;
  if (first === undefined) return undefined;
  const names = damagedFiles.map(
    (one) => `the ${one.file} file of ${circuitText(one)} (version ${one.version.slice(0, 8)})`,
  );
  return {
    code: 'circuit_file_damaged',
    severity: 'warning',
    summary: 'A stored circuit file is damaged',
    detail: `The storage has lost or changed ${listOf(names)}. Tasks fail on workers that have not cached the file.`,
    remedy: `Add that version of ${first.id} again, with its original options and files${asOwner(first)}. Then requeue the failed tasks with zkraft admin tasks requeue --since TIME, and check the disks of PostgreSQL or the S3 bucket.`,
    command: repairCommand(first),
  };
}

/** With `--stage`, the command cannot change the default version, even if it is given an earlier key or other options. */
function repairCommand({ id, owner, file, isVerified }: HealthFacts['damagedFiles'][number]): string {
  if (owner)
    return `zkraft circuits add ${id} --zkey FILE --wasm FILE${isVerified ? ' --r1cs FILE --ptau FILE' : ''} --stage`;
  // A key rotation keeps the other files that zkraft setup published.
  const isFromRotation = isVerified && ['zkey', 'vkey', 'manifest'].includes(file);
  return isFromRotation
    ? `zkraft circuits set-key ${id} --zkey FILE --ptau FILE --stage`
    : `zkraft setup --circuit ${id} --publish --data-dir DIR`;
}

function circuitProblems({ hasCircuit, circuits, treeShapes }: HealthFacts, gateway: GatewayFacts): Problem[] {
  const base = { code: 'no_circuit_key', severity: hasCircuit ? 'warning' : 'error' } as const;
  const allow = 'set circuits.allow_single_party_keys on the gateways if every verifier trusts that party';
  const problems: Problem[] = [];
  const rejected = circuits.filter(({ isSingleParty }) => isSingleParty && !gateway.allowsSingleParty);
  if (rejected[0] !== undefined) {
    problems.push({
      ...base,
      summary: 'A circuit has no trusted key',
      detail: `The gateway rejects tasks for ${listOf(rejected.map(circuitText))}, because one party generated the keys.`,
      remedy: `Install a ceremony key with this command${asOwner(rejected[0])}, or ${allow}.`,
      command: `zkraft circuits set-key ${rejected[0].id} --zkey FILE --ptau FILE`,
    });
  }
  const suspended = circuits.filter(({ isSuspended }) => isSuspended);
  if (suspended[0] !== undefined) {
    problems.push({
      ...base,
      code: 'circuit_suspended',
      summary: 'A circuit is suspended',
      detail: `The tasks of ${listOf(suspended.map(circuitText))} are rejected or wait.`,
      remedy: `When the reason for the suspension is gone, resume the circuit with this command${asOwner(suspended[0])}.`,
      command: `zkraft circuits resume ${suspended[0].id}`,
    });
  }
  const { keyProvider } = gateway;
  const work = keyProvider?.describe();
  if (work !== undefined) {
    problems.push({
      ...base,
      severity: 'note',
      summary: 'A circuit has no keys yet',
      detail: `The network is ${work}.`,
      remedy: 'Wait. Requests for the circuit continue when it has keys.',
    });
  }
  if (keyProvider?.hasAllDepths) return problems;
  const missing = treeShapes
    .filter(({ isSparse }) => !(isSparse && keyProvider))
    .map(({ depth, isSparse }) => (isSparse ? sparseCircuitId : merkleCircuitId)(depth))
    .filter((circuitId) => !circuits.some(({ id, owner }) => owner === '' && id === circuitId));
  if (missing.length > 0 || (!hasCircuit && problems.length === 0)) {
    problems.push({
      ...base,
      summary: hasCircuit || problems.length > 0 ? 'A circuit has no keys' : 'No circuit has usable keys',
      ...(missing.length > 0 && { detail: `Stored trees need ${listOf(missing)}.` }),
      remedy: gateway.allowsSingleParty
        ? 'Publish keys with this command, or register your own circuit.'
        : `Publish keys with this command. One party generates them, so then install a ceremony key with zkraft circuits set-key ID --zkey FILE --ptau FILE, or ${allow}.`,
      command: `zkraft setup --circuit ${missing.slice(0, NAMES_MAX).join() || merkleCircuitId(20)} --publish`,
    });
  }
  return problems;
}

function certificateProblem(services: readonly ServiceFacts[], nowMs: number): Problem | undefined {
  const all = services.flatMap((service) =>
    service.certificates.map(({ setting, isCa, expiresAtMs }) => ({
      name: `the ${isCa ? 'CA ' : ''}certificate in ${setting} of ${nameOf(service)}`,
      isCa,
      expiresAtMs,
    })),
  );
  const expiry = expiryOf(all, nowMs, 'A certificate');
  if (expiry === undefined) return undefined;
  // A renewal cannot make a certificate outlast its CA.
  if (all.some(({ isCa, expiresAtMs }) => isCa && expiresAtMs - nowMs < EXPIRY_WARNING_MS)) {
    const remedy =
      'If zkraft cluster init created the CA, repeat that with --new-ca and follow its steps. Otherwise, create a new CA and append it to every CA file. Then issue new certificates, invite the workers again, and remove the old CA. Restart the services after each step, one host at a time.';
    return { ...expiry, remedy };
  }
  return {
    ...expiry,
    remedy:
      'Replace the certificates and restart the services, one host at a time. If zkraft cluster init wrote them to DIR, run this command, then copy each folder to its host and run its start script.',
    command: 'zkraft cluster init --out DIR --renew',
  };
}

function workerCertificateProblem(workers: readonly WorkerStatus[], nowMs: number): Problem | undefined {
  const all = workers.flatMap(({ worker_id: id, liveness, certificate_expires_at: at }) =>
    at === null || !['active', 'suspect'].includes(liveness)
      ? []
      : { name: `the certificate of ${id}`, expiresAtMs: Date.parse(at) },
  );
  const expiry = expiryOf(all, nowMs, "A worker's certificate");
  const remedy =
    'A worker that joined with a token renews its certificate by itself, and logs why it cannot. On another worker, replace tls.cert_file and restart it.';
  return expiry && { ...expiry, remedy };
}

/** An expired certificate is only a warning, because open connections keep working. */
function expiryOf(all: readonly { name: string; expiresAtMs: number }[], nowMs: number, subject: string) {
  const due = all
    .filter(({ expiresAtMs }) => expiresAtMs - nowMs < EXPIRY_WARNING_MS)
    .sort((a, b) => a.expiresAtMs - b.expiresAtMs);
  if (due[0] === undefined) return undefined;
  const { name, expiresAtMs } = due[0];
  const hasExpired = expiresAtMs <= nowMs;
  const expiry = `${hasExpired ? 'expired' : 'expires'} at ${new Date(expiresAtMs).toISOString()}`;
  const others = due.length > 1 ? ` Also due within 30 days: ${listOf(due.slice(1).map((one) => one.name))}.` : '';
  return {
    code: hasExpired ? 'certificate_expired' : 'certificate_expiring',
    severity: 'warning',
    summary: `${subject} ${hasExpired ? 'has expired' : 'expires soon'}`,
    detail: sentence(`${name} ${expiry}, after which new connections fail`) + others,
  } as const;
}

function clockProblem(live: readonly ServiceFacts[]): Problem | undefined {
  const skewed = live.filter(({ skewMs }) => Math.abs(skewMs) > SKEW_MS_MAX);
  if (skewed[0] === undefined) return undefined;
  const { skewMs: firstMs } = skewed[0];
  const offset = (ms: number): string => `${formatMs(Math.abs(ms))} ${ms > 0 ? 'ahead of' : 'behind'}`;
  const clocks = skewed.map((service) => `${nameOf(service)} is ${offset(service.skewMs)} the database's`);
  const isDatabase = live.length > 1 && live.every(({ skewMs }) => Math.abs(skewMs - firstMs) <= SKEW_MS_MAX / 2);
  return {
    code: 'clock_skew',
    severity: 'warning',
    summary: 'A clock is wrong',
    detail: isDatabase
      ? `The clock of the database is ${offset(-firstMs)} the clocks of all services.`
      : `The clock of ${listOf(clocks)}.`,
    remedy: 'Synchronize the clock of that host. With systemd, run this command there as root.',
    command: 'timedatectl set-ntp true',
  };
}

/** Returns the reports of the services that are running. */
export const liveOf = (services: readonly ServiceFacts[]) =>
  services.filter(({ role, ageMs }) => ageMs < SILENT_MS[role]);
const reportOf = (member: string, services: readonly ServiceFacts[]) =>
  services.find(({ role, name }) => role === 'coordinator' && name === member);
const majorityOf = (voters: number): number => Math.floor(voters / 2) + 1;
const toleranceText = (count: number): string =>
  `${count > 0 ? plural(count, 'more coordinator') : 'No further coordinator'} can be lost.`;
const circuitText = ({ id, owner }: OwnedCircuit): string => (owner ? `${id} of the owner ${owner}` : id);
const asOwner = ({ owner }: OwnedCircuit): string => owner && ` and an API key of the owner ${owner}`;
const nameOf = ({ role, name }: ServiceFacts): string => (name.startsWith(role) ? name : `${role} ${name}`);
const sentence = (text: string): string => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;

function listOf(names: readonly string[]): string {
  const shown = names.length > NAMES_MAX ? [...names.slice(0, NAMES_MAX), `${names.length - NAMES_MAX} more`] : names;
  return new Intl.ListFormat('en-GB').format(shown);
}
