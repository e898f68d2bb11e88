/**
 * Determines which processes `zkraft top` polls, from explicit addresses, a local cluster directory or the settings.
 */
import type { ChannelCredentials } from '@grpc/grpc-js';
import { ZkraftError } from '../../common/index.ts';
import type { Config } from '../../config/index.ts';
import { localClusterAdmin } from '../../dev/cluster/admin.ts';
import { coordinatorCredentials } from '../../launch/credentials.ts';

export interface TopTargets {
  /** Base URLs of the coordinators' HTTP ports. */
  readonly coordinators: readonly string[];
  readonly gateways: readonly string[];
  readonly workers: readonly string[];
  readonly metricsPath: string;
  /** Bearer token for the gateways' metrics. */
  readonly metricsToken?: string;
  /** Token for the leader's admin service. */
  readonly adminToken: string;
  readonly credentials: ChannelCredentials | undefined;
}

export interface TargetFlags {
  readonly coordinators: readonly string[];
  readonly gateways: readonly string[];
  readonly workers: readonly string[];
  /** Directory of a cluster started with `zkraft cluster up`. */
  readonly dir: string | undefined;
}

const TARGETS_MAX = 200;

/** Returns the URLs to poll and the credentials to use. Throws `usage`, `network_not_found` or `config_invalid`. */
export function topTargets(flags: TargetFlags, config: Config): TopTargets {
  const addresses = [...flags.coordinators, ...flags.gateways, ...flags.workers];
  if (addresses.length > TARGETS_MAX)
    throw new ZkraftError(
      'usage',
      `--coordinator, --gateway and --worker accept at most ${TARGETS_MAX} addresses in total; got ${addresses.length}`,
    );
  if (flags.dir !== undefined && addresses.length > 0) {
    throw new ZkraftError('usage', '--dir cannot be combined with --coordinator, --gateway or --worker', {
      field: 'dir',
    });
  }
  const common = {
    metricsPath: config.get('metrics.path'),
    metricsToken: config.get('metrics.token'),
    adminToken: config.get('coordinator.admin_token'),
  };
  if (flags.dir !== undefined) return { ...common, ...clusterTargets(flags.dir) };
  const credentials = coordinatorCredentials(config);
  if (addresses.length > 0) {
    const urls = (flag: 'coordinator' | 'gateway' | 'worker', all: readonly string[]) =>
      all.map((target) => urlOf(target, flag));
    return {
      ...common,
      coordinators: urls('coordinator', flags.coordinators),
      gateways: urls('gateway', flags.gateways),
      workers: urls('worker', flags.workers),
      credentials,
    };
  }
  const localUrl = (host: string, port: number, scheme = 'http'): string =>
    `${scheme}://${['', '0.0.0.0', '::'].includes(host) ? '127.0.0.1' : host}:${port}`;
  const scheme = config.get('server.tls_cert_file') === '' ? 'http' : 'https';
  return {
    ...common,
    coordinators: [localUrl(config.get('coordinator.http_host'), config.get('coordinator.http_port'))],
    gateways: [localUrl(config.get('server.host'), config.get('server.port'), scheme)],
    workers: [],
    credentials,
  };
}

function clusterTargets(dir: string): Omit<TopTargets, 'metricsPath'> {
  const { record, token, credentials } = localClusterAdmin(dir);
  const sources = (wanted: string): string[] =>
    record.processes.filter(({ kind }) => kind === wanted).map(({ url }) => url);
  return {
    coordinators: sources('coordinator'),
    gateways: sources('gateway'),
    workers: sources('worker'),
    adminToken: token,
    credentials,
  };
}

function urlOf(address: string, flag: string): string {
  const invalid = (): ZkraftError =>
    new ZkraftError('usage', `--${flag} ${address} is not a valid address; use http://host:port`, { field: flag });
  let url: URL;
  try {
    url = new URL(/^[a-z]+:\/\//.test(address) ? address : `http://${address}`);
  } catch {
    throw invalid();
  }
  if (!['http:', 'https:'].includes(url.protocol) || url.username !== '' || url.search !== '') throw invalid();
  return `${url.origin}${url.pathname.replace(/\/+$/, '')}`;
}
