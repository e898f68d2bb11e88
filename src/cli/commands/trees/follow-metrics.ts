/** The metrics of `zkraft trees follow`. */
import type { FollowProgress } from '../../../client/node.ts';
import { createHttpServer, listenHttp } from '../../../common/http/index.ts';
import { silentLogger } from '../../../common/logging/index.ts';
import { createRegistry, registerMetrics } from '../../../common/metrics/index.ts';

export const FOLLOWER_METRICS = {
  zkraft_follower_lag_blocks: {
    type: 'gauge',
    help: 'Confirmed blocks that the follower has not read, as of its last response from the node.',
    labels: ['tree'],
  },
  zkraft_follower_lag_seconds: {
    type: 'gauge',
    help: 'Time since the tree last had all confirmed events at a new block, or since the start. It also grows while the node is stuck, or it or the gateway is unreachable.',
    labels: ['tree'],
  },
} as const;

/** Serves /metrics and /livez. Rejects with `port_in_use` or `config_invalid`. */
export async function serveMetrics(tree: string, host: string, port: number) {
  const registry = createRegistry('follower');
  let completeAtMs = performance.now();
  const metrics = registerMetrics(registry, FOLLOWER_METRICS, (): void =>
    metrics.set('zkraft_follower_lag_seconds', (performance.now() - completeAtMs) / 1_000, { tree }),
  );
  const app = createHttpServer({ logger: silentLogger, service: 'follower', registry });
  const { url } = await listenHttp(app, { host, port, portSetting: '--metrics-port' });
  return {
    url: `${url}/metrics`,
    record({ lag, state }: FollowProgress): void {
      metrics.set('zkraft_follower_lag_blocks', lag, { tree });
      if (state !== 'reading') completeAtMs = performance.now();
    },
    close: () => app.close(),
  };
}
