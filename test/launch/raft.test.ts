/** Tests validation of the `coordinator.raft` settings, which happens before the Raft node is opened. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ZkraftError } from '../../src/common/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { configureRaftNode, listenHost } from '../../src/launch/raft.ts';

const configure = (env: Record<string, string>, raftPort?: number) =>
  configureRaftNode(
    loadConfig({ env: { COORDINATOR_ID: 'c1', ...env } }),
    { dir: '/nowhere', ...(raftPort === undefined ? {} : { raftPort }) },
    () => {},
  );

function assertRejected(
  env: Record<string, string>,
  field: string,
  pattern: RegExp,
  code = 'config_invalid',
  port?: number,
): void {
  assert.throws(
    () => configure(env, port),
    (error: ZkraftError) => {
      assert.deepEqual([error.code, error.field], [code, field]);
      assert.match(error.message, pattern);
      return true;
    },
  );
}

const PEERS = 'c1=127.0.0.1:7000,c2=127.0.0.1:7001,c3=127.0.0.1:7002';

describe('Raft settings validation', () => {
  it('configureRaftNode accepts a single node, or several nodes on loopback', () => {
    configure({});
    configure({ COORDINATOR_RAFT_PEERS: PEERS });
    configure({ COORDINATOR_RAFT_PEERS: PEERS, RAFT_NODE_ID: 'c2' });
  });

  it('configureRaftNode rejects a peer list that omits this node, has duplicates or has an invalid address', () => {
    const field = 'coordinator.raft.peers';
    assertRejected(
      { COORDINATOR_RAFT_PEERS: PEERS, RAFT_NODE_ID: 'c9' },
      field,
      /no item has the ID of this node; add/,
    );
    assertRejected({ COORDINATOR_RAFT_PEERS: `${PEERS},c1=127.0.0.1:7009` }, field, /item 4 repeats the id/);
    assertRejected(
      { COORDINATOR_RAFT_PEERS: 'c1=127.0.0.1:7000,c2=127.0.0.1:7000' },
      field,
      /item 2 repeats the address/,
    );
    for (const address of ['nonsense', '127.0.0.1:0', '127.0.0.1:70000', ':7000']) {
      assertRejected(
        { COORDINATOR_RAFT_PEERS: `c1=${address}` },
        field,
        /item 1 has an invalid address; use host:port/,
      );
    }
  });

  it('configureRaftNode requires mutual TLS and certificate files for non-loopback addresses', () => {
    const remote = { COORDINATOR_RAFT_PEERS: 'c1=10.0.0.1:7000,c2=10.0.0.2:7000' };
    const tls = 'coordinator.raft.tls_enabled';
    assertRejected(
      remote,
      tls,
      /item 1 of coordinator.raft.peers has a non-loopback address.*set coordinator.raft.tls_enabled to true, and set cert_file/,
    );
    assertRejected(
      { COORDINATOR_RAFT_TLS_ENABLED: 'true' },
      'coordinator.raft.cert_file',
      /required when coordinator.raft.tls_enabled is true/,
    );
  });

  it('the Raft port leaves loopback only for a protected node with a remote address, and follows coordinator.grpc_host', () => {
    const hostOf = (address: string, env = {}) =>
      listenHost(loadConfig({ env: { COORDINATOR_RAFT_PEERS: address && `coordinator-1=${address}`, ...env } }));
    const tls = { COORDINATOR_RAFT_TLS_ENABLED: 'true' };
    const grpcHost = { ZKRAFT_COORDINATOR_GRPC_HOST: '10.0.0.1' };
    assert.equal(hostOf('', { ...tls, ...grpcHost }), '127.0.0.1');
    assert.equal(hostOf('127.0.0.2:7000', { ...tls, ...grpcHost }), '127.0.0.2');
    assert.equal(hostOf('c1:7000', grpcHost), '127.0.0.1');
    assert.equal(hostOf('c1:7000', tls), '0.0.0.0');
    assert.equal(hostOf('c1:7000', { ...tls, ...grpcHost }), '10.0.0.1');
  });

  it('configureRaftNode rejects Raft port 0 when other peers are configured', () => {
    assertRejected(
      { COORDINATOR_RAFT_PEERS: PEERS },
      'coordinator.raft.raft_port',
      /disables the Raft listener, but other peers/,
      'config_invalid',
      0,
    );
  });

  it('the settings reject an invalid max_append_entries or commit_timeout', () => {
    for (const value of ['0', '1.5']) {
      assertRejected({ COORDINATOR_RAFT_MAX_APPEND_ENTRIES: value }, 'coordinator.raft.max_append_entries', /integer/);
    }
    for (const value of ['-1ms', '2m']) {
      assertRejected(
        { COORDINATOR_RAFT_COMMIT_TIMEOUT: value },
        'coordinator.raft.commit_timeout',
        /not a duration|0s to 1m/,
      );
    }
  });

  it('the settings reject timeouts outside 50ms to 60s, and a heartbeat timeout over 10 times the election timeout', () => {
    for (const [field, env] of [
      ['coordinator.raft.heartbeat_timeout', 'COORDINATOR_RAFT_HEARTBEAT_TIMEOUT'],
      ['coordinator.raft.election_timeout', 'COORDINATOR_RAFT_ELECTION_TIMEOUT'],
    ] as const) {
      assertRejected({ [env]: '10ms' }, field, /"10ms" .* must be from 50ms to 1m/);
      assertRejected({ [env]: '2m' }, field, /"2m" .* must be from 50ms to 1m/);
    }
    const both = (heartbeat: string, election: string) => ({
      COORDINATOR_RAFT_HEARTBEAT_TIMEOUT: heartbeat,
      COORDINATOR_RAFT_ELECTION_TIMEOUT: election,
    });
    for (const [heartbeat, election] of [
      ['50ms', '50ms'],
      ['60s', '60s'],
      ['10s', '1s'],
      ['1s', '60s'],
    ] as const) {
      configure(both(heartbeat, election));
    }
    assertRejected(
      both('11s', '1s'),
      'coordinator.raft.heartbeat_timeout',
      /more than 10 times .*election_timeout \(1s\)/,
    );
  });
});
