/**
 * An owner that tries to exhaust every shared resource at once, through the public API and with a valid API key. The
 * chaos tests use it too.
 *
 * Each attack is a number of loops that repeat one request, and pause briefly after a response. The requests come from
 * their own loopback address, so that the limits per address do not also apply to the other owners of the machine.
 */
import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { Agent, type ClientRequest, request } from 'node:http';
import { type AddressInfo, connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

/** A circuit whose witness calculator loops `n` times. Its proof is trivial. */
export const LOOP_CIRCUIT = `pragma circom 2.1.6;
function iterate(n) {
  var a = 1;
  for (var i = 0; i < n; i++) a = a * a + 1;
  return a;
}
template Loop() {
  signal input n;
  signal w <-- iterate(n);
  signal output out <== w * n;
}
component main = Loop();
`;

export interface AttackTarget {
  readonly gatewayUrl: string;
  readonly apiKey: string;
  /** The ID under which the owner has registered `LOOP_CIRCUIT`, and the hex SHA-256 of its files. */
  readonly circuitId: string;
  readonly files: Readonly<Record<'zkey' | 'wasm', string>>;
  /** Depth of a published Merkle circuit. */
  readonly depth: number;
  /** Time after which the owner fills its memory share and its quotas, which makes its writes cheap to reject. */
  readonly fillAfterMs: number;
  /** Factor for the number of loops and for the sizes of the first tree and of the batches. Defaults to 1. */
  readonly scale?: number;
  /** Names of attacks to leave out. */
  readonly except?: readonly string[];
}

/** For each attack, the number of requests by outcome: an HTTP status, an error code, `held`, `closed` or `NO_RETRY_AFTER`. */
export type AttackOutcomes = Record<string, Record<string, number>>;

export const NO_RETRY_AFTER = '429 without Retry-After';

interface Sending {
  readonly method?: string;
  /** An object is sent as JSON. */
  readonly body?: object | string;
  readonly headers?: Readonly<Record<string, string | number>>;
  /** Leaves the request's body unfinished. */
  readonly stalls?: boolean;
  /** Leaves the body of a successful response unread. */
  readonly holds?: boolean;
}

const LOCAL_ADDRESS = '127.0.0.2';
const PAUSE_MS = 100;
/** The pause of the attacks that have hundreds of loops, which would otherwise be a flood. */
const LONG_PAUSE_MS = 5_000;
const BODY_BYTES = 5 * 2 ** 20 - 16;
const TEXT = { 'content-type': 'text/plain' };

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const randomName = (): string => `x${randomBytes(8).toString('hex')}`;
const endless = () => ({ n: `${BigInt(`0xff${randomBytes(8).toString('hex')}`)}` });

/** Runs all attacks until `signal` aborts. Adds to `outcomes` as it goes. */
export async function attack(target: AttackTarget, outcomes: AttackOutcomes, stop: AbortSignal): Promise<void> {
  const { gatewayUrl, apiKey, circuitId: circuit_id, files, depth, scale = 1, except = [] } = target;
  const scaled = (count: number): number[] => range(Math.ceil(count * scale));
  const signal = AbortSignal.any([stop]);
  setMaxListeners(0, signal);
  const agent = new Agent({ keepAlive: true, localAddress: LOCAL_ADDRESS });
  const silentEndpoint = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1');
  const pause = (ms: number) => sleep(ms, undefined, { signal }).catch(() => {});
  const count = (name: string, outcome: string): void => {
    const counts = outcomes[name] ?? {};
    outcomes[name] = { ...counts, [outcome]: (counts[outcome] ?? 0) + 1 };
  };

  /** Resolves to the response's JSON, which is empty if there is none, when the exchange has ended. */
  const send = (name: string, path: string, { method, body, headers, stalls, holds }: Sending = {}) =>
    new Promise<Record<string, string | undefined>>((resolve) => {
      const isBytes = typeof body === 'string' || body instanceof Uint8Array;
      let status: number | undefined;
      let text = '';
      const call: ClientRequest = request(`${gatewayUrl}/api/v1/${path}`, {
        agent,
        signal,
        method: method ?? (body === undefined ? 'GET' : 'POST'),
        headers: { authorization: `Bearer ${apiKey}`, ...(body && { 'content-type': 'application/json' }), ...headers },
      });
      call.on('response', (response) => {
        status = response.statusCode;
        if (status === 429 && response.headers['retry-after'] === undefined) count(name, NO_RETRY_AFTER);
        response.on('error', () => {});
        if (holds && status === 200) return;
        response.on('data', (chunk) => (text += chunk)).on('end', () => stalls && call.destroy());
      });
      call.on('error', () => {});
      call.on('close', () => {
        let json: Record<string, string> = {};
        try {
          json = JSON.parse(text);
        } catch {
          // The response is missing, incomplete or not JSON.
        }
        const outcome = (status ?? 0) >= 400 ? (json.code ?? status) : status;
        count(name, `${outcome ?? (signal.aborted ? 'held' : 'closed')}`);
        resolve(json);
      });
      if (body !== undefined) call.write(isBytes ? body : JSON.stringify(body));
      if (!stalls) call.end();
    });

  const running: Promise<unknown>[] = [];
  const repeat = (name: string, loops: number, step: (ask: Ask, loop: number) => Promise<unknown>): void => {
    if (except.includes(name)) return;
    const pauseMs = loops > 50 ? LONG_PAUSE_MS : PAUSE_MS;
    const run = async (loop: number): Promise<void> => {
      await pause((pauseMs * loop) / (loops * scale));
      while (!signal.aborted) await step((...args) => send(name, ...args), loop).then(() => pause(pauseMs));
    };
    running.push(...scaled(loops).map(run));
  };
  type Ask = (path: string, sending?: Sending) => ReturnType<typeof send>;

  // These requests come first, because the attacks would cause them to be rejected.
  const setUp: Ask = (...args) => send('preparation', ...args);
  const lines = range(2 ** 16).join('\n');
  await setUp('trees', { body: { name: 'large', depth: 20 } });
  await setUp('trees/large/leaves', {
    body: scaled(2 ** 16)
      .map(() => `0x${randomBytes(31).toString('hex')}`)
      .join('\n'),
    headers: TEXT,
  });
  const { task_id: slowTask } = await setUp('tasks/prove', { body: { circuit_id, inputs: scaled(500).map(endless) } });
  const { upload_id: upload } = await setUp('uploads', {
    body: { digest: randomBytes(32).toString('hex'), bytes: BODY_BYTES },
  });
  const url = `http://127.0.0.1:${(silentEndpoint.address() as AddressInfo).port}/`;
  const webhooks = await Promise.all(range(10).map(() => setUp('webhooks', { body: { url } })));

  repeat('endless tasks', 1, (ask) => ask('tasks/prove', { body: { circuit_id, input: endless(), priority: 9 } }));
  repeat('endless validations', 1, (ask) =>
    ask('circuits', { body: { circuit_id: randomName(), files, sample_input: endless(), timeout: '10m' } }),
  );
  repeat('large appends', 6, async (ask) => {
    const name = randomName();
    await ask('trees', { body: { name, depth: 24 } });
    await ask(`trees/${name}/leaves`, { body: lines, headers: TEXT });
    await ask(`trees/${name}`, { method: 'DELETE' });
  });
  repeat('inline trees', 2, (ask) => {
    const leaves = range(1_000).map(() => `0x${randomBytes(31).toString('hex')}`);
    return ask('tasks/merkle', { body: { leaves, leaf_indices: range(100), depth } });
  });
  const objects = `{"leaves":[${'{},'.repeat(BODY_BYTES / 3 - 10)}{}]}`;
  repeat('bodies of many objects', 2, (ask) => ask('tasks/merkle', { body: objects }));
  repeat('unread responses', 60, (ask) => ask('trees/large/leaves', { holds: true }));
  repeat('long polls', 600, (ask) => ask(`tasks/${slowTask}?wait=30s`));
  repeat('event streams', 100, (ask) => ask('events', { holds: true }));
  repeat('silent webhook endpoints', 1, (ask) =>
    ask(`webhooks/${webhooks[Math.floor(Math.random() * 10)]?.webhook_id}/test`, { method: 'POST' }),
  );
  repeat('idle connections', 600, async () => {
    const { hostname: host, port } = new URL(gatewayUrl);
    const socket = connect({ host, port: Number(port), localAddress: LOCAL_ADDRESS, signal }).resume();
    await new Promise((resolve) => socket.on('error', () => {}).on('close', resolve));
    count('idle connections', signal.aborted ? 'held' : 'closed');
  });
  const unused = range(32_000).fill(0);
  repeat('large cancelled inputs', 2, async (ask) => {
    const inputs = range(6).map(() => ({ ...endless(), unused }));
    const { task_id } = await ask('tasks/prove', { body: { circuit_id, inputs } });
    if (task_id !== undefined) await ask(`tasks/${task_id}/cancel`, { method: 'POST' });
  });
  await pause(target.fillAfterMs);
  // Unfinished bodies take the owner's share of the memory, after which its large requests are rejected.
  const spaces = { body: Buffer.alloc(BODY_BYTES - 1, ' '), headers: { 'content-length': BODY_BYTES }, stalls: true };
  repeat('unfinished bodies', 150, (ask, i) => {
    if (i % 5 === 3) return ask('trees/large/leaves', { body: '1\n', headers: TEXT, stalls: true });
    if (i % 5 < 3) return ask(['tasks/merkle', 'trees', 'webhooks'][i % 5] as string, spaces);
    const headers = { ...spaces.headers, 'content-type': 'application/octet-stream' };
    return ask(`uploads/${upload}/parts/0`, { ...spaces, method: 'PUT', headers });
  });
  repeat('filling the queue', 1, (ask) =>
    ask('tasks/prove', { body: { circuit_id, inputs: scaled(100).map(endless) } }),
  );
  await pause(target.fillAfterMs / 4);
  // An upload counts with its declared size.
  repeat('filling the storage', 4, (ask, i) =>
    ask('uploads', { body: { digest: randomBytes(32).toString('hex'), bytes: 2 ** (25 - 4 * i) } }),
  );

  await Promise.all(running);
  agent.destroy();
  silentEndpoint.close();
}
