/** The SDK's methods for the gateway's health, the caller's identity, statistics, task histories and the cluster. */
import type { HealthChecks } from './api-types.ts';
import { callOptions, pathSegment, type Transport } from './transport.ts';
import type { MonitoringClient } from './types.ts';

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

export function createMonitoringClient(transport: Transport): MonitoringClient {
  return {
    async health(options = {}) {
      const { status, body } = await transport.send({
        method: 'GET',
        path: 'health',
        accept: [503],
        ...callOptions(options),
      });
      // A gateway that is shutting down runs no checks.
      return { status: 'unavailable', checks: {}, ...(body as Partial<HealthChecks>), healthy: status === 200 };
    },
    identity: (options) => transport.get('api/v1/identity', options, { scopes: 'array' }),
    statistics: ({ network, ...options } = {}) =>
      transport.query(network ? 'api/v1/cluster/statistics' : 'api/v1/statistics', options, { points: 'array' }),
    submissions: (options) => transport.query('api/v1/submissions', options, { submissions: 'array' }),
    submissionCounts: (options) => transport.query('api/v1/submissions/counts', options, { counts: 'object' }),
    async resolveTaskId(prefix, options) {
      if (UUID.test(prefix)) return prefix;
      const path = `api/v1/task-ids/${pathSegment(prefix, 'prefix')}`;
      return (await transport.get<{ task_id: string }>(path, options, { task_id: 'string' })).task_id;
    },
    taskHistory: async (taskId, options) =>
      await transport.get(`api/v1/tasks/${pathSegment(taskId, 'taskId')}/history`, options, { events: 'array' }),
    clusterStatus: (options) => transport.get('api/v1/cluster', options, { workers: 'array' }),
  };
}
