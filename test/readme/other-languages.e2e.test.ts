/** Runs the commands of the guide to Merkle tasks, and examples/python, on a network that requires API keys. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, it, type TestContext } from 'node:test';
import { promisify } from 'node:util';
import { Webhook } from 'standardwebhooks';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { type DevProcess, MAIN, startDev } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { skipWithout } from '../support/programs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { blocksOf } from './blocks.ts';

const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/merkle-tasks.md'), 'utf8');
/** The Merkle root that the guide prints for its sample leaves. The Python example uses the same leaves. */
const root = blocksOf(guide, 'text')[0]?.trim();
const address = (digit: number): string => `0x${`${digit}`.repeat(40)}`;

describe('from the shell and from Python', { skip: skipWithout('python3', 'curl') }, () => {
  const dir = temporaryDirectory('python');
  let postgres: TestPostgres;
  let network: DevProcess;
  let key: string;
  let webhookKey: string;

  before(async () => {
    cpSync(join(PACKAGE_ROOT, 'examples/python'), dir, { recursive: true });
    postgres = await startTestPostgres();
    const connectionString = await postgres.createDatabase();
    const flags = ['--auth-mode=keys', '--webhooks-allowed-private-addresses=127.0.0.1', '--threads=1'];
    network = await startDev(join(dir, 'network'), [...flags, `--database-url=${connectionString}`], [8]);
    const store = await openTestStore({ connectionString });
    const scopes = ['trees', 'leaves', 'submit', 'read'] as const;
    key = await createApiKey(store, 'ann', [...scopes]);
    webhookKey = await createApiKey(store, 'bob', [...scopes, 'webhooks']);
    await store.close();
  });
  after(async () => {
    await network?.stop();
    await postgres?.stop();
  });

  function shell(commands: string, variables: NodeJS.ProcessEnv = {}) {
    const script = `zkraft() { "${process.execPath}" "${MAIN}" "$@"; }\n${commands}`;
    const env = { PATH: process.env.PATH, ZKRAFT_URL: network.gatewayUrl, ZKRAFT_API_KEY: key, ...variables };
    return promisify(execFile)('sh', ['-ec', script], { cwd: dir, env });
  }

  /** Starts a proxy of the gateway. `alter` returns the body of the response, or `lost` or `busy` in its place. */
  async function proxy(t: TestContext, alter: (path: string, body: string) => string): Promise<string> {
    const server = createServer(async (request, response) => {
      const { url = '', method = '' } = request;
      const headers = request.headers as Record<string, string>;
      const reply = await fetch(network.gatewayUrl + url, { method, headers, body: (await text(request)) || null });
      const body = alter(url, await reply.text());
      if (body === 'lost') response.destroy();
      else if (body === 'busy') response.writeHead(503, { 'retry-after': '0' }).end(body);
      else response.writeHead(reply.status).end(body);
    });
    const { url } = await listen(server);
    t.after(() => server.close());
    return url;
  }

  it("the guide's commands and programs print the output that it shows", async () => {
    const [start, ...commands] = blocksOf(guide, 'sh');
    assert.equal(start, 'zkraft dev\n');
    // This link and the test's network replace the installation and that block.
    mkdirSync(join(dir, 'node_modules'));
    symlinkSync(PACKAGE_ROOT, join(dir, 'node_modules/zkraft'));
    const [prove = '', check = ''] = blocksOf(guide, 'js');
    writeFileSync(join(dir, 'prove.mjs'), prove);
    writeFileSync(join(dir, 'check.mjs'), check);

    const { stdout } = await shell(`${commands.join('')}python3 groth16.py job`);
    let position = 0;
    for (const output of [...blocksOf(guide, 'text'), 'Verified 3 proofs.\n']) {
      position = stdout.indexOf(`\n${output}`, position);
      assert.notEqual(position, -1, `${output}is missing from:\n${stdout}`);
      position += output.length;
    }
  });

  it("the README's command appends each row once, although responses are lost", async (t) => {
    const faults = ['lost', 'busy'];
    const url = await proxy(t, (path, body) => (path.endsWith('/leaves') && faults.shift()) || body);
    const [command] = blocksOf(readFileSync(join(dir, 'README.md'), 'utf8'), 'sh');
    const { stdout, stderr } = await shell(`${command}zkraft verify python-proofs --saved-keys`, { ZKRAFT_URL: url });
    assert.match(stderr, /^Retrying in 0.25 s: no response.*\nRetrying in 0 s: HTTP 503\n/);
    assert.match(stdout, new RegExp(`list: ${root}\nCurrent root: (?!${root}).*Verified 2 proofs`, 's'));
    await assert.rejects(shell(`${command}`), { stderr: /holds earlier proofs/ });
  });

  it('the program reports a rejected member, proves the other, and receives the event', async () => {
    const command = `python3 prove.py members.csv ${address(4)} ${address(2)} --later later.csv --webhook 127.0.0.1 --out events`;
    await assert.rejects(shell(command, { ZKRAFT_API_KEY: webhookKey }), {
      code: 1,
      stdout: /0x4+: rejected \(leaf_not_found\)\nSigned event: batch.completed\n0x2+: verified\n1 of 2 /,
    });
  });

  it('the program lets the gateway refuse a wrong checksum', async () => {
    const mistyped = '0x70997970C51812dc3A010C7d01b50e0d17dc79C9';
    writeFileSync(join(dir, 'mistyped.csv'), `address,amount\n${mistyped},1\n`);
    await assert.rejects(shell(`python3 prove.py mistyped.csv ${mistyped} --out mistyped`), { stderr: /EIP-55/ });
  });

  it('the program rejects other public signals and an invalid proof', async (t) => {
    for (const [pattern, replacement, stderr] of [
      [/("public_signals":\[)"\d+"/, '$1"1"', /another root/],
      [/("public_signals":\["\d+",)"\d+"/, '$1"1"', /or external hash/],
      [/"pi_c":\[.*?\]/, '"pi_c":["1","2","1"]', /does not verify/],
    ] as const) {
      const url = await proxy(t, (_, body) => body.replace(pattern, replacement));
      await assert.rejects(shell(`python3 prove.py members.csv ${address(1)} --out forged`, { ZKRAFT_URL: url }), {
        stderr,
      });
    }
  });

  it('the program accepts only a recent delivery with the signature of its body', async () => {
    const secret = `whsec_${btoa('s'.repeat(24))}`;
    const delivery = (ageSeconds: number, signedBody: string) => {
      const seconds = Math.floor(Date.now() / 1_000) - ageSeconds;
      const signature = new Webhook(secret).sign('id', new Date(1_000 * seconds), signedBody);
      return { 'webhook-id': 'id', 'webhook-timestamp': `${seconds}`, 'webhook-signature': `v1,AAAA ${signature}` };
    };
    const cases = JSON.stringify([delivery(0, 'a'), delivery(0, 'b'), delivery(900, 'a'), delivery(-900, 'a'), {}]);
    const program = `import prove; print(*(prove.is_authentic("${secret}", headers, b"a") for headers in ${cases}))`;
    assert.equal((await shell(`python3 -c '${program}'`)).stdout, 'True False False False False\n');
  });
});
