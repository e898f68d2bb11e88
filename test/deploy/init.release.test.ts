/** Starts a folder of `zkraft cluster init` on an empty database, and administers it from the operator's folder. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { callRaft } from '../../src/cli/commands/admin/raft-calls.ts';
import { constrainCa } from '../../src/common/x509/index.ts';
import { caFiles, nodeCaFile, readCa } from '../../src/deploy/certs.ts';
import { eventually } from '../store/support.ts';
import { MAIN, zkraft } from '../support/cli.ts';
import { startEgressProxy } from '../support/egress-proxy.ts';
import { freePort } from '../support/free-port.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

it('one command starts a copied folder, and the first API key and the private CA work for the operator', async (t) => {
  const dir = temporaryDirectory('init');
  const postgres = await startTestPostgres();
  t.after(() => postgres.stop());
  const [port, grpc, http, raft] = [await freePort(), await freePort(), await freePort(), await freePort()];
  mkdirSync(join(dir, 'out/operator'), { recursive: true });
  writeFileSync(
    join(dir, 'out/operator/host-settings.yaml'),
    `server: { port: ${port} }\ncoordinator: { grpc_port: ${grpc}, http_port: ${http}, raft: { raft_port: ${raft} } }`,
  );
  const run = (command: string, env = {}) =>
    zkraft(command.split(' '), { XDG_CONFIG_HOME: join(dir, 'config'), ...env }, dir);
  const succeed = async (command: string, env = {}): Promise<string> => {
    const { code, stdout, stderr } = await run(command, env);
    assert.equal(code, 0, stderr);
    return stdout;
  };
  const DATABASE_URL = await postgres.createDatabase({ migrated: false });
  const login = `login https://127.0.0.1:${port}`;
  const steps = await succeed('cluster init --hosts 127.0.0.1 --gateway-names zk.invalid --out out', { DATABASE_URL });
  assert.ok(steps.includes(`zkraft ${login} --ca-file out/operator/ca.crt < out/operator/api-key`), steps);

  renameSync(join(dir, 'out/127.0.0.1'), join(dir, 'the host'));
  writeFileSync(join(dir, 'zkraft'), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`, { mode: 0o755 });
  const env = { PATH: `${dir}:${process.env.PATH}`, XDG_STATE_HOME: join(dir, 'the state') };
  const host = spawn(join(dir, 'the host/start'), ['--foreground'], { env });
  t.after(() => host.kill());
  let output = '';
  for (const stream of [host.stdout, host.stderr]) stream.on('data', (data) => (output += data));
  await eventually(() => assert.equal(output.match(/"event":"ready"/g)?.length, 2, output));

  const key = { ZKRAFT_API_KEY: readFileSync(join(dir, 'out/operator/api-key'), 'utf8').trim() };
  assert.match((await run(login, key)).stderr, /not from a trusted CA.*--ca-file/);
  assert.match((await run(`status --url https://127.0.0.1:${port}`)).stdout, /not from a trusted CA.*--ca-file/s);
  // A client's copy of the CA from before a host was added does not permit that host's name.
  const ca = await readCa({ ...caFiles(join(dir, 'out/operator')), certFile: nodeCaFile(join(dir, 'out/operator')) });
  writeFileSync(join(dir, 'old.crt'), await constrainCa(ca, ['10.0.0.1'], new Date()));
  assert.match((await run(`${login} --ca-file old.crt`, key)).stderr, /not from a trusted CA.*--ca-file/);
  assert.match(await succeed(`${login} --ca-file out/operator/ca.crt`, key), /as operator \(admin, access\)/);
  await eventually(async () => assert.match(await succeed('admin workers invite'), /^env ZKRAFT_WORKER_TOKEN=zkj1\./));
  const { code, stdout, stderr } = await run('status', { ZKRAFT_API_KEY: 'wrong' });
  assert.deepEqual(
    [code, /No worker is available/.test(stdout), /figures are unavailable/.test(stderr)],
    [4, true, true],
    stderr,
  );
  assert.match(await succeed('admin raft list-peers --config out/operator/settings.yaml'), /127\.0\.0\.1 +voter +yes/);

  await succeed('admin certs issue gpu-1 --dir out/operator');
  const pem = (path: string): string => readFileSync(join(dir, path), 'utf8');
  const call = (holder: string, method: 'status' | 'stepDown') => {
    const files = { cert: pem(`${holder}.crt`), key: pem(`${holder}.key`), ca: pem('out/operator/ca.crt') };
    return callRaft({ address: `127.0.0.1:${raft}`, security: { mode: 'mutual-tls', ...files } }, method, {});
  };
  await call('the host/raft', 'status');
  for (const holder of ['out/operator/gpu-1', 'the host/host'])
    for (const method of ['status', 'stepDown'] as const)
      await assert.rejects(call(holder, method), { code: 'forbidden', message: /OU=zkraft-operator/ });
  await t.test('the saved key and CA apply to each URL of a login and to no other, also through a proxy', async (t) => {
    const proxy = await startEgressProxy();
    t.after(proxy.close);
    const [down, up] = [`https://127.0.0.1:${await freePort()}`, `https://zk.invalid:${port}`];
    const via = (url: string) => ({ https_proxy: url, no_proxy: '', NO_PROXY: '' });
    const saved = await run(`login ${down},${up} --ca-file out/operator/ca.crt`, { ...key, ...via(proxy.url) });
    assert.match(saved.stderr, new RegExp(`^Warning: ${down} could not be checked`));
    const cases = [
      ['admin keys ls', via(proxy.url), 0, /operator/],
      [`admin keys ls --url ${up}/`, via(proxy.url), 0, /operator/],
      ['trees ls', { ZKRAFT_URL: `${up}, https://127.0.0.1:${port}` }, 2, /login applies only to/],
      ['trees ls', via('socks5://user:hunter2@host'), 2, /https_proxy must have the form/],
      ['status', via(`user:hunter3@${proxy.address}`), 4, /^The state of the network is unknown.*\(https_proxy\)/s],
    ] as const;
    await Promise.all(
      cases.map(async ([command, env, expected, text]) => {
        const { code, stdout, stderr } = await run(command, env);
        assert.match(stdout + stderr, text);
        assert.doesNotMatch(stdout + stderr, /hunter/);
        assert.equal(code, expected);
      }),
    );
    assert.deepEqual([...new Set(proxy.tunnels)], [`zk.invalid:${port}`]);
  });

  host.kill('SIGTERM');
  assert.deepEqual(await once(host, 'close'), [0, null]);
  assert.equal(output.match(/"event":"stopped"/g)?.length, 2, output);
  assert.ok(existsSync(join(dir, 'the state/zkraft-coordinator/raft')));

  const skip = spawnSync('prlimit', ['--version']).status !== 0 && 'prlimit is not installed';
  await t.test(
    'zkraft status gives the error of a coordinator that could not write to its disk',
    { skip },
    async (t) => {
      const start = async (...args: string[]) => {
        const service = spawn(process.execPath, [MAIN, ...args, '--config', 'the host/settings.yaml'], { cwd: dir });
        t.after(() => service.kill());
        let log = '';
        for (const stream of [service.stdout, service.stderr]) stream.on('data', (data) => (log += data));
        await eventually(() => assert.match(log, /"event":"ready"/));
        return service;
      };
      const raftDir = ['--coordinator-raft-raft-dir', 'the state/zkraft-coordinator/raft'];
      const [coordinator] = await Promise.all([start('coordinator', ...raftDir), start('gateway')]);
      const trust = { NODE_EXTRA_CA_CERTS: join(dir, 'out/operator/ca.crt') };
      const status = async () => (await run(`status --url https://127.0.0.1:${port}`, { ...key, ...trust })).stdout;
      await eventually(async () => assert.match(await status(), /No worker is available/));
      assert.equal(spawnSync('prlimit', ['--pid', String(coordinator.pid), '--fsize=0']).status, 0);
      await run(`admin workers invite --url https://127.0.0.1:${port}`, { ...key, ...trust });
      await eventually(async () => assert.match((await status()).replace(/\s+/g, ' '), /exited at .* File too large/));
    },
  );
});
