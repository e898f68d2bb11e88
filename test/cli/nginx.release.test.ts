/** Runs a new user's commands through nginx with only `proxy_pass` set, which accepts request bodies of 1 MiB. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import { R } from '../../src/common/index.ts';
import { type DevProcess, startDev, succeeded, zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import { freePort } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const NGINX = ['nginx', '/usr/sbin/nginx'].find((program) => spawnSync(program, ['-v']).status === 0);
const CHAIN = `pragma circom 2.0.0;
  template Chain(n) {
    signal input x;
    signal output y;
    signal step[n + 1];
    step[0] <== x;
    for (var i = 0; i < n; i++) step[i + 1] <== step[i] * step[i] + 1;
    y <== step[n];
  }
  component main = Chain(50000);`;

describe('behind nginx with its default settings', { skip: NGINX === undefined && 'needs nginx' }, () => {
  const dir = temporaryDirectory('nginx');
  const write = (name: string, content: string | Uint8Array) => writeFileSync(join(dir, name), content);
  const refusals = (route: string): number =>
    readFileSync(join(dir, 'access.log'), 'utf8').match(new RegExp(`/api/v1/${route}/.*" 413 `, 'g'))?.length ?? 0;
  let network: DevProcess;
  let nginx: TestProcess;
  let url: string;

  before(async () => {
    network = await startDev(join(dir, 'network'), [], [4]);
    const address = `127.0.0.1:${await freePort()}`;
    url = `http://${address}`;
    // Only `proxy_pass` affects requests. The other directives let nginx run without root, in one process and one directory.
    const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
    write(
      'nginx.conf',
      `daemon off; master_process off; pid nginx.pid; events {}
       http {
         access_log access.log; ${paths.join(' ')}
         server { listen ${address}; location / { proxy_pass ${network.gatewayUrl}; } }
       }`,
    );
    nginx = new TestProcess('nginx', ['-p', dir, '-c', 'nginx.conf', '-e', 'stderr'], { command: NGINX as string });
    await until(
      async () => (await fetch(`${url}/ready`).catch(() => undefined))?.ok === true,
      'nginx forwards requests',
    );
  });
  after(() => Promise.all([nginx?.stop(), network?.stop()]));

  async function run(t: TestContext, command: string) {
    const startMs = performance.now();
    const result = succeeded(await zkraft([...command.split(' '), '--json'], { ZKRAFT_URL: url }, dir));
    t.diagnostic(`zkraft ${command}: ${((performance.now() - startMs) / 1_000).toFixed(1)} s`);
    return result.json();
  }

  it('a circuit with a key of more than 20 MB is registered, and proves a job', async (t) => {
    const { r1cs, wasm } = await cachedCompile({ text: CHAIN });
    write('chain.zkey', (await cachedSetup(r1cs)).zkey);
    write('chain.wasm', wasm);
    assert.ok(statSync(join(dir, 'chain.zkey')).size > 20e6);
    await run(t, 'circuits add chain --zkey chain.zkey --wasm chain.wasm');
    assert.ok(refusals('uploads') > 0);

    write('template.json', '{"input": {"x": "$row.x"}}');
    write('rows.csv', 'x\n1\n2\n3\n');
    assert.equal((await run(t, 'submit --circuit chain --template template.json --rows rows.csv --out job')).proved, 3);
  });

  it('100,000 leaves are imported', async (t) => {
    write('leaves.txt', Array.from({ length: 100_000 }, (_, i) => `${R - 1n - BigInt(i)}\n`).join(''));
    await run(t, 'trees import members --depth 20 --leaves leaves.txt');
    assert.ok(refusals('trees') > 0);
    const [stored, local] = [
      await run(t, 'trees root members'),
      await run(t, 'trees root --depth 20 --leaves leaves.txt'),
    ];
    assert.match(String(stored.root), /^\d+$/);
    assert.equal(stored.root, local.root);
  });
});
