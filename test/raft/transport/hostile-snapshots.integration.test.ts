import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdtempSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { ChannelCredentials, type ServiceError } from '@grpc/grpc-js';
import { ZkraftError } from '../../../src/common/index.ts';
import { fromServiceError, raftPeer } from '../../../src/common/rpc/index.ts';
import { FileSnapshotDirectory, SnapshotStore, type TransportSecurity } from '../../../src/raft/index.ts';
import { encodeConfState } from '../../../src/raft/transport/codec.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { helloOf, nodeOf } from './raw-peer.ts';
import { CLUSTER, certificates, eventually, Peer, type PeerOptions, STALL_MS } from './transport-fixture.ts';

const dir = temporaryDirectory('hostile-snapshots');

const MIB = 1024 * 1024;
const security = certificates();
type Content = NonNullable<raftPeer.InstallSnapshotRequest['content']>;

const confState = { voters: [1, 2], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };

async function receiver(t: TestContext, more: Partial<PeerOptions> = {}): Promise<Peer & { directory: string }> {
  const own = mkdtempSync(join(dir, 'store-'));
  const b = await Peer.start(t, { name: 'b', nodeId: 2, security: security('b'), dir: own, ...more });
  return Object.assign(b, { directory: join(own, 'b') });
}

const headerFor = (to: Peer, nodeId = 1): Content => ({
  $case: 'header',
  value: {
    hello: { ...helloOf(to), from: nodeOf(nodeId, 'a'), toNodeId: 2n, toName: 'b' },
    ...{ term: 7n, lastIndex: 90n, lastTerm: 6n, confState: encodeConfState(confState) },
  },
});
const chunk = (bytes: number, fill = 1): Content => ({ $case: 'chunk', value: new Uint8Array(bytes).fill(fill) });
const endOf = (state: Uint8Array, more: Partial<raftPeer.SnapshotEnd> = {}): Content => ({
  $case: 'end',
  value: { stateBytes: BigInt(state.length), sha256: createHash('sha256').update(state).digest(), ...more },
});

/**
 * Sends `contents` on a snapshot stream and returns the final status. The `then` argument selects whether the stream is
 * ended, cancelled or left open after the last message.
 */
function send(
  t: TestContext,
  to: Peer,
  contents: readonly Content[],
  then: 'end' | 'cancel' | 'wait' = 'end',
): Promise<{ code: string; message: string }> {
  const { ca, key, cert } = security('a') as Extract<TransportSecurity, { mode: 'mutual-tls' }>;
  const client = new raftPeer.RaftPeerServiceClient(
    `localhost:${to.port}`,
    ChannelCredentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert), {
      checkServerIdentity: () => undefined,
    }),
    { 'grpc.use_local_subchannel_pool': 1, 'grpc.max_send_message_length': -1 },
  );
  t.after(() => client.close());
  return new Promise((resolve) => {
    const call = client.installSnapshot((error: ServiceError | null) =>
      resolve(error === null ? { code: 'accepted', message: '' } : fromServiceError(error)),
    );
    call.on('error', () => {});
    for (const content of contents) call.write({ content });
    if (then === 'end') call.end();
    else if (then === 'cancel') call.write({ content: chunk(1) }, () => call.cancel());
  });
}

/**
 * Asserts that the failed transfer delivered no message and left no file, and that a valid snapshot is still accepted.
 */
async function assertCleanedUp(t: TestContext, b: Peer & { directory: string }): Promise<void> {
  await eventually('removal of the partial file', () => readdirSync(b.directory).length === 0);
  assert.deepEqual(b.received, []);
  const state = new Uint8Array(1_000).fill(1);
  assert.equal((await send(t, b, [headerFor(b), chunk(1_000), endOf(state)])).code, 'accepted');
  assert.deepEqual(
    b.received.map(({ type, from }) => [type, from]),
    [['snapshot', 1]],
  );
}

describe('invalid snapshot streams', () => {
  const state = new Uint8Array(3_000).fill(1);
  const pieces = [chunk(1_000), chunk(1_000), chunk(1_000)];
  const cases: readonly (readonly [string, (b: Peer) => readonly Content[], RegExp])[] = [
    ['without an end record', (b) => [headerFor(b), ...pieces], /end is missing, so the snapshot is incomplete/],
    [
      'with more bytes than declared',
      (b) => [headerFor(b), ...pieces, chunk(1), endOf(state)],
      /is 3000, but 3001 bytes were received/,
    ],
    [
      'with fewer bytes than declared',
      (b) => [headerFor(b), chunk(1_000), endOf(state)],
      /is 3000, but 1000 bytes were received/,
    ],
    [
      'with a wrong checksum',
      (b) => [headerFor(b), chunk(1_000), chunk(1_000, 2), chunk(1_000), endOf(state)],
      /snapshot at index 90 does not match its checksum and was discarded/,
    ],
    [
      'without a checksum',
      (b) => [headerFor(b), ...pieces, endOf(state, { sha256: new Uint8Array(0) })],
      /snapshot at index 90 does not match its checksum/,
    ],
    ['with a second header', (b) => [headerFor(b), headerFor(b), endOf(state)], /header was sent more than once/],
    ['without a header', () => [...pieces, endOf(state)], /must start with a Hello/],
    ['with a chunk over 1 MiB', (b) => [headerFor(b), chunk(MIB + 1)], /chunk has 1048577 bytes \(maximum 1048576\)/],
    ['with a frame over the gRPC size limit', (b) => [headerFor(b), chunk(8 * MIB)], /larger than max/],
    [
      'without a configuration',
      (b) => {
        const header = headerFor(b) as Extract<Content, { $case: 'header' }>;
        return [{ ...header, value: { ...header.value, confState: undefined } }, ...pieces, endOf(state)];
      },
      /conf_state is missing/,
    ],
  ];
  for (const [description, contents, pattern] of cases) {
    it(`a snapshot ${description} is rejected with a reason and leaves no file`, async (t) => {
      const b = await receiver(t);
      const { code, message } = await send(t, b, contents(b));
      assert.notEqual(code, 'accepted');
      assert.match(message, pattern);
      await assertCleanedUp(t, b);
    });
  }

  it('a snapshot that the sender cancels leaves no file', async (t) => {
    const b = await receiver(t);
    assert.notEqual((await send(t, b, [headerFor(b), ...pieces], 'cancel')).code, 'accepted');
    await assertCleanedUp(t, b);
  });

  it('a stalled incoming snapshot times out, and both sides get the reason', async (t) => {
    const b = await receiver(t, { limits: { snapshotStallMs: STALL_MS } });
    const { code, message } = await send(t, b, [headerFor(b), ...pieces], 'wait');
    assert.equal(code, 'peer_unreachable');
    assert.match(message, new RegExp(`the snapshot transfer made no progress for ${STALL_MS} ms`));
    assert.match(b.rejections.at(-1) ?? '', /made no progress/);
    await assertCleanedUp(t, b);
  });

  it('a snapshot stream times out if the client sends no header', async (t) => {
    const b = await receiver(t, { limits: { handshakeMs: 150 } });
    const { message } = await send(t, b, [], 'wait');
    assert.match(message, /the Raft handshake did not complete within 150 ms/);
  });

  it('an incoming snapshot is aborted with disk_full when space runs low, and leaves no file', async (t) => {
    const b = await receiver(t);
    let left = 4 * MIB;
    const directory = new FileSnapshotDirectory(b.directory);
    const freeSpace = {
      admit: async (bytes: number) => {
        left -= bytes;
        if (left < 0) throw new ZkraftError('disk_full', 'the disk is nearly full; make room');
      },
    };
    b.store = new SnapshotStore(directory, { clusterId: CLUSTER, freeSpace });
    await b.store.open();
    const endless = Array.from({ length: 64 }, () => chunk(MIB));
    const { code, message } = await send(t, b, [headerFor(b), ...endless], 'wait');
    assert.equal(code, 'disk_full');
    assert.match(message, /make room/);
    left = 64 * MIB;
    await assertCleanedUp(t, b);
  });

  it('a node receives at most two snapshots at a time across all senders', async (t) => {
    const b = await receiver(t, { limits: { snapshotStallMs: 60_000 } });
    const results: string[] = [];
    const all = Array.from({ length: 10 }, (_, i) =>
      send(t, b, [headerFor(b, 100 + i), chunk(1_000)], 'wait').then(({ code, message }) => {
        results.push(`${code}: ${message}`);
      }),
    );
    await eventually('rejection of all but two transfers', () => results.length === 8);
    assert.deepEqual([...new Set(results)], ['overloaded: 2 snapshots are already being written; retry later']);
    assert.ok(readdirSync(b.directory).length <= 2);
    await b.transport.close();
    await Promise.all(all);
    assert.deepEqual([results.length, b.received], [10, []]);
  });
});
