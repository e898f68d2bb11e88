/** Freezes and kills each of three gateways in turn, under jobs of the SDK and the CLI, an event stream and a follower. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { it } from 'node:test';
import { createClient, proveItems } from '../../src/client/node.ts';
import { Anvil } from '../support/anvil.ts';
import { zkraft } from '../support/cli.ts';
import { DEPTH, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { until } from '../support/polling.ts';
import { DEPOSIT, deployPool, POOL_DEPTH } from '../support/pool-contract.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';

const ROWS = 500;
const GATEWAYS = ['gateway', 'gateway-2', 'gateway-3'] as const;
const ITEMS = Array.from({ length: ROWS }, (_, row) => ({ leaf_index: row % 3, external_hash: String(row) }));

/** Each fault hits the gateway that the SDK's job uses, before it reads a request or after it has executed it. */
const FAULTS = [
  ['pause', 'before', '/merkle'],
  ['kill', 'after', '/merkle'],
  ['pause', 'after', '/merkle'],
  ['kill', 'before', '/results'],
  ['pause', 'before', '/results'],
  ['kill', 'after', '/results'],
] as const;

it('a job of 500 rows has one task and one result for each row while each gateway is frozen and killed', async (t) => {
  const report = (line: string): void => t.diagnostic(line);
  const chain = await Anvil.start();
  t.after(() => chain.stop());
  const pool = await deployPool(chain);
  const options = { report, gateways: 3, coordinators: RELAXED_TIMEOUTS, workers: { 'zkp-backend': 'wasm' } } as const;
  const { loggedErrors } = await withNetwork(options, async (network) => {
    const { gatewayUrls: url, dir } = network;
    const env = { ZKRAFT_URL: url.join() };
    const stop = new AbortController();
    t.after(() => stop.abort());
    const { signal } = stop;
    const observer = createClient({ url });
    await observer.createTree({ name: 'pool', depth: POOL_DEPTH });
    await observer.createTree({ name: 'list', depth: DEPTH });
    await observer.appendLeaves('list', [11n, 22n, 33n]);

    const announced: string[] = [];
    await new Promise((onOpen, reject) => {
      (async () => {
        for await (const { data } of observer.events({ types: ['item.completed'], onOpen, signal }))
          announced.push(data.task_id);
      })().catch(reject);
    });
    const follow = `trees follow pool --rpc-url ${chain.url} --address ${pool.address} --leaf-arg commitment --root-call root() --confirmations 0`;
    const follower = network.startCli('follower', [...follow.split(' '), '--event', DEPOSIT], env);
    writeFileSync(join(dir, 'items.jsonl'), ITEMS.map((item) => `${JSON.stringify(item)}\n`).join(''));
    const command = network.startCli(
      'job',
      `submit --tree list --items ${dir}/items.jsonl --out ${dir}/cli`.split(' '),
      env,
    );
    await until(async () => (await network.unfinishedTasks()) > 0);

    const injected: string[] = [];
    let outage: { readonly sinceMs: number; undo(): unknown } | undefined;
    let proved = 0;

    /** Checks that every client works during the outage, and then ends it. */
    async function recover({ sinceMs, undo }: NonNullable<typeof outage>): Promise<void> {
      report(`${injected.at(-1)} at row ${proved}: the job moved after ${Math.round(performance.now() - sinceMs)} ms`);
      const { code, stdout } = await zkraft(['status'], env);
      assert.match(stdout, /^The network can prove.*Warning +The gateway is unreachable/s);
      assert.equal(code, 0);
      await pool.send('deposit', [injected.length]);
      const root = String(await pool.call('root'));
      await until(() => follower.stdout.includes(root) && announced.length >= proved);
      await undo();
    }

    const faultyFetch: typeof fetch = async (input, init) => {
      const { origin, pathname } = input as URL;
      if (pathname === '/health') return await fetch(input, init);
      if (outage !== undefined) {
        const ending = outage;
        outage = undefined;
        await recover(ending).catch((error) => stop.abort(error));
      }
      const [fault, moment, path = ''] = FAULTS[injected.length] ?? [];
      if (!fault || !pathname.endsWith(path) || proved < 70 * injected.length) return await fetch(input, init);
      const gateway = network.component(GATEWAYS[url.indexOf(origin)] ?? assert.fail(origin));
      // The response is lost. The request below then fails or hangs in its place.
      if (moment === 'after') await (await fetch(input, init)).text();
      injected.push(`${fault} ${gateway.name}`);
      await gateway[fault]();
      outage = { sinceMs: performance.now(), undo: () => (fault === 'kill' ? gateway.start() : gateway.resume()) };
      return await fetch(input, init);
    };
    await proveItems(
      createClient({ url, fetch: faultyFetch }),
      { tree_id: 'list', items: ITEMS, priority: 5, out: join(dir, 'sdk') },
      { signal, batchRows: 25, batchesMax: 1, onProgress: (progress) => ({ proved } = progress) },
    );
    assert.deepEqual(injected.sort(), GATEWAYS.flatMap((name) => [`kill ${name}`, `pause ${name}`]).sort());
    assert.equal(await command.waitForExit(), 0, command.tail());

    const key = await observer.verificationKey(`merkle-${DEPTH}`);
    const taskIds: string[] = [];
    for (const job of ['sdk', 'cli']) {
      const lines = readFileSync(join(dir, job, 'results.jsonl'), 'utf8')
        .trim()
        .split('\n');
      assert.equal(lines.length, ROWS);
      for (const [i, line] of lines.entries()) {
        const { row, task_id, proof, public_signals } = JSON.parse(line);
        assert.deepEqual([row, public_signals[1]], [i, String(i)]);
        if (i % 25 === 0) assert.ok(await snarkjsVerify(key, public_signals, proof));
        taskIds.push(task_id);
      }
    }
    const stored = await network.query<{ id: string }>('SELECT id FROM tasks');
    assert.deepEqual(stored.map(({ id }) => id).sort(), taskIds.sort());
    await until(() => announced.length >= taskIds.length);
    assert.deepEqual(announced.sort(), taskIds);
    const { size, version } = await observer.getTree('pool');
    assert.deepEqual([size, version, await follower.stop()], [FAULTS.length, FAULTS.length, 0]);
    stop.abort();
  });
  assert.deepEqual(loggedErrors, []);
});

it('a client leaves a gateway that loses its database, is killed during a download or freezes during an upload', async (t) => {
  await withNetwork({ report: (line) => t.diagnostic(line), gateways: 3 }, async (network) => {
    const { gatewayUrls: url } = network;
    const server = new URLSearchParams(network.databaseUrl.split('?')[1]);
    const sockets: Socket[] = [];
    const link = createServer((socket) => {
      sockets.push(socket);
      pipeline(socket, connect(`${server.get('host')}/.s.PGSQL.${server.get('port')}`), socket, () => {});
    });
    await once(link.listen(0, '127.0.0.1').unref(), 'listening');
    const DATABASE_URL = `postgresql://zkraft@127.0.0.1:${(link.address() as AddressInfo).port}/zkraft`;
    network.configure('gateway', {}, { DATABASE_URL });
    await network.component('gateway').stop();
    await network.component('gateway').start();

    const used: number[] = [];
    const client = createClient({
      url,
      async fetch(input, init) {
        const { origin, pathname } = input as URL;
        const index = url.indexOf(origin);
        if (pathname !== '/health' && used.at(-1) !== index) used.push(index);
        if (index === 2 && init?.method === 'PUT') network.component('gateway-3').pause();
        const response = await fetch(input, init);
        if (index !== 1 || !pathname.endsWith('/zkey')) return response;
        // The kernel may have buffered the whole file, so the test itself drops all but the first chunk.
        let chunks = 0;
        const cut = new TransformStream({
          async transform(chunk, controller) {
            if (chunks++ === 0) return controller.enqueue(chunk);
            await network.component('gateway-2').kill();
            controller.error(new Error('reset'));
          },
        });
        return new Response(response.body?.pipeThrough(cut), response);
      },
    });
    await client.trees();
    link.close();
    for (const socket of sockets) socket.destroy();
    await client.trees();
    assert.deepEqual(used, [0, 1]);
    const status = await zkraft(['status', '--url', url.join()]);
    assert.match(status.stdout, /^The network can prove.*Warning +The database is unavailable/s);

    const { circuit_id, files } = await client.getCircuit(`merkle-${DEPTH}`);
    const wasm = await buffer(client.circuitFile(circuit_id, 'wasm'));
    const zkey = await buffer(client.circuitFile(circuit_id, 'zkey'));
    await network.component('gateway-2').start();
    const copy = await client.addCircuit({ circuit_id: 'copy', zkey, wasm });
    assert.deepEqual([used, copy.files.zkey], [[0, 1, 2, 1], files.zkey]);
    network.component('gateway-3').resume();
  });
});
