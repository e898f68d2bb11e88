import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { connect, createServer, type Socket } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { callRaft } from '../../../src/cli/commands/admin/raft-calls.ts';
import { TRANSPORT_LIMITS, type TransportSecurity } from '../../../src/raft/index.ts';
import { REJECTIONS_MAX, RejectionLog } from '../../../src/raft/transport/rejections.ts';
import { certificates, eventually, heartbeat, Peer } from './transport-fixture.ts';

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

describe('reconnection after a rejected handshake', () => {
  const security = certificates();
  /** Starts two peers, where `b` rejects the handshake of `a`. */
  async function rejectedPair(t: TestContext, rejectedRedialMs: number): Promise<[Peer, Peer]> {
    const limits = { rejectedRedialMs };
    const b = await Peer.start(t, { name: 'b', nodeId: 2, security: security('b') });
    b.members = new Map([['a', 77]]);
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: security('a'), limits });
    a.transport.setMembers([a.member, b.member]);
    await eventually('a rejection', () => b.rejections.length >= 1);
    await eventually(
      'a sees the rejection',
      () => a.transport.link?.(2)?.state === 'refused' || rejectedRedialMs < 1_000,
    );
    return [a, b];
  }

  it('sending messages does not shorten the reconnect delay after a peer rejects the handshake', async (t) => {
    assert.equal(TRANSPORT_LIMITS.rejectedRedialMs, 5_000);
    const [a, b] = await rejectedPair(t, 600_000);
    for (let i = 0; i < 50; i += 1) {
      a.transport.send(heartbeat(1, 2));
      await pause(5);
    }
    assert.equal(b.rejections.length, 1, 'the shorter delay for unreachable peers must not apply');
    assert.deepEqual([a.connects, b.received], [[], []]);
    assert.ok(a.drops.length > 10 && a.unreachables.length > 0, 'messages must be dropped and reported');
  });

  it('a rejected node reconnects every rejectedRedialMs until it is admitted', async (t) => {
    const startMs = performance.now();
    const [a, b] = await rejectedPair(t, 300);
    await eventually('two more rejections', () => b.rejections.length >= 3);
    assert.ok(performance.now() - startMs > 550, 'two delays must have elapsed');
    b.members = new Map([['a', 1]]);
    await eventually('admission', () => a.connects.length === 1);
    a.transport.send(heartbeat(1, 2));
    await eventually('delivery', () => b.received.length === 1);
  });

  it('a rejected node retries immediately when its member list is set or the rejecting peer connects to it', async (t) => {
    const [a, b] = await rejectedPair(t, 600_000);
    await eventually('a reports the first rejection', () => a.unreachables.length === 1);
    a.transport.setMembers([a.member, b.member]);
    await eventually('a second rejection', () => b.rejections.length === 2);
    // The transport ignores a retry while a connection attempt is in progress, so wait until node a has also seen the
    // rejection.
    await eventually('a sees the second rejection', () => a.unreachables.length >= 2);
    b.members = undefined;
    b.transport.setMembers([a.member, b.member]);
    await eventually('admission after b has connected', () => a.connects.length === 1);
  });

  it('both nodes show a repeatedly rejected handshake in their status, and each node logs the rejection only once', async (t) => {
    const [a, b] = await rejectedPair(t, 200);
    await eventually('repeated rejections', () => b.rejections.length >= 3);
    const { state, problem } = a.transport.link?.(2) ?? { state: '', problem: '' };
    assert.ok(state === 'refused' || state === 'dialling', state);
    assert.match(problem, /"a" has node ID 1, but the member has ID 77/);
    const [rejection] = b.transport.refusals?.() ?? [];
    assert.equal(rejection?.peer, 'a');
    assert.match(rejection?.reason ?? '', /"a" has node ID 1, but the member has ID 77/);
    assert.ok((rejection?.count ?? 0) >= 3);
    const lines = (peer: Peer) => peer.log.filter((line) => line.includes('member has ID 77')).length;
    assert.deepEqual([lines(a), lines(b)], [1, 1], 'each node must log the rejection only once');
    b.members = undefined;
    await eventually('admission', () => a.transport.link?.(2)?.state === 'connected');
    assert.equal(a.transport.link?.(2)?.problem, '');
    assert.equal(a.transport.link?.(9), undefined);
  });
});

it('a stopped peer causes a warning only when it has been away for longer than a restart takes', async (t) => {
  let skippedMs = 0;
  const now = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => now() + skippedMs);
  const security = certificates();
  const b = await Peer.start(t, { name: 'b', nodeId: 2, security: security('b') });
  const a = await Peer.start(t, { name: 'a', nodeId: 1, security: security('a') });
  a.transport.setMembers([a.member, b.member]);
  await eventually('a connection', () => a.connects.length === 1);
  await b.transport.close();
  await eventually('a refused connection', () => a.downPeers.length > 0);
  assert.deepEqual(a.log, []);
  skippedMs = 20_000;
  await eventually('a warning', () => a.log.length > 0);
  assert.match(a.log.join(), /ECONNREFUSED/);
});

describe('RejectionLog', () => {
  it('RejectionLog keeps only the most recent rejections, counts repeats and lets a repeat be logged only after a minute', () => {
    let nowMs = 0;
    const log = new RejectionLog(() => nowMs);
    for (let i = 0; i < 100; i += 1) {
      nowMs = i;
      assert.equal(log.record(`peer ${i}`, 'no'), true);
    }
    assert.equal(log.all().length, REJECTIONS_MAX);
    assert.deepEqual(log.all()[0], { peer: 'peer 99', reason: 'no', count: 1, lastMs: 99 });
    assert.equal(log.all().at(-1)?.peer, `peer ${100 - REJECTIONS_MAX}`);
    nowMs = 200;
    assert.equal(log.record('peer 90', 'no'), false, 'already logged');
    assert.deepEqual(log.all()[0], { peer: 'peer 90', reason: 'no', count: 2, lastMs: 200 });
    assert.equal(log.record('peer 90', 'no, for another reason'), true);
    nowMs = 60_200;
    assert.equal(log.record('peer 90', 'no'), true, 'logged again after a minute');
  });
});

/** Starts a server that accepts connections but never responds, like a suspended process. */
async function tarpit(t: TestContext): Promise<{ port: number; open: Set<Socket>; dials: () => number }> {
  const open = new Set<Socket>();
  let dials = 0;
  const server = createServer((socket) => {
    dials += 1;
    open.add(socket);
    socket.on('error', () => {});
    socket.on('close', () => open.delete(socket));
    socket.resume();
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => {
    for (const socket of open) socket.destroy();
    server.close();
  });
  const address = server.address();
  return { port: typeof address === 'object' ? (address?.port ?? 0) : 0, open, dials: () => dials };
}

const modes: readonly (readonly [string, TransportSecurity])[] = [
  ['mutual TLS', certificates()('a')],
  ['plaintext', { mode: 'insecure' }],
];

describe('unresponsive peers', () => {
  for (const [name, security] of modes) {
    it(`repeated connection attempts to an unresponsive peer leak no sockets (${name})`, async (t) => {
      const { port, open, dials } = await tarpit(t);
      const limits = { handshakeMs: 50 };
      const a = await Peer.start(t, { name: 'a', nodeId: 1, security, limits });
      const silent = { nodeId: 2, name: 'b', incarnationId: '', raftAddress: `127.0.0.1:${port}`, clientAddress: '' };
      a.transport.setMembers([a.member, silent]);
      await eventually('twenty connection attempts', () => dials() >= 20);
      // Allow some open sockets, because the transport closes an abandoned socket only after a delay.
      assert.ok(open.size < 15, `${open.size} of ${dials()} are open`);
      assert.match(a.transport.link?.(2)?.problem ?? '', /did not respond within 50 ms/);
      assert.equal(a.transport.link?.(2)?.state, 'unreachable');
      a.transport.send(heartbeat(1, 2));
      await assert.rejects(a.transport.identify(silent.raftAddress), { code: 'request_timeout' });
      await a.transport.close();
      await eventually('all sockets are closed', () => open.size === 0);
    });
  }

  it('an admin call leaves the other sockets of its process open', async (t) => {
    const [node, other] = [await tarpit(t), await tarpit(t)];
    const call = callRaft({ address: `127.0.0.1:${node.port}`, security: { mode: 'insecure' } }, 'status', {});
    const unrelated = connect(other.port, '127.0.0.1').on('error', () => {});
    await eventually('both connections', () => node.open.size + other.open.size === 2);
    for (const socket of node.open) socket.destroy();
    await assert.rejects(call, { code: 'peer_unreachable' });
    assert.equal(unrelated.destroyed, false);
  });
});

describe('transport startup and shutdown', () => {
  const security = certificates();
  const of = (name: string): TransportSecurity => security(name);

  it('close() ends the streams, drops later messages and releases the port', async (t) => {
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: of('a') });
    const b = await Peer.start(t, { name: 'b', nodeId: 2, security: of('b') });
    for (const peer of [a, b]) peer.transport.setMembers([a.member, b.member]);
    await eventually('connected', () => a.connects.length + b.connects.length === 2);
    await Promise.all([a.transport.close(), a.transport.close()]);
    await eventually('b sees the disconnect', () => b.disconnects.length === 1);
    assert.match(b.disconnects[0] ?? '', /this node is stopping/);
    a.transport.send(heartbeat(1, 2));
    a.transport.setMembers([a.member, b.member]);
    await new Promise((resolve) => setTimeout(resolve, 100));
    assert.deepEqual([b.received, a.connects.length], [[], 1]);
    const again = await Peer.start(t, { name: 'a', nodeId: 1, security: of('a'), port: a.port });
    assert.equal(again.port, a.port);
  });

  it('listening on an occupied port fails with port_in_use', async (t) => {
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: of('a') });
    await assert.rejects(Peer.start(t, { name: 'b', nodeId: 2, security: of('b'), port: a.port }), {
      code: 'port_in_use',
      message: /127\.0\.0\.1:\d+ is in use/,
    });
  });

  it('closing the transport lets the process exit, even after it has opened streams, scheduled a reconnect and tried to send a snapshot', async () => {
    const program = `
      const { grpcTransport } = await import('${fileURLToPath(new URL('../../../src/raft/index.js', import.meta.url))}');
      const { silentLogger } = await import('${fileURLToPath(new URL('../../../src/common/logging/index.js', import.meta.url))}');
      const open = async (name, nodeId) => {
        let port = 0;
        const member = () => ({ nodeId, name, incarnationId: '', raftAddress: '127.0.0.1:' + port, clientAddress: '' });
        const host = {
          identity: () => ({ ...member(), clusterId: 'c' }), admit: async () => {}, snapshots: () => undefined,
          receive: () => {}, unreachable: () => {}, peerExited: () => {}, snapshotSent: () => {},
        };
        const transport = await grpcTransport({
          limits: { handshakeMs: 3_600_000, redialMs: 3_600_000, redialMsMax: 3_600_000, snapshotStallMs: 3_600_000 },
          listen: '127.0.0.1:0', security: { mode: 'insecure' }, logger: silentLogger, onListening: (p) => { port = p; },
        })(host);
        return { transport, member };
      };
      const [a, b] = [await open('a', 1), await open('b', 2)];
      const offline = { ...b.member(), nodeId: 3, name: 'offline', raftAddress: '127.0.0.1:1' };
      for (const { transport } of [a, b]) transport.setMembers([a.member(), b.member(), offline]);
      a.transport.send({ type: 'timeout-now', from: 1, to: 2, term: 1 });
      a.transport.sendSnapshot({ type: 'snapshot', from: 1, to: 2, term: 1, snapshot: { data: new Uint8Array(), metadata: {
        index: 1, term: 1, confState: { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false } } } });
      await new Promise((resolve) => setTimeout(resolve, 300));
      await Promise.all([a.transport.close(), b.transport.close()]);
      process.stdout.write('closed');
    `;
    const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const output: string[] = [];
    child.stdout.on('data', (chunk: Buffer) => output.push(chunk.toString()));
    child.stderr.on('data', (chunk: Buffer) => output.push(chunk.toString()));
    // Kill the child if it does not exit. The transport timeouts are set to an hour, so a leaked timer would keep the
    // child running.
    const watchdog = setTimeout(() => child.kill('SIGKILL'), 120_000);
    const code = await new Promise((resolve) => child.once('close', resolve));
    clearTimeout(watchdog);
    assert.deepEqual([code, output.join('')], [0, 'closed']);
  });
});

it("idle connections on the Raft port replace one another, and not a peer's", async (t) => {
  const security = certificates();
  const b = await Peer.start(t, { name: 'b', nodeId: 2, security: security('b'), limits: { connectionsMax: 3 } });
  const a = await Peer.start(t, { name: 'a', nodeId: 1, security: security('a') });
  a.transport.setMembers([a.member, b.member]);
  await eventually('a connects', () => a.connects.length === 1);
  const idle = Array.from({ length: 10 }, () => connect(b.port, '127.0.0.1').on('error', () => {}));
  await eventually('two remain', () => idle.filter(({ destroyed }) => !destroyed).length === 2);
  a.transport.send(heartbeat(1, 2));
  await eventually('b receives', () => b.received.length === 1);
  assert.deepEqual([a.connects, a.disconnects], [['b'], []]);
});
