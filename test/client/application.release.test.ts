/** Uses the SDK as an application does, on real networks: many calls at once, from a web page, and with viem. */
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, it, type TestContext } from 'node:test';
import { buildSync } from 'esbuild';
import { createPublicClient, getAddress, http, parseAbi } from 'viem';
import { compile } from '../../examples/chain.ts';
import { createClient, toCalldata } from '../../src/client/node.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { Anvil } from '../support/anvil.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { startDev } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

after(closeSnarkjs);

/** Starts a network with the circuit `area`. `statuses` receives the status of each of the client's later responses. */
async function setUp(t: TestContext, flags: readonly string[] = []) {
  const network = await startDev(temporaryDirectory('application'), flags, [4]);
  t.after(() => network.stop());
  const statuses: number[] = [];
  const client = createClient({
    url: network.gatewayUrl,
    async fetch(input, init) {
      const response = await fetch(input, init);
      statuses.push(response.status);
      return response;
    },
  });
  const { zkey, wasm } = await areaCircuit();
  await client.addCircuit({ circuit_id: 'area', zkey, wasm });
  statuses.length = 0;
  return { url: network.gatewayUrl, client, statuses };
}

for (const [calls, settings, flags] of [
  [2_000, 'default settings', []],
  [200, '10 requests per second', ['--rate-limit-requests-per-second=10', '--rate-limit-burst=20']],
] as const) {
  it(`${calls} concurrent proofs complete with ${settings}`, async (t) => {
    const { client, statuses } = await setUp(t, flags);
    const widths = Array.from({ length: calls }, (_, i) => i + 1);
    const tasks = await Promise.all(widths.map((w) => client.prove({ circuit_id: 'area', input: { w, h: 2 } })));
    assert.deepEqual(
      tasks.map((task) => task.public_signals),
      widths.map((w) => [String(2 * w)]),
    );
    const rejected = statuses.filter((status) => status === 429).length;
    t.diagnostic(`${rejected} of ${statuses.length} responses were 429`);
    assert.ok(rejected < statuses.length / 4);
  });
}

it('viem sends the calldata of a proof to the exported verifier', async (t) => {
  const { client } = await setUp(t);
  const chain = await Anvil.start();
  t.after(() => chain.stop());
  const verifier = await chain.deploy(compile(await client.solidityVerifier('area'), 'Groth16Verifier'));
  const abi = parseAbi(['function verifyProof(uint256[2], uint256[2][2], uint256[2], uint256[1]) view returns (bool)']);
  const call = { address: getAddress(verifier.address), abi, functionName: 'verifyProof' } as const;
  const { readContract } = createPublicClient({ transport: http(chain.url) });
  const { task_id: id, proof, public_signals } = await client.prove({ circuit_id: 'area', input: { w: 6, h: 7 } });
  assert.equal(await readContract({ ...call, args: toCalldata(proof, public_signals) }), true);
  assert.equal(await readContract({ ...call, args: await client.taskCalldata(id) }), true);
  assert.equal(await readContract({ ...call, args: toCalldata(proof, [43]) }), false);
  await assert.rejects(readContract({ ...call, args: toCalldata(proof, [42, 0]) }), /length mismatch/);
});

it('a web page is told to allow its origin, and then submits while it waits', {
  skip: skipWithoutBrowser,
}, async (t) => {
  const entryPoints = [join(PACKAGE_ROOT, 'src/client/index.ts')];
  const script = buildSync({ entryPoints, bundle: true, globalName: 'sdk', write: false }).outputFiles[0]?.text;
  const server = createServer((_, response) => response.setHeader('content-type', 'text/html').end('<p>'));
  const { url: origin } = await listen(server);
  const { url, client } = await setUp(t, ['--cors-enabled=true', `--cors-allowed-origins=${origin}`]);
  const browser = await launchBrowser();
  t.after(() => browser.close().then(() => server.close()));
  const page = await browser.newPage();
  const runAt = async (address: string, code: string) => {
    await page.goto(address);
    await page.addScriptTag({ content: script });
    return await page.evaluate(`(async (client) => { ${code} })(sdk.createClient({ url: '${url}', timeoutMs: 5000 }))`);
  };
  const prove = `client.prove({ circuit_id: 'area', input: { w: 1, h: 1 } })`;
  const other = origin.replace('127.0.0.1', 'localhost');
  const message = await runAt(other, `return await ${prove}.catch((error) => error.message)`);
  assert.match(String(message), new RegExp(`cors.allowed_origins must list ${other}`));

  for (const { worker_id: id } of (await client.workers()).workers) await client.drainWorker(id);
  // Without a limit on long polls, they would take all of the browser's connections, and a submission would time out.
  const waiting = `for (let w = 1; w <= 12; w++) {
    const task = await client.submitProof({ circuit_id: 'area', input: { w, h: 3 } }, { retriesMax: 0 });
    client.waitForTask(task.task_id).catch(() => {});
  }`;
  await runAt(origin, waiting);
  assert.equal((await client.tasks({ status: 'pending' })).tasks.length, 12);
});
