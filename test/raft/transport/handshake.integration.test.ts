import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { createServer } from 'node:tls';
import { callRaft } from '../../../src/cli/commands/admin/raft-calls.ts';
import { raftPeer } from '../../../src/common/rpc/index.ts';
import { isServerRole, issueCertificate } from '../../../src/common/x509/index.ts';
import { PROTOCOL_VERSION, type TransportSecurity } from '../../../src/raft/index.ts';
import { useEgressProxy } from '../../support/egress-proxy.ts';
import { listen } from '../../support/listen.ts';
import { helloOf, nodeOf, sendRaw, wireHeartbeat } from './raw-peer.ts';
import {
  CLUSTER,
  certificates,
  eventually,
  heartbeat,
  issue,
  Peer,
  type PeerOptions,
  testCa,
} from './transport-fixture.ts';

const clusterCa = await testCa('cluster CA');
const otherCa = await testCa('other CA');

/** Connects peer `a` to peer `b`, asserts that the connection fails, and returns the peers and the link status. */
async function failToConnect(t: TestContext, dialler: TransportSecurity, listener: TransportSecurity) {
  const a = await Peer.start(t, { name: 'a', nodeId: 1, security: dialler });
  const b = await Peer.start(t, { name: 'b', nodeId: 2, security: listener });
  a.transport.setMembers([a.member, b.member]);
  a.transport.send(heartbeat(1, 2));
  await eventually('an unreachable report', () => a.unreachables.length > 0 && a.transport.link?.(2)?.problem !== '');
  assert.deepEqual([b.received, a.connects], [[], []]);
  const link = a.transport.link?.(2) ?? { state: 'connected', problem: '' };
  await assert.rejects(a.transport.identify(b.address), {
    code: link.state === 'refused' ? 'peer_refused' : 'peer_unreachable',
    message: link.problem,
  });
  return { a, b, link };
}

const assertReported = async (peer: Peer, pattern: RegExp): Promise<void> => {
  await eventually(`a rejection matching ${pattern}`, () => peer.rejections.some((item) => pattern.test(item)));
  assert.ok(
    peer.transport.refusals?.().some(({ peer: who, reason }) => who === '127.0.0.1' && pattern.test(reason)),
    'the status must list the rejection',
  );
  assert.ok(
    peer.log.some((line) => pattern.test(line)),
    'the log must contain the rejection',
  );
};

describe('Raft peer certificates', () => {
  it('a client rejects a server certificate from another CA, and the error names the ca_file setting', async (t) => {
    const { a, link } = await failToConnect(
      t,
      await issue(clusterCa, 'a'),
      await issue(otherCa, 'b', { trusts: clusterCa }),
    );
    assert.equal(link.state, 'refused');
    assert.match(
      link.problem,
      /certificate of the node at 127\.0\.0\.1:\d+ is not signed by the CA in .*ca_file; issue/,
    );
    assert.ok(a.log.some((line) => line.includes('is not signed by the CA')));
  });

  it('a server rejects a client certificate from another CA, and both sides report the rejection', async (t) => {
    const { b, link } = await failToConnect(
      t,
      await issue(otherCa, 'a', { trusts: clusterCa }),
      await issue(clusterCa, 'b'),
    );
    assert.equal(link.state, 'refused');
    assert.match(
      link.problem,
      /closed the connection: this node's certificate is not signed by the CA in this node's ca_file; issue a new certificate/,
    );
    await assertReported(b, /the client at 127\.0\.0\.1 is not signed by the CA in this node's ca_file; issue one/);
  });

  it('a server rejects a client that sends a valid Hello message but has a certificate from another CA', async (t) => {
    const b = await Peer.start(t, { name: 'b', nodeId: 2, security: await issue(clusterCa, 'b') });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' };
    const error = await sendRaw(t, b, await issue(otherCa, 'a', { trusts: clusterCa }), [
      { $case: 'hello', value: hello },
    ]);
    assert.equal(error.code, 'coordinator_unavailable', 'the connection must close before the RPC starts');
    assert.deepEqual(b.received, []);
    await assertReported(b, /is not signed by the CA/);
  });

  it('a client rejects an expired server certificate', async (t) => {
    const { link } = await failToConnect(
      t,
      await issue(clusterCa, 'a'),
      await issue(clusterCa, 'b', { fromDays: -10 }),
    );
    assert.equal(link.state, 'refused');
    assert.match(
      link.problem,
      /the node at 127\.0\.0\.1:\d+ has expired; issue a new one .*--force\) and restart that process/,
    );
  });

  it('a server rejects an expired client certificate, and both sides report the rejection', async (t) => {
    const { a, b, link } = await failToConnect(
      t,
      await issue(clusterCa, 'a', { fromDays: -10 }),
      await issue(clusterCa, 'b'),
    );
    assert.equal(link.state, 'refused');
    assert.match(
      link.problem,
      /closed the connection: this node's certificate expired on .* GMT; issue a new certificate/,
    );
    await assertReported(b, /certificate of the client at 127\.0\.0\.1 has expired/);
    assert.match(
      a.log[0] ?? '',
      /Raft peers will reject this node's certificate.*expired on/,
      'the node must log the problem at startup',
    );
  });

  it('clients and servers reject a certificate that is not valid yet', async (t) => {
    const dialled = await failToConnect(t, await issue(clusterCa, 'a'), await issue(clusterCa, 'b', { fromDays: 10 }));
    assert.match(dialled.link.problem, /is not valid yet; check the clocks of both machines/);
    const { b, link } = await failToConnect(
      t,
      await issue(clusterCa, 'a', { fromDays: 10 }),
      await issue(clusterCa, 'b'),
    );
    assert.match(link.problem, /this node's certificate is not valid until .*; check the system clock/);
    await assertReported(b, /not valid yet/);
  });

  it('a client rejects a trusted certificate that was issued to a different node', async (t) => {
    const b = await Peer.start(t, { name: 'mallory', nodeId: 2, security: await issue(clusterCa, 'mallory') });
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: await issue(clusterCa, 'a') });
    a.transport.setMembers([a.member, { ...b.member, name: 'b' }]);
    await eventually('a rejection', () => a.transport.link?.(2)?.state === 'refused');
    assert.match(
      a.transport.link?.(2)?.problem ?? '',
      /node name "b" does not match the certificate common name "mallory"; issue a matching certificate with zkraft admin certs issue b/,
    );
    assert.deepEqual([b.received, b.rejections, a.connects], [[], [], []]);
  });

  it('a server rejects and reports a TLS client without a certificate', async (t) => {
    const b = await Peer.start(t, { name: 'b', nodeId: 2, security: await issue(clusterCa, 'b') });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' };
    const error = await sendRaw(t, b, { mode: 'tls', ca: clusterCa.cert }, [{ $case: 'hello', value: hello }]);
    assert.equal(error.code, 'coordinator_unavailable');
    assert.deepEqual(b.received, []);
    await assertReported(
      b,
      /the client at 127\.0\.0\.1 presented no certificate; configure its cert_file, key_file and ca_file/,
    );
  });

  for (const role of ['worker', 'server', 'operator'] as const) {
    it(`a certificate with the role ${role} is not a peer's, even with a member's name and the cluster's CA`, async (t) => {
      const hosts = isServerRole(role) ? ['127.0.0.1'] : [];
      const pair = await issueCertificate(clusterCa, 'a', hosts, { now: new Date(), days: 1, role });
      const security = { mode: 'mutual-tls', ...pair, ca: clusterCa.cert } as const;
      const message = /does not have the role coordinator|certificate purpose/;
      await assert.rejects(Peer.start(t, { name: 'a', nodeId: 1, security }), { code: 'config_invalid', message });

      const own = await issue(clusterCa, 'b');
      const b = await Peer.start(t, { name: 'b', nodeId: 2, security: own });
      const hello = {
        $case: 'hello',
        value: { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' },
      } as const;
      // The second Hello ends the stream if the first is accepted.
      assert.match((await sendRaw(t, b, security, [hello, hello])).message, message);

      const impostor = createServer({ ...pair, ALPNProtocols: ['h2'] }, (socket) => socket.destroy());
      const { address } = await listen(impostor);
      t.after(() => impostor.close());
      await assert.rejects(b.transport.identify(address), { message });
      await assert.rejects(callRaft({ address, security: own }, 'status', {}), { message });
    });
  }

  it('a node ignores the proxy variables', async (t) => {
    const { tunnels } = await useEgressProxy(t, 'https_proxy');
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: await issue(clusterCa, 'a') });
    await assert.rejects(a.transport.identify(`127.0.0.2:${a.port}`));
    assert.deepEqual(tunnels, []);
  });

  it('plaintext and TLS nodes cannot connect in either direction', async (t) => {
    const { b, link } = await failToConnect(t, { mode: 'insecure' }, await issue(clusterCa, 'b'));
    assert.equal(link.state, 'unreachable');
    assert.match(link.problem, /closed the plaintext connection; .*set cert_file, key_file and ca_file/);
    await assertReported(b, /the client at 127\.0\.0\.1 uses plaintext, but TLS is required/);
    const other = await failToConnect(t, await issue(clusterCa, 'a'), { mode: 'insecure' });
    assert.equal(other.link.state, 'refused');
    assert.match(other.link.problem, /the node at 127\.0\.0\.1:\d+ uses plaintext, but TLS is required/);
  });

  it("the transport does not start with another node's certificate or a mismatched key", async (t) => {
    const start = (security: TransportSecurity) => Peer.start(t, { name: 'd', nodeId: 4, security });
    await assert.rejects(start(await issue(clusterCa, 'b')), {
      code: 'config_invalid',
      message:
        /this node is "d", but its certificate was issued to "b".*\(zkraft admin certs issue d --role coordinator\)/,
    });
    const { cert, ca } = (await issue(clusterCa, 'd')) as { cert: string; ca: string };
    const { key } = (await issue(clusterCa, 'd')) as { key: string };
    await assert.rejects(start({ mode: 'mutual-tls', cert, key, ca }), { code: 'config_invalid', message: /key/ });
  });

  it('a port scan is not recorded as a rejected handshake', async (t) => {
    const b = await Peer.start(t, { name: 'b', nodeId: 2, security: await issue(clusterCa, 'b') });
    const { connect } = await import('node:net');
    for (let i = 0; i < 5; i += 1) {
      const socket = connect(b.port, '127.0.0.1');
      await new Promise((resolve) => socket.once('connect', resolve));
      socket.destroy();
      await new Promise((resolve) => socket.once('close', resolve));
    }
    const a = await Peer.start(t, { name: 'a', nodeId: 1, security: await issue(clusterCa, 'a') });
    assert.equal((await a.transport.identify(b.address)).name, 'b');
    assert.deepEqual([b.rejections, b.log, b.transport.refusals?.()], [[], [], []]);
  });
});

describe('Raft handshake and stream validation', () => {
  const security = certificates();
  const of = (name: string): TransportSecurity => security(name);
  const start = (t: TestContext, more: Partial<PeerOptions> & { name: string; nodeId: number }) =>
    Peer.start(t, { security: of(more.name), ...more });

  /** Connects `a` to `b`, asserts that nothing is delivered, and returns the reason for the rejection. */
  async function rejection(a: Peer, b: Peer): Promise<string> {
    a.transport.setMembers([a.member, b.member]);
    a.transport.send(heartbeat(1, 2));
    await eventually('a rejection', () => b.rejections.length > 0);
    await eventually('an unreachable report', () => a.unreachables.length > 0);
    assert.deepEqual([b.received, a.connects], [[], []]);
    return b.rejections[0] ?? '';
  }

  it('nodes from different clusters reject each other', async (t) => {
    const a = await start(t, { name: 'a', nodeId: 1, clusterId: 'another-cluster' });
    const b = await start(t, { name: 'b', nodeId: 2 });
    assert.match(
      await rejection(a, b),
      new RegExp(
        `"a" belongs to cluster another-cluster, but "b" belongs to cluster ${CLUSTER}; clusters cannot be merged.*empty Raft dir`,
      ),
    );
    // A connection from node b to node a is rejected too.
    b.transport.setMembers([a.member, b.member]);
    await eventually('a rejection', () => a.rejections.length > 0);
    assert.match(a.rejections[0] ?? '', /clusters cannot be merged/);
  });

  it('a node with a known name but a new ID is rejected until it becomes a member', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    b.members = new Map([['a', 1]]);
    const wiped = await start(t, { name: 'a', nodeId: 11 });
    wiped.transport.setMembers([wiped.member, b.member]);
    await eventually('a rejection', () => b.rejections.length > 0);
    assert.match(b.rejections[0] ?? '', /"a" has node ID 11, but the member has ID 1/);
    b.members = new Map([['a', 11]]);
    await eventually('admission', () => wiped.connects.length === 1);
    wiped.transport.send(heartbeat(11, 2));
    await eventually('delivery', () => b.received.length === 1);
  });

  it("a stream addressed to the receiver's previous node ID is rejected", async (t) => {
    const a = await start(t, { name: 'a', nodeId: 1 });
    const wiped = await start(t, { name: 'b', nodeId: 22 });
    a.transport.setMembers([a.member, { ...wiped.member, nodeId: 2 }]);
    await eventually('a rejection', () => wiped.rejections.length > 0);
    assert.match(wiped.rejections[0] ?? '', /expected "b" to have node ID 2, but the actual ID is 22.*add it again/);
  });

  it('a node rejects a handshake in which the sender has the same node ID as the receiver', async (t) => {
    const copy = await start(t, { name: 'a', nodeId: 2 });
    const b = await start(t, { name: 'b', nodeId: 2 });
    const hello = { ...helloOf(copy), toNodeId: 2n, toName: 'b' };
    const error = await sendRaw(t, b, of('a'), [{ $case: 'hello', value: hello }]);
    assert.match(error.message, /"a" has the same node ID as this node \(2\), so one Raft directory is a copy/);
  });

  it('a node rejects a handshake from a sender that belongs to no cluster', async (t) => {
    const a = await start(t, { name: 'a', nodeId: 1, clusterId: undefined });
    const b = await start(t, { name: 'b', nodeId: 2 });
    assert.match(await rejection(a, b), /"a" does not belong to a cluster/);
  });

  it("a node rejects a sender whose node name differs from the common name in the sender's certificate", async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    const forged = { ...helloOf(b), from: { ...nodeOf(1, 'a') } };
    const error = await sendRaw(t, b, of('mallory'), [
      { $case: 'hello', value: { ...forged, toNodeId: 2n, toName: 'b' } },
    ]);
    assert.equal(error.code, 'peer_refused');
    assert.match(
      error.message,
      /node name "a" does not match the certificate common name "mallory".*zkraft admin certs issue/,
    );
  });

  it('a node opens no stream to a peer whose certificate has an unexpected name', async (t) => {
    const a = await start(t, { name: 'a', nodeId: 1 });
    const b = await start(t, { name: 'b', nodeId: 2 });
    a.transport.setMembers([a.member, { ...b.member, name: 'c' }]);
    a.transport.send(heartbeat(1, 2));
    await eventually('an unreachable report', () => a.unreachables.length > 0);
    assert.deepEqual([b.received, b.rejections, a.connects], [[], [], []]);
    await assert.rejects(
      Peer.start(t, { name: 'd', nodeId: 4, security: of('b') }),
      /this node is "d", but its certificate was issued to "b"/,
    );
  });

  it('a node rejects a stream that is addressed to the name of another node', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 3n, toName: 'c' };
    const error = await sendRaw(t, b, of('a'), [{ $case: 'hello', value: hello }]);
    assert.match(error.message, /"a" expected "c" but reached "b".*wrong address/);
  });

  it('a node rejects a sender that uses a different Raft protocol version', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    for (const protocolVersion of [PROTOCOL_VERSION - 1, PROTOCOL_VERSION + 1]) {
      const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b', protocolVersion };
      const error = await sendRaw(t, b, of('a'), [{ $case: 'hello', value: hello }]);
      const versions = `version ${protocolVersion}, but "b" uses version ${PROTOCOL_VERSION}`;
      assert.match(error.message, new RegExp(`${versions}.*same zkraft release`));
    }
  });

  it('two nodes in insecure mode communicate without certificates', async (t) => {
    const a = await start(t, { name: 'a', nodeId: 1, security: { mode: 'insecure' } });
    const b = await start(t, { name: 'b', nodeId: 2, security: { mode: 'insecure' } });
    a.transport.setMembers([a.member, b.member]);
    a.transport.send(heartbeat(1, 2));
    await eventually('delivery', () => b.received.length === 1);
    assert.deepEqual(await b.transport.identify(a.address), a.identity());
  });

  it("a node closes the stream if a message's sender or recipient differs from the one in the handshake", async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    for (const [from, to] of [
      [3n, 2n],
      [1n, 3n],
    ] as const) {
      const error = await sendRaw(t, b, of('a'), [
        { $case: 'hello', value: { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' } },
        {
          $case: 'batch',
          value: { messages: [wireHeartbeat(1n, 2n), wireHeartbeat(from, to), wireHeartbeat(1n, 2n)] },
        },
      ]);
      assert.equal(error.code, 'peer_refused');
      assert.match(error.message, new RegExp(`a message from ${from} to ${to} on the stream from "a" \\(1\\) to 2`));
      assert.equal(b.received.splice(0).length, 1, 'only the preceding message must be delivered');
    }
  });

  it('a node closes the stream with a reason if a message is malformed or the Hello is missing or repeated', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' };
    const noBody = { ...wireHeartbeat(1n, 2n), body: undefined };
    const append: raftPeer.Append = { previous: undefined, entries: [], commit: 0n };
    const odd = { term: 1n, kind: 77 as raftPeer.EntryKind, data: new Uint8Array() };
    const previous = { term: 1n, index: 1n };
    const cases: [raftPeer.RaftMessage, RegExp][] = [
      [noBody, /body is missing or has an unknown type/],
      [{ ...wireHeartbeat(1n, 2n), term: 2n ** 53n }, /term is 9007199254740992, but must be below 2\^53/],
      [wireHeartbeat(0n, 2n), /from is 0/],
      [{ ...wireHeartbeat(1n, 2n), body: { $case: 'append', value: append } }, /previous is missing/],
      [
        { ...wireHeartbeat(1n, 2n), body: { $case: 'append', value: { ...append, previous, entries: [odd] } } },
        /entries.kind is (77|-1)/,
      ],
    ];
    for (const [message, pattern] of cases) {
      const error = await sendRaw(t, b, of('a'), [
        { $case: 'hello', value: hello },
        { $case: 'batch', value: { messages: [message] } },
      ]);
      assert.equal(error.code, 'invalid_request');
      assert.match(error.message, pattern);
    }
    const twice = await sendRaw(t, b, of('a'), [
      { $case: 'hello', value: hello },
      { $case: 'hello', value: hello },
    ]);
    assert.match(twice.message, /expected only message batches/);
    const none = await sendRaw(t, b, of('a'), [{ $case: 'batch', value: { messages: [] } }]);
    assert.match(none.message, /must start with a Hello/);
    assert.deepEqual(b.received, []);
  });

  it('a message stream times out if the client sends no Hello message', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2, limits: { handshakeMs: 100 } });
    const error = await sendRaw(t, b, of('a'), []);
    assert.match(error.message, /the Raft handshake did not complete within 100 ms/);
  });

  it('a new stream from a peer replaces its previous stream', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' };
    const older = sendRaw(t, b, of('a'), [
      { $case: 'hello', value: hello },
      { $case: 'batch', value: { messages: [wireHeartbeat(1n, 2n)] } },
    ]);
    await eventually('delivery', () => b.received.length === 1);
    void sendRaw(t, b, of('a'), [{ $case: 'hello', value: hello }]).catch(() => {});
    assert.match((await older).message, /replaced by a newer stream/);
  });

  it('a node that receives an oversized gRPC message closes the stream without delivering the message', async (t) => {
    const b = await start(t, { name: 'b', nodeId: 2 });
    const hello = { ...helloOf(b), from: nodeOf(1, 'a'), toNodeId: 2n, toName: 'b' };
    const data = new Uint8Array(6 * 1024 * 1024);
    const entries = [{ term: 1n, kind: raftPeer.EntryKind.NORMAL, data }];
    const value: raftPeer.Append = { previous: { term: 1n, index: 1n }, entries, commit: 0n };
    const error = await sendRaw(t, b, of('a'), [
      { $case: 'hello', value: hello },
      { $case: 'batch', value: { messages: [{ ...wireHeartbeat(1n, 2n), body: { $case: 'append', value } }] } },
    ]);
    assert.match(error.message, /larger than max/);
    assert.deepEqual(b.received, []);
  });
});
