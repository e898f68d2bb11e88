/**
 * The diagnosis that `/health` returns, and that `zkraft status` and the console display: a pure function from what the
 * services have written to the database to problems and their remedies. See "Diagnosis" in docs/design/gateway.md.
 */
import type { Static } from 'typebox';
import type { problem } from '../api/service.ts';
import { isInvitationName, plural, type ZkraftError } from '../common/index.ts';
import { merkleCircuitId, sparseCircuitId } from '../prover/internal.ts';
import type { HealthFacts, ServiceFacts, WorkerStatus } from '../store/index.ts';

export type Problem = Static<typeof problem>;

/** What the gateway that responds knows about itself. */
export interface GatewayFacts {
  readonly nowMs: number;
  readonly allowsSingleParty: boolean;
  /** Whether the gateway generates the keys of sparse trees on demand. */
  readonly providesKeys: boolean;
  readonly keyError: ZkraftError | undefined;
}

/** These two equal the thresholds of the alerts in docker/monitoring/alerts.yml. */
const EXPIRY_WARNING_MS = 30 * 86_400_000;
const SKEW_MS_MAX = 60_000;
/** Age from which a report is out of date. A coordinator reports every 2 s, and a gateway between its cleanups. */
const SILENT_MS = { coordinator: 5_000, gateway: 60_000 };
const NAMES_MAX = 5;

const RESTART = {
  remedy:
    'On a host from zkraft cluster init, run this command as root, or with --user if a normal user started the host.',
  command: 'systemctl restart zkraft-coordinator',
};

/** Describes a database that the gateway cannot use. No API key can be checked then, so every caller gets the remedy. */
export const databaseProblem = ({ code, message }: ZkraftError): Problem => ({
  code: 'database_unavailable',
  severity: 'error',
  summary: `The database is ${code === 'database_unavailable' ? 'unavailable' : 'unusable'}`,
  detail: sentence(message),
  remedy:
    code === 'database_unavailable'
      ? 'If PostgreSQL has stopped or is a standby, start or promote it. Otherwise, check its load, its disk and the connection from the gateway. The services reconnect by themselves.'
      : 'Check the logs of the gateway and of PostgreSQL.',
});

/**
 * Returns the problems, errors first. Only an administrator gets the details, the real remedies and the warnings, except
 * that every caller is warned about the workers, because its own tasks may wait.
 */
export function diagnose(facts: HealthFacts, gateway: GatewayFacts, isAdmin: boolean): Problem[] {
  const live = facts.services.filter(({ role, ageMs }) => ageMs < SILENT_MS[role]);
  const members = facts.status?.members.map(({ name }) => name) ?? [];
  // A coordinator cannot start with an expired certificate, so the last report of a silent member still counts.
  const known = facts.services.filter((service) => live.includes(service) || members.includes(service.name));
  const found = [
    coordinatorProblem(facts, live),
    facts.hasLeader && workerProblem(facts, live),
    facts.hasLeader && invitationProblem(facts),
    masterKeyProblem(live, gateway),
    ...circuitProblems(facts, gateway),
    certificateProblem(known, gateway.nowMs),
    facts.hasLeader && workerCertificateProblem(facts.status?.workers ?? [], gateway.nowMs),
    clockProblem(live),
  ].filter((one) => typeof one === 'object');
  const errors = found.filter(({ severity }) => severity === 'error');
  const warnings = found.filter(({ severity, code }) => severity === 'warning' && (isAdmin || code === 'no_worker'));
  if (isAdmin) return [...errors, ...warnings];
  const remedy = 'Tell the operator. With an admin key, zkraft status shows the cause and the remedy.';
  return [...errors, ...warnings].map(({ code, severity, summary }) => ({ code, severity, summary, remedy }));
}

function coordinatorProblem({ hasLeader, status }: HealthFacts, live: readonly ServiceFacts[]): Problem | undefined {
  const members = status?.members.toSorted((a, b) => a.name.localeCompare(b.name)) ?? [];
  if (hasLeader) {
    const lost = members.filter((member) => !member.is_active).map(({ name }) => name);
    if (lost.length === 0) return undefined;
    return {
      code: 'coordinator_unreachable',
      severity: 'warning',
      summary: 'A coordinator is unreachable',
      detail: `The leader cannot reach ${listOf(lost)}.`,
      remedy: `Start ${listOf(lost)}, or check the Raft port. ${RESTART.remedy}`,
      command: RESTART.command,
    };
  }
  const base = { code: 'no_majority', severity: 'error', summary: 'The coordinators have no majority' } as const;
  const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name);
  const silent = voters.filter((voter) => !live.some(({ role, name }) => role === 'coordinator' && name === voter));
  if (status && 2 * silent.length < voters.length) {
    // A leader keeps its followers while it cannot reach the database.
    const leader = silent.includes(status.leader)
      ? `If the last leader, ${status.leader}, still runs, restore its connection to PostgreSQL or stop it. `
      : '';
    return {
      ...base,
      detail: `${voters.length - silent.length} of ${plural(voters.length, 'coordinator')} can reach the database, but none is leading. Tasks wait.`,
      remedy: `${leader}Check that the coordinators can reach each other on the Raft port. Their logs name any certificate that they reject.`,
    };
  }
  return {
    ...base,
    detail:
      voters.length === 0
        ? 'No leader has used this database yet. Tasks wait.'
        : `${listOf(silent)} (${silent.length} of ${voters.length}) stopped, or cannot reach the database. Tasks wait.`,
    remedy: `Start ${voters.length === 0 ? 'a majority of the coordinators, including the first' : listOf(silent)}. If they run, their logs say why they cannot use the database, which may belong to another cluster. ${RESTART.remedy}`,
    command: RESTART.command,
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
        command: `zkraft worker --worker-coordinator-address ${leader?.address ?? 'HOST:PORT'}`,
      };
  const release = held && {
    remedy: 'Release a worker. If it is quarantined, first read its log.',
    command: `zkraft admin workers release ${held.worker_id}`,
  };
  const reasons = connected.flatMap(({ worker_id: id, unschedulable_reason: why }) => (why ? `${id} (${why})` : []));
  const detail = reasons.length > 0 ? `Connected: ${listOf(reasons)}.` : 'No worker is connected.';
  const problem = { code: 'no_worker', severity: 'warning', detail, ...(release ?? add) } as const;
  if (capacity.length === 0) return { ...problem, severity: 'error', summary: 'No worker is available' };
  if (capacity.every((key) => key.includes('/'))) {
    const detail = "Every available worker is limited to certain owners, so other owners' tasks wait.";
    return { ...problem, summary: 'No shared worker is available', detail };
  }
  return undefined;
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
  return {
    code: 'no_master_key',
    severity: keyError !== undefined || lacking.some(({ isLeader }) => isLeader) ? 'error' : 'warning',
    summary: 'A service lacks a master key',
    detail: `Private inputs cannot be decrypted by ${listOf([...(keyError ? ['this gateway'] : []), ...lacking.map(nameOf)])}.`,
    remedy: "Put all of the database's master keys into encryption.key there, and restart the service.",
  };
}

function circuitProblems({ hasCircuit, builtIn, treeShapes }: HealthFacts, gateway: GatewayFacts): Problem[] {
  const base = { code: 'no_circuit_key', severity: hasCircuit ? 'warning' : 'error' } as const;
  const allow = 'set circuits.allow_single_party_keys on the gateways if every verifier trusts that party';
  const problems: Problem[] = [];
  const rejected = builtIn.filter(({ isSingleParty }) => isSingleParty && !gateway.allowsSingleParty);
  if (rejected[0] !== undefined) {
    problems.push({
      ...base,
      summary: 'A circuit has no trusted key',
      detail: `The gateway rejects tasks for ${listOf(rejected.map(({ id }) => id))}, because one party generated the keys.`,
      remedy: `Install a ceremony key with this command, or ${allow}.`,
      command: `zkraft circuits set-key ${rejected[0].id} --zkey FILE --ptau FILE`,
    });
  }
  const suspended = builtIn.filter(({ isSuspended }) => isSuspended);
  if (suspended[0] !== undefined) {
    problems.push({
      ...base,
      code: 'circuit_suspended',
      summary: 'A built-in circuit is suspended',
      detail: `The tasks of ${listOf(suspended.map(({ id }) => id))} are rejected or wait.`,
      remedy: 'Resume the circuit when the reason for its suspension is gone.',
      command: `zkraft circuits resume ${suspended[0].id}`,
    });
  }
  const missing = treeShapes
    .filter(({ isSparse }) => !(isSparse && gateway.providesKeys))
    .map(({ depth, isSparse }) => (isSparse ? sparseCircuitId : merkleCircuitId)(depth))
    .filter((circuitId) => !builtIn.some(({ id }) => id === circuitId));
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
      'Create a new CA and append it to every CA file. Then issue new certificates, invite the workers again, and remove the old CA. Restart the services after each step, one host at a time.';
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
    at === null || liveness === 'unregistered' ? [] : { name: `the certificate of ${id}`, expiresAtMs: Date.parse(at) },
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
  const others = due.length > 1 ? ` Also due within 30 days: ${listOf(due.slice(1).map((one) => one.name))}.` : '';
  return {
    code: hasExpired ? 'certificate_expired' : 'certificate_expiring',
    severity: 'warning',
    summary: `${subject} ${hasExpired ? 'has expired' : 'expires soon'}`,
    detail: `${sentence(`${name} ${hasExpired ? 'expired' : 'expires'} at ${new Date(expiresAtMs).toISOString()}, after which new connections fail`)}${others}`,
  } as const;
}

function clockProblem(live: readonly ServiceFacts[]): Problem | undefined {
  const skewed = live.filter(({ skewMs }) => Math.abs(skewMs) > SKEW_MS_MAX);
  if (skewed[0] === undefined) return undefined;
  const { skewMs: firstMs } = skewed[0];
  const offset = (ms: number): string => `${Math.round(Math.abs(ms) / 1_000)} s ${ms > 0 ? 'ahead of' : 'behind'}`;
  const isDatabase = live.length > 1 && live.every(({ skewMs }) => Math.abs(skewMs - firstMs) <= SKEW_MS_MAX / 2);
  return {
    code: 'clock_skew',
    severity: 'warning',
    summary: 'A clock is wrong',
    detail: isDatabase
      ? `The clock of the database is ${offset(-firstMs)} the clocks of all services.`
      : `The clock of ${listOf(skewed.map((service) => `${nameOf(service)} is ${offset(service.skewMs)} the database's`))}.`,
    remedy: 'Synchronize the clock of that host. With systemd, run this command there as root.',
    command: 'timedatectl set-ntp true',
  };
}

const nameOf = ({ role, name }: ServiceFacts): string => (name.startsWith(role) ? name : `${role} ${name}`);
const sentence = (text: string): string => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;

function listOf(names: readonly string[]): string {
  const shown = names.length > NAMES_MAX ? [...names.slice(0, NAMES_MAX), `${names.length - NAMES_MAX} more`] : names;
  return new Intl.ListFormat('en-GB').format(shown);
}
