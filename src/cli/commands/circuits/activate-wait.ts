/** Shows the workers' progress for `zkraft circuits activate --wait`. */
import type { ActivateOptions, Circuit } from '../../../client/index.ts';
import { plural } from '../../../common/index.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';

type PreloadProgress = Parameters<NonNullable<ActivateOptions['onProgress']>>[0];

/** A leader counts the workers within about three seconds. */
const LEADER_MS = 10_000;
const NO_LEADER =
  'no leader has counted the workers yet; zkraft status shows whether there is none, or whether it runs an earlier release';

/** Activates a version once the workers have loaded it, and says how many have. */
export async function activateWhenLoaded(
  id: string,
  digest: string,
  timeoutMs: number | undefined,
  { client, terminal }: GatewayContext,
): Promise<Circuit> {
  const progress = terminal.progress('Loading');
  let last: PreloadProgress | undefined;
  const timer = setTimeout(() => last ?? terminal.warn(NO_LEADER), LEADER_MS);
  const onProgress = (workers: PreloadProgress): void => {
    const { workers_loaded: loaded, workers_without_room: withoutRoom, workers_failed: failed } = workers;
    if (last === undefined && workers.workers_pending > 0)
      terminal.note(`Waiting for ${plural(workers.workers_pending, 'worker')} to load the version.`);
    if (failed > (last?.workers_failed ?? 0))
      terminal.warn(
        `${plural(failed, 'worker')} could not load the version, and will try again; see the workers' logs`,
      );
    last = workers;
    const total = loaded + withoutRoom + workers.workers_pending;
    if (total > 0) progress.count(loaded + withoutRoom, total, 'workers');
  };
  const circuit = await client.activateCircuitVersion(id, digest, { wait: true, timeoutMs, onProgress }).finally(() => {
    clearTimeout(timer);
    progress.stop();
  });
  if (last?.workers_without_room) {
    terminal.warn(
      `${plural(last.workers_without_room, 'worker')} could not load the version in advance for lack of room, so a first task there will be slow`,
    );
  }
  terminal.note(
    `The version is loaded on ${plural(last?.workers_loaded ?? 0, 'worker')}. A worker that has never proved ${id}, or is out of service, loads it later.`,
  );
  return circuit;
}
