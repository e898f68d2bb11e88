/** One node of `bench raft`: a key-value store on the production transport and storage. */
import { setTimeout as sleep } from 'node:timers/promises';
import { silentLogger } from '../../src/common/logging/index.ts';
import { grpcTransport, openRaftNode } from '../../src/raft/index.ts';
import { readConfig, serveRequests } from '../harness/ipc-process.ts';
import { latencies } from '../harness/latencies.ts';
import type { CommitTimes, NodeConfig, NodeRequest } from './cluster.ts';
import { COMMAND_BYTES } from './index.ts';
import { encodeKvCommand, KvMachine } from '../../test/raft/kv/index.ts';
import type { LoadFigures } from './report.ts';

const config = readConfig<NodeConfig>();
const machine = new KvMachine();
const node = await openRaftNode<string>({
  dir: config.dir,
  name: config.name,
  raftAddress: config.raftAddress,
  clientAddress: config.raftAddress,
  bootstrap: config.bootstrap,
  connect: grpcTransport({
    listen: config.raftAddress,
    security: { mode: 'mutual-tls', ...config.tls },
    logger: silentLogger,
  }),
  heartbeatTimeoutMs: config.timeoutMs,
  electionTimeoutMs: config.timeoutMs,
  promoteAfterActiveMs: 100,
  logger: silentLogger,
  onFatal: (error) => {
    process.stderr.write(`${error.stack}\n`);
    process.exit(70);
  },
});
await node.start(machine);

const KEYS = 1_024;
const commands = Array.from({ length: KEYS }, (_, i) => put(`key ${i}`));
let nextCommand = 0;
/** Returns the next pre-encoded put command, cycling through the keys. All commands have the same size. */
function nextPut(): Uint8Array {
  nextCommand = (nextCommand + 1) % KEYS;
  return commands[nextCommand] as Uint8Array;
}

function put(key: string): Uint8Array {
  const overheadBytes = encodeKvCommand({ kind: 'put', key, value: '' }).length;
  return encodeKvCommand({ kind: 'put', key, value: 'v'.repeat(COMMAND_BYTES - overheadBytes) });
}

/** Returns the wall-clock time, which can be compared with times taken in the parent process. */
const wallMs = (): number => Date.now();
let isWriting = false;
let firstCommit = { term: 0, firstMs: undefined as number | undefined };
let lastMs: number | undefined;

/** While `isWriting` is set and this node is the leader, proposes one command at a time and records commit times. */
async function write(): Promise<void> {
  while (isWriting) {
    const { state } = node.status();
    if (state !== 'Leader') {
      await sleep(1);
      continue;
    }
    const committed = await node.propose(nextPut()).catch(() => undefined);
    if (committed === undefined) {
      await sleep(1);
      continue;
    }
    lastMs = wallMs();
    if (committed.term > firstCommit.term) firstCommit = { term: committed.term, firstMs: lastMs };
  }
}

async function load(proposers: number, durationMs: number): Promise<LoadFigures> {
  const latenciesMs: number[] = [];
  const startMs = performance.now();
  const propose = async (): Promise<void> => {
    while (performance.now() - startMs < durationMs) {
      const sentMs = performance.now();
      await node.propose(nextPut());
      latenciesMs.push(performance.now() - sentMs);
    }
  };
  await Promise.all(Array.from({ length: proposers }, propose));
  const elapsedMs = performance.now() - startMs;
  return { perSecond: (latenciesMs.length / elapsedMs) * 1_000, latencyMs: latencies(latenciesMs) };
}

async function handle(request: NodeRequest): Promise<unknown> {
  switch (request.kind) {
    case 'status':
      return node.status();
    case 'commit-times': {
      const { state, term } = node.status();
      const firstOfTermMs = firstCommit.term === term ? firstCommit.firstMs : undefined;
      return { isLeader: state === 'Leader', term, firstOfTermMs, lastMs } satisfies CommitTimes;
    }
    case 'hash':
      return machine.hash();
    case 'add':
      return await node.addPeer(request.address);
    case 'promote':
      return await node.promote(request.name);
    case 'transfer':
      return await node.transferLeadership();
    case 'load':
      return await load(request.proposers, request.durationMs);
    case 'writing': {
      const shouldStart = request.on && !isWriting;
      isWriting = request.on;
      if (shouldStart) void write();
      return isWriting;
    }
  }
}

serveRequests(handle);
