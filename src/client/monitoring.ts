/** The SDK's methods for the caller's identity, statistics, task histories and the status of the cluster. */
import { callOptions, pathSegment, type Transport, withQuery } from './transport.ts';
import type { CallOptions, MonitoringClient } from './types.ts';
import { readCamelCase, readSubmissions } from './wire.ts';

export function createMonitoringClient(transport: Transport): MonitoringClient {
  const send = async (method: 'GET' | 'POST', path: string, options: CallOptions = {}) =>
    (await transport.send({ method, path: `api/v1/${path}`, ...callOptions(options) })).body;
  const changeWorker = (action: string) => async (workerId: string, options?: CallOptions) => {
    await send('POST', `cluster/workers/${pathSegment(workerId, 'workerId')}/${action}`, options);
  };
  return {
    identity: async (options) => readCamelCase(await send('GET', 'identity', options), 'scopes'),
    statistics: async ({ window, network, ...options } = {}) =>
      readCamelCase(
        await send('GET', withQuery(network ? 'cluster/statistics' : 'statistics', { window }), options),
        'points',
      ),
    submissions: async ({ status, circuitId, limit, cursor, ...options } = {}) =>
      readSubmissions(
        await send('GET', withQuery('submissions', { status, circuit_id: circuitId, limit, cursor }), options),
      ),
    taskHistory: async (taskId, options) =>
      readCamelCase(await send('GET', `tasks/${pathSegment(taskId, 'taskId')}/history`, options), 'events'),
    clusterStatus: async (options) => readCamelCase(await send('GET', 'cluster', options), 'workers'),
    drainWorker: changeWorker('drain'),
    releaseWorker: changeWorker('release'),
  };
}
