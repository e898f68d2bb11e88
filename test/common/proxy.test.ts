/** The rule that selects a proxy, and HTTP requests through one. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { createServer } from 'node:https';
import net from 'node:net';
import { it } from 'node:test';
import { inspect } from 'node:util';
import { VERSION } from '../../src/common/index.ts';
import { proxiedFetch, proxyFor } from '../../src/common/proxy.ts';
import { createCa, issueCertificate } from '../../src/common/x509/index.ts';
import { useEgressProxy } from '../support/egress-proxy.ts';
import { listen } from '../support/listen.ts';

it('each protocol has its variable, and the lower-case name takes precedence', () => {
  const hosts = (env: NodeJS.ProcessEnv) =>
    (['http', 'https', 'grpc'] as const).map((protocol) => proxyFor(protocol, 'zk.example:1', env)?.host);
  assert.deepEqual(hosts({ HTTP_PROXY: 'a:3128', http_proxy: '' }), ['a', undefined, 'a']);
  assert.deepEqual(hosts({ HTTPS_PROXY: 'http://[fd00::1]:3128/' }), [undefined, 'fd00::1', 'fd00::1']);
  assert.deepEqual(hosts({ http_proxy: 'a', HTTP_PROXY: 'x', https_proxy: 'b', HTTPS_PROXY: 'x' }), ['a', 'b', 'b']);
});

it('local addresses and the entries of no_proxy are reached directly', () => {
  const NO_PROXY =
    'a.example, .b.example,*.c.example,d.example:80,10.0.0.0/8,192.0.2.1,fd00::/8,[fe80::1]:80,1.1.1.1/99';
  const env = { https_proxy: 'proxy', NO_PROXY };
  const direct =
    'LOCALHOST:1 127.0.0.1:1 127.0.0.2:1 [::ffff:7f00:1]:1 [::1]:1 x.a.example:1 b.example.:1 x.c.example:1 d.example:80 10.9.9.9:1 192.0.2.1:1 [fd00::5]:1 [fe80::1]:80';
  const proxied = 'localhost.example:1 xa.example:1 d.example:81 11.0.0.1:1 192.0.2.11:1 [fe80::1]:81 1.1.1.1:1';
  for (const address of direct.split(' ')) assert.equal(proxyFor('grpc', address, env), undefined, address);
  for (const address of proxied.split(' ')) assert.ok(proxyFor('grpc', address, env), address);
  assert.equal(proxyFor('grpc', 'xa.example:1', { ...env, no_proxy: '*' }), undefined);
});

it('the error for an invalid proxy URL names the variable but not the credentials', () => {
  for (const HTTPS_PROXY of ['socks5://u:hunter2@p:1', 'http://u:hunter2/@p:1', 'http://hunter2:12#3@p:1']) {
    assert.throws(
      () => proxyFor('https', 'zk.example:1', { HTTPS_PROXY }),
      (error) => /HTTPS_PROXY must have the form/.test(inspect(error)) && !/hunter2/.test(inspect(error)),
    );
  }
});

it('proxiedFetch trims the values of headers, names its program, and accepts no compression', async (t) => {
  const server = http.createServer(({ headers }, response) => {
    response.end(JSON.stringify([headers.authorization, headers['user-agent'], headers['accept-encoding']]));
  });
  const { port } = await listen(server);
  t.after(() => server.close());
  const response = await proxiedFetch()(`http://127.0.0.1:${port}`, { headers: { authorization: 'Bearer key\n' } });
  assert.deepEqual(await response.json(), ['Bearer key', `zkraft/${VERSION}`, 'identity']);
});

it('proxiedFetch reuses a tunnel, verifies the server, and can be cancelled while the proxy is silent', async (t) => {
  const { tunnels } = await useEgressProxy(t, 'HTTPS_PROXY');
  const validity = { now: new Date(), days: 1 };
  const ca = await createCa('test', validity);
  const server = createServer(
    await issueCertificate(ca, 'zk', ['zk.invalid', '127.0.0.1'], validity),
    (request, response) => request.pipe(response),
  );
  const { port } = await listen(server);
  t.after(() => server.close());
  const post = (host: string, more = {}) =>
    proxiedFetch(ca.cert)(`https://${host}:${port}`, { method: 'POST', body: 'echo', ...more }).then(
      (response) => response.text(),
      (error) => error.cause.message,
    );
  for (const host of ['zk.invalid', '127.0.0.1', 'zk.invalid']) assert.equal(await post(host), 'echo');
  assert.deepEqual(tunnels, [`zk.invalid:${port}`]);
  assert.match(await post('192.0.2.1'), /does not match certificate/);
  assert.match(await post('silent.invalid', { signal: AbortSignal.timeout(20) }), /did not open a tunnel in time/);
});

it('proxiedFetch gives up a stalled TLS handshake, also in a tunnel', async (t) => {
  await useEgressProxy(t, 'HTTPS_PROXY');
  const server = net.createServer();
  const { port } = await listen(server);
  t.after(() => server.close());
  t.mock.timers.enable({ apis: ['setTimeout'] });
  for (const host of ['127.0.0.1', 'zk.invalid']) {
    const failure = proxiedFetch()(`https://${host}:${port}`).catch((error) => error.cause.code);
    const [socket] = await once(server, 'connection');
    await once(socket, 'data');
    t.mock.timers.tick(10_000);
    socket.destroy();
    assert.equal(await failure, 'ETIMEDOUT', host);
  }
});

it('proxiedFetch waits for a slow response, on a new connection and on a reused one', async (t) => {
  const validity = { now: new Date(), days: 1 };
  const ca = await createCa('test', validity);
  const respond: http.RequestListener = (request, response) => {
    t.mock.timers.tick(60_000);
    response.end(String(request.socket.remotePort));
  };
  const servers = {
    http: http.createServer(respond),
    https: createServer(await issueCertificate(ca, 'zk', ['127.0.0.1'], validity), respond),
  };
  t.mock.timers.enable({ apis: ['setTimeout'] });
  for (const [protocol, server] of Object.entries(servers)) {
    const { port } = await listen(server);
    t.after(() => server.close());
    const clientPort = async () => (await proxiedFetch(ca.cert)(`${protocol}://127.0.0.1:${port}`)).text();
    assert.equal(await clientPort(), await clientPort());
  }
});
