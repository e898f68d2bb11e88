/** Polls the processes of a cluster for `zkraft top`. */
import { ZkraftError } from '../../common/index.ts';
import type { ListedWorker, Round } from './frame.ts';
import { fields, type Scrape, scrapeProcess } from './scrape.ts';
import type { TopTargets } from './targets.ts';

export { type Frame, frameOf, type Round } from './frame.ts';
export { parseMetrics } from './scrape.ts';
export { topTargets } from './targets.ts';

/** A function that lists workers through the admin service at a gRPC address. */
export type ListWorkers = (address: string) => Promise<readonly ListedWorker[]>;

const TLS_HINT =
  'if the coordinator requires TLS, set WORKER_TLS_CA_FILE, WORKER_TLS_CERT_FILE and WORKER_TLS_KEY_FILE';

/** Scrapes all targets concurrently, then fetches the leader's worker list. Failures are reported in the result. */
export async function pollCluster(targets: TopTargets, listWorkers: ListWorkers, signal: AbortSignal): Promise<Round> {
  const at = new Date();
  const scrapeAll = (urls: readonly string[], token?: string) =>
    Promise.all(urls.map((url) => scrapeProcess(url, targets.metricsPath, signal, token)));
  const [coordinators, gateways, workers] = await Promise.all([
    scrapeAll(targets.coordinators),
    scrapeAll(targets.gateways, targets.metricsToken),
    scrapeAll(targets.workers),
  ]);
  const address = leaderAddress(coordinators);
  if (address === undefined || signal.aborted) {
    const listProblem =
      targets.coordinators.length === 0 ? 'no coordinator address was specified' : 'no coordinator reports a leader';
    return { at, coordinators, gateways, workers, listed: undefined, listProblem };
  }
  try {
    const listed = await listWorkers(address);
    return { at, coordinators, gateways, workers, listed, listProblem: undefined };
  } catch (error) {
    const { message, code } = ZkraftError.from(error);
    const hint = code === 'coordinator_unavailable' ? `; ${TLS_HINT}` : '';
    const listProblem = `${address}: ${message.split('\n')[0]} [${code}]${hint}`;
    return { at, coordinators, gateways, workers, listed: undefined, listProblem };
  }
}

/**
 * Returns the leader's gRPC address, taken from the leader's own /health response if there is one, and otherwise from
 * another coordinator's response.
 */
function leaderAddress(coordinators: readonly Scrape[]): string | undefined {
  const raft = coordinators.filter(({ health }) => health !== 'unavailable').map(({ body }) => fields(body.raft));
  const known =
    raft.find(({ is_leader }) => is_leader === true) ?? raft.find(({ leader_address }) => leader_address !== '');
  const address = known?.leader_address;
  return typeof address === 'string' && address !== '' ? address : undefined;
}
