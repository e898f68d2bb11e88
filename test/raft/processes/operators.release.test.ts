import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { WITHOUT_OPENSSL } from '../../support/certificates.ts';
import { type Finished, zkraft } from '../../support/cli.ts';
import { type ChildNode, eventually, ProcessCluster, retried } from './cluster.ts';

type Row = Readonly<Record<string, unknown>>;

const tlsFlags = ({ options: { files } }: ChildNode): string[] => [
  ...['--cert-file', files.cert],
  ...['--key-file', files.key],
  ...['--ca-file', files.ca],
];

describe('zkraft admin raft over mutual TLS', { skip: WITHOUT_OPENSSL }, () => {
  let fixture: ProcessCluster;
  before(async () => {
    fixture = new ProcessCluster({ timeoutMs: 2_000 });
    await fixture.cluster(['a', 'b', 'c']);
  });
  after(() => fixture.close());

  const at = ({ options }: ChildNode): string[] => ['--address', options.raftAddress, '--json'];

  it('zkraft admin raft list-peers succeeds with a client certificate from the cluster CA and fails without a certificate', async () => {
    const [a] = fixture.running();
    assert.ok(a);
    const listed = await zkraft(['admin', 'raft', 'list-peers', ...at(a), ...tlsFlags(a)]);
    assert.equal(listed.code, 0, listed.stdout + listed.stderr);
    const peers = listed.json().peers as Row[];
    assert.deepEqual(peers.map(({ node, role }) => `${node} ${role}`).sort(), ['a voter', 'b voter', 'c voter']);
    const anonymous = await zkraft(['admin', 'raft', 'list-peers', ...at(a)]);
    assert.equal(anonymous.code, 4, anonymous.stdout);
    const half = await zkraft(['admin', 'raft', 'list-peers', ...at(a), '--ca-file', a.options.files.ca]);
    assert.equal(half.code, 2, half.stdout);
  });

  it('a transfer-leadership command that is sent to a follower is redirected to the leader and succeeds', async () => {
    const leader = await fixture.leader();
    const other = fixture.running().find((node) => node !== leader);
    assert.ok(other);
    const moved = await zkraft([
      'admin',
      'raft',
      'transfer-leadership',
      '--to',
      other.name,
      ...at(other),
      ...tlsFlags(other),
    ]);
    assert.deepEqual(moved.json(), { success: true, leader: other.name });
    assert.equal((await fixture.leader()).name, other.name);
  });

  it('zkraft admin raft adds, promotes and removes a node, and refuses to add a member of another cluster', async () => {
    const leader = await fixture.leader();
    const raft = (...args: string[]) => zkraft(['admin', 'raft', ...args, ...at(leader), ...tlsFlags(leader)]);
    const fresh = await fixture.start('d');
    assert.equal((await raft('add-peer', fresh.options.raftAddress)).code, 0);
    await eventually(async () => (await fresh.status()).state === 'Learner');
    await retried(async () => assert.equal((await raft('promote', 'd')).code, 0));
    await fixture.waitForMemberCount(4);
    assert.equal((await raft('remove-peer', 'd')).code, 0);
    assert.equal((await leader.status()).peers, 3);
    const foreign = await fixture.start('x', true);
    await eventually(async () => (await foreign.status()).state === 'Leader');
    const refused = await raft('add-peer', foreign.options.raftAddress);
    assert.equal((refused.json().error as Row).code, 'membership_refused');
    assert.match(String((refused.json().error as Row).message), /another cluster/);
  });
});

describe('zkraft admin raft error reporting', { skip: WITHOUT_OPENSSL }, () => {
  let fixture: ProcessCluster;
  let waiting: ChildNode;
  before(async () => {
    fixture = new ProcessCluster({ timeoutMs: 2_000 });
    await fixture.cluster(['a', 'b', 'c']);
    waiting = await fixture.start('w');
  });
  after(() => fixture.close());

  const raft = (at: ChildNode, ...args: string[]) =>
    zkraft(['admin', 'raft', ...args, '--address', at.options.raftAddress, ...tlsFlags(at), '--json']);

  /** Asserts the exit code, error code and error message of a failed command. */
  async function assertFails(finished: Promise<Finished>, code: string, exit: number, expected: RegExp): Promise<void> {
    const { code: exitCode, stdout, stderr, json } = await finished;
    assert.equal(exitCode, exit, stdout + stderr);
    const error = json().error as Row;
    assert.equal(error.code, code, stdout);
    assert.match(String(error.message), expected);
    assert.equal(stderr, '', 'standard error must be empty');
  }

  it('zkraft admin raft rejects unknown or empty node names, removal of the leader and a transfer to the current leader', async () => {
    const leader = await fixture.leader();
    for (const action of ['promote', 'remove-peer']) {
      await assertFails(
        raft(leader, action, 'unknown'),
        'peer_not_found',
        2,
        /no member is named "unknown"; members: /,
      );
    }
    const other = fixture.running().find((node) => node !== leader && node !== waiting);
    assert.ok(other);
    await assertFails(raft(other, 'transfer-leadership', '--to', 'zz'), 'peer_not_found', 2, /"zz"; members: /);
    await assertFails(
      raft(other, 'transfer-leadership', '--to', leader.name),
      'membership_refused',
      1,
      /is already the leader/,
    );
    assert.equal((await raft(other, 'promote', leader.name)).code, 0, 'promoting a voter succeeds without a change');
    await assertFails(raft(other, 'remove-peer', leader.name), 'membership_refused', 1, /transfer leadership first/);
    await assertFails(raft(other, 'promote', ''), 'usage', 2, /an argument is empty/);
  });

  it('zkraft admin raft rejects malformed addresses, and reports peer_unreachable for closed ports and unresolvable hosts', async () => {
    const leader = await fixture.leader();
    await assertFails(
      raft(leader, 'add-peer', 'nonsense'),
      'invalid_request',
      2,
      /"nonsense" is not a valid address; use host:port/,
    );
    await assertFails(
      raft(leader, 'add-peer', '127.0.0.1:1'),
      'peer_unreachable',
      4,
      /cannot connect to 127\.0\.0\.1:1 /,
    );
    const status = (address: string) =>
      zkraft(['admin', 'raft', 'status', '--address', address, '--json', ...tlsFlags(leader)]);
    await assertFails(status('nonsense'), 'usage', 2, /--address must be host:port, got nonsense/);
    await assertFails(
      status('127.0.0.1:1'),
      'peer_unreachable',
      4,
      /cannot connect to 127\.0\.0\.1:1 \(connect ECONNREFUSED/,
    );
    await assertFails(status('unknown.invalid:7000'), 'peer_unreachable', 4, /cannot connect to unknown\.invalid:7000/);
  });

  it('zkraft admin raft status reports which certificate or TLS option is wrong', async () => {
    const leader = await fixture.leader();
    const { raftAddress, files } = leader.options;
    const dir = join(fixture.root, 'foreign-certs');
    assert.equal((await zkraft(['admin', 'certs', 'init', '--dir', dir])).code, 0);
    assert.equal((await zkraft(['admin', 'certs', 'issue', 'operator', '--dir', dir])).code, 0);
    const status = (...more: string[]) =>
      zkraft(['admin', 'raft', 'status', '--address', raftAddress, '--json', ...more]);
    const foreignCertificate = ['--cert-file', join(dir, 'operator.crt'), '--key-file', join(dir, 'operator.key')];
    await assertFails(
      status(...foreignCertificate, '--ca-file', files.ca),
      ...([
        'peer_refused',
        1,
        /the certificate in --cert-file is not signed by the CA in --ca-file; issue a new/,
      ] as const),
    );
    await assertFails(
      status(...foreignCertificate, '--ca-file', join(dir, 'ca.crt')),
      ...([
        'peer_refused',
        1,
        /certificate of the node at 127\.0\.0\.1:\d+ is not signed by the CA in --ca-file/,
      ] as const),
    );
    await assertFails(status(), 'peer_unreachable', 4, /closed the plaintext connection.*--cert-file, --key-file/);
    await assertFails(
      status('--ca-file', files.ca),
      'config_invalid',
      2,
      /mutual TLS on the Raft port requires cert_file, key_file and ca_file/,
    );
    const { key, ca } = files;
    const nowhere = ['--cert-file', '/nowhere.crt', '--key-file', key, '--ca-file', ca];
    await assertFails(status(...nowhere), 'config_invalid', 2, /cert_file: the file cannot be read/);
    const shown = await raft(leader, 'status');
    const refusals = shown.json().refusals as Row[];
    assert.ok(
      refusals.some(({ peer, reason }) => peer === '127.0.0.1' && /uses plaintext/.test(String(reason))),
      shown.stdout,
    );
    const textOutput = await zkraft(['admin', 'raft', 'status', '--address', raftAddress, ...tlsFlags(leader)]);
    assert.match(
      textOutput.stdout,
      /^this node rejected peer 127\.0\.0\.1 \d+ times?, most recently [\d.]+ \w+ ago: .*not signed by the CA/m,
    );
  });

  it('zkraft admin raft reports that a node is still waiting to join a cluster', async () => {
    const status = (await raft(waiting, 'status')).json();
    assert.deepEqual([status.waiting, status.cluster_id, status.peers], [true, '', 0]);
    assert.deepEqual((await raft(waiting, 'list-peers')).json().peers, []);
    const address = ['--address', waiting.options.raftAddress, ...tlsFlags(waiting)];
    const textOutput = await zkraft(['admin', 'raft', 'list-peers', ...address]);
    assert.match(textOutput.stdout, /not a member of a cluster yet; add it with zkraft admin raft add-peer/);
    await assertFails(
      raft(waiting, 'promote', 'a'),
      'not_leader',
      4,
      /waiting to join a cluster; send the request to a member/,
    );
  });

  it('zkraft admin raft explains why a directory cannot be inspected or recovered', async () => {
    const inspect = (dir: string) => zkraft(['admin', 'raft', 'list-peers', '--raft-dir', dir, '--json']);
    const inUse = fixture.dir((await fixture.leader()).name);
    await assertFails(inspect(inUse), 'already_running', 4, /is in use by another process; stop that process/);
    const recover = ['admin', 'raft', 'recover', '--raft-dir', inUse, '--force-new-cluster', '--json'];
    await assertFails(zkraft(recover), 'already_running', 4, /is in use by another process; stop that process/);
    await assertFails(
      zkraft(recover.filter((arg) => !arg.startsWith('--force'))),
      'usage',
      2,
      /again with --force-new-cl/,
    );
    await assertFails(inspect('/nowhere'), 'config_invalid', 2, /\/nowhere does not exist/);
    await assertFails(
      inspect(fixture.root),
      'config_invalid',
      2,
      /contains no Raft log; specify the Raft directory of a node/,
    );
    const info = ['admin', 'raft', 'snapshot-info', '--raft-dir', fixture.dir('w'), '--json'];
    await assertFails(zkraft(info), 'config_invalid', 2, /waiting to join a cluster and has no log yet/);
  });

  it('list-peers on a removed node shows that a former peer rejects connections from the removed node', async () => {
    const leader = await fixture.leader();
    const victim = fixture.running().find((node) => node !== leader && node !== waiting);
    assert.ok(victim);
    assert.equal((await raft(leader, 'remove-peer', victim.name)).code, 0);
    const expected = new RegExp(`"${victim.name}" (was removed from the cluster|is not a member of this cluster)`);
    await eventually(async () => {
      const peers = (await raft(victim, 'list-peers')).json().peers as Row[];
      return peers.some(({ link, link_problem: problem }) => link === 'refused' && expected.test(String(problem)));
    });
    assert.equal((await raft(leader, 'add-peer', victim.options.raftAddress)).code, 0);
    await retried(async () => assert.equal((await raft(leader, 'promote', victim.name)).code, 0));
    await eventually(async () => (await victim.status()).peers === 3);
  });

  it('when there is no leader, list-peers succeeds, but step-down, transfer-leadership and remove-peer fail with not_leader', async () => {
    const leader = await fixture.leader();
    const others = fixture.running().filter((node) => node !== leader && node !== waiting);
    for (const other of others) await other.kill();
    await eventually(async () => (await leader.status()).state !== 'Leader');
    const peers = (await raft(leader, 'list-peers')).json().peers as Row[];
    assert.equal(peers.length, 3);
    const otherPeers = peers.filter(({ node }) => node !== leader.name);
    await eventually(async () => {
      const rows = (await raft(leader, 'list-peers')).json().peers as Row[];
      return rows.filter(({ link }) => link === 'unreachable').length === 2;
    });
    assert.equal(otherPeers.length, 2);
    for (const action of [['step-down'], ['transfer-leadership'], ['remove-peer', others[0]?.name ?? '', '--force']]) {
      await assertFails(
        raft(leader, ...action),
        'not_leader',
        4,
        /no leader is currently known.*raft list-peers to see the members/,
      );
    }
    const offline = await zkraft([
      'admin',
      'raft',
      'list-peers',
      '--raft-dir',
      fixture.dir(others[0]?.name ?? ''),
      '--json',
    ]);
    assert.equal((offline.json().peers as Row[]).length, 3, offline.stdout);
    const killed = others[0] as ChildNode;
    await assertFails(raft(killed, 'status'), 'peer_unreachable', 4, /cannot connect to/);
  });

  it("zkraft admin raft status times out when the node's process is suspended", async () => {
    const stopped = fixture.running().find((node) => node !== waiting);
    assert.ok(stopped);
    stopped.signal('SIGSTOP');
    try {
      await assertFails(
        raft(stopped, 'status'),
        'request_timeout',
        4,
        /did not respond within 10 s; its process may be paused/,
      );
    } finally {
      stopped.signal('SIGCONT');
    }
  });
});
