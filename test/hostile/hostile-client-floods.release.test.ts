/**
 * Resource exhaustion attacks on the gateway: request floods, idle and slow connections, and excess long polls. The
 * gateway must reject the excess and keep serving a client at another address.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  dial,
  exchange,
  type GatewayFixture,
  HONEST_ADDRESS,
  HOSTILE_ADDRESS,
  request,
  requestText,
  startGatewayFixture,
} from './gateway-fixture.ts';
import { runAttack } from './target.ts';

const TASKS = '/api/v1/tasks';
const SUBMIT = `${TASKS}/merkle`;
const READ_MS = 2_000;
const WRITE_MS = 2_000;
const RATE = 50;
const BURST = 300;
const CONNECTIONS_MAX = 2_000;
const WAITS_MAX = 100;
/** Pipelined requests per connection. */
const CONCURRENCY = 50;
const LIMITS = { growthBytes: 150 * 1024 * 1024, pauseMs: 150 };
const FLOOD_SIZE = 10_000;

let gateway: GatewayFixture;
let alice: string;
let mallory: string;
let leaf = 100;

before(async () => {
  const rateLimit = {
    'rate_limit.enabled': true,
    'rate_limit.requests_per_second': RATE,
    'rate_limit.burst': BURST,
    'rate_limit.whitelist': [],
  };
  gateway = await startGatewayFixture({
    longPollsMax: 2 * WAITS_MAX,
    'server.read_timeout': READ_MS,
    'server.write_timeout': WRITE_MS,
    longPollMaxMs: 3_600_000,
    'server.body_limit_bytes': 256 * 1024,
    ...rateLimit,
  });
  alice = await gateway.key('alice');
  mallory = await gateway.key('mallory');
});
after(() => gateway?.close());

const submit = (key: string, address: string) => {
  leaf += 1;
  const body = { leaves: ['1', '2', String(leaf)], leaf_index: 2 };
  return request(gateway.port, 'POST', SUBMIT, [`Authorization: ${key}`], body, address);
};

/** Waits until the attacker's token bucket has refilled, so that the rate limiter allows a full burst again. */
const refilled = () => sleep((BURST / RATE) * 1_000);

/** Runs an attack while an honest client keeps submitting and reading tasks. */
const underAttack = (attack: () => Promise<void>): Promise<void> =>
  runAttack(
    gateway.target,
    LIMITS,
    async () => {
      const submitted = await submit(alice, HONEST_ADDRESS);
      assert.equal(submitted.status, 202, submitted.head);
      const path = `${TASKS}/${submitted.json.task_id}`;
      const read = await request(gateway.port, 'GET', path, [`Authorization: ${alice}`], undefined, HONEST_ADDRESS);
      assert.deepEqual([read.status, read.json.status], [200, 'pending']);
    },
    attack,
  );

/** Sends `count` pipelined requests over eight concurrent connections. Returns the status codes and the duration. */
async function flood(count: number, key: (n: number) => string): Promise<{ statuses: number[]; ms: number }> {
  const startedMs = performance.now();
  const texts: string[] = [];
  let next = 0;
  const sender = async (): Promise<void> => {
    while (next < count) {
      const first = next;
      next += CONCURRENCY;
      const requests = Array.from({ length: CONCURRENCY }, (_, n) => {
        const end = n === CONCURRENCY - 1 ? 'Connection: close\r\n' : '';
        return `GET ${TASKS}?limit=1 HTTP/1.1\r\nHost: x\r\nAuthorization: ${key(first + n)}\r\n${end}\r\n`;
      });
      texts.push(await exchange(gateway.port, [requests.join('')], HOSTILE_ADDRESS, 60_000));
    }
  };
  await Promise.all(Array.from({ length: 8 }, sender));
  const replies = texts.flatMap((text) => text.split(/(?=HTTP\/1\.1 \d{3} )/));
  for (const reply of replies.filter((text) => text.startsWith('HTTP/1.1 429'))) {
    assert.ok(/retry-after: \d+/i.test(reply) && reply.includes('"rate_limited"'), reply.slice(0, 300));
  }
  return { statuses: replies.map((reply) => Number(reply.slice(9, 12))), ms: performance.now() - startedMs };
}

describe('request floods against the gateway', () => {
  it('requests above the rate limit get 429', async () => {
    await underAttack(async () => {
      const { statuses, ms } = await flood(FLOOD_SIZE, () => mallory);
      assert.equal(statuses.length, FLOOD_SIZE, 'every request gets a response');
      const passed = statuses.filter((status) => status === 200).length;
      assert.ok(passed >= BURST && passed <= BURST + (RATE * ms) / 1_000 + 1, `${passed} passed in ${ms} ms`);
      assert.equal(statuses.filter((status) => status === 429).length, FLOOD_SIZE - passed);
    });
  });

  it('API key guesses are rate-limited', async () => {
    await underAttack(async () => {
      const { statuses, ms } = await flood(FLOOD_SIZE, (n) => `Bearer zkr_${String(n).padStart(43, 'A')}`);
      assert.equal(statuses.length, FLOOD_SIZE);
      const checked = statuses.filter((status) => status === 401).length;
      // Allow for the requests in flight: all of them can pass the rate limiter before their failed authentications are
      // counted.
      assert.ok(checked <= BURST + (RATE * ms) / 1_000 + 8 * CONCURRENCY, `${checked} keys were checked in ${ms} ms`);
      assert.equal(statuses.filter((status) => status === 429).length, FLOOD_SIZE - checked);
    });
  });

  it('a connection that pipelines 1,000 requests is closed', async () => {
    await underAttack(async () => {
      const message = `GET ${TASKS} HTTP/1.1\r\nHost: x\r\nAuthorization: ${mallory}\r\n\r\n`;
      const texts = await Promise.all(Array.from({ length: 8 }, () => exchange(gateway.port, [message.repeat(1_000)])));
      for (const text of texts)
        assert.ok([...text.matchAll(/HTTP\/1\.1 /g)].length <= 2 * 128, 'most requests get no response');
    });
  });

  it('long polls above the per-client limit get 429, and other clients can still poll', async () => {
    await refilled();
    const { json } = await submit(mallory, HOSTILE_ADDRESS);
    const path = `${TASKS}/${json.task_id}?wait=1h`;
    const statuses: number[] = [];
    await underAttack(async () => {
      const wait = () => request(gateway.port, 'GET', path, [`Authorization: ${mallory}`]);
      const waiting = Array.from({ length: WAITS_MAX + 50 }, async () => statuses.push((await wait()).status));
      while (statuses.length < 50) await sleep(20);
      const mine = await submit(alice, HONEST_ADDRESS);
      const own = `${TASKS}/${mine.json.task_id}?wait=1s`;
      const waited = await request(gateway.port, 'GET', own, [`Authorization: ${alice}`], undefined, HONEST_ADDRESS);
      assert.equal(waited.status, 200);
      // Cancel the task as the leader would, which ends the remaining long polls.
      await gateway.cancelTask(json.task_id);
      await Promise.all(waiting);
    });
    assert.equal(statuses.filter((status) => status === 200).length, WAITS_MAX);
    assert.equal(statuses.filter((status) => status === 429).length, 50);
  });
});

describe('connection floods against the gateway', () => {
  const open = async (count: number, payload: string, port = gateway.port) => {
    const sockets = Array.from({ length: count }, () => dial(port, HOSTILE_ADDRESS));
    const texts = sockets.map(() => '');
    for (const [i, socket] of sockets.entries()) {
      socket.on('data', (chunk) => {
        texts[i] += String(chunk);
      });
      socket.once('connect', () => socket.write(payload));
    }
    await sleep(1_000);
    return { sockets, texts, stillOpen: () => sockets.filter(({ closed, destroyed }) => !closed && !destroyed).length };
  };

  it("one IP address can hold at most half of the gateway's maximum number of connections", async (t) => {
    // Use timeouts that never expire during the test, so that the gateway closes a connection only because of its limit
    // on connections per address.
    const gateway = await startGatewayFixture({
      requestsMax: CONNECTIONS_MAX / 2,
      'server.read_timeout': 3_600_000,
      'server.idle_timeout': 3_600_000,
      'server.write_timeout': 3_600_000,
    });
    const { sockets, stillOpen } = await open(1_200, '', gateway.port);
    t.after(async () => {
      for (const socket of sockets) socket.destroy();
      await gateway.close();
    });
    while (stillOpen() > CONNECTIONS_MAX / 2) await sleep(100);
    assert.ok(stillOpen() > 0, 'connections within the limit stay open');
    assert.equal((await request(gateway.port, 'GET', '/livez', [], undefined, HONEST_ADDRESS)).status, 200);
  });

  it('1,200 idle connections are closed by the read timeout', async () => {
    await underAttack(async () => {
      const { sockets, stillOpen } = await open(1_200, '');
      while (stillOpen() > 0) await sleep(100);
      for (const socket of sockets) socket.destroy();
    });
  });

  for (const [name, prefix, more] of [
    ['headers sent one line per second', 'GET /livez HTTP/1.1\r\nHost: x\r\n', 'X-A: b\r\n'],
    [
      'a body sent one byte per second',
      `POST ${SUBMIT} HTTP/1.1\r\nHost: x\r\nAuthorization: KEY\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n\r\n{`,
      ' ',
    ],
  ] as const) {
    it(`200 connections with ${name} are all closed, and most receive request_timeout`, async () => {
      await underAttack(async () => {
        await refilled();
        const { sockets, texts, stillOpen } = await open(200, prefix.replace('KEY', mallory));
        const trickle = setInterval(() => {
          for (const socket of sockets) if (socket.writable) socket.write(more);
        }, 1_000);
        while (stillOpen() > 0) await sleep(100);
        clearInterval(trickle);
        const coded = texts.filter(
          (text) => text.startsWith('HTTP/1.1 408 ') && text.includes(`"request_timeout"`),
        ).length;
        assert.ok(coded >= 150, `only ${coded} connections received request_timeout: ${texts[0]?.slice(0, 200)}`);
      });
    });
  }

  it('the gateway closes the connection and discards unsent data if the client never reads the responses', async () => {
    await refilled();
    const message = 'GET /openapi.json HTTP/1.1\r\nHost: x\r\n\r\n';
    const size = Buffer.byteLength(await exchange(gateway.port, [requestText('GET', '/openapi.json')]));
    // Stay below the gateway's limit on pipelined requests per connection, but request more data than the socket
    // buffers can hold.
    const count = 120;
    await underAttack(async () => {
      const sockets = Array.from({ length: 2 }, () => dial(gateway.port, HOSTILE_ADDRESS));
      await Promise.all(sockets.map((socket) => once(socket, 'connect')));
      for (const socket of sockets) {
        socket.pause();
        socket.write(message.repeat(count));
      }
      await sleep(WRITE_MS + 3_000);
      const received = sockets.map(async (socket) => {
        let bytes = 0;
        socket.on('data', (chunk) => {
          bytes += chunk.length;
        });
        const closed = once(socket, 'close');
        socket.resume();
        await closed;
        return bytes;
      });
      for (const bytes of await Promise.all(received)) {
        assert.ok(
          bytes > size && bytes < (count - 1) * size,
          `received ${bytes} bytes of ${count} responses of ${size} bytes each`,
        );
      }
    });
  });
});
