/**
 * Lets requests wait while `zkraft dev` generates the keys of a built-in circuit. A task pins a circuit version, so it
 * cannot be stored before the keys exist.
 */
import type { HttpServer } from '../../common/http/index.ts';
import { withTimeout, ZkraftError } from '../../common/index.ts';

/** Maximum time that a request waits for keys. The limit is below the SDK's default request timeout. */
const WAIT_SECONDS_MAX = 20;

export interface KeyProvider {
  /** Whether the provider has keys for every depth of a fixed tree. It always has them for other trees. */
  readonly hasAllDepths: boolean;
  /** Generates and publishes the keys of a circuit. Returns undefined for a circuit that it does not offer. */
  provide(circuitId: string): Promise<void> | undefined;
  /** Describes the work in progress, such as `generating the development keys of merkle-8 (52%)`, if there is any. */
  describe(): string | undefined;
}

class KeysPending extends ZkraftError {
  readonly published: Promise<void>;

  constructor(published: Promise<void>) {
    super('circuit_preparing', 'development keys are being generated');
    this.published = published;
  }
}

/**
 * Asks for the keys of a circuit that has none. If the provider offers them, throws an error that `addKeyWaiting`
 * handles by running the route's handler again, so call this before the handler changes anything or reserves much memory.
 */
export function requestKeys(provider: KeyProvider | undefined, circuitId: string): void {
  const published = provider?.provide(circuitId);
  if (published === undefined) return;
  // The request may end before the generation fails.
  published.catch(() => {});
  throw new KeysPending(published);
}

/**
 * Makes the routes that are added later wait for keys. After `WAIT_SECONDS_MAX`, or the shorter time in the header
 * `Prefer: wait=SECONDS` (RFC 7240), a route responds with `circuit_preparing`, and the generation continues.
 */
export function addKeyWaiting(api: HttpServer, provider: KeyProvider): void {
  const preparing = () =>
    new ZkraftError('circuit_preparing', provider.describe() ?? 'generating development keys', {
      remedy: 'retry shortly',
    });
  api.addHook('onRoute', (route) => {
    const { handler } = route;
    route.handler = async function (request, reply) {
      const preferred = /\bwait=(\d+)/.exec(String(request.headers.prefer))?.[1] ?? WAIT_SECONDS_MAX;
      const deadlineMs = performance.now() + 1_000 * Math.min(Number(preferred), WAIT_SECONDS_MAX);
      for (;;) {
        try {
          return await handler.call(this, request, reply);
        } catch (error) {
          if (!(error instanceof KeysPending)) throw error;
          if (performance.now() >= deadlineMs) throw preparing();
          request.admission.leaveSlot();
          await withTimeout(error.published, deadlineMs - performance.now(), preparing);
          await request.admission.enterSlot();
        }
      }
    };
  });
}
