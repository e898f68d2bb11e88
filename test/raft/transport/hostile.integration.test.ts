import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { describe, it, type TestContext } from 'node:test';
import { connect as tlsConnect } from 'node:tls';
import { ChannelCredentials, Client, type ClientDuplexStream, type ServiceError } from '@grpc/grpc-js';
import { fromServiceError, raftPeer } from '../../../src/common/rpc/index.ts';
import type { TransportSecurity } from '../../../src/raft/index.ts';
import { INCOMING_PEERS_MAX } from '../../../src/raft/transport/options.ts';
import { fc } from '../../support/fast-check.ts';
import { scaled } from '../../support/scale.ts';
import { helloOf, nodeOf, wireHeartbeat } from './raw-peer.ts';
import { append, certificates, eventually, heartbeat, Peer } from './transport-fixture.ts';

const MIB = 1024 * 1024;
const security = certificates();
type Tls = Extract<TransportSecurity, { mode: 'mutual-tls' }>;
type Content = NonNullable<raftPeer.SendMessagesRequest['content']>;

const frameOf = (content: Content): Buffer => Buffer.from(raftPeer.SendMessagesRequest.encode({ content }).finish());

/** A client that has a valid certificate but sends arbitrary bytes as gRPC messages. */
class RawClient {
  readonly #client: Client;

  constructor(t: TestContext, to: Peer, name = 'a') {
    const { ca, key, cert } = security(name) as Tls;
    this.#client = new Client(
      `localhost:${to.port}`,
      ChannelCredentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert), {
        checkServerIdentity: () => undefined,
      }),
      { 'grpc.use_local_subchannel_pool': 1, 'grpc.max_send_message_length': -1 },
    );
    t.after(() => this.#client.close());
  }

  open(): ClientDuplexStream<Buffer, unknown> {
    const path = '/zkraft.raft.v1.RaftPeerService/SendMessages';
    const stream = this.#client.makeBidiStreamRequest<Buffer, unknown>(
      path,
      (bytes) => bytes,
      (bytes) => bytes,
    );
    stream.on('error', () => {});
    return stream;
  }

  /** Sends the frames on a new stream and returns its final status. */
  sendRaw(frames: readonly Buffer[]): Promise<{ code: string; message: string }> {
    const stream = this.open();
    return new Promise((resolve) => {
      stream.once('error', (error: ServiceError) => resolve(fromServiceError(error)));
      stream.on('data', () => {});
      stream.on('end', () => resolve({ code: 'ended', message: '' }));
      for (const frame of frames) stream.write(frame);
      stream.end();
    });
  }
}

const hello = (to: Peer, from = nodeOf(1, 'a')): Content => ({
  $case: 'hello',
  value: { ...helloOf(to), from, toNodeId: BigInt(to.options.nodeId), toName: to.options.name },
});
const batch = (...messages: raftPeer.RaftMessage[]): Content => ({ $case: 'batch', value: { messages } });

async function peer(t: TestContext, more: object = {}): Promise<Peer> {
  return await Peer.start(t, { name: 'b', nodeId: 2, security: security('b'), ...more });
}

/** Asserts that the node still receives messages from a well-behaved peer. */
async function assertStillServing(t: TestContext, b: Peer): Promise<void> {
  b.received.length = 0;
  const good = await Peer.start(t, { name: 'c', nodeId: 3, security: security('c') });
  good.transport.setMembers([good.member, b.member]);
  good.transport.send(heartbeat(3, 2));
  await eventually('delivery', () => b.received.some(({ from }) => from === 3));
}

describe('hostile clients on the Raft port', () => {
  it('a node keeps serving after a client sends random bytes instead of or after the Hello message', async (t) => {
    const b = await peer(t);
    const caller = new RawClient(t, b);
    await fc.assert(
      fc.asyncProperty(fc.uint8Array({ minLength: 1, maxLength: 300 }), fc.boolean(), async (garbage, sendsHello) => {
        const ended = await caller.sendRaw([...(sendsHello ? [frameOf(hello(b))] : []), Buffer.from(garbage)]);
        // Also accept a stream that ends without an error. Random bytes can be a valid protobuf message, because the
        // decoder ignores unknown fields.
        assert.ok(['invalid_request', 'peer_refused', 'internal', 'ended'].includes(ended.code), ended.code);
      }),
      { numRuns: scaled(50, 150) },
    );
    await assertStillServing(t, b);
  });

  it('a node keeps serving after truncated or corrupted frames, and gives a reason for each rejection', async (t) => {
    const b = await peer(t);
    const caller = new RawClient(t, b);
    const valid = frameOf(batch(wireHeartbeat(1n, 2n), wireHeartbeat(1n, 2n)));
    // Few random changes hit a node ID, so one example changes the sender from 1 to 3.
    const forged = frameOf(batch(wireHeartbeat(3n, 2n), wireHeartbeat(1n, 2n)));
    const senderAt = valid.findIndex((byte, at) => byte !== forged[at]);
    const codes = new Set<string>();
    await fc.assert(
      fc.asyncProperty(fc.nat(), fc.nat(), fc.integer({ min: 1, max: 255 }), async (cut, at, mask) => {
        const corrupted = Buffer.from(valid);
        corrupted[at % corrupted.length] = (corrupted[at % corrupted.length] ?? 0) ^ mask;
        for (const frame of [valid.subarray(0, 1 + (cut % (valid.length - 1))), corrupted]) {
          const { code, message } = await caller.sendRaw([frameOf(hello(b)), frame]);
          codes.add(code);
          if (code !== 'ended') assert.notEqual(message, '');
        }
      }),
      { numRuns: 81, examples: [[0, senderAt, 1 ^ 3]] },
    );
    assert.ok(codes.has('invalid_request') && codes.has('peer_refused'), [...codes].join());
    for (const { from, to } of b.received) assert.deepEqual([from, to], [1, 2]);
    await assertStillServing(t, b);
  });

  it('a node keeps serving after TLS clients send random bytes instead of HTTP/2', async (t) => {
    const b = await peer(t);
    const { ca, key, cert } = security('a') as Tls;
    for (let i = 0; i < 20; i += 1) {
      const socket = tlsConnect({
        ...{ port: b.port, host: '127.0.0.1', ca, key, cert, ALPNProtocols: ['h2'] },
        checkServerIdentity: () => undefined,
      });
      socket.on('error', () => {});
      await new Promise((resolve) => socket.once('secureConnect', resolve));
      socket.write(randomBytes(1 + i * 500));
      await new Promise((resolve) => {
        socket.once('close', resolve);
        setTimeout(() => socket.destroy(), 50);
      });
    }
    await assertStillServing(t, b);
  });

  it('a node keeps only one of 200 streams from the same peer', async (t) => {
    const b = await peer(t);
    const caller = new RawClient(t, b);
    const ends: string[] = [];
    for (let i = 0; i < 200; i += 1) {
      const stream = caller.open();
      stream.once('error', (error: ServiceError) => ends.push(error.details));
      stream.on('data', () => {});
      stream.write(frameOf(hello(b)));
      stream.write(frameOf(batch(wireHeartbeat(1n, 2n))));
    }
    await eventually('all but one stream have ended', () => ends.length === 199);
    for (const end of ends) assert.match(end, /replaced by a newer stream/);
    assert.ok(b.received.length <= 200);
    await assertStillServing(t, b);
  });

  it('a node accepts streams from at most INCOMING_PEERS_MAX node IDs and rejects the rest with "overloaded"', async (t) => {
    const b = await peer(t);
    const caller = new RawClient(t, b);
    const ends: string[] = [];
    // Use several connections, because the stream count exceeds the limit per connection.
    const callers = [caller, new RawClient(t, b), new RawClient(t, b)];
    for (let i = 0; i < INCOMING_PEERS_MAX + 20; i += 1) {
      const stream = (callers[i % 3] as RawClient).open();
      stream.once('error', (error: ServiceError) => ends.push(fromServiceError(error).code));
      stream.on('data', () => {});
      stream.write(frameOf(hello(b, nodeOf(100 + i, 'a'))));
    }
    await eventually('twenty rejections', () => ends.length === 20);
    assert.deepEqual(new Set(ends), new Set(['overloaded']));
  });

  it('a slow receiver applies backpressure instead of buffering all messages', async (t) => {
    // Block in `admit`, so that the node does not read the messages that follow the handshake.
    let release: (() => void) | undefined;
    const b = await peer(t, { limits: { handshakeMs: 60_000 } });
    const admit = b.admit.bind(b);
    b.admit = async (identity) => {
      await new Promise<void>((resolve) => {
        release = resolve;
      });
      await admit(identity);
    };
    const caller = new RawClient(t, b);
    const stream = caller.open();
    stream.on('data', () => {});
    stream.write(frameOf(hello(b)));
    const entries = [{ term: 1n, kind: raftPeer.EntryKind.NORMAL, data: new Uint8Array(MIB) }];
    const value: raftPeer.Append = { previous: { term: 1n, index: 1n }, entries, commit: 0n };
    const large = frameOf(batch({ ...wireHeartbeat(1n, 2n), body: { $case: 'append', value } }));
    await eventually('the admit call', () => release !== undefined);
    let taken = 0;
    for (let i = 0; i < 64; i += 1) stream.write(large, () => (taken += 1));
    let before = -1;
    while (before !== taken) {
      before = taken;
      await new Promise((resolve) => setTimeout(resolve, 300));
    }
    assert.ok(taken < 40, `the receiver buffered ${taken} MiB`);
    release?.();
    await eventually('delivery of all messages', () => b.received.length === 64);
  });

  it('a receiver closes the stream on an oversized message and accepts a new stream', async (t) => {
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: security('a') });
    const b = await peer(t, { limits: { messageBytesMax: MIB } });
    a.transport.setMembers([a.member, b.member]);
    await eventually('connected', () => a.connects.length === 1);
    a.transport.send(append(1, 2, 1, 3 * MIB));
    await eventually('a disconnect', () => a.disconnects.length === 1);
    assert.match(a.disconnects[0] ?? '', /larger than max/);
    await eventually('connected again', () => a.connects.length === 2);
    a.transport.send(heartbeat(1, 2));
    await eventually('delivery', () => b.received.length === 1);
  });
});
