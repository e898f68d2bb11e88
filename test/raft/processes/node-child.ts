/**
 * Child process that runs one Raft node with a key-value state machine. `cluster.ts` controls the process over
 * IPC. On SIGTERM, the node transfers leadership if it is the leader, and the process exits.
 */

import { readFileSync } from 'node:fs';
import { serve } from '../../../bench/harness/child.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { raftAdmin } from '../../../src/common/rpc/index.ts';
import { createRaftAdminService, grpcTransport, openRaftNode, type RaftNode } from '../../../src/raft/index.ts';
import { RAFT_TUNING } from '../../support/raft-tuning.ts';
import { encodeKvCommand, KvMachine } from '../kv/index.ts';
import type { ChildOptions, ChildRequest } from './cluster.ts';

const options = JSON.parse(process.argv[2] ?? '{}') as ChildOptions;
const machine = new KvMachine();
const pem = (path: string): string => readFileSync(path, 'utf8');
const { cert, key, ca } = options.files;
const security = { mode: 'mutual-tls', cert: pem(cert), key: pem(key), ca: pem(ca) } as const;
const node: RaftNode<string> = await openRaftNode<string>({
  ...RAFT_TUNING,
  ...options,
  clientAddress: `${options.name}:clients`,
  connect: grpcTransport({
    listen: options.raftAddress,
    security,
    logger: silentLogger,
    addServices: (server) =>
      server.addService(raftAdmin.RaftAdminServiceService, createRaftAdminService(node, security, silentLogger)),
  }),
  freeBytesMin: 0,
  logger: silentLogger,
  onFatal: (error) => {
    process.stderr.write(`${error.stack}\n`);
    process.exit(70);
  },
});
await node.start(machine);

/** Runs concurrent proposers for `durationMs`. */
async function load(proposers: number, durationMs: number): Promise<void> {
  const endMs = performance.now() + durationMs;
  const propose = async (proposer: number): Promise<void> => {
    const data = encodeKvCommand({ kind: 'put', key: `load ${proposer}`, value: '.'.repeat(240) });
    while (performance.now() < endMs) await node.propose(data);
  };
  await Promise.all(Array.from({ length: proposers }, (_, i) => propose(i)));
}

async function handle(request: ChildRequest): Promise<unknown> {
  switch (request.kind) {
    case 'status':
      return node.status();
    case 'peers':
      return await node.peers();
    case 'propose':
      return await node.propose(request.data);
    case 'read-index':
      return await node.readIndex();
    case 'get':
      return machine.get(request.key);
    case 'hash':
      return machine.hash();
    case 'add':
      return await node.addPeer(request.address);
    case 'promote':
      return await node.promote(request.name);
    case 'remove':
      return await node.removePeer(request.name);
    case 'transfer':
      return await node.transferLeadership(request.name);
    case 'load':
      return await load(request.proposers, request.durationMs);
  }
}

process.on('SIGTERM', () => {
  node.stop({ transfer: true }).then(
    () => process.exit(0),
    () => process.exit(1),
  );
});
serve({ handle, close: () => {} });
