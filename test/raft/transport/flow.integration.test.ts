import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, readdirSync } from 'node:fs';
import { connect } from 'node:http2';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { Server, ServerCredentials } from '@grpc/grpc-js';
import { raftPeer } from '../../../src/common/rpc/index.ts';
import { FileSnapshotDirectory, SnapshotStore } from '../../../src/raft/storage/index.ts';
import { TRANSPORT_LIMITS } from '../../../src/raft/transport/options.ts';
import type { SnapshotMetadata } from '../../../src/raft/types.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import {
  append,
  CLUSTER,
  certificates,
  eventually,
  heartbeat,
  Peer,
  type PeerMessage,
  type PeerOptions,
  STALL_MS,
} from './transport-fixture.ts';

const dir = temporaryDirectory('transport');

const MIB = 1024 * 1024;

type SnapshotMessage = Extract<PeerMessage, { type: 'snapshot' }>;

const metadata: SnapshotMetadata = {
  index: 90,
  term: 6,
  confState: { voters: [1, 2], votersOutgoing: [3], learners: [4], learnersNext: [5], autoLeave: true },
};
const message: SnapshotMessage = {
  ...{ type: 'snapshot', from: 1, to: 2, term: 7 },
  snapshot: { data: new Uint8Array(), metadata },
};

async function writeSnapshot(peer: Peer, megabytes: number): Promise<void> {
  const writer = await peer.store?.create(metadata);
  for (let i = 0; i < megabytes; i += 1) await writer?.write(new Uint8Array(MIB).fill(i));
  await writer?.finish();
}

const stateOf = async (peer: Peer): Promise<number> => {
  let bytes = 0;
  for await (const chunk of peer.store?.read(metadata) ?? []) bytes += chunk.length;
  return bytes;
};

it("the Raft port's flow control lets a busy peer send a full frame without waiting for a window update", async (t) => {
  const a = await Peer.start(t, { name: 'a', nodeId: 1, security: { mode: 'insecure' } });
  const session = connect(`http://${a.address}`);
  t.after(() => session.destroy());
  await once(session, 'remoteSettings');
  // The response to a ping follows all that the server sends when it accepts a connection.
  await new Promise((resolve) => session.ping(resolve));
  const windows = [session.remoteSettings.initialWindowSize, session.state.remoteWindowSize];
  for (const bytes of windows) assert.ok((bytes ?? 0) > TRANSPORT_LIMITS.frameBytes, `a window has ${bytes} bytes`);
});

describe('backpressure from a peer that does not read', () => {
  it('when a peer stops reading, the sender limits its memory use by dropping messages, and reports the drops', async (t) => {
    const port = await stalledServer(t);
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: { mode: 'insecure' } });
    const stalled = {
      ...{ nodeId: 2, name: 'stalled', incarnationId: '', clientAddress: '' },
      raftAddress: `127.0.0.1:${port}`,
    };
    a.transport.setMembers([a.member, stalled]);
    await eventually('connected', () => a.connects.length === 1);
    const entry = append(1, 2, 1, MIB - 200);
    globalThis.gc?.();
    const before = process.memoryUsage().arrayBuffers;
    // The queued messages share one buffer, so only the copies held by gRPC increase memory use.
    for (let i = 0; i < 400; i += 1) {
      a.transport.send(entry);
      await new Promise((resolve) => setImmediate(resolve));
    }
    const grownMib = (process.memoryUsage().arrayBuffers - before) / MIB;
    t.diagnostic(
      `400 MiB sent to a stalled peer: memory grew by ${grownMib.toFixed(1)} MiB, ${a.drops.length} messages dropped`,
    );
    // The receiver also runs in this process, so the 48 MiB limit includes the messages that the receiver buffers.
    assert.ok(grownMib < 48, `${grownMib} MiB`);
    assert.ok(
      a.drops.length > 300 && a.drops.every((drop) => drop === 'stalled full'),
      `${a.drops.length} ${a.drops[0]}`,
    );
    assert.ok(a.unreachables.length > 0);
    assert.deepEqual(a.disconnects, []);
  });

  it('a full send queue keeps the oldest messages and delivers them in order when the peer resumes reading', async (t) => {
    let release = (): void => {};
    const received: number[] = [];
    const port = await stalledServer(t, (resume) => (release = resume), received);
    const limits = { queueMessagesMax: 100 };
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: { mode: 'insecure' }, limits });
    const stalled = {
      ...{ nodeId: 2, name: 'stalled', incarnationId: '', clientAddress: '' },
      raftAddress: `127.0.0.1:${port}`,
    };
    a.transport.setMembers([a.member, stalled]);
    await eventually('connected', () => a.connects.length === 1);
    for (let i = 1; i <= 40; i += 1) {
      a.transport.send(append(1, 2, i, MIB / 2));
      await new Promise((resolve) => setImmediate(resolve));
    }
    for (let i = 41; i <= 200; i += 1) a.transport.send(append(1, 2, i, 10));
    assert.ok(a.drops.length >= 200 - 40 - 100, `${a.drops.length}`);
    release();
    const kept = 200 - a.drops.length;
    await eventually('delivery of all queued messages', () => received.length === kept);
    assert.deepEqual(
      received,
      Array.from({ length: kept }, (_, i) => i + 1),
      'the oldest messages must arrive without gaps',
    );
  });
});

describe('snapshot transfer', () => {
  const security = certificates();
  async function pair(t: TestContext, moreOfB: Partial<PeerOptions> = {}): Promise<[Peer, Peer]> {
    const directory = mkdtempSync(join(dir, 'stores-'));
    const start = (name: string, nodeId: number, more: Partial<PeerOptions> = {}): Promise<Peer> =>
      Peer.start(t, { name, nodeId, dir: directory, security: security(name), ...more });
    const [a, b] = [await start('a', 1), await start('b', 2, moreOfB)];
    for (const peer of [a, b]) peer.transport.setMembers([a.member, b.member]);
    await eventually('connected', () => a.connects.length === 1);
    return [a, b];
  }

  it('the receiving transport stores the snapshot data before it passes the snapshot message to its node', async (t) => {
    const [a, b] = await pair(t);
    await writeSnapshot(a, 3);
    let wasComplete = false;
    b.onMessage = () => {
      void stateOf(b).then((bytes) => {
        wasComplete = bytes === 3 * MIB;
      });
    };
    a.transport.sendSnapshot(message);
    await eventually('arrived', () => a.snapshotOutcomes.length === 1);
    assert.deepEqual([a.snapshotOutcomes, b.received], [['2 arrived'], [message]]);
    await eventually('the snapshot is complete on delivery', () => wasComplete);
  });

  it('heartbeats are delivered while a snapshot transfer is blocked on the receiver', async (t) => {
    const [a, b] = await pair(t);
    await writeSnapshot(a, 16);
    const disk = blockSnapshotWrites(b);
    a.transport.sendSnapshot(message);
    await eventually('the first chunk', () => disk.writes() === 1);
    for (let round = 1; round <= 20; round += 1) {
      a.transport.send(heartbeat(1, 2, round));
      await eventually('heartbeat delivery', () => b.received.length === round);
    }
    assert.equal(a.snapshotOutcomes.length, 0);
    disk.release();
    await eventually('the transfer outcome', () => a.snapshotOutcomes.length === 1);
    assert.deepEqual(a.snapshotOutcomes, ['2 arrived']);
    assert.equal(disk.writes(), 64, 'chunks of 256 KiB keep each event loop iteration short');
    assert.equal(await stateOf(b), 16 * MIB);
  });

  it('a second concurrent snapshot to the same peer fails without affecting the first', async (t) => {
    const [a, b] = await pair(t);
    await writeSnapshot(a, 1);
    a.transport.sendSnapshot(message);
    a.transport.sendSnapshot(message);
    await eventually('both outcomes', () => a.snapshotOutcomes.length === 2);
    assert.deepEqual(a.snapshotOutcomes, ['2 failed', '2 arrived']);
    assert.equal(b.received.length, 1);
  });

  it('a snapshot transfer fails if the snapshot is missing, the peer is unknown or the peer rejects the sender', async (t) => {
    const [a, b] = await pair(t);
    a.transport.sendSnapshot(message);
    await eventually('failure for a missing snapshot', () => a.snapshotOutcomes.length === 1);
    await writeSnapshot(a, 1);
    a.transport.sendSnapshot({ ...message, to: 9 });
    await eventually('failure for an unknown peer', () => a.snapshotOutcomes.length === 2);
    b.members = new Map([['a', 77]]);
    const startMs = performance.now();
    a.transport.sendSnapshot(message);
    await eventually('a rejection', () => a.snapshotOutcomes.length === 3);
    assert.ok(performance.now() - startMs > 900, 'the report of a second consecutive failure must be delayed');
    assert.deepEqual(a.snapshotOutcomes, ['2 failed', '9 failed', '2 failed']);
    assert.match(b.rejections.at(-1) ?? '', /"a" has node ID 1, but the member has ID 77/);
    assert.deepEqual(b.received, []);
  });

  it('a stalled snapshot transfer is aborted, leaves no snapshot on the receiver and can be retried', async (t) => {
    const [a, b] = await pair(t, { limits: { snapshotStallMs: STALL_MS } });
    await writeSnapshot(a, 4);
    const store = a.store as NonNullable<Peer['store']>;
    let isStuck = true;
    a.store = Object.create(store, {
      read: {
        value: async function* (of: SnapshotMetadata) {
          for await (const chunk of store.read(of)) {
            yield chunk;
            if (isStuck) await eventually('the stall timeout', () => b.rejections.length > 0);
          }
        },
      },
    });
    a.transport.sendSnapshot(message);
    await eventually('the transfer outcome', () => a.snapshotOutcomes.length === 1);
    assert.deepEqual([a.snapshotOutcomes, b.received], [['2 failed'], []]);
    assert.match(b.rejections.at(-1) ?? '', new RegExp(`made no progress for ${STALL_MS} ms`));
    await assert.rejects(stateOf(b), /is missing/);
    isStuck = false;
    a.transport.sendSnapshot(message);
    await eventually('arrived', () => a.snapshotOutcomes.length === 2);
    assert.deepEqual(a.snapshotOutcomes, ['2 failed', '2 arrived']);
  });

  it('a snapshot transfer is aborted when the peer is removed or the transport closes', async (t) => {
    const [a, b] = await pair(t);
    await writeSnapshot(a, 32);
    const first = blockSnapshotWrites(b);
    a.transport.sendSnapshot(message);
    await eventually('the first chunk', () => first.writes() === 1);
    a.transport.setMembers([a.member]);
    await eventually('the first outcome', () => a.snapshotOutcomes.length === 1);
    first.release();
    await eventually('removal of the partial file', () => first.files().length === 0);
    const second = blockSnapshotWrites(b);
    a.transport.setMembers([a.member, b.member]);
    a.transport.sendSnapshot(message);
    await eventually('the first chunk', () => second.writes() === 1);
    await a.transport.close();
    second.release();
    await eventually('the second outcome', () => a.snapshotOutcomes.length === 2);
    assert.deepEqual(a.snapshotOutcomes, ['2 failed', '2 failed']);
    await eventually('removal of the partial file', () => second.files().length === 0);
    assert.deepEqual(b.received, []);
  });
});

/** Replaces a peer's snapshot store with one whose writes wait until `release` is called. */
function blockSnapshotWrites(peer: Peer) {
  const path = mkdtempSync(join(dir, 'blocked-'));
  let writes = 0;
  let release = (): void => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  const admit = (): Promise<void> => {
    writes += 1;
    return released;
  };
  peer.store = new SnapshotStore(new FileSnapshotDirectory(path), { clusterId: CLUSTER, freeSpace: { admit } });
  return { release, writes: () => writes, files: () => readdirSync(path) };
}

/**
 * Starts a server that accepts any Hello (the handshake message) and then stops reading until the test calls the
 * function passed to `onReady`. Returns the server's port.
 */
async function stalledServer(
  t: TestContext,
  onReady: (release: () => void) => void = () => {},
  received: number[] = [],
): Promise<number> {
  const server = new Server({ 'grpc.max_receive_message_length': 64 * MIB });
  const unused = (): never => assert.fail('unexpected RPC');
  server.addService(raftPeer.RaftPeerServiceService, {
    identify: unused,
    installSnapshot: unused,
    sendMessages: (call) => {
      call.once('data', () => {
        call.pause();
        call.write({});
        onReady(() => {
          call.on('data', (request: raftPeer.SendMessagesRequest) => {
            if (request.content?.$case !== 'batch') return;
            for (const { body } of request.content.value.messages) {
              if (body?.$case === 'append') received.push(Number(body.value.previous?.index) + 1);
            }
          });
          call.resume();
        });
      });
    },
  } satisfies raftPeer.RaftPeerServiceServer);
  t.after(() => server.forceShutdown());
  return await new Promise((resolve, reject) => {
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, port) =>
      error === null ? resolve(port) : reject(error),
    );
  });
}
