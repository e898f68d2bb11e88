/** The SDK's methods for the gateway's health, the caller's identity, statistics, task histories and the cluster. */
import { AbortScope, certificateFault, isUuid, ZkraftError } from '../../common/core/index.ts';
import type { Health, Problem } from '../api-types.ts';
import {
  callOptions,
  cancelled,
  checkShape,
  HEALTH_TIMEOUT_MS,
  noResponse,
  pathSegment,
  type Transport,
} from '../transport/transport.ts';
import type { CallOptions, GatewayHealth, MonitoringClient } from '../types.ts';

/** Time for which `health` waits for the other gateways after one has said that the network can prove. */
const STRAGGLER_MS = 2_000;

/** The only problem that the gateway cannot diagnose itself. */
function gatewayProblem(error: ZkraftError): Problem {
  const fault = certificateFault(error);
  const base = { code: 'gateway_unavailable', severity: 'error', detail: `${error.problem}.` } as const;
  if (fault === 'untrusted') {
    const remedy = "Log in to this URL with the CA's certificate. A Node.js program reads it from NODE_EXTRA_CA_CERTS.";
    const command = 'zkraft login URL --ca-file FILE';
    return { ...base, summary: "The gateway's certificate is not from a trusted CA", remedy, command };
  }
  if (fault === undefined) {
    const remedy = 'Check the URL and the connection, and start the gateway or use another one of the network.';
    return { ...base, summary: 'The gateway is unreachable', remedy };
  }
  return {
    ...base,
    summary: "The gateway's certificate has expired",
    remedy:
      'Replace it and restart the gateway. If zkraft cluster init wrote it to DIR, run this command, then copy each folder to its host and run its start script. If the CA has expired too, use --new-ca instead of --renew.',
    command: 'zkraft cluster init --out DIR --renew',
  };
}

async function health(transport: Transport, options: CallOptions = {}): Promise<GatewayHealth> {
  const caller = transport.signalOf(options);
  const late = new AbortScope(caller);
  let timer: ReturnType<typeof setTimeout> | undefined;
  const { signal } = late;
  const call = { accept: [503], timeoutMs: HEALTH_TIMEOUT_MS, retriesMax: 0, ...callOptions({ ...options, signal }) };
  async function ask(gateway: URL): Promise<GatewayHealth> {
    try {
      const { status, body } = await transport.send({ method: 'GET', path: 'health', ...call }, gateway);
      // A gateway that is shutting down runs no checks.
      if (body.code === 'shutting_down') throw new ZkraftError('shutting_down', `${gateway.origin} is shutting down`);
      if (body.can_prove) timer ??= setTimeout(() => late.abort(), STRAGGLER_MS);
      return { ...checkShape<Health>(body, { problems: 'array' }), healthy: status === 200 };
    } catch (thrown) {
      if (caller?.aborted) throw cancelled(caller);
      const error = late.signal.aborted ? noResponse(gateway, thrown, true) : ZkraftError.from(thrown);
      return { healthy: false, status: 'unavailable', checks: {}, can_prove: null, problems: [gatewayProblem(error)] };
    }
  }
  const answers = await Promise.all(transport.gateways.map(ask)).finally(() => {
    clearTimeout(timer);
    late.release();
  });
  const best = answers.reduce((a, b) => (rankOf(b) > rankOf(a) ? b : a));
  if (best.can_prove === null) return { ...best, problems: answers.flatMap(({ problems }) => problems) };
  const warnings = answers.flatMap((answer, i): Problem[] => {
    const [problem] = answer.problems;
    if (problem === undefined || rankOf(answer) === rankOf(best)) return [];
    return [{ ...problem, severity: 'warning', summary: `${problem.summary} (${transport.gateways[i]?.host})` }];
  });
  return { ...best, problems: [...best.problems, ...warnings] };
}

/** Orders gateways: unreachable, without a database, unable to prove, able to prove. */
const rankOf = ({ can_prove, healthy }: GatewayHealth): number =>
  can_prove === null ? -1 : Number(healthy) + Number(can_prove);

export function createMonitoringClient(transport: Transport): MonitoringClient {
  return {
    health: (options) => health(transport, options),
    identity: (options) => transport.get('api/v1/identity', options, { scopes: 'array' }),
    statistics: ({ network, ...options } = {}) =>
      transport.query(network ? 'api/v1/cluster/statistics' : 'api/v1/statistics', options, { points: 'array' }),
    submissions: (options) => transport.query('api/v1/submissions', options, { submissions: 'array' }),
    submissionCounts: (options) => transport.query('api/v1/submissions/counts', options, { counts: 'object' }),
    async resolveTaskId(prefix, options) {
      if (isUuid(prefix)) return prefix;
      const path = `api/v1/task-ids/${pathSegment(prefix, 'prefix')}`;
      return (await transport.get<{ task_id: string }>(path, options, { task_id: 'string' })).task_id;
    },
    taskHistory: async (taskId, options) =>
      await transport.get(`api/v1/tasks/${pathSegment(taskId, 'taskId')}/history`, options, { events: 'array' }),
    clusterStatus: (options) => transport.get('api/v1/cluster', options, { workers: 'array' }),
    networkUsage: (options) => transport.query('api/v1/cluster/usage', options, { rows: 'array' }),
  };
}
