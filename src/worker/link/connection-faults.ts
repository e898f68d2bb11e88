/** Explains in plain words why a worker has no leader, from the errors of its connection attempts. */
import { quarantineAdvice, type WorkerAdvice, workerAdvice } from '../../common/index.ts';
import { proxyFor } from '../../common/proxy.ts';
import { proxyProblemIn, type RemoteError } from '../../common/rpc/index.ts';

export type Condition = WorkerAdvice & { readonly state: string };

export interface Fault {
  /** A clause that starts with the coordinator's address. */
  readonly problem: string;
  readonly remedy: string;
}

const CHECK_ADDRESS = 'Start the coordinators, or correct worker.coordinator_address.';
const CHECK_PROXY = 'Check that variable, the proxy and the coordinators, or add the coordinators to no_proxy.';
export const CHECK_NETWORK = 'Check that the coordinators run, and that no firewall blocks their port.';

/** Patterns in the messages of gRPC, Node.js and OpenSSL, each with its problem and remedy. The first match applies. */
const TRANSPORT_FAULTS: readonly (readonly [RegExp, string, string])[] = [
  [/ECONNREFUSED/, 'refuses connections', CHECK_ADDRESS],
  [
    /ENOTFOUND|EAI_AGAIN|Name resolution failed/,
    'has a host name that does not resolve',
    'Check DNS, or correct worker.coordinator_address.',
  ],
  [/EHOSTUNREACH|ENETUNREACH/, 'is unreachable', CHECK_NETWORK],
  [/ETIMEDOUT|Deadline exceeded/, 'does not respond', CHECK_NETWORK],
  [
    /certificate (has expired|is not yet valid)/,
    'has a certificate that is not valid at this time',
    "Check this host's clock, or renew the coordinator's certificate.",
  ],
  [
    /does not match certificate/,
    'has a certificate for another host name',
    "Set worker.coordinator_address to a name in the coordinator's certificate.",
  ],
  [
    /self.signed|unable to (verify|get)|certificate signature|certificate purpose|subtree violation/,
    'has a certificate that this worker does not trust',
    "Set tls.ca_file to the network's CA, or join again with a new token.",
  ],
];

/**
 * Describes the error of a call to a coordinator. `usesTls` is undefined if the TLS settings are not in doubt, because
 * they have just worked or come from a join token. Throws `config_invalid` for an invalid proxy variable.
 */
export function describeFault(address: string, error: RemoteError, usesTls?: boolean): Fault {
  if (error.code === 'plaintext_refused') {
    const remedy = 'Set tls.ca_file or, on a network that you trust, worker.allow_plaintext.';
    return { problem: `${address} is beyond loopback, and this worker does not use TLS`, remedy };
  }
  const proxy = error.isTyped ? undefined : proxyFor('grpc', address);
  const proxyProblem = proxy && proxyProblemIn(error);
  if (proxy && proxyProblem)
    return { problem: `${address} is behind ${proxy.label}, which ${proxyProblem}`, remedy: CHECK_PROXY };
  const subject = proxy ? `${address}, through ${proxy.label},` : address;
  const fault = (problem: string, remedy: string): Fault => ({ problem: `${subject} ${problem}`, remedy });
  if (error.code === 'not_leader')
    return fault('is not the leader', 'If this lasts, start a majority of the coordinators.');
  if (error.isTyped)
    return fault(`responded: ${shortened(error.message)}`, "If this lasts, read that coordinator's log.");
  const known = TRANSPORT_FAULTS.find(([pattern]) => pattern.test(error.message));
  if (known !== undefined) return fault(known[1], known[2]);
  const checkTls = usesTls
    ? "This worker uses TLS: check that the coordinator does too, and that each side trusts the other's certificate."
    : 'This worker does not use TLS: if the coordinator requires it, join with a token or set tls.ca_file.';
  return fault('closed the connection', usesTls === undefined ? CHECK_NETWORK : checkTls);
}

/** Limits the length of a coordinator's text. */
export const shortened = (text: string): string => text.slice(0, 500);

/** Time after which the fault of an address that is no longer tried, such as a former leader's, is forgotten. */
const FAULT_MS_MAX = 120_000;
const FAULTS_MAX = 32;
const FAULTS_SHOWN_MAX = 3;

/** The latest fault of each coordinator. The explanation therefore stays the same while the worker tries them in turn. */
export class ConnectionFaults {
  readonly #faults = new Map<string, Fault & { readonly error: RemoteError; readonly atMs: number }>();

  record(address: string, error: RemoteError, fault: Fault, nowMs: number): void {
    this.#faults.delete(address);
    // A redirect to the leader is not a fault.
    if (!error.leaderGrpcAddress) this.#faults.set(address, { error, atMs: nowMs, ...fault });
    for (const [other, { atMs }] of this.#faults)
      if (nowMs - atMs > FAULT_MS_MAX || this.#faults.size > FAULTS_MAX) this.#faults.delete(other);
  }

  clear(): void {
    this.#faults.clear();
  }

  /** `unjoinedDir` is the data directory of a worker that has never been told which network to use. */
  explain(workerId: string, unjoinedDir?: string): Condition {
    const state = 'disconnected';
    // A coordinator's own response says more than a transport error, so it comes first.
    const faults = [...this.#faults.values()].sort(
      (a, b) => Number(b.error.isTyped) - Number(a.error.isTyped) || a.problem.localeCompare(b.problem),
    );
    const [first] = faults;
    if (first === undefined) return { state, ...workerAdvice('The worker is looking for the leader.') };
    const quarantine = faults.find(({ error }) => error.code === 'worker_quarantined');
    if (quarantine !== undefined)
      return { state: 'quarantined', ...quarantineAdvice(quarantine.error.details.worker ?? workerId) };
    const deferred = faults.find(({ error }) => error.code === 'join_deferred');
    if (deferred !== undefined) {
      const reason = `The leader has forgotten the worker, and ${shortened(deferred.error.message)}.`;
      return { state, ...workerAdvice(reason, 'The worker joins again as soon as it can.') };
    }
    const problems = faults
      .slice(0, FAULTS_SHOWN_MAX)
      .map(({ problem }) => problem)
      .join('; ');
    if (unjoinedDir === undefined || first.error.isTyped)
      return {
        state,
        ...workerAdvice(`The worker has no leader: ${problems}.`, `${first.remedy} The worker keeps trying.`),
      };
    const advice = workerAdvice(
      `The worker has not joined a network: ${unjoinedDir} holds no identity, and the default address ${problems}.`,
      'If it joined in another directory, start it there or give --data-dir. Otherwise get a token from zkraft admin workers invite --out join-token, and run:',
      'zkraft worker --join-file join-token',
    );
    return { state, ...advice };
  }
}
