/** `zkraft admin raft`: inspects Raft nodes, changes membership and leadership, and recovers from the loss of a quorum. */

import type { Argv } from 'yargs';
import { formatMs, plural } from '../../../common/index.ts';
import type { raftAdmin } from '../../../common/rpc/index.ts';
import { type ArgsOf, defineCommand, parentCommand } from '../../framework/command.ts';
import {
  argument,
  JSON_OPTION,
  requiredOption,
  settingsOf,
  stringOption,
  usageError,
} from '../../framework/options.ts';
import { auditIdentity } from '../../framework/process-info.ts';
import { table } from '../../framework/terminal.ts';
import { clusterControl, directSettings, dirFlag, findLocalNetwork } from '../../shared/network/network.ts';
import { databaseFlags, withStore } from './database.ts';
import type { RaftMethod, RaftRequest } from './raft-calls.ts';

const targetFlags = (yargs: Argv<object>) =>
  dirFlag(yargs)
    .option(
      'address',
      stringOption(
        "Raft address (host:port) of any node; with --dir, that network's certificates are used. Changes are redirected to the leader [default: the node on this machine; for changes, --dir or an operator's --config, the first peer that knows a leader]",
      ),
    )
    .option('cert-file', stringOption('PEM client certificate [env: COORDINATOR_RAFT_CERT_FILE]'))
    .option('key-file', stringOption('PEM private key [env: COORDINATOR_RAFT_KEY_FILE]'))
    .option('ca-file', stringOption('PEM CA certificate of the cluster [env: COORDINATOR_RAFT_CA_FILE]'))
    .option(
      'config',
      stringOption('Settings file, such as operator/settings.yaml of cluster init [env: ZKRAFT_CONFIG]'),
    )
    .conflicts('dir', ['config', 'cert-file', 'key-file', 'ca-file'])
    .option('json', JSON_OPTION);

type Args = ArgsOf<typeof targetFlags>;

const nodeOrDirectoryFlags = (yargs: Argv<object>) =>
  targetFlags(yargs).option('raft-dir', {
    ...stringOption('Read the Raft directory of a stopped node instead of calling a node'),
    conflicts: ['address', 'dir'],
  });

/** Any flag but `--dir` turns off the search for a local network. */
const usesOwnSettings = (argv: Args): boolean =>
  argv.dir === undefined &&
  (argv.address ?? argv.config ?? argv['cert-file'] ?? argv['key-file'] ?? argv['ca-file']) !== undefined;

/** Finds the node and calls it. */
async function call<Method extends RaftMethod>(
  argv: Args,
  signal: AbortSignal,
  method: Method,
  request: RaftRequest<Method>,
) {
  const { callRaft, chooseNode, isQuery } = await import('./raft-calls.ts');
  const { raftNodeId, raftSecurity } = await import('../../../launch/raft.ts');
  const flags = (['cert-file', 'key-file', 'ca-file'] as const).flatMap((name) =>
    argv[name] === undefined ? [] : [[`coordinator-raft-${name}`, argv[name]]],
  );
  const own = { config: argv.config, ...Object.fromEntries(flags) };
  const { config, addresses } = usesOwnSettings(argv)
    ? { config: settingsOf(own), addresses: undefined }
    : directSettings(argv);
  const peers = config.get('coordinator.raft.peers');
  const others = peers.filter(({ id }) => id !== raftNodeId(config)).map(({ address }) => address);
  const isOperator = peers.length > 0 && others.length === peers.length;
  const here = `127.0.0.1:${config.get('coordinator.raft.raft_port')}`;
  // On a coordinator's host, a query such as `status` describes the local coordinator, so only that node is asked.
  // Any node redirects a change such as `remove-peer` to the leader, so the others are tried if the local one is down.
  const defaults = addresses ?? (isOperator ? others : isQuery(method) ? [here] : [here, ...others]);
  const security = raftSecurity(config);
  const address = argv.address ?? (await chooseNode(defaults, { security, signal }));
  return await callRaft({ address, security, signal }, method, request);
}

const status = defineCommand(
  'status',
  "Show a node's state, leader and log indexes",
  (yargs) => targetFlags(yargs).example('$0 admin raft status --address 10.0.0.5:7000', 'Query a remote node'),
  async (argv, { terminal, signal }) => {
    const s = await call(argv, signal, 'status', {});
    const json = {
      state: s.state,
      waiting: s.waiting,
      node: s.node,
      incarnation: Number(s.incarnation),
      cluster_id: s.clusterId,
      generation: Number(s.generation),
      leader: s.leader,
      leader_client_address: s.leaderClientAddress,
      term: Number(s.term),
      commit_index: Number(s.commitIndex),
      applied_index: Number(s.appliedIndex),
      snapshot_index: Number(s.snapshotIndex),
      peers: s.peers,
    };
    const refusals = s.refusals.map(refusalRow);
    terminal.result({ success: true, ...json, refusals }, [
      ...table(
        undefined,
        Object.entries(json).map(([key, value]) => [key.replaceAll('_', ' '), String(value) || '-']),
      ),
      ...(s.waiting
        ? ['this node has no log and is waiting to be added to a cluster (zkraft admin raft add-peer)']
        : []),
      ...refusals.map(
        ({ peer, reason, count, ago_ms }) =>
          `this node rejected peer ${peer} ${plural(count, 'time')}, most recently ${formatMs(ago_ms)} ago: ${reason}`,
      ),
    ]);
  },
);

const list = defineCommand(
  'list-peers',
  'List the cluster members (works without a leader)',
  (yargs) =>
    nodeOrDirectoryFlags(yargs)
      .example('$0 admin raft list-peers', 'Query the local node')
      .example('$0 admin raft list-peers --raft-dir /var/lib/zkp/raft', 'Read the directory of a stopped node'),
  async (argv, { terminal, signal }) => {
    const offline = argv['raft-dir'] === undefined ? undefined : await offlinePeers(argv['raft-dir']);
    const peers = offline?.peers ?? (await call(argv, signal, 'listPeers', {})).peers.map(peerRow);
    const rows = peers.map((peer) => [
      peer.node || '-',
      peer.role,
      peer.leader ? 'yes' : '',
      peer.raft_address || '-',
      peer.client_address || '-',
      peer.lag_entries,
      peer.in_touch === undefined ? '' : peer.in_touch ? 'yes' : 'no',
      peer.link,
      peer.incarnation,
    ]);
    const columns = ['NODE', 'ROLE', 'LEADER', 'RAFT', 'CLIENTS', 'LAG', 'IN CONTACT', 'LINK', 'INCARNATION'];
    terminal.result(
      { success: true, peers, ...offline },
      peers.length === 0
        ? ['this node is not a member of a cluster yet; add it with zkraft admin raft add-peer HOST:PORT']
        : [
            ...table(columns, rows),
            ...peers.flatMap(({ node, link_problem }) => (link_problem ? [`${node}: ${link_problem}`] : [])),
            ...(offline === undefined
              ? []
              : [`last log entry: index ${offline.last_index}, term ${offline.last_term}`]),
          ],
    );
  },
);

const snapshots = defineCommand(
  'snapshot-info',
  "List a node's snapshots; with --raft-dir, also verify them",
  (yargs) => nodeOrDirectoryFlags(yargs).example('$0 admin raft snapshot-info', 'Query the local node'),
  async (argv, { terminal, signal }) => {
    const found =
      argv['raft-dir'] === undefined
        ? (await call(argv, signal, 'snapshotInfo', {})).snapshots.map(snapshotRow)
        : await offlineSnapshots(argv['raft-dir']);
    const success = found.every(({ problem }) => problem === undefined);
    terminal.result(
      { success, snapshots: found },
      found.length === 0
        ? ['this node has no snapshots']
        : table(
            ['INDEX', 'TERM', 'VOTERS', 'LEARNERS', 'BYTES', 'PROBLEM'],
            found.map((s) => [s.index, s.term, s.voters.length, s.learners.length, s.bytes, s.problem]),
          ),
    );
    return success ? 0 : 1;
  },
);

const add = defineCommand(
  'add-peer <peer>',
  "Add a new node as a non-voting learner, or update a member's addresses",
  (yargs) =>
    targetFlags(yargs)
      .positional('peer', argument('Raft address (host:port) of the new node'))
      .example('$0 admin raft add-peer 10.0.0.8:7000', 'Add the node at this address as a learner'),
  async (argv, { terminal, signal }) => {
    const { peer } = await call(argv, signal, 'addPeer', { raftAddress: argv.peer });
    const row = peer === undefined ? undefined : peerRow(peer);
    terminal.result({ success: true, peer: row }, [
      `${row?.node ?? argv.peer} is a ${row?.role ?? 'learner'}`,
      ...(row?.role === 'learner'
        ? ['The leader makes it a voter once it has caught up; see zkraft admin raft list-peers']
        : []),
    ]);
  },
);

const named = (yargs: Argv<object>, force: string) =>
  targetFlags(yargs)
    .positional('name', argument('Name of the node'))
    .option('force', { type: 'boolean', default: false, describe: force });

const promote = defineCommand(
  'promote <name>',
  'Promote an up-to-date learner to a voting member',
  (yargs) =>
    named(
      yargs,
      'Promote even if the learner lags behind or has not been in contact with the leader long enough',
    ).example('$0 admin raft promote c3', ''),
  async (argv, { terminal, signal }) => {
    await call(argv, signal, 'promotePeer', { name: argv.name, force: argv.force });
    terminal.result({ success: true, node: argv.name, role: 'voter' }, [`${argv.name} is a voter`]);
  },
);

const remove = defineCommand(
  'remove-peer <name>',
  'Remove a member from the cluster',
  (yargs) =>
    named(yargs, 'Remove even if the remaining voters would lack a reachable majority').example(
      '$0 admin raft remove-peer c3',
      '',
    ),
  async (argv, { terminal, signal }) => {
    await call(argv, signal, 'removePeer', { name: argv.name, force: argv.force });
    const local = usesOwnSettings(argv) ? undefined : findLocalNetwork(argv);
    if (local !== undefined) (await clusterControl()).restartIfLogMoved(local.dir, argv.name);
    const next = local
      ? 'if you have moved its Raft directory aside, it joins again by itself'
      : 'stop its process if it is still running';
    terminal.result({ success: true, node: argv.name }, [`${argv.name} was removed; ${next}`]);
  },
);

const transfer = defineCommand(
  'transfer-leadership',
  'Transfer leadership without waiting for an election timeout',
  (yargs) =>
    targetFlags(yargs)
      .option('to', stringOption('Name of the new leader [default: the most up-to-date voter]'))
      .example('$0 admin raft transfer-leadership --to c2', 'Make c2 the leader before maintenance on c1'),
  async (argv, { terminal, signal }) => {
    const { leader } = await call(argv, signal, 'transferLeadership', { to: argv.to ?? '' });
    terminal.result({ success: true, leader }, [`${leader} is the leader`]);
  },
);

const down = defineCommand(
  'step-down',
  'Force the Raft leader to step down, even if no other node can take over',
  (yargs) =>
    targetFlags(yargs).example(
      '$0 admin raft step-down',
      'Find the leader through the local node and make it step down',
    ),
  async (argv, { terminal, signal }) => {
    await call(argv, signal, 'stepDown', {});
    terminal.result({ success: true }, ['the leader has stepped down']);
  },
);

const recover = defineCommand(
  'recover',
  'Turn a stopped node into a new cluster after permanent quorum loss',
  (yargs) =>
    yargs
      .option('raft-dir', requiredOption('Raft directory of the node with the most up-to-date log'))
      .option('force-new-cluster', {
        type: 'boolean',
        default: false,
        describe:
          'Confirm that log entries missing from this node will be lost, and that the other nodes must rejoin with empty Raft directories',
      })
      .option('json', JSON_OPTION)
      .example(
        '$0 admin raft recover --raft-dir /var/lib/zkp/raft --force-new-cluster',
        'As a last resort, make this node the only member of a new cluster',
      ),
  async (argv, { terminal }) => {
    const { recoverDirectory } = await import('../../../launch/raft.ts');
    const recovered = await recoverDirectory({ dir: argv['raft-dir'], consent: argv['force-new-cluster'] });
    const { name, clusterId, oldClusterId, generation, lastIndex, backup } = recovered;
    terminal.result(
      {
        success: true,
        node: name,
        cluster_id: clusterId,
        old_cluster_id: oldClusterId,
        generation,
        last_index: lastIndex,
        backup,
      },
      [
        `${name} is now the only member of the new cluster ${clusterId}, with its log up to index ${lastIndex}`,
        `the old Raft files are in ${backup}`,
        'start this node, then wipe the Raft directories of the other nodes and add them with zkraft admin raft add-peer HOST:PORT',
      ],
    );
  },
);

const release = defineCommand(
  'release-database',
  'Let a new cluster take over the database after all Raft directories were lost',
  (yargs) =>
    databaseFlags(yargs)
      .option('force-new-cluster', {
        type: 'boolean',
        default: false,
        describe: 'Confirm that the old cluster is permanently lost, and that invited workers must join again',
      })
      .example(
        '$0 admin raft release-database --force-new-cluster',
        'Then start the coordinators with empty Raft directories',
      ),
  async (argv, { terminal }) => {
    if (!argv['force-new-cluster']) {
      const remedy = 'if all Raft directories are permanently lost, add --force-new-cluster';
      throw usageError('this command gives the database to any cluster', 'force-new-cluster', remedy);
    }
    await withStore(argv, terminal, (store) => store.scheduling.releaseCluster(auditIdentity()));
    terminal.result({ success: true }, [
      'the first cluster that connects takes over the database; start the coordinators with empty Raft directories',
    ]);
  },
);

export const raft = parentCommand(
  'raft',
  'Inspect and manage the Raft cluster',
  [status, list, snapshots, add, promote, remove, transfer, down, recover, release],
  ['$0 admin raft list-peers', 'List the members known to the local node'],
);

interface PeerRow {
  readonly node: string;
  readonly role: string;
  readonly leader: boolean;
  readonly raft_address: string;
  readonly client_address: string;
  readonly incarnation: number;
  /**
   * Newest version of the coordinator's replicated state format that the node supports. Absent if the node has not
   * reported a version.
   */
  readonly state_version?: number;
  readonly match_index?: number;
  readonly lag_entries?: number;
  readonly in_touch?: boolean;
  /** State of the connection from the queried node to this peer. */
  readonly link?: string;
  readonly link_problem?: string;
}

const refusalRow = ({ peer, reason, count, agoMs }: raftAdmin.Refusal) => ({
  peer,
  reason,
  count,
  ago_ms: Number(agoMs),
});

const peerRow = (peer: raftAdmin.Peer): PeerRow => ({
  node: peer.name,
  role: peer.role,
  leader: peer.leader,
  raft_address: peer.raftAddress,
  client_address: peer.clientAddress,
  incarnation: Number(peer.incarnation),
  ...(peer.hostVersion > 0 && { state_version: peer.hostVersion }),
  ...(peer.progress !== undefined && {
    match_index: Number(peer.progress.matchIndex),
    lag_entries: Number(peer.progress.lagEntries),
    in_touch: peer.progress.inTouch,
  }),
  ...(peer.link !== undefined && {
    link: peer.link.state,
    ...(peer.link.problem !== '' && { link_problem: peer.link.problem }),
  }),
});

async function offlinePeers(
  dir: string,
): Promise<{ readonly peers: PeerRow[]; readonly last_term: number; readonly last_index: number }> {
  const { inspectDirectory } = await import('../../../launch/raft.ts');
  const { peers, lastTerm, lastIndex } = await inspectDirectory(dir);
  const rows = peers.map((peer) => ({
    node: peer.name,
    role: peer.role,
    leader: false,
    raft_address: peer.raftAddress,
    client_address: peer.clientAddress,
    incarnation: peer.nodeId,
  }));
  return { peers: rows, last_term: lastTerm, last_index: lastIndex };
}

interface SnapshotRow {
  readonly index: number;
  readonly term: number;
  readonly voters: readonly number[];
  readonly learners: readonly number[];
  readonly bytes?: number;
  readonly problem?: string;
}

const snapshotRow = ({ index, term, voters, learners }: raftAdmin.Snapshot): SnapshotRow => ({
  index: Number(index),
  term: Number(term),
  voters: voters.map(Number),
  learners: learners.map(Number),
});

async function offlineSnapshots(dir: string): Promise<SnapshotRow[]> {
  const { inspectDirectory } = await import('../../../launch/raft.ts');
  return (await inspectDirectory(dir)).snapshots.map(({ index, term, confState, bytes, problem }) => ({
    index,
    term,
    voters: confState.voters,
    learners: confState.learners,
    bytes,
    problem,
  }));
}
