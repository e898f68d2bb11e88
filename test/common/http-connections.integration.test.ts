/** Connection handling of the HTTP server: pipelining, write timeouts, binding and shutdown. */
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { readFileSync, rmSync } from 'node:fs';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { createHttpServer, type HttpServer, listenHttp } from '../../src/common/http/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { createTestCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const WRITE_MS = 200;
const LARGE_BYTES = 32 * 2 ** 20;

let server: HttpServer;
let port: number;
before(async () => {
  server = createHttpServer({ logger: silentLogger, service: 'test', writeTimeoutMs: WRITE_MS });
  server.get('/now', async () => 'now');
  server.get('/later', async () => {
    await sleep(5 * WRITE_MS);
    return 'later';
  });
  server.get('/large', async () => 'x'.repeat(LARGE_BYTES));
  await server.listen({ host: '127.0.0.1', port: 0 });
  port = (server.server.address() as AddressInfo).port;
});
after(() => server?.close());

const requests = (...paths: string[]): string =>
  paths
    .map((path, n) => {
      const end = n === paths.length - 1 ? 'Connection: close\r\n' : '';
      return `GET ${path} HTTP/1.1\r\nHost: x\r\n${end}\r\n`;
    })
    .join('');

async function bodiesOf(...paths: string[]): Promise<string[]> {
  const socket = connect(port, '127.0.0.1').setEncoding('utf8');
  let text = '';
  socket.on('data', (part) => {
    text += part;
  });
  socket.write(requests(...paths));
  await once(socket, 'close');
  return text
    .split(/(?=HTTP\/1\.1 )/)
    .filter((reply) => reply !== '')
    .map((reply) => reply.split('\r\n\r\n')[1] ?? '');
}

it('an address gets half of the connections that other addresses leave [mutant:gateway-connections]', async (t) => {
  const small = createHttpServer({
    logger: silentLogger,
    service: 'test',
    connectionsMax: 8,
    isConnectionInUse: () => true,
  });
  t.after(() => small.close());
  const { port } = await listenHttp(small, { host: '127.0.0.1', port: 0 });
  const served = async (localAddress: string): Promise<number> => {
    for (let count = 0; ; count++) {
      const socket = connect({ port, host: '127.0.0.1', localAddress }).on('error', () => {});
      t.after(() => socket.destroy());
      socket.write('GET /livez HTTP/1.1\r\nHost: x\r\n\r\n');
      if (!(await new Promise((resolve) => socket.once('data', resolve).once('close', () => resolve(false)))))
        return count;
    }
  };
  assert.deepEqual([await served('127.0.0.2'), await served('127.0.0.3'), await served('127.0.0.4')], [4, 2, 1]);
});

it('when many addresses hold every connection, a new address replaces an idle one', async (t) => {
  const small = createHttpServer({ logger: silentLogger, service: 'test', connectionsMax: 3 });
  t.after(() => small.close());
  const accepted: Socket[] = [];
  small.server.on('connection', (socket) => accepted.push(socket));
  const { port } = await listenHttp(small, { host: '127.0.0.1', port: 0 });
  for (const localAddress of ['127.0.0.2', '127.0.0.2', '127.0.0.3', '127.0.0.4']) {
    const socket = connect({ port, host: '127.0.0.1', localAddress }).on('error', () => {});
    t.after(() => socket.destroy());
    await once(small.server, 'connection');
  }
  assert.deepEqual(
    accepted.map(({ destroyed }) => destroyed),
    [true, false, false, false],
  );
});

function testIdentity() {
  const dir = temporaryDirectory('test-tls');
  const { cert, key } = createTestCa(dir, 'test').issue('server');
  const tls = { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') };
  rmSync(dir, { recursive: true });
  return tls;
}

it('at the bound, a new TLS connection replaces the oldest that is not in use', {
  skip: WITHOUT_OPENSSL,
}, async (t) => {
  const inUse = new Set<Socket>();
  const limits = { connectionsMax: 6, isConnectionInUse: (socket: Socket) => inUse.has(socket) };
  const secure = createHttpServer({ logger: silentLogger, service: 'test', tls: testIdentity(), ...limits });
  t.after(() => secure.close());
  const accepted: Socket[] = [];
  secure.get('/', async ({ socket }) => accepted.push(socket));
  const { port } = await listenHttp(secure, { host: '127.0.0.1', port: 0 });
  for (let i = 0; i < 5; i++) {
    const socket = connectTls({ port, host: '127.0.0.1', rejectUnauthorized: false }).on('error', () => {});
    t.after(() => socket.destroy());
    socket.write('GET / HTTP/1.1\r\nHost: x\r\n\r\n');
    await once(socket, 'data');
    inUse.add(accepted[0] as Socket);
  }
  assert.deepEqual(
    accepted.map(({ destroyed }) => destroyed),
    [false, true, true, false, false],
  );
});

describe('pipelined requests', () => {
  it('the write timeout does not close a connection while a slow handler is running', async () => {
    assert.deepEqual(await bodiesOf('/now', '/later', '/now'), ['now', 'later', 'now']);
    assert.deepEqual(await bodiesOf('/later', '/now', '/later'), ['later', 'now', 'later']);
  });

  it('the write timeout closes a connection whose client stops reading, even if that client has sent another request', async () => {
    const socket = connect(port, '127.0.0.1');
    const [accepted] = await once(server.server, 'connection');
    socket.pause();
    socket.write(requests('/now', '/large', '/later'));
    await once(accepted, 'close');
    let bytes = 0;
    socket.on('data', (chunk) => {
      bytes += chunk.length;
    });
    socket.on('error', () => {});
    socket.resume();
    await once(socket, 'close');
    assert.ok(bytes < LARGE_BYTES, `received all ${bytes} bytes`);
  });
});

describe('HTTP server', () => {
  it('the HTTP server listens on only one address if localhost resolves to several', async (t) => {
    const { lookup } = dns;
    const both = ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 }));
    t.mock.method(dns, 'lookup', (...args: Parameters<typeof lookup>) => {
      const [name, options, callback] = args as unknown as [
        string,
        { all?: boolean },
        (error: null, found: object) => void,
      ];
      if (name === 'localhost' && options.all) callback(null, both);
      else lookup(...args);
    });
    const local = createHttpServer({ logger: silentLogger, service: 'test' });
    try {
      const { url } = await listenHttp(local, { host: 'localhost', port: 0 });
      assert.equal(local.addresses().length, 1);
      assert.equal((await fetch(`${url}/livez`)).status, 200);
    } finally {
      await local.close();
    }
  });

  it('HTTP server shutdown does not wait for a stalled TLS handshake to time out', {
    skip: WITHOUT_OPENSSL,
  }, async () => {
    const tls = testIdentity();
    const secure = createHttpServer({ logger: silentLogger, service: 'test', tls, closeGraceMs: 300 });
    const { port: securePort } = await listenHttp(secure, { host: '127.0.0.1', port: 0 });
    const silent = connect(securePort, '127.0.0.1');
    silent.on('error', () => {});
    const errorCodes: unknown[] = [];
    secure.server.on('tlsClientError', (error: NodeJS.ErrnoException) => errorCodes.push(error.code));
    await once(secure.server, 'connection');
    await secure.close();
    silent.destroy();
    assert.ok(!errorCodes.includes('ERR_TLS_HANDSHAKE_TIMEOUT'));
  });
});
