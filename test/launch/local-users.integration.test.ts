/** Tests whom the services of one machine let in without credentials, with real connections of this user and another. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { status } from '@grpc/grpc-js';
import { createClient } from '../../src/client/index.ts';
import { isOwnUser, sha256 } from '../../src/common/index.ts';
import { silentLogger as logger } from '../../src/common/logging/index.ts';
import { type Config, loadConfig } from '../../src/config/index.ts';
import { ensureOwnKey } from '../../src/dev/local-access.ts';
import { apiKeyFile, readOwnKey, withLocalDefaults } from '../../src/dev/local-network.ts';
import { launchCoordinator } from '../../src/launch/coordinator.ts';
import { launchGateway } from '../../src/launch/gateway.ts';
import { ServiceStack } from '../../src/launch/lifecycle.ts';
import type { Store } from '../../src/store/index.ts';
import { get, parseRaw, raw } from '../gateway/support.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import { listen } from '../support/listen.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { fakeProver } from '../support/worker-fixtures.ts';

const NOBODY = 65_534;
const asRoot = { skip: process.getuid?.() !== 0 };
const dir = temporaryDirectory('local-users');
const services = new ServiceStack(logger);
let store: Store;

before(async () => {
  const postgres = await startTestPostgres();
  services.addClosable('postgres', postgres.stop);
  store = await openTestStore({ connectionString: await postgres.createDatabase() });
  services.addClosable('store', () => store.close());
});
after(() => services.close());

const configOf = (env: NodeJS.ProcessEnv = {}): Config => loadConfig({ env: { SERVER_PORT: '0', ...env } });
const gatewayWith = async (config: Config): Promise<string> =>
  services.add(await launchGateway(config, { store, logger })).addresses.http as string;

/** Evaluates an expression as the user `nobody`, and returns its awaited value. */
async function asStranger(expression: string): Promise<unknown> {
  const script = `Promise.resolve(${expression}).then((value) => { console.log(JSON.stringify(value)); process.exit(); })`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', script], { uid: NOBODY, cwd: '/', env: {} });
  return JSON.parse(stdout);
}

it('a client that has closed its socket is not taken for root', asRoot, async (t) => {
  // The server does not read, so its end of the connection stays open.
  const server = createServer({ pauseOnConnect: true });
  const { port } = await listen(server);
  const accepted = once(server, 'connection');
  await asStranger(`events.once(net.connect(${port}, '127.0.0.1'), 'connect').then(() => true)`);
  const [socket] = await accepted;
  t.after(() => server.close() && socket.destroy());
  assert.equal(await isOwnUser(socket), false);
});

describe('zkraft gateway', () => {
  it("without authentication, setting another owner's limits warns that they have no effect", async () => {
    const url = await gatewayWith(configOf({ ZKRAFT_AUTH_MODE: 'none' }));
    const { stderr } = await zkraft(['admin', 'owners', 'set', 'acme', '--weight', '2', '--url', url]);
    assert.match(stderr, /ignores API keys.*auth\.mode/s);
  });

  it('needs a key by default, even from its own user, and a key of the owner anonymous reads what was stored without one', async () => {
    const open = await gatewayWith(configOf({ ZKRAFT_AUTH_MODE: 'none' }));
    await createClient({ url: open }).createTree({ name: 'earlier', depth: 4 });
    const url = await gatewayWith(configOf());
    await assert.rejects(createClient({ url }).getTree('earlier'), {
      code: 'unauthenticated',
      remedy: /keys create --owner anonymous/,
    });
    const apiKey = await createApiKey(store, 'anonymous', ['read']);
    assert.equal((await createClient({ url, apiKey }).getTree('earlier')).depth, 4);
  });
});

describe('the gateway of a local network', { skip: process.platform !== 'linux' }, () => {
  let url: string;
  before(async () => {
    url = await gatewayWith(withLocalDefaults(configOf()));
  });

  it('makes its own user an administrator, who needs no key', async () => {
    const { authentication, owner, scopes } = await createClient({ url }).identity();
    assert.deepEqual([authentication, owner, scopes.slice(-2)], ['local', 'anonymous', ['admin', 'access']]);
    assert.equal((await get(url, '/api/v1/trees', { authorization: 'Bearer ' })).status, 200);
    assert.equal(await ensureOwnKey(dir, store, withLocalDefaults(configOf())), undefined);
  });

  it('lets another user reach only the open routes, unless that user has a key', asRoot, async () => {
    const statuses = (init: object) =>
      asStranger(`Promise.all(['/livez', '/api/v1/trees', '/metrics'].map(async (path) =>
        (await fetch('${url}' + path, ${JSON.stringify(init)})).status))`);
    assert.deepEqual(await statuses({}), [200, 401, 401]);
    const key = await createApiKey(store, 'anonymous', ['read']);
    assert.deepEqual(await statuses({ headers: { authorization: `Bearer ${key}` } }), [200, 200, 403]);
  });

  it('judges a request that has a key by that key alone', async () => {
    const apiKey = await createApiKey(store, 'acme', ['read']);
    const { authentication, owner, scopes } = await createClient({ url, apiKey }).identity();
    assert.deepEqual([authentication, owner, scopes], ['keys', 'acme', ['read']]);
    await assert.rejects(createClient({ url, apiKey: 'of-another-network' }).identity(), { code: 'unauthenticated' });
  });

  it("refuses what its own user's proxy or browser sends for others", async () => {
    assert.equal((await get(url, '/api/v1/trees', { 'x-forwarded-for': '192.0.2.1' })).status, 401);
    const answer = async (head: string) =>
      parseRaw(await raw(Number(new URL(url).port), [`${head}\r\nConnection: close\r\n\r\n`])).status;
    assert.equal(await answer('GET /api/v1/trees HTTP/1.1\r\nHost: rebound.example'), 421);
    assert.equal(await answer('DELETE /api/v1/trees/t HTTP/1.1\r\nHost: localhost\r\nOrigin: https://a.example'), 403);
  });

  it('needs the key in its directory if it cannot tell users apart, and replaces that key once it is revoked', async () => {
    const config = withLocalDefaults(configOf({ ZKRAFT_SERVER_TRUST_PROXY: '127.0.0.1' }));
    const proxied = await gatewayWith(config);
    await assert.rejects(createClient({ url: proxied }).identity(), { code: 'unauthenticated' });
    const apiKey = (await ensureOwnKey(dir, store, config)) ?? assert.fail();
    const { owner, scopes } = await createClient({ url: proxied, apiKey }).identity();
    assert.deepEqual([owner, scopes], ['anonymous', ['admin', 'access']]);
    assert.deepEqual([readOwnKey(dir), statSync(apiKeyFile(dir)).mode & 0o777], [apiKey, 0o600]);
    assert.equal(await ensureOwnKey(dir, store, config), apiKey);

    await store.keys.revoke((await store.keys.findLive(sha256(apiKey)))?.id ?? '', {
      actor: 'test',
      requestId: 'test',
    });
    const next = (await ensureOwnKey(dir, store, config)) ?? assert.fail();
    assert.notEqual(next, apiKey);
    await ensureOwnKey(dir, store, config.with('auth.mode', 'keys'));
    assert.deepEqual([existsSync(apiKeyFile(dir)), await store.keys.findLive(sha256(next))], [false, undefined]);
  });
});

it('only a local network on loopback accepts development keys without being asked', () => {
  const accepts = (config: Config) => config.get('circuits.allow_single_party_keys');
  assert.equal(accepts(configOf()), false);
  assert.equal(accepts(withLocalDefaults(configOf())), true);
  for (const env of [
    { SERVER_HOST: '0.0.0.0' },
    { ZKRAFT_SERVER_TRUST_PROXY: '127.0.0.1' },
    { ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: 'false' },
  ])
    assert.equal(accepts(withLocalDefaults(configOf(env))), false);
});

it("a coordinator without credentials refuses another user's calls on both gRPC ports", asRoot, async () => {
  const raftPort = await freePort();
  const env = { GRPC_PORT: '0', HTTP_PORT: '0', RAFT_PORT: String(raftPort), COORDINATOR_RAFT_DIR: join(dir, 'raft') };
  const { addresses } = services.add(await launchCoordinator(configOf(env), { store, verifier: fakeProver(), logger }));
  const statusOf = (address: string | undefined, path: string) =>
    asStranger(`new Promise((done) => {
      const report = (headers) => 'grpc-status' in headers && done(Number(headers['grpc-status']));
      const headers = { ':method': 'POST', ':path': '${path}', 'content-type': 'application/grpc', te: 'trailers' };
      http2.connect('http://${address}').request(headers).on('response', report).on('trailers', report).resume().end(Buffer.alloc(5));
    })`);
  assert.equal(await statusOf(addresses.grpc, '/zkraft.v1.CoordinatorService/RegisterWorker'), status.UNAUTHENTICATED);
  assert.equal(
    await statusOf(`127.0.0.1:${raftPort}`, '/zkraft.raft.v1.RaftAdminService/Status'),
    status.UNAUTHENTICATED,
  );
  assert.equal(await statusOf(addresses.grpc, '/grpc.health.v1.Health/Check'), status.OK);
});
