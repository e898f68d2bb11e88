/** The commands' rule for connections without TLS. A local proxy stands for the network beyond loopback. */
import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { it, type TestContext } from 'node:test';
import { callCli, type Finished, succeeded, zkraft } from '../support/cli.ts';
import { useEgressProxy } from '../support/egress-proxy.ts';
import { listen } from '../support/listen.ts';
import { memoryDirectory } from '../support/memory-directory.ts';

const IDENTITY = { authentication: 'keys', owner: 'alice', scopes: [] };
const WEBHOOK = { webhook_id: 'w', url: '', secret: 's', header_names: [], event_types: [] };

async function useRemoteGateway(t: TestContext) {
  const dir = memoryDirectory('zkraft-plaintext-');
  const { tunnels } = await useEgressProxy(t, 'HTTP_PROXY');
  const requests: { key: string | undefined; body: unknown }[] = [];
  const server = createServer(async (request, response) => {
    requests.push({ key: request.headers.authorization, body: await json(request).catch(() => undefined) });
    response.end(JSON.stringify({ ...IDENTITY, ...WEBHOOK, webhooks: [] }));
  });
  const { port } = await listen(server);
  t.after(() => {
    server.close().closeAllConnections();
    rmSync(dir, { recursive: true, force: true });
  });
  const run = (command: string, env = {}) => callCli(command.split(' '), { XDG_CONFIG_HOME: dir, ...env }, dir);
  return { dir, run, requests, tunnels, url: `http://gateway.invalid:${port}` };
}

function assertRefused({ code, stderr }: Finished): void {
  assert.match(stderr, /--allow-plaintext.*\[plaintext_refused\]/);
  assert.equal(code, 2);
}

it('a command connects without TLS beyond loopback only with the flag or the variable', async (t) => {
  const { run, requests, tunnels, url } = await useRemoteGateway(t);
  const env = { ZKRAFT_URL: url, ZKRAFT_API_KEY: 'key' };
  for (const command of ['webhooks ls', 'status', `login ${url}`, `bench cluster --url ${url}`]) {
    assertRefused(await run(command, env));
  }
  assertRefused(await run('webhooks ls', { ...env, ZKRAFT_ALLOW_PLAINTEXT: 'false' }));
  assertRefused(await run('webhooks ls --no-allow-plaintext', { ...env, ZKRAFT_ALLOW_PLAINTEXT: 'true' }));
  assert.match((await run('webhooks ls', { ...env, ZKRAFT_ALLOW_PLAINTEXT: 'no' })).stderr, /must be true or false/);
  assertRefused(await run('worker --print-config --worker-coordinator-address 127.0.0.1:1,leader.invalid:1'));
  assert.deepEqual(tunnels, []);

  succeeded(await run('webhooks ls --allow-plaintext', env));
  succeeded(await run('webhooks ls', { ...env, ZKRAFT_ALLOW_PLAINTEXT: '1' }));
  assert.deepEqual(
    requests.map(({ key }) => key),
    ['Bearer key', 'Bearer key'],
  );
  const worker = 'worker --print-config --worker-coordinator-address leader.invalid:1';
  succeeded(await run(`${worker} --allow-plaintext`));
  succeeded(await run(worker, { ZKRAFT_ALLOW_PLAINTEXT: 'true' }));
});

it('a login keeps the choice for its own URLs only, and an older login lacks it', async (t) => {
  const { dir, run, requests, url } = await useRemoteGateway(t);
  mkdirSync(join(dir, 'zkraft'));
  writeFileSync(join(dir, 'zkraft', 'login.json'), JSON.stringify({ urls: [url], api_key: 'key' }));
  assertRefused(await run('webhooks ls'));
  assert.equal(requests.length, 0);

  assert.equal(succeeded(await run(`login ${url} --allow-plaintext`, { ZKRAFT_API_KEY: 'key' })).stderr, '');
  succeeded(await run('webhooks ls'));
  succeeded(await run(`webhooks ls --url ${url}`, { ZKRAFT_API_KEY: 'other' }));
  assertRefused(await run('webhooks ls --no-allow-plaintext'));
  assertRefused(await run(`webhooks ls --url ${url.replace('gateway', 'other')}`));
  assertRefused(await run(`webhooks ls --url ${url},${url.replace('gateway', 'other')}`, { ZKRAFT_API_KEY: 'key' }));
  assertRefused(await run('trees follow t --once --address 0x --event E --leaf-arg l --rpc-url http://n.invalid/key'));

  const add = 'webhooks add http://hooks.invalid --header a:b';
  succeeded(await run(add, { ZKRAFT_ALLOW_PLAINTEXT: 'true' }));
  succeeded(await run(`${add} --allow-plaintext`));
  assert.deepEqual(
    requests.slice(-2).map(({ body }) => Object(body).allow_plaintext),
    [undefined, true],
  );
});

it('a variable with a path that begins with ~ is refused, with the reason', async (t) => {
  const { run, url } = await useRemoteGateway(t);
  for (const [name, command] of [
    ['ZKRAFT_CONFIG', 'worker --print-config'],
    ['ZKRAFT_DATA_DIR', 'status'],
    ['ZKRAFT_DATA_DIR', 'webhooks ls'],
    ['XDG_CONFIG_HOME', `login ${url} --allow-plaintext`],
  ] as const) {
    const { code, stderr } = await run(command, { [name]: '~/zkraft' });
    assert.match(stderr, new RegExp(`${name} begins with ~, which only a shell expands`));
    assert.equal(code, 2);
  }
});

it('no error quotes a value that a secret follows by mistake', async (t) => {
  const { dir } = await useRemoteGateway(t);
  for (const [command, section, line, field] of [
    ['worker --print-config', 'tls', 'ca_file: ca.crt', 'tls.ca_file'],
    ['worker --print-config', 'worker', 'coordinator_address: localhost:1', 'worker.coordinator_address'],
    ['worker --print-config', 'metrics', 'host: 127.0.0.1', 'metrics.host'],
    ['coordinator --print-config', 'raft', 'peers: c1=127.0.0.1:1', 'coordinator.raft.peers'],
    // The invalid URL ends the command even if its log can be opened.
    ['coordinator --database-url mysql:', 'logging', 'output: settings.yaml/log', 'logging.output'],
  ] as const) {
    writeFileSync(join(dir, 'settings.yaml'), `${section}:\n  ${line} hunter2\n`);
    const { code, stderr } = await zkraft(`${command} --config settings.yaml`.split(' '), {}, dir);
    assert.ok(stderr.includes(field) && !stderr.includes('hunter2'), stderr);
    assert.equal(code, 2);
  }
});
