/**
 * Decides which requests need no API key, and what they may do. With `auth.mode=none` that is every request. With `local`,
 * it is those that the gateway's own user or root sends directly. All of them act as the owner `anonymous`.
 */
import type { FastifyReply, FastifyRequest } from 'fastify';
import { checkHostName, type HttpServer } from '../common/http/index.ts';
import { DEFAULT_SCOPES, isOwnUser, type Scope, ZkraftError } from '../common/index.ts';
import type { Settings } from '../config/index.ts';
import { bearerKey } from './authentication.ts';

type AccessSettings = Pick<Settings, 'auth.mode' | 'server.trust_proxy'>;

/** A proxy's connections belong to the proxy's user, whoever its clients are. */
const hasProxy = (settings: AccessSettings): boolean => settings['server.trust_proxy'].length > 0;

const isForwarded = ({ headers }: FastifyRequest): boolean =>
  ['forwarded', 'x-forwarded-for', 'x-real-ip'].some((name) => name in headers);

/** Returns whether these settings let the gateway's own user in without a key, on a system that can tell users apart. */
export const admitsOwnUser = (settings: AccessSettings): boolean =>
  settings['auth.mode'] === 'local' && !hasProxy(settings);

/** Protects the open routes too, such as `/health`, from DNS rebinding. A client with a key may use any host name. */
export function addHostCheck(app: HttpServer): void {
  app.addHook('onRequest', async (request) => {
    if (bearerKey(request.headers.authorization) === undefined) checkHostName(request);
  });
}

/** Resolves to whether a request is admitted without a key. With `local`, a key that it has anyway decides instead. */
export async function needsNoKey(request: FastifyRequest, settings: AccessSettings): Promise<boolean> {
  if (settings['auth.mode'] === 'none') return true;
  if (!admitsOwnUser(settings) || isForwarded(request) || bearerKey(request.headers.authorization)) return false;
  return await isOwnUser(request.socket);
}

/**
 * Resolves to the scopes that a request has without a key, or undefined if it needs one. Rejects with `host_not_allowed`.
 *
 * A key or a join token outlives the request and gives access from elsewhere. `access` is therefore withheld from the pages
 * of other origins, even those that the CORS settings allow, and from requests that a proxy reports as forwarded.
 */
export async function keylessScopes(request: FastifyRequest, settings: AccessSettings): Promise<Scope[] | undefined> {
  if (!(await needsNoKey(request, settings))) return undefined;
  if (hasProxy(settings)) return [...DEFAULT_SCOPES];
  checkHostName(request);
  const isDirect = !isForwarded(request) && !isCrossOrigin(request);
  return isDirect ? [...DEFAULT_SCOPES, 'admin', 'access'] : [...DEFAULT_SCOPES, 'admin'];
}

/** Returns the error for a request that needs a key, and has none or an invalid one. */
export function refusal(settings: AccessSettings, hasKey: boolean): ZkraftError {
  const error = (message: string, remedy: string) => new ZkraftError('unauthenticated', message, { remedy });
  const send = "send it as Authorization: Bearer KEY, as the SDK's apiKey, or with zkraft login or ZKRAFT_API_KEY";
  const create = 'zkraft admin keys create --owner anonymous';
  if (settings['auth.mode'] === 'keys') {
    const earlierData = `For data that was stored without a key, the operator creates one with DATABASE_URL=... ${create}`;
    return error('missing or invalid API key', `${send}. ${earlierData}`);
  }
  if (hasProxy(settings) || process.platform !== 'linux') {
    const message =
      'missing or invalid API key, which a local network needs with server.trust_proxy, and except on Linux';
    return error(message, `the network writes a valid key to api-key in its directory when it starts; ${send}`);
  }
  if (hasKey) {
    const remedy = "as the network's own user, send no key: unset ZKRAFT_API_KEY, or run zkraft login --forget";
    return error('this local network does not know the API key, or has revoked it', remedy);
  }
  const message = 'without an API key, this local network admits only its own user and root, and not through a proxy';
  return error(message, `let that user create a key with ${create}, and ${send}`);
}

/** Returns whether a request comes from a web page other than the gateway's own, such as the console. */
const isCrossOrigin = ({ headers: { origin }, protocol, host }: FastifyRequest): boolean =>
  origin !== undefined && origin !== `${protocol}://${host}`;

/**
 * Rejects a request from a web page whose origin the CORS settings do not allow. Browsers send a cross-origin POST that
 * has no body, or that submits a form, without a preflight request. Without this check, any page could therefore cancel a
 * task or suspend a circuit without a key.
 *
 * A proxy can replace the Host header or end TLS, so that the console's origin differs from the one that the gateway
 * sees. The browser then vouches for the page with Sec-Fetch-Site, which no script can set. It sends that header only
 * over HTTPS or to a loopback name, so a page cannot obtain it through DNS rebinding.
 */
export function checkOrigin(request: FastifyRequest, reply: FastifyReply): void {
  const isOwnPage = request.headers['sec-fetch-site'] === 'same-origin';
  if (isOwnPage || !isCrossOrigin(request) || reply.hasHeader('access-control-allow-origin')) return;
  throw new ZkraftError(
    'forbidden',
    'without an API key, a web page can change data only if cors.enabled is true and cors.allowed_origins lists its origin',
    {
      remedy:
        'change those settings, or set auth.mode to keys, which the console also needs behind a proxy without HTTPS',
    },
  );
}
